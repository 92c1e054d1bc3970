//! Remembers which nodes were alive in the last minutes, to tell why a run did not start.

use std::collections::VecDeque;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::dkron::types::{Job, Member, Tags};
use crate::job_runs::report::Cause;

const RETENTION: SignedDuration = SignedDuration::from_mins(15);

/// A list of members says nothing about a time that is further away than this.
const MAX_DISTANCE: SignedDuration = SignedDuration::from_secs(30);

/// Serf declares a dead node failed within this time.
const DETECTION_DELAY: SignedDuration = SignedDuration::from_secs(30);

#[derive(Debug, Default)]
pub struct NodeHistory {
    /// When the members were read, oldest first.
    reads: VecDeque<Timestamp>,
    stays: Vec<Stay>,
}

/// A time during which a node was alive at every read.
#[derive(Debug)]
struct Stay {
    node: String,
    tags: Tags,
    first_seen: Timestamp,
    last_seen: Timestamp,
    end: Option<End>,
    /// The first read after `last_seen`, or `last_seen` while the stay lasts.
    last_checked: Timestamp,
}

impl Stay {
    fn covers(&self, read: Timestamp) -> bool {
        (self.first_seen..=self.last_seen).contains(&read)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Failed,
    /// The node has left, or its tags have changed.
    Left,
}

impl NodeHistory {
    pub fn record(&mut self, members: &[Member], now: Timestamp) {
        self.reads.retain(|read| now.duration_since(*read) < RETENTION);
        self.reads.push_back(now);
        let mut unmatched: Vec<_> = members.iter().collect();
        for stay in self.stays.iter_mut().filter(|stay| stay.end.is_none()) {
            stay.last_checked = now;
            match unmatched.iter().position(|member| member.name == stay.node && member.tags == stay.tags) {
                Some(index) if unmatched[index].is_alive() => {
                    unmatched.swap_remove(index);
                    stay.last_seen = now;
                }
                Some(index) if !unmatched[index].has_left() => stay.end = Some(End::Failed),
                _ => stay.end = Some(End::Left),
            }
        }
        self.stays.retain(|stay| now.duration_since(stay.last_seen) < RETENTION);
        self.stays.extend(unmatched.into_iter().filter(|member| member.is_alive()).map(|member| Stay {
            node: member.name.clone(),
            tags: member.tags.clone(),
            first_seen: now,
            last_seen: now,
            end: None,
            last_checked: now,
        }));
    }

    /// Whether a node with the job's tags was alive at the last read.
    pub fn has_node_for(&self, job: &Job) -> bool {
        self.stays.iter().any(|stay| stay.end.is_none() && job.can_run_on(&stay.tags))
    }

    pub(super) fn has_failed(&self, node: &str) -> bool {
        self.stays.iter().rfind(|stay| stay.node == node).is_some_and(|stay| stay.end == Some(End::Failed))
    }

    /// Whether the node was alive at every read since `time`.
    pub(super) fn has_stayed(&self, node: &str, time: Timestamp) -> bool {
        let first_read = self.reads.iter().find(|read| **read > time);
        self.stays.iter().any(|stay| stay.node == node && stay.end.is_none() && Some(&stay.first_seen) <= first_read)
    }

    /// Whether no node with the job's tags was alive at the reads before and after `due`, so that dkron had none to choose.
    pub(super) fn had_no_node(&self, job: &Job, due: Timestamp) -> bool {
        matches!(self.reads_around(due)[..], [before, after] if !self.had_node(job, before) && !self.had_node(job, after))
    }

    /// Returns what the nodes with the job's tags have to do with a run that was due at `due`, if anything.
    pub(super) fn explain(&self, job: &Job, due: Timestamp) -> Option<Cause> {
        let around = self.reads_around(due);
        let has_ended = |end| {
            self.stays.iter().filter(|stay| job.can_run_on(&stay.tags)).any(|stay| {
                let has_ended_soon = stay.end == Some(end) && stay.last_checked.duration_since(due) <= DETECTION_DELAY;
                has_ended_soon && around.iter().any(|read| stay.covers(*read))
            })
        };
        if has_ended(End::Failed) {
            Some(Cause::NodeGone)
        } else if around.iter().any(|read| !self.had_node(job, *read)) {
            Some(Cause::NoNode)
        } else {
            has_ended(End::Left).then_some(Cause::NodeGone)
        }
    }

    /// The last read before `time` and the first one after it, unless they are too far away.
    fn reads_around(&self, time: Timestamp) -> Vec<Timestamp> {
        let next = self.reads.partition_point(|read| *read <= time);
        let around = self.reads.iter().take(next + 1).skip(next.saturating_sub(1));
        around.copied().filter(|read| read.duration_since(time).abs() <= MAX_DISTANCE).collect()
    }

    fn had_node(&self, job: &Job, read: Timestamp) -> bool {
        self.stays.iter().any(|stay| stay.covers(read) && job.can_run_on(&stay.tags))
    }
}
