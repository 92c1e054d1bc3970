//! The shutdown when no server will remain: a single server restarts, all servers stop together, or there is no quorum.
//!
//! The leader goes first. Its `/v1/leave` stops the scheduler and waits for the scheduled runs before it stops Raft, and the
//! followers keep the quorum that records their results. They then exit before they can elect a new leader, so the Raft
//! configuration keeps all its voters.

use super::action::Action;
use super::known::Known;
use super::reason::Reason;
use super::{Procedure, Stage, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::Phase;

/// The progress of a shutdown in which no server remains.
#[derive(Debug, Default)]
pub struct FullStop {
    since: Moment,
    /// When this server last had to wait for the leader's runs.
    waited: Moment,
    /// When this server last knew that it had every committed entry, while it waited for the leader.
    complete: Option<Moment>,
    /// When this server, as the leader, requested its leave.
    pub leave_requested: Option<Moment>,
    /// That request has succeeded or was refused.
    pub leave_over: bool,
}

impl FullStop {
    /// A shutdown that begins now.
    pub fn new(now: Moment) -> Self {
        Self { since: now, waited: now, ..Self::default() }
    }
}

impl Procedure {
    /// Advances the shutdown. With `out_of_time`, runs are no longer waited for.
    pub(super) fn stop_with_cluster(&mut self, out_of_time: bool) {
        let Stage::Stopping(stop) = &mut self.stage else { return };
        let Some(full) = &mut stop.full else { return };
        let now = self.known.now.at;
        let known = &mut self.known;
        let leading = self.child.dispatches.leading && !full.leave_over;
        if !out_of_time && (leading || known.is_leader_finishing_runs(full.since)) {
            full.waited = now;
            full.complete = known.is_complete.then_some(now).or(full.complete);
            if leading && full.leave_requested.is_none() {
                full.leave_requested = Some(now);
                self.out.push(Action::Leave);
            }
            return self.because(Reason::FinishingRuns);
        }
        // The highest ordinal exits first. The lowest, which may come back alone, then has every committed entry.
        let others_have_quorum = known.most_run(|_| true);
        let higher_is_running = known.serving().any(|(peer, _)| !known.is_before_me(peer));
        if others_have_quorum && higher_is_running && now.since(full.waited) < times::ORDER {
            return;
        }
        // At the next start, a `dkron-ha.json` without members would mean an empty disk, but this server may just have joined.
        if !known.marker.members.is_empty() {
            // Servers notice the leader's leave at slightly different times, which briefly looks like a partition.
            let just_complete = full.complete.is_some_and(|complete| now.since(complete) < times::NEWS);
            known.marker.complete = (known.is_complete || just_complete) && !others_have_quorum;
            self.write_marker();
        }
        self.go(Reason::NobodyStays);
    }
}

impl Known {
    /// Whether another server leads and is leaving, or leads and is about to start its leave.
    fn is_leader_finishing_runs(&self, since: Moment) -> bool {
        let Some(leader) = self.others().filter_map(|peer| peer.state()).find(|state| state.leads) else {
            return false;
        };
        let mut pods = self.desired().into_iter().flat_map(|desired| &desired.pods);
        let is_terminating = leader.phase == Phase::Holding || pods.any(|pod| pod.name == leader.pod && pod.deleting);
        leader.phase == Phase::Leaving || is_terminating && self.now.at.since(since) < times::WORD + times::NEWS
    }
}
