//! The drain: what a server does before its Raft stops, so that the results of its job runs can be recorded.
//!
//! The result of a run goes to the server that dispatched it, which forwards it to the current leader. A dkron that has
//! left the cluster knows no leader and drops the result. The execution then stays unfinished, which blocks a job with
//! `concurrency: forbid`. So a leader first transfers leadership, and then waits for the runs that it dispatched.
//!
//! The drain does not wait for runs that another server dispatched to this one. Leaving the cluster stops new ones from
//! arriving, and after SIGTERM dkron itself waits for those that are still running.

use std::time::Duration;

use super::action::Action;
use super::input::{DkronView, Outcome, RunCounts};
use super::reason::Reason;
use super::{StateMachine, times};
use crate::common::moment::Moment;

/// What is known about the job runs that the current dkron process dispatched while it was the leader.
#[derive(Debug, Default)]
pub struct Dispatches {
    /// Whether dkron was the leader when it last answered.
    pub is_leading: bool,
    /// The last moment at which dkron may have been the leader, so it has dispatched no job run since. `None` if it has
    /// never been the leader.
    led_until: Option<Moment>,
    /// This server has finished waiting for the job runs that it dispatched up to this moment.
    drained_until: Option<Moment>,
    /// When `/v1/busy` was last requested.
    requested: Option<Moment>,
    /// The response to the latest `/v1/busy` request, once it has arrived.
    response: Option<Outcome<RunCounts>>,
}

impl Dispatches {
    /// Records whether dkron leads.
    pub fn observe(&mut self, dkron: &DkronView, now: Moment) {
        if self.is_leading || dkron.is_leader {
            self.led_until = Some(now);
        }
        self.is_leading = dkron.is_leader;
    }

    /// Records the response of `/v1/busy`.
    pub fn record_runs(&mut self, runs: Outcome<RunCounts>) {
        self.response = Some(runs);
    }
}

impl StateMachine {
    /// Prepares this server to stop without losing job results: transfers leadership, and then waits for the job runs
    /// that this server dispatched. `elapsed` is the time since the shutdown or restart began. Returns true when there
    /// is nothing more to wait for.
    ///
    /// The server may then still be the leader, if the transfer has failed.
    pub(super) fn drain(&mut self, elapsed: Duration) -> bool {
        if self.view.is_leader() {
            return !self.transfer_leadership();
        }
        // There is nothing to wait for if this server has not been the leader since it last finished waiting for its
        // job runs. That includes a dkron process that has never been the leader, for which `drained_until` and
        // `led_until` are both `None`.
        if self.dkron.dispatches.drained_until == self.dkron.dispatches.led_until {
            return true;
        }
        // Stop waiting for job runs at `shutdown_wait_limit`. Also stop if the leader's dkron version uses other gRPC
        // service names (they changed in 4.0.9), because this server cannot forward job results to such a leader.
        if elapsed >= self.view.shutdown_wait_limit() || self.view.is_leader_incompatible() {
            return true;
        }
        let Dispatches { led_until, requested, .. } = self.dkron.dispatches;
        let is_past_half_time = elapsed >= self.view.grace_period() / 2;
        // Ignore a `/v1/busy` response that was requested while this server still led, because it could miss the last
        // runs that this server dispatched.
        match self.poll_runs().filter(|_| requested >= led_until) {
            // Stop waiting when all job runs that this server dispatched have ended or, after half the grace period, as
            // soon as no run executes on this server. dkron can then exit at once, and the runs that remain on other
            // nodes report their results to another server. If this server waited longer, the leader would send it new
            // runs that have no time to finish.
            Some(Ok(runs)) if runs.dispatched == 0 || (runs.local == 0 && is_past_half_time) => {
                self.dkron.dispatches.drained_until = led_until;
                return true;
            }
            Some(Ok(runs)) => self.set_reason(Reason::WaitingForRuns(runs.dispatched)),
            Some(Err(error)) => self.set_reason(Reason::RequestFailed { operation: "listing the running jobs", error }),
            None => {}
        }
        false
    }

    /// Polls `/v1/busy`, one request at a time. Returns the latest response, or `None` while a request is in flight.
    pub(super) fn poll_runs(&mut self) -> Option<Outcome<RunCounts>> {
        let now = self.view.now.at;
        let dispatches = &mut self.dkron.dispatches;
        let led_until = dispatches.led_until?;
        let interval = if dispatches.response.is_some() { times::RUNS_POLL_INTERVAL } else { times::REQUEST_TIMEOUT };
        if dispatches.requested.is_some_and(|requested| now.since(requested) < interval) {
            return dispatches.response.clone();
        }
        dispatches.requested = Some(now);
        self.actions.push(Action::CountRuns { led_until });
        dispatches.response.take()
    }
}
