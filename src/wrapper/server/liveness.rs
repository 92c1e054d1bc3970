//! When dkron is killed: if it hangs, or if it still runs at the end of the grace period.
//!
//! The webhook points the user's liveness probe at the wrapper, so the wrapper has to detect a hung dkron itself.

use super::action::Action;
use super::reason::{Reason, RestartCause};
use super::{Stage, StateMachine, times};
use crate::common::moment::Moment;
use crate::wrapper::model::{Fault, REPLACEMENT_TIMEOUT, Restartable};

/// dkron counts as hung after this many of the wrapper's liveness probes in a row have timed out. That takes 30 s, as
/// long as a default Kubernetes liveness probe takes to fail.
const FAILURE_THRESHOLD: u8 = 6;

/// How far one dkron process is from its end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Life {
    #[default]
    Running,
    /// It was sent SIGTERM at this moment.
    Terminated(Moment),
    Killed,
    /// It has exited. A crash is an exit without a signal from the wrapper.
    Gone {
        since: Moment,
        has_crashed: bool,
    },
}

/// The liveness probes of the current dkron process.
#[derive(Debug, Default)]
pub struct Liveness {
    next_probe: Moment,
    consecutive_timeouts: u8,
    /// The latest probe has found a running job.
    has_jobs: bool,
}

impl Liveness {
    pub fn is_hung(&self) -> bool {
        self.consecutive_timeouts >= FAILURE_THRESHOLD
    }

    /// Records the result of a probe.
    pub fn record_probe(&mut self, timed_out: bool, has_jobs: bool) {
        self.has_jobs = has_jobs;
        self.consecutive_timeouts = if timed_out { self.consecutive_timeouts.saturating_add(1) } else { 0 };
    }
}

impl StateMachine {
    /// Sends liveness probes to a dkron whose API has stopped answering. Kills dkron if it is hung, or if it has not
    /// exited after SIGTERM by the end of the grace period.
    pub(super) fn check_liveness(&mut self) {
        let now = self.view.now.at;
        match (&self.stage, self.dkron.life) {
            (Stage::Running, Life::Gone { since, .. }) if now.since(since) >= REPLACEMENT_TIMEOUT => {
                return self.set_reason(Reason::Fault(Fault::NotRunning));
            }
            (Stage::Waiting(_) | Stage::Exited, _) | (_, Life::Killed | Life::Gone { .. }) => return,
            _ => {}
        }
        if self.kill_deadline().is_some_and(|deadline| now >= deadline) {
            return self.kill(Reason::Killing);
        }
        let liveness = &mut self.dkron.liveness;
        if self.view.local_dkron.is_some() || !self.dkron.has_served {
            liveness.consecutive_timeouts = 0;
        } else if liveness.is_hung() {
            let is_ending = self.dkron.life != Life::Running || matches!(self.stage, Stage::Stopping(_));
            match self.dkron.restartable {
                None if !is_ending => self.actions.push(Action::CheckRestart),
                Some(Restartable::No) if !is_ending => self.set_reason(Reason::Fault(Fault::Hung)),
                _ => self.kill(Reason::Hung),
            }
        } else if now >= liveness.next_probe {
            liveness.next_probe = now + times::PROBE_TIMEOUT;
            self.actions.push(Action::Probe);
        }
    }

    /// When to send SIGKILL to a dkron that has been sent SIGTERM. This is as late as the grace period allows, because
    /// dkron waits for its own jobs before it exits, and the wrapper cannot see all of them.
    fn kill_deadline(&self) -> Option<Moment> {
        let Life::Terminated(signalled) = self.dkron.life else { return None };
        let grace_period_start = match &self.stage {
            Stage::Stopping(shutdown) => shutdown.since,
            // Restarting a server that is cut off may achieve nothing, so it is never worth a job.
            _ if self.dkron.liveness.has_jobs && self.dkron.restart_cause.is_some_and(RestartCause::is_cut_off) => {
                return None;
            }
            _ => signalled,
        };
        let deadline = grace_period_start + self.view.grace_period().saturating_sub(times::EVENT_RESERVE);
        Some(deadline.max(signalled + times::MIN_EXIT_TIMEOUT))
    }

    fn kill(&mut self, reason: Reason) {
        self.dkron.life = Life::Killed;
        self.set_reason(reason);
        self.actions.push(Action::Kill);
    }
}
