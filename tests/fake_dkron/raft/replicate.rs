//! Log replication on the leader. Each follower has a replicator: a thread with its own connection to that follower.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use super::message::{AppendRequest, AppendResponse};
use super::storage::Server;
use super::{NETWORK_TIMEOUT, Raft};
use crate::rpc::{self, Request};
use crate::sync::lock;
use crate::version::MajorVersion;
use crate::wire;

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// The limit of the exponential backoff after failed requests.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);

/// Maps a follower's server ID and a term to the ID of the replicator thread that sends the log to that follower in
/// that term.
pub type Replicators = BTreeMap<(String, u64), u64>;

static NEXT_REPLICATOR_ID: AtomicU64 = AtomicU64::new(0);

/// The next request for a replication thread to send to its follower.
struct PendingRequest {
    follower: Server,
    request: AppendRequest,
    /// Whether the follower has been removed from the configuration, which makes this its last request.
    is_removed: bool,
}

impl Raft {
    /// On the leader, starts a replication thread for every follower that has none in the current term.
    pub(super) fn start_replicators(self: &Arc<Self>) {
        let core = self.core();
        let term = core.storage.term;
        if !core.is_leader_in(term) {
            return;
        }
        let servers = core.servers();
        drop(core);
        let mut replicators = self.replicators();
        // Forget the replication threads of servers that were removed from the Raft configuration. A server that is
        // added again needs a new thread, because the old one may still be blocked trying to connect.
        replicators.retain(|(follower_id, _), _| servers.iter().any(|server| server.id == *follower_id));
        for follower in servers.into_iter().filter(|server| server.id != self.local.id) {
            if let Entry::Vacant(slot) = replicators.entry((follower.id.clone(), term)) {
                let replicator_id = *slot.insert(NEXT_REPLICATOR_ID.fetch_add(1, Ordering::Relaxed));
                let raft = Arc::clone(self);
                thread::spawn(move || {
                    raft.run_replicator(&follower.id, term, replicator_id);
                    raft.replicators().retain(|_, id| *id != replicator_id);
                });
            }
        }
    }

    fn replicators(&self) -> MutexGuard<'_, Replicators> {
        lock(&self.replicators)
    }

    /// Whether the replication thread `replicator_id` is still responsible for the follower, and has not been replaced
    /// by a newer one.
    fn is_current_replicator(&self, follower_id: &str, term: u64, replicator_id: u64) -> bool {
        self.replicators().get(&(follower_id.to_owned(), term)) == Some(&replicator_id)
    }

    /// Replicates the log to a follower for as long as this server is the leader of `term`.
    ///
    /// A follower that is removed from the configuration gets one last request, so that it learns of its removal.
    fn run_replicator(&self, follower_id: &str, term: u64, replicator_id: u64) {
        let mut connection = None;
        let mut consecutive_failures = 0;
        let mut last_known = None;
        while let Some(pending) = self.wait_for_next_request(follower_id, term, last_known.as_ref()) {
            let PendingRequest { follower, request, is_removed } = pending;
            if !is_removed && !self.is_current_replicator(follower_id, term, replicator_id) {
                return;
            }
            if let Ok(response) = self.send_append_request(&mut connection, &follower, &request) {
                consecutive_failures = 0;
                let mut core = self.core();
                let previous_commit_index = core.commit_index();
                core.handle_append_response(follower_id, &request, &response, Instant::now());
                let has_changed = core.commit_index() != previous_commit_index || !core.is_leader_in(term);
                drop(core);
                if has_changed {
                    self.changed.notify_all();
                }
            } else {
                connection = None;
                consecutive_failures += 1;
                thread::sleep(MAX_RETRY_DELAY.min(Duration::from_millis(10 << consecutive_failures.min(8))));
            }
            if is_removed {
                return;
            }
            last_known = Some(follower);
        }
    }

    /// Waits until there are new entries or a new commit index to send, or until a heartbeat is due. Returns `None` if
    /// the replication thread should stop.
    ///
    /// `last_known` is the follower's configuration entry at the previous request. It provides the address once the
    /// follower has been removed.
    fn wait_for_next_request(
        &self,
        follower_id: &str,
        term: u64,
        last_known: Option<&Server>,
    ) -> Option<PendingRequest> {
        let heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
        let mut core = self.core();
        let initial_commit_index = core.commit_index();
        loop {
            if !core.is_leader_in(term) {
                return None;
            }
            let configured = core.servers().into_iter().find(|server| server.id == *follower_id);
            let is_removed = configured.is_none();
            let now = Instant::now();
            let is_first_request = last_known.is_none();
            let has_new_commit = core.commit_index() != initial_commit_index;
            let is_due = is_first_request || is_removed || has_new_commit || now >= heartbeat_at;
            if is_due || core.has_entries_for(follower_id) {
                let request = core.build_append_request(follower_id, self.advertised_address());
                let follower = configured.or_else(|| last_known.cloned())?;
                return Some(PendingRequest { follower, request, is_removed });
            }
            core = self.wait_for_change(core, heartbeat_at - now);
        }
    }

    /// The leader's address as it is sent to followers. dkron 3 sends its listen address, and dkron 4 the address that
    /// Serf has for it.
    fn advertised_address(&self) -> String {
        match self.version {
            MajorVersion::V3 => self.local.address.clone(),
            MajorVersion::V4 => self.address_of(&self.local),
        }
    }

    /// Sends `request` over `connection`, after dialing the follower if there is no connection yet.
    fn send_append_request(
        &self,
        connection: &mut Option<TcpStream>,
        follower: &Server,
        request: &AppendRequest,
    ) -> io::Result<AppendResponse> {
        if connection.is_none() {
            let stream = wire::dial(&self.address_of(follower), NETWORK_TIMEOUT)?;
            stream.set_read_timeout(Some(NETWORK_TIMEOUT))?;
            *connection = Some(stream);
        }
        let stream = connection.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        rpc::round_trip(stream, &Request::AppendEntries(request.clone()))
    }
}
