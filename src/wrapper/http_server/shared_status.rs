//! The status that the main loop and the pollers publish, and that the HTTP server reads.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, OnceLock};
use std::time::Duration;

use crate::common::mutex::lock;
use crate::common::protocol::announcement::Announcement;
use crate::common::protocol::diagnosis::Diagnosis;
use crate::common::protocol::notices::Notices;
use crate::common::protocol::state::{Name, SerfMember, WrapperState};
use crate::wrapper::model::Health;
use crate::wrapper::output::relay::Output;
use crate::wrapper::process::run_activity::RunObserver;

/// How long the wrapper delays its exit after the sidecar has requested the last notices (messages for Kubernetes
/// Events), so that the response can still be sent.
const RESPONSE_FLUSH_DELAY: Duration = Duration::from_millis(200);

/// The wrapper's status at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The results of the probes.
    pub health: Health,
    /// The body of `/v1/state`. `None` unless the wrapper manages a dkron server.
    pub state: Option<WrapperState>,
    pub counters: Counters,
}

/// The counters that `/metrics` exports. They count from the start of the wrapper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    pub dkron_starts: u64,
    /// Exits of dkron that the wrapper did not request.
    pub unexpected_exits: u64,
    pub orphans_reaped: u64,
    /// How often the wrapper restarted dkron because there was no leader and the local Raft configuration was empty.
    pub stall_restarts: u64,
    /// How often the wrapper restarted dkron because the other servers did not see it as alive in Serf.
    pub zombie_restarts: u64,
    /// Leadership transfer requests that the target accepted.
    pub transfers_accepted: u64,
    /// Leadership transfer requests that failed.
    pub transfers_failed: u64,
    /// Successful calls of `/v1/leave`.
    pub leaves: u64,
}

/// Everything that the HTTP server shares with the rest of the wrapper.
pub struct SharedStatus {
    snapshot: Mutex<Arc<Snapshot>>,
    outbox: Mutex<NoticeOutbox>,
    notices_read: Condvar,
    /// All Serf members of the local dkron. `None` before the first poll, or if there are too many to cache.
    members: Mutex<Option<Vec<SerfMember>>>,
    /// The pod whose wrapper requested `/v1/state` most recently.
    last_caller: Mutex<Option<Name>>,
    /// The address of a server's Serf port.
    gossip_address: OnceLock<Option<SocketAddr>>,
    /// Set in an agent's wrapper only.
    announcements: OnceLock<AnnouncementSink>,
    diagnosis: Mutex<Diagnosis>,
    /// Whether dkron's API listens on a loopback address, or may need a login.
    pub is_api_closed: AtomicBool,
    pub runs: RunObserver,
    pub output: Arc<Output>,
}

/// Passes an announcement to the main loop.
type AnnouncementSink = Box<dyn Fn(Announcement) + Send + Sync>;

/// The notices (messages that the sidecar publishes as Kubernetes Events), and whether the sidecar has fetched them.
#[derive(Debug, Default)]
struct NoticeOutbox {
    notices: Option<Arc<Notices>>,
    /// Whether a client has ever requested the messages for Kubernetes Events. If not, there is probably no sidecar, so
    /// the wrapper does not wait for one to fetch them before it exits.
    has_reader: bool,
    has_unread: bool,
}

impl SharedStatus {
    pub fn new(snapshot: Snapshot) -> Self {
        Self {
            snapshot: Mutex::new(Arc::new(snapshot)),
            outbox: Mutex::default(),
            notices_read: Condvar::new(),
            members: Mutex::default(),
            last_caller: Mutex::default(),
            gossip_address: OnceLock::new(),
            announcements: OnceLock::new(),
            diagnosis: Mutex::default(),
            is_api_closed: AtomicBool::new(false),
            runs: RunObserver::default(),
            output: Arc::default(),
        }
    }

    pub fn set_snapshot(&self, snapshot: Snapshot) {
        let snapshot = Arc::new(snapshot);
        *lock(&self.snapshot) = snapshot;
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&lock(&self.snapshot))
    }

    pub fn update_diagnosis(&self, update: impl FnOnce(&mut Diagnosis)) {
        update(&mut lock(&self.diagnosis));
    }

    pub fn diagnosis(&self) -> Diagnosis {
        lock(&self.diagnosis).clone()
    }

    pub fn set_notices(&self, notices: &Notices) {
        let mut notices = notices.clone();
        if self.is_api_closed.load(Ordering::Relaxed) {
            notices.hide_job_names();
        }
        let mut outbox = lock(&self.outbox);
        outbox.notices = Some(Arc::new(notices));
        outbox.has_unread = true;
    }

    /// Returns the messages that the sidecar should publish as Kubernetes Events, and marks them as read. Returns
    /// `None` on an agent, which has no sidecar.
    pub fn read_notices(&self) -> Option<Arc<Notices>> {
        let mut outbox = lock(&self.outbox);
        outbox.has_reader = true;
        outbox.has_unread = false;
        self.notices_read.notify_all();
        outbox.notices.clone()
    }

    /// Waits up to `timeout` for the sidecar to fetch the last notices (messages that it publishes as Kubernetes
    /// Events). If the wrapper exited without waiting, they would never become Events.
    ///
    /// With `expects_reader`, it also waits if nobody has asked for the notices yet.
    pub fn wait_until_notices_are_read(&self, expects_reader: bool, timeout: Duration) {
        let outbox = lock(&self.outbox);
        if (outbox.has_reader || expects_reader) && outbox.has_unread {
            drop(self.notices_read.wait_timeout_while(outbox, timeout, |outbox| outbox.has_unread));
            std::thread::sleep(RESPONSE_FLUSH_DELAY);
        }
    }

    /// Caches the Serf members of the local dkron. Pass `None` if the list is incomplete.
    pub fn set_members(&self, members: Option<Vec<SerfMember>>) {
        *lock(&self.members) = members;
    }

    /// Finds a Serf member. Returns `None` if no member list is cached, and `Some(None)` if the list lacks `name`.
    pub fn find_member(&self, name: &str) -> Option<Option<SerfMember>> {
        let members = lock(&self.members);
        let members = members.as_ref()?;
        Some(members.iter().find(|member| *member.name == *name).cloned())
    }

    /// Only the first call has an effect.
    pub fn set_gossip_address(&self, address: Option<SocketAddr>) {
        self.gossip_address.get_or_init(|| address);
    }

    pub fn gossip_address(&self) -> Option<SocketAddr> {
        *self.gossip_address.get()?
    }

    /// Passes all future announcements to `deliver`. Only the first call has an effect.
    pub fn accept_announcements(&self, deliver: AnnouncementSink) {
        self.announcements.get_or_init(|| deliver);
    }

    /// Returns false if this wrapper accepts no announcements.
    pub fn deliver(&self, announcement: Announcement) -> bool {
        self.announcements.get().map(|deliver| deliver(announcement)).is_some()
    }

    /// Records that the wrapper in `pod` has requested `/v1/state`. Every peer polls once a second, so it is enough to
    /// keep the latest caller.
    pub fn record_caller(&self, pod: &str) {
        *lock(&self.last_caller) = Some(pod.into());
    }

    /// Returns and clears the pod that [`Self::record_caller`] recorded last.
    pub fn take_caller(&self) -> Option<Name> {
        lock(&self.last_caller).take()
    }
}
