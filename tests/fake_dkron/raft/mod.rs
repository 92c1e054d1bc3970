//! Raft between fake dkron servers: elections, log replication, membership changes and `TimeoutNow`.
//!
//! This module runs the threads and the network calls. The Raft rules are in [`self::core`].

mod bolt_header;
mod core;
mod files;
pub mod message;
pub mod real_protocol;
mod replicate;
pub mod storage;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

pub use self::core::Role;
use self::core::{Core, Timeouts};
use message::{AppendRequest, AppendResponse, VoteRequest, VoteResponse};
use storage::{Entry, Payload, Server, Storage};

use super::jobs::store::Command;
use super::rpc::{self, Request};
use super::sync::{POISONED, lock};
use super::version::MajorVersion;

/// The servers' Raft addresses according to Serf, by server name.
pub type ServerLookup = Mutex<BTreeMap<String, String>>;

/// How often the election timeout and the leader lease are checked.
const TICK_INTERVAL: Duration = Duration::from_millis(15);

/// The timeout of dkron's Raft transport. Dialing an address that drops packets blocks for this long.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(30);

pub struct Config<'a> {
    pub local: Server,
    pub version: MajorVersion,
    /// dkron's `--raft-multiplier`.
    pub timeout_multiplier: u32,
    pub data_dir: &'a Path,
    /// Whether to bootstrap a single-server cluster if there is no Raft state yet, as `--bootstrap-expect 1` does.
    pub bootstrap_alone: bool,
    pub server_lookup: Arc<ServerLookup>,
}

/// One server's running Raft instance.
pub struct Raft {
    local: Server,
    version: MajorVersion,
    core: Mutex<Core>,
    /// Notified when the role, the log or the commit index in `core` may have changed.
    changed: Condvar,
    /// Held during a membership change, because Raft allows only one at a time.
    membership_lock: Mutex<()>,
    server_lookup: Arc<ServerLookup>,
    replicators: Mutex<replicate::Replicators>,
}

impl Raft {
    /// Loads the Raft state from disk and starts the timer thread.
    ///
    /// # Errors
    /// Returns dkron's message if the Raft state cannot be loaded, or if recovery from `peers.json` fails.
    pub fn start(config: Config) -> Result<Arc<Self>, String> {
        let storage = Storage::open(config.data_dir)?;
        let has_state = storage.has_state();
        let election_timeout = Duration::from_secs(1) * config.timeout_multiplier;
        let timeouts = Timeouts { election: election_timeout, leader_lease: election_timeout / 2 };
        let core = Core::new(config.local.clone(), config.version, timeouts, storage, Instant::now());
        let raft = Arc::new(Self {
            local: config.local,
            version: config.version,
            core: Mutex::new(core),
            changed: Condvar::new(),
            membership_lock: Mutex::new(()),
            server_lookup: config.server_lookup,
            replicators: Mutex::default(),
        });
        if config.bootstrap_alone && !has_state {
            raft.bootstrap(vec![raft.local.clone()]);
        }
        let timers = Arc::clone(&raft);
        thread::spawn(move || timers.run_timer_loop());
        Ok(raft)
    }

    /// Locks the Raft state.
    pub fn core(&self) -> MutexGuard<'_, Core> {
        lock(&self.core)
    }

    /// Unlocks the Raft state until it changes or `timeout` expires.
    pub fn wait_for_change<'a>(&self, core: MutexGuard<'a, Core>, timeout: Duration) -> MutexGuard<'a, Core> {
        self.changed.wait_timeout(core, timeout).expect(POISONED).0
    }

    pub fn is_leader(&self) -> bool {
        self.core().role() == Role::Leader
    }

    /// The leader's address, or an empty string if this server knows no leader.
    pub fn leader_address(&self) -> String {
        self.core().leader().map(|leader| leader.address.clone()).unwrap_or_default()
    }

    pub fn shut_down(&self) {
        self.core().shut_down();
        self.changed.notify_all();
    }

    /// Writes the first Raft configuration. Returns false and does nothing if this server already has Raft state.
    pub fn bootstrap(&self, servers: Vec<Server>) -> bool {
        let mut core = self.core();
        if core.storage.has_state() {
            return false;
        }
        let entry = Entry { term: 1, payload: Payload::Configuration(servers) };
        core.storage.set_term(1, None);
        core.storage.put_entry(1, entry);
        true
    }

    /// Checks the election timeout and the leader lease, and starts replication threads, until Raft shuts down.
    fn run_timer_loop(self: &Arc<Self>) {
        loop {
            thread::sleep(TICK_INTERVAL);
            let mut core = self.core();
            if core.role() == Role::Shutdown {
                return;
            }
            let previous_role = core.role();
            let vote_request = core.tick(Instant::now());
            let previously_applied = core.applied_index();
            core.apply_committed_entries();
            let has_changed = core.role() != previous_role || core.applied_index() != previously_applied;
            drop(core);
            if has_changed {
                self.changed.notify_all();
            }
            if let Some(request) = vote_request {
                self.broadcast_vote_request(&request);
            }
            self.start_replicators();
        }
    }

    fn broadcast_vote_request(self: &Arc<Self>, request: &VoteRequest) {
        let servers = self.core().servers();
        for server in servers.into_iter().filter(|server| server.id != self.local.id) {
            let raft = Arc::clone(self);
            let request = request.clone();
            thread::spawn(move || raft.request_vote(&server, &request));
        }
        self.changed.notify_all();
    }

    fn request_vote(self: &Arc<Self>, server: &Server, request: &VoteRequest) {
        let address = self.address_of(server);
        let Ok(response) = rpc::call::<VoteResponse>(&address, &Request::Vote(request.clone()), NETWORK_TIMEOUT) else {
            return;
        };
        let next_request = self.core().handle_vote_response(&server.id, request, &response, Instant::now());
        self.changed.notify_all();
        if let Some(next_request) = next_request {
            self.broadcast_vote_request(&next_request);
        }
    }

    /// The address at which to dial `server`.
    ///
    /// dkron 4 prefers the address that Serf knows, and falls back to the Raft configuration. dkron 3 only uses the
    /// Raft configuration.
    fn address_of(&self, server: &Server) -> String {
        let serf_address = match self.version {
            MajorVersion::V3 => None,
            MajorVersion::V4 => lock(&self.server_lookup).get(&server.id).cloned(),
        };
        serf_address.unwrap_or_else(|| server.address.clone())
    }

    /// Handles a leader's `AppendEntries` request. Returns the response, or `None` if Raft has shut down.
    pub fn handle_append_request(&self, request: &AppendRequest) -> Option<AppendResponse> {
        let mut core = self.core();
        let response = (core.role() != Role::Shutdown).then(|| core.handle_append_request(request, Instant::now()));
        self.changed.notify_all();
        response
    }

    /// Handles a candidate's `RequestVote` request. Returns the response, or `None` if Raft has shut down.
    pub fn handle_vote_request(&self, request: &VoteRequest) -> Option<VoteResponse> {
        let mut core = self.core();
        let response = (core.role() != Role::Shutdown).then(|| core.handle_vote_request(request, Instant::now()));
        self.changed.notify_all();
        response
    }

    /// Starts an election immediately, to take over the leadership.
    pub fn handle_timeout_now(self: &Arc<Self>) {
        let vote_request = self.core().handle_timeout_now(Instant::now());
        if let Some(request) = vote_request {
            self.broadcast_vote_request(&request);
        }
    }

    /// Appends `payload` to the log, and waits until it is committed and applied.
    ///
    /// # Errors
    /// Returns hashicorp/raft's message if this server is not the leader, or loses its leadership while waiting.
    pub fn propose(&self, payload: Payload) -> Result<(), String> {
        let mut core = self.core();
        match core.role() {
            Role::Shutdown => return Err("raft is already shutdown".to_owned()),
            Role::Leader => {}
            Role::Follower | Role::Candidate => return Err("node is not the leader".to_owned()),
        }
        let term = core.storage.term;
        let index = core.append(payload, Instant::now());
        self.changed.notify_all();
        loop {
            // Also compare the term of the entry at `index`, because a later leader may have replaced the proposed
            // entry with one of its own.
            if core.applied_index() >= index && core.storage.term_at(index) == term {
                self.changed.notify_all();
                return Ok(());
            }
            if !core.is_leader_in(term) {
                return Err("leadership lost while committing log".to_owned());
            }
            core = self.wait_for_change(core, Duration::from_millis(200));
        }
    }

    /// Replicates a change to the job store, and waits until it is applied.
    ///
    /// # Errors
    /// Fails like [`Self::propose`].
    pub fn apply_command(&self, command: Command) -> Result<(), String> {
        self.propose(Payload::Command(command))
    }

    /// Adds `server` as a voter, or updates its address if it already is one.
    ///
    /// # Errors
    /// Fails like [`Self::propose`].
    pub fn add_voter(&self, server: Server) -> Result<(), String> {
        self.change_membership(|servers| match servers.iter_mut().find(|existing| existing.id == server.id) {
            Some(existing) => existing.address = server.address,
            None => servers.push(server),
        })
    }

    /// Removes the server with this ID from the Raft configuration.
    ///
    /// # Errors
    /// Fails like [`Self::propose`], and also if the server is the last voter.
    pub fn remove_server(&self, id: &str) -> Result<(), String> {
        self.change_membership(|servers| servers.retain(|server| server.id != id))
    }

    fn change_membership(&self, change: impl FnOnce(&mut Vec<Server>)) -> Result<(), String> {
        let _guard = lock(&self.membership_lock);
        let mut servers = self.core().servers();
        change(&mut servers);
        if servers.is_empty() && self.is_leader() {
            return Err("need at least one voter in configuration: {[]}".to_owned());
        }
        self.propose(Payload::Configuration(servers))
    }
}
