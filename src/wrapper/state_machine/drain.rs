//! What a server does before its Raft stops, so that the results of its runs can be recorded.
//!
//! The result of a run goes to the server that dispatched it, which forwards it to the current leader. A dkron that has
//! left the cluster knows no leader and drops the result. The execution then stays unfinished, which blocks a job with
//! `concurrency: forbid`. So a leader first transfers leadership, and then waits for the runs that it dispatched.
//!
//! Runs that another server dispatched to this one need no wait here. Leaving stops new ones from arriving, and after
//! SIGTERM dkron waits for the rest.

use std::time::Duration;

use super::action::Action;
use super::input::{DkronView, Outcome, Runs};
use super::reason::Reason;
use super::{Procedure, times};
use crate::common::moment::Moment;

/// What is known about the runs that the current dkron process has dispatched.
#[derive(Debug, Default)]
pub struct Dispatches {
    /// Whether dkron was the leader when it last answered.
    pub leading: bool,
    /// dkron has dispatched no run after this moment. `None` if it has never led.
    led_until: Option<Moment>,
    /// Runs that were dispatched up to this moment need no more waiting.
    drained_until: Option<Moment>,
    /// When `/v1/busy` was last requested.
    requested: Option<Moment>,
    /// The answer to that request, once it has arrived.
    answer: Option<Outcome<Runs>>,
}

impl Dispatches {
    /// Records whether dkron leads.
    pub fn observe(&mut self, view: &DkronView, now: Moment) {
        if self.leading || view.leads {
            self.led_until = Some(now);
        }
        self.leading = view.leads;
    }

    /// Records the answer of `/v1/busy`.
    pub fn answered(&mut self, runs: Outcome<Runs>) {
        self.answer = Some(runs);
    }
}

impl Procedure {
    /// Advances a drain that began `elapsed` ago. Returns true when there is nothing more to wait for.
    ///
    /// The server may then still be the leader, if the transfer has failed.
    pub(super) fn drain(&mut self, elapsed: Duration) -> bool {
        if self.known.leads() {
            return !self.transfer_leadership();
        }
        if self.child.dispatches.drained_until == self.child.dispatches.led_until {
            return true;
        }
        // dkron 4.0.9 renamed its gRPC services. Results cannot be forwarded across that version, so waiting is useless.
        if elapsed >= self.known.wait_limit() || self.known.is_deaf() {
            return true;
        }
        let Dispatches { led_until, requested, .. } = self.child.dispatches;
        match self.poll_runs().filter(|_| requested >= led_until) {
            // After half the grace period, stop waiting once no run executes here. dkron can then exit at once, and the
            // remaining runs report to another server. Waiting longer would attract runs that have no time to finish.
            Some(Ok(runs)) if runs.dispatched == 0 || runs.local == 0 && elapsed >= self.known.grace() / 2 => {
                self.child.dispatches.drained_until = led_until;
                return true;
            }
            Some(Ok(runs)) => self.because(Reason::WaitingForRuns(runs.dispatched)),
            Some(Err(error)) => self.because(Reason::Failed("listing the running jobs", error)),
            None => {}
        }
        false
    }

    /// Polls `/v1/busy`, one request at a time. Returns the latest answer, or `None` while a request is in flight.
    pub(super) fn poll_runs(&mut self) -> Option<Outcome<Runs>> {
        let (now, dispatches) = (self.known.now.at, &mut self.child.dispatches);
        let led_until = dispatches.led_until?;
        let interval = if dispatches.answer.is_some() { times::RUNS_POLL_INTERVAL } else { times::ANSWER };
        if dispatches.requested.is_some_and(|requested| now.since(requested) < interval) {
            return dispatches.answer.clone();
        }
        dispatches.requested = Some(now);
        self.out.push(Action::AskBusy { led_until });
        dispatches.answer.take()
    }
}
