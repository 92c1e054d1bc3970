//! Remembers which nodes were alive and reachable, to tell why a run did not start. It is stored, because leadership can
//! change before a run has been decided.

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Cause, DISPATCH_DELAY};
use crate::dkron::types::{Job, Member, Tags};

/// How long a node that is gone is remembered after the runs of that time have been decided.
const RETENTION: SignedDuration = SignedDuration::from_mins(15);

/// The limit on the number of such nodes.
const MAX_ENDED_STAYS: usize = 500;

/// Serf declares a dead node failed within this time.
const DETECTION_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// dkron tries this long to connect to a node. A node that is back by then gets the run.
pub const CONNECT_TIMEOUT: SignedDuration = SignedDuration::from_secs(10);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeHistory {
    first_read: Option<Timestamp>,
    last_read: Timestamp,
    /// This leader's first read. Just before it, nodes may have come and gone unnoticed.
    #[serde(skip)]
    watched_since: Option<Timestamp>,
    stays: Vec<Stay>,
}

/// A time during which Serf listed a node as alive at every read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Stay {
    node: String,
    tags: Tags,
    /// The read before `first_seen`.
    absent_at: Timestamp,
    first_seen: Timestamp,
    unreachable: Option<Unreachable>,
    end: Option<End>,
}

/// The first and the last of a series of failed connections to a node's gRPC port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Unreachable {
    since: Timestamp,
    until: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct End {
    last_seen: Timestamp,
    noticed_at: Timestamp,
    /// If not, the node has left, or its tags have changed.
    has_failed: bool,
}

impl Stay {
    fn covers(&self, time: Timestamp) -> bool {
        self.first_seen <= time && self.end.is_none_or(|end| time <= end.last_seen)
    }

    fn may_cover(&self, time: Timestamp) -> bool {
        self.absent_at < time && self.end.is_none_or(|end| time < end.noticed_at)
    }

    /// Whether dkron may have taken the node for alive at `time`, although it was dead or cut off.
    fn was_down_at(&self, time: Timestamp) -> bool {
        let has_failed = self.end.is_some_and(|end| end.has_failed && end.last_seen < time + DETECTION_DELAY);
        let is_near = |Unreachable { since, until }| since <= time + CONNECT_TIMEOUT && time - CONNECT_TIMEOUT <= until;
        self.may_cover(time) && (has_failed || self.unreachable.is_some_and(is_near))
    }

    /// Whether the node may have been gone at `time`, without dkron knowing it yet.
    fn was_gone_at(&self, time: Timestamp) -> bool {
        self.was_down_at(time) || (self.may_cover(time) && !self.covers(time.max(self.first_seen) + DISPATCH_DELAY))
    }
}

impl NodeHistory {
    /// Takes note of the members at the time `now`. Returns whether anything has changed.
    pub fn record(&mut self, members: &[Member], now: Timestamp) -> bool {
        if now <= self.last_read && self.watched_since.is_some() {
            return false;
        }
        let mut has_ended = false;
        let mut unmatched: Vec<_> = members.iter().collect();
        for stay in self.stays.iter_mut().filter(|stay| stay.end.is_none()) {
            let index = unmatched.iter().position(|member| member.name == stay.node && member.tags == stay.tags);
            let member = index.map(|index| unmatched.swap_remove(index));
            if !member.is_some_and(Member::is_alive) {
                let has_failed = member.is_some_and(|member| !member.has_left());
                stay.end = Some(End { last_seen: self.last_read, noticed_at: now, has_failed });
                has_ended = true;
            }
        }
        unmatched.retain(|member| member.is_alive());
        self.stays.extend(unmatched.iter().map(|member| Stay {
            node: member.name.clone(),
            tags: member.tags.clone(),
            absent_at: self.last_read,
            first_seen: now,
            unreachable: None,
            end: None,
        }));
        self.first_read.get_or_insert(now);
        self.watched_since.get_or_insert(now);
        self.last_read = now;
        has_ended || !unmatched.is_empty()
    }

    /// Takes note that a live node has not accepted a connection. Returns whether that is news.
    pub fn record_unreachable(&mut self, node: &str, now: Timestamp) -> bool {
        let Some(stay) = self.stays.iter_mut().find(|stay| stay.node == node && stay.end.is_none()) else {
            return false;
        };
        let earlier = stay.unreachable.filter(|earlier| now < earlier.until + RETENTION);
        stay.unreachable = Some(Unreachable { since: earlier.map_or(now, |earlier| earlier.since), until: now });
        earlier.is_none_or(|earlier| earlier.until + CONNECT_TIMEOUT < now)
    }

    /// Takes note that nothing has changed until `time`, by the account of the leader that stored this history.
    pub(super) fn confirm_until(&mut self, time: Timestamp) {
        self.last_read = self.last_read.max(time);
    }

    /// Forgets the nodes that cannot explain a run which is due after `time`.
    pub(super) fn prune(&mut self, time: Timestamp) {
        let ended = self.stays.iter().filter(|stay| stay.end.is_some()).count();
        let mut excess = ended.saturating_sub(MAX_ENDED_STAYS);
        let mut is_obsolete = |end: End| {
            let is_excess = excess > 0;
            excess -= usize::from(is_excess);
            is_excess || end.noticed_at + RETENTION < time
        };
        for stay in self.stays.extract_if(.., |stay| stay.end.is_some_and(&mut is_obsolete)) {
            self.first_read = self.first_read.max(stay.end.map(|end| end.noticed_at));
        }
    }

    /// Whether a node with the job's tags was alive at the last read.
    pub fn has_node_for(&self, job: &Job) -> bool {
        self.stays_for(job).any(|stay| stay.end.is_none())
    }

    pub fn has_failed(&self, node: &str) -> bool {
        let last_stay = self.stays.iter().rfind(|stay| stay.node == node);
        last_stay.and_then(|stay| stay.end).is_some_and(|end| end.has_failed)
    }

    /// Whether this leader has read the members before and after `time`.
    pub fn was_watching_at(&self, time: Timestamp) -> bool {
        self.watched_since.is_some_and(|since| since <= time) && time <= self.last_read
    }

    /// Whether this leader saw no node for the job in the reads before and after `time`.
    pub fn had_no_node(&self, job: &Job, time: Timestamp) -> bool {
        self.was_watching_at(time) && !self.stays_for(job).any(|stay| stay.may_cover(time))
    }

    /// Returns what the nodes with the job's tags have to do with a run that dkron tried to send at `time`, if anything.
    pub fn explain(&self, job: &Job, time: Timestamp) -> Option<Cause> {
        if self.stays_for(job).any(|stay| stay.was_down_at(time)) {
            Some(Cause::NodeGone)
        } else if self.knows(time) && !self.stays_for(job).any(|stay| stay.covers(time)) {
            Some(Cause::NoNode)
        } else {
            self.stays_for(job).any(|stay| stay.was_gone_at(time)).then_some(Cause::NodeGone)
        }
    }

    /// Whether the node was seen to be missing or gone at `time`.
    pub fn was_without(&self, node: &str, time: Timestamp) -> bool {
        self.knows(time)
            && !self.stays.iter().any(|stay| stay.node == node && stay.covers(time) && !stay.was_gone_at(time))
    }

    pub fn was_a_server_gone_at(&self, time: Timestamp) -> bool {
        self.stays.iter().any(|stay| stay.tags.is_server() && stay.was_gone_at(time))
    }

    fn knows(&self, time: Timestamp) -> bool {
        self.first_read.is_some_and(|first| first <= time)
    }

    fn stays_for<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Stay> {
        self.stays.iter().filter(|stay| job.can_run_on(&stay.tags))
    }
}
