//! What the port tells: written by the main loop, read by the threads of the connections.

use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use crate::common::protocol::notices::Notices;
use crate::common::protocol::state::{Member, Name, State};
use crate::wrapper::state_machine::Health;

/// Time for the thread that has fetched the notices to send them.
const RESPONSE_TIME: Duration = Duration::from_millis(200);

/// Everything that the port tells, of one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// What the probes answer.
    pub health: Health,
    /// What other wrappers are told; `None` for an agent, which has nothing to tell them.
    pub state: Option<State>,
    /// What happened since this program began.
    pub counters: Counters,
}

/// What happened since this program began.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// dkron was started.
    pub starts: u64,
    /// dkron ended without having been told to.
    pub deaths: u64,
    /// Orphans that were reaped.
    pub orphans: u64,
    /// dkron was restarted because nobody led and nothing was formed.
    pub stall_cures: u64,
    /// dkron was restarted because it had lost its name.
    pub zombie_restarts: u64,
    /// Leadership was given away: the follower took the message.
    pub hand_overs: u64,
    /// Leadership could not be given away.
    pub hand_overs_failed: u64,
    /// dkron left its cluster when it was told to.
    pub leaves: u64,
}

/// The present [`Snapshot`], and what people must know, which changes seldom.
#[derive(Debug)]
pub struct Board {
    shown: Mutex<Arc<Snapshot>>,
    noted: Mutex<Noted>,
    notices_read: Condvar,
    members: Mutex<Option<Vec<Member>>>,
    asked_by: Mutex<Option<Name>>,
}

/// The notices, and whether the sidecar has fetched them.
#[derive(Debug, Default)]
struct Noted {
    notices: Option<Arc<Notices>>,
    has_reader: bool,
    unread: bool,
}

impl Board {
    /// Shows this from the beginning.
    pub fn new(snapshot: Snapshot) -> Self {
        Self {
            shown: Mutex::new(Arc::new(snapshot)),
            noted: Mutex::default(),
            notices_read: Condvar::new(),
            members: Mutex::default(),
            asked_by: Mutex::default(),
        }
    }

    /// From now on shows this.
    pub fn show(&self, snapshot: Snapshot) {
        let snapshot = Arc::new(snapshot);
        let shown = &mut *self.shown.lock().unwrap_or_else(PoisonError::into_inner);
        *shown = snapshot;
    }

    /// From now on people are told this.
    pub fn note(&self, notices: &Notices) {
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        noted.notices = Some(Arc::new(notices.clone()));
        noted.unread = true;
    }

    /// What people are told; `None` of an agent, which has nobody to tell it to.
    pub fn noted(&self) -> Option<Arc<Notices>> {
        let mut noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        noted.has_reader = true;
        noted.unread = false;
        self.notices_read.notify_all();
        noted.notices.clone()
    }

    /// Lets a sidecar fetch the last notices before the wrapper exits. They would otherwise never become Events.
    pub fn wait_until_notices_are_read(&self, timeout: Duration) {
        let noted = self.noted.lock().unwrap_or_else(PoisonError::into_inner);
        if noted.has_reader && noted.unread {
            drop(self.notices_read.wait_timeout_while(noted, timeout, |noted| noted.unread));
            std::thread::sleep(RESPONSE_TIME);
        }
    }

    /// From now on the own dkron's serf has these members; `None` if that are not all.
    pub fn show_members(&self, members: Option<Vec<Member>>) {
        *self.members.lock().unwrap_or_else(PoisonError::into_inner) = members;
    }

    /// The member of this name as the own dkron's serf has it, if it has one; `None` if not all members are known.
    pub fn member(&self, name: &str) -> Option<Option<Member>> {
        let members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        let members = members.as_ref()?;
        Some(members.iter().find(|member| *member.name == *name).cloned())
    }

    /// The wrapper of this pod has asked. Each asks every second: the last one is enough.
    pub fn ask(&self, pod: &str) {
        *self.asked_by.lock().unwrap_or_else(PoisonError::into_inner) = Some(pod.into());
    }

    /// Who has asked since this was called last.
    pub fn asked_by(&self) -> Option<Name> {
        self.asked_by.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// What is shown.
    pub fn shown(&self) -> Arc<Snapshot> {
        Arc::clone(&self.shown.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
