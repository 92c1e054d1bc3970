//! The drain: what a server does before its Raft stops, so that no job run is lost with it.
//!
//! The result of a run goes to the server that dispatched it, which forwards it to the current leader. A dkron that has
//! left the cluster knows no leader, and drops the result. Once that dkron has exited, the node that executes the run
//! sends the result to another server instead. So a leader first transfers leadership, and then waits only for what its
//! exit would lose or repeat, as [`DispatchedRun::needs_its_dispatcher`] decides. Any server also waits for a
//! [stopping agent](super::stopping_agents) that knows no other.
//!
//! The drain does not wait for runs that another server dispatched to this one. Leaving the cluster stops new ones from
//! arriving, and after SIGTERM dkron itself waits for those that are still running.

use std::time::Duration;

use super::action::Action;
use super::input::{DispatchedRun, DkronView, RunState};
use super::reason::Reason;
use super::{Stage, StateMachine, times};
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;
use crate::wrapper::model::RequestResult;

impl DispatchedRun {
    /// Whether something is likely to be lost if the server that dispatched this run leaves now.
    ///
    /// A run on another node loses its result only if it ends between that server's leave and its exit. That is likely
    /// for a short run, and unlikely for one that has already lasted for [`times::LONG_RUN_AGE`]. `can_redirect` is
    /// whether the run's node can safely send the result to another server afterwards.
    fn needs_its_dispatcher(&self, can_redirect: bool) -> bool {
        let is_at_risk = match self.state {
            RunState::Running => self.is_local || !can_redirect || self.age < times::LONG_RUN_AGE,
            RunState::AwaitingRetry | RunState::Ended => self.age < times::FOLLOW_UP_TIME,
        };
        // Only this dkron knows which other children of the run's parent are still to be started.
        is_at_risk || !self.later_siblings.is_empty()
    }
}

/// What is known about the job runs that the current dkron process has dispatched.
#[derive(Debug, Default)]
pub struct Dispatches {
    /// Whether dkron was the leader when it last answered.
    pub is_leading: bool,
    /// The last moment at which dkron may have been the leader. `None` if it has never been the leader, and so has
    /// dispatched nothing.
    led_until: Option<Moment>,
    /// This server has finished waiting for the job runs that it dispatched up to this moment.
    drained_until: Option<Moment>,
    /// When the request for the runs that is in flight was sent.
    requested: Option<Moment>,
    latest: Option<RunsReading>,
    /// Until when dkron may be about to start a child job, although no run shows that.
    child_expected_until: Moment,
}

/// One response to `Action::ListRuns`.
#[derive(Debug)]
struct RunsReading {
    requested: Moment,
    runs: RequestResult<Vec<DispatchedRun>>,
}

impl Dispatches {
    /// Records whether dkron leads.
    pub fn observe(&mut self, dkron: &DkronView, now: Moment) {
        if self.is_leading || dkron.is_leader {
            self.led_until = Some(now);
        }
        self.is_leading = dkron.is_leader;
    }

    /// Records the response to `Action::ListRuns`.
    pub fn record_runs(&mut self, runs: RequestResult<Vec<DispatchedRun>>, now: Moment) {
        if runs.iter().flatten().any(|run| !run.later_siblings.is_empty()) {
            self.child_expected_until = now + times::NEXT_CHILD_TIME;
        }
        if let Some(requested) = self.requested.take() {
            self.latest = Some(RunsReading { requested, runs });
        }
    }

    /// The latest list of runs, unless it was requested before `moment`.
    fn runs_since(&self, moment: Moment) -> Option<&RequestResult<Vec<DispatchedRun>>> {
        self.latest.as_ref().filter(|reading| reading.requested >= moment).map(|reading| &reading.runs)
    }

    fn latest_runs(&self) -> impl Iterator<Item = &DispatchedRun> {
        self.latest.iter().flat_map(|reading| reading.runs.iter().flatten())
    }

    /// The jobs whose retry this server would start if it stayed the leader.
    pub fn pending_retries(&self) -> impl Iterator<Item = &Name> {
        self.latest_runs().filter(|run| run.state == RunState::AwaitingRetry).map(|run| &run.job)
    }

    /// Whether the runs were listed after `moment`, and no retry was pending then.
    pub fn has_no_retry_since(&self, moment: Moment) -> bool {
        self.runs_since(moment).is_some() && self.pending_retries().next().is_none()
    }

    /// Whether a run that was dispatched before `moment` is still in progress, or the runs have yet to be listed.
    pub fn awaits_run_from_before(&self, moment: Moment) -> bool {
        let Some(reading) = self.latest.as_ref().filter(|reading| reading.requested >= moment) else { return true };
        // The age that a run from `moment` itself would have in this reading.
        let min_age = reading.requested.since(moment);
        reading.runs.iter().flatten().any(|run| run.since_dispatch >= min_age)
    }

    /// Whether this server may have dispatched runs that are still in progress.
    pub fn may_have_runs(&self) -> bool {
        self.latest.as_ref().is_some_and(|reading| !reading.runs.as_ref().is_ok_and(Vec::is_empty))
    }
}

impl StateMachine {
    /// Prepares this server to stop: transfers leadership, and then waits for the job runs that still need this server.
    /// `elapsed` is the time since the shutdown or restart began. Returns true when there is nothing more to wait for.
    ///
    /// The server may then still be the leader, if the transfer has failed.
    pub(super) fn drain(&mut self, elapsed: Duration) -> bool {
        let out_of_time = elapsed >= self.wait_limit();
        if self.view.is_leader() {
            return !self.transfer_leadership(out_of_time);
        }
        self.has_drained_own_runs(out_of_time) && (out_of_time || !self.waits_for_stopping_agent())
    }

    fn has_drained_own_runs(&mut self, out_of_time: bool) -> bool {
        let Dispatches { led_until, drained_until, child_expected_until, .. } = self.dkron.dispatches;
        let Some(led_until) = led_until else { return true };
        let has_drained_this_term = drained_until == Some(led_until);
        if has_drained_this_term {
            return true;
        }
        // This server cannot forward results to a leader whose dkron version uses other gRPC service names. They changed
        // in 4.0.9.
        if out_of_time || self.view.is_leader_incompatible() {
            self.report_unstarted_children();
        } else {
            self.poll_runs(times::RUNS_POLL_INTERVAL);
            // A list that was requested while this server still led could miss the last runs that it dispatched.
            let runs = match self.dkron.dispatches.runs_since(led_until) {
                Some(Ok(runs)) => runs,
                Some(Err(error)) => {
                    let error = error.clone();
                    self.set_reason(Reason::RequestFailed { operation: "listing the running jobs", error });
                    return false;
                }
                None => return false,
            };
            let needed = runs.iter().filter(|run| run.needs_its_dispatcher(self.can_redirect(&run.node))).count();
            if needed > 0 {
                self.set_reason(Reason::WaitingForRuns(needed));
            }
            if needed > 0 || self.view.now.at < child_expected_until {
                return false;
            }
        }
        self.dkron.dispatches.drained_until = Some(led_until);
        true
    }

    /// Whether `node` can safely send a result to another server than the one that dispatched the run.
    ///
    /// A stopping agent may know only servers that are about to be replaced. And a follower before dkron 4.2 forwards a
    /// result but answers with an error, so a newer node sends it again, and an older leader starts the children each time.
    fn can_redirect(&self, node: &Name) -> bool {
        let live_nodes = self.view.local_dkron.as_ref().map_or(&[][..], |dkron| &dkron.live_nodes);
        let is_stopping = self.dkron.agents.all().any(|agent| agent.name == *node);
        let repeats_results = live_nodes.iter().any(|live| live.name == *node && !live.is_before_4_2);
        let has_old_server = live_nodes.iter().any(|live| live.is_server && live.is_before_4_2);
        !(is_stopping || (repeats_results && has_old_server))
    }

    /// Whether a stopping agent knows no server that remains. A dkron that only restarts keeps its address.
    fn waits_for_stopping_agent(&mut self) -> bool {
        if !matches!(self.stage, Stage::Stopping(_)) {
            return false;
        }
        // A stopping agent has left Serf, so it only knows the servers that had been announced while it was a member.
        let known_since = self.view.oldest_remaining_peer().map(|joined| joined + times::JOIN_GOSSIP_TIME);
        let dependent = self.dkron.agents.all().find(|agent| known_since.is_none_or(|since| since > agent.alive_at));
        let Some(agent) = dependent.map(|agent| agent.name.clone()) else { return false };
        self.set_reason(Reason::WaitingForAgent(agent));
        true
    }

    /// Requests the list of the runs that this server has dispatched, unless a request is in flight or the last one was
    /// sent less than `interval` ago.
    pub(super) fn poll_runs(&mut self, interval: Duration) {
        let now = self.view.now.at;
        let dispatches = &mut self.dkron.dispatches;
        let Some(led_until) = dispatches.led_until else { return };
        let is_in_flight = dispatches.requested.is_some_and(|requested| now.since(requested) < times::REQUEST_TIMEOUT);
        let is_due = dispatches.latest.as_ref().is_none_or(|reading| now.since(reading.requested) >= interval);
        if is_due && !is_in_flight {
            dispatches.requested = Some(now);
            self.actions.push(Action::ListRuns { led_until });
        }
    }

    /// Names the child jobs that only this dkron would have started, now that it has to stop.
    pub(super) fn report_unstarted_children(&mut self) {
        let children = self.dkron.dispatches.latest_runs().flat_map(|run| &run.later_siblings).cloned().collect();
        self.report_abandoned(children);
    }

    /// Logs that these jobs lose a run, unless there are none.
    pub(super) fn report_abandoned(&mut self, mut jobs: Vec<Name>) {
        jobs.sort_unstable();
        jobs.dedup();
        if !jobs.is_empty() {
            self.log(Reason::RunsAbandoned(jobs));
        }
    }
}
