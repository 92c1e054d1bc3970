//! Coalesces member events as Serf does: events are buffered briefly, and only each member's last event is delivered.
//!
//! This is the cause of dkron's stalled bootstrap. A server joins before it has set its final tags. If the tags arrive
//! while the join event is still buffered, the update event replaces the join event. dkron only tries to bootstrap on
//! join events, so it never tries for that server.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::table::{EventKind, MemberEvent};
use crate::member::Member;

/// Buffered events are delivered once no new event has arrived for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(1);

/// Buffered events are delivered at the latest this long after the first of them arrived.
const MAX_DELAY: Duration = Duration::from_secs(3);

/// Events of the same kind that are delivered together.
#[derive(Debug)]
pub struct EventBatch {
    pub kind: EventKind,
    pub members: Vec<Member>,
}

#[derive(Default)]
pub struct Coalescer {
    /// The latest buffered event of each member, by name.
    pending: BTreeMap<String, MemberEvent>,
    /// The kind of the last delivered event of each member, by name.
    last_delivered: BTreeMap<String, EventKind>,
    first_event_at: Option<Instant>,
    last_event_at: Option<Instant>,
}

impl Coalescer {
    pub fn push(&mut self, event: MemberEvent, now: Instant) {
        self.pending.insert(event.member.name.clone(), event);
        self.first_event_at.get_or_insert(now);
        self.last_event_at = Some(now);
    }

    /// Removes and returns the buffered events if they are due.
    ///
    /// An event of the same kind as its member's last delivered event is dropped, unless it is an update.
    pub fn take_due(&mut self, now: Instant) -> Vec<EventBatch> {
        let (Some(first), Some(last)) = (self.first_event_at, self.last_event_at) else { return Vec::new() };
        if now.duration_since(last) < QUIET_PERIOD && now.duration_since(first) < MAX_DELAY {
            return Vec::new();
        }
        self.first_event_at = None;
        self.last_event_at = None;
        let mut batches: Vec<EventBatch> = Vec::new();
        for (name, MemberEvent { kind, member }) in std::mem::take(&mut self.pending) {
            let previous_kind = self.last_delivered.insert(name, kind);
            if previous_kind == Some(kind) && kind != EventKind::Update {
                continue;
            }
            match batches.iter_mut().find(|batch| batch.kind == kind) {
                Some(batch) => batch.members.push(member),
                None => batches.push(EventBatch { kind, members: vec![member] }),
            }
        }
        batches
    }
}
