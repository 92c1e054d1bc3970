//! Remembers which nodes were alive, to know whose logs can show a run. It is stored, because leadership can change
//! before a run has been decided.
//!
//! The sidecar [records](NodeHistory::record) each member list that it reads. A node has one [`Stay`] for each unbroken
//! time in which it was alive with the same tags. Nothing is known about the time between two reads, so a node *may
//! have been alive* from the read before its stay to the read after it.

use std::collections::BTreeMap;
use std::ops::Range;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::dkron::types::{Job, Member, Tags};

/// How long a node that is gone is remembered after the runs of that time have been decided.
const RETENTION: SignedDuration = SignedDuration::from_mins(15);

/// The limit on the number of such nodes.
const MAX_ENDED_STAYS: usize = 500;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NodeHistory {
    /// The history is complete from this time on. It moves forward when a stay is forgotten.
    first_read: Option<Timestamp>,
    last_read: Timestamp,
    stays: Vec<Stay>,
}

/// A time during which Serf listed a node as alive at every read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Stay {
    pub node: String,
    pub tags: Tags,
    /// The read before `first_seen`.
    absent_at: Timestamp,
    pub first_seen: Timestamp,
    end: Option<End>,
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
    /// When the node was last seen alive, if it has failed since.
    pub fn failed_after(&self) -> Option<Timestamp> {
        self.end.filter(|end| end.has_failed).map(|end| end.last_seen)
    }

    fn overlaps(&self, from: Timestamp, to: Timestamp) -> bool {
        self.absent_at < to && self.end.is_none_or(|end| from < end.noticed_at)
    }
}

impl NodeHistory {
    /// Takes note of the members at the time `now`. Returns whether anything has changed.
    pub fn record(&mut self, members: &[Member], now: Timestamp) -> bool {
        if now <= self.last_read {
            return false;
        }
        let mut has_ended = false;
        let mut unmatched: Vec<_> = members.iter().collect();
        for stay in self.stays.iter_mut().filter(|stay| stay.end.is_none()) {
            let index = unmatched.iter().position(|member| member.name == stay.node && member.tags == stay.tags);
            let member = index.map(|index| unmatched.swap_remove(index));
            if !member.is_some_and(Member::is_alive) {
                let has_failed = member.is_some_and(Member::has_failed);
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
            end: None,
        }));
        self.first_read.get_or_insert(now);
        self.last_read = now;
        has_ended || !unmatched.is_empty()
    }

    /// Takes note that nothing has changed until `time`, by the account of the leader that stored this history.
    pub(super) fn confirm_until(&mut self, time: Timestamp) {
        self.last_read = self.last_read.max(time);
    }

    /// Forgets the nodes that cannot explain a run which is due after `time`.
    pub(super) fn prune(&mut self, time: Timestamp) {
        let ended = self.stays.iter().filter(|stay| stay.end.is_some()).count();
        let mut excess = ended.saturating_sub(MAX_ENDED_STAYS);
        // The first `excess` stays that have ended are dropped however recent they are.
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

    pub fn has_lost_a_server(&self, during: Range<Timestamp>) -> bool {
        let has_ended = |end: End| during.start < end.noticed_at && end.last_seen < during.end;
        self.stays.iter().any(|stay| stay.tags.is_server() && stay.end.is_some_and(has_ended))
    }

    /// Whether the node was seen to be missing at `time`, or at the next read.
    pub fn was_without(&self, node: &str, time: Timestamp) -> bool {
        let covers = |stay: &Stay| stay.first_seen <= time && stay.end.is_none_or(|end| time <= end.last_seen);
        self.knows(time) && !self.stays.iter().any(|stay| stay.node == node && covers(stay))
    }

    /// Whether the history reaches back to `time`.
    pub fn knows(&self, time: Timestamp) -> bool {
        self.first_read.is_some_and(|first| first <= time)
    }

    /// The nodes with the job's tags that may have been alive at some time from `from` to `to`.
    pub fn stays_between<'a>(&'a self, job: &'a Job, from: Timestamp, to: Timestamp) -> impl Iterator<Item = &'a Stay> {
        self.stays_for(job).filter(move |stay| stay.overlaps(from, to))
    }

    /// The servers that may have been alive at some time from `from` to `to`.
    pub fn servers_between(&self, from: Timestamp, to: Timestamp) -> impl Iterator<Item = &Stay> {
        self.stays.iter().filter(move |stay| stay.tags.is_server() && stay.overlaps(from, to))
    }

    /// The latest stay of each node that may have been alive since `time`.
    pub fn latest_since(&self, time: Timestamp) -> BTreeMap<&str, &Stay> {
        let recent = self.stays.iter().filter(|stay| stay.end.is_none_or(|end| time < end.noticed_at));
        recent.map(|stay| (&*stay.node, stay)).collect()
    }

    fn stays_for<'a>(&'a self, job: &'a Job) -> impl Iterator<Item = &'a Stay> {
        self.stays.iter().filter(|stay| job.can_run_on(&stay.tags))
    }
}
