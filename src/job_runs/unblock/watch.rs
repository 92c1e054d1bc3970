//! Follows one unfinished execution until it is finished or closed.
//!
//! Each round begins with [`Input::Assessed`]. If the step is `Read` or `Close`, its result is the next input.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;

use super::proof::{ProofOfEnd, RunState};
use crate::common::diagnostics::JOB_BLOCKED;
use crate::common::text::as_argument;
use crate::dkron::types::{Execution, Work};
use crate::job_runs::overview::response::{BlockCause, BlockedJob};

#[derive(Clone, Debug)]
pub struct WatchedRun {
    pub execution: Execution,
    pub work: Work,
    /// Whether dkron skips the job because of the execution. If not, it is only reported, and never closed.
    pub is_blocking: bool,
    /// The job and its descendants.
    pub family: Vec<Box<str>>,
    /// The latest assessment.
    state: RunState,
    stuck: Option<Stuck>,
}

/// The execution has been neither closed nor seen running.
#[derive(Clone, Debug)]
struct Stuck {
    since: Timestamp,
    cause: BlockCause,
    /// The error of the call that failed, if there was one.
    error: String,
    stage: StuckStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StuckStage {
    Recent,
    /// The job counts as blocked, although its executions could not be read again.
    Overdue,
    Confirmed,
}

#[derive(Clone, Copy, Debug)]
pub struct Policy {
    /// Whether executions must be left open.
    pub is_manual: bool,
    /// How long an execution may be stuck before its result counts as lost, and its job as blocked.
    pub blocked_delay: Duration,
}

#[derive(Clone, Debug)]
pub enum Input {
    Assessed(RunState),
    StillUnfinished,
    Finished,
    ReadFailed(String),
    CloseFailed(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Keep,
    /// dkron has recorded the run's real result, or is waiting for it. If it loses that, a later search finds the
    /// execution again.
    Forget,
    /// Read the job's executions, because the real result may have arrived since the last search.
    Read,
    /// Close the execution. If that succeeds, its result is lost, and it needs no further step.
    Close(ProofOfEnd),
    /// The result is lost. Keep the execution only if it blocks its job.
    ReportLost,
}

impl WatchedRun {
    pub fn new(execution: Execution, work: Work, family: Vec<Box<str>>) -> Self {
        Self { execution, work, is_blocking: false, family, state: RunState::Dispatched, stuck: None }
    }

    pub fn advance(&mut self, input: Input, policy: Policy, now: Timestamp) -> Step {
        // A read only follows an end that has been seen twice, or a wait that is overdue.
        let proof = if let RunState::Ended(proof) = self.state { Some(proof) } else { None };
        let proof_to_close = proof.filter(|_| self.is_blocking && !policy.is_manual);
        match (input, proof_to_close) {
            (Input::Assessed(state), _) => self.assess(state, policy, now),
            (Input::StillUnfinished, Some(proof)) => Step::Close(proof),
            (Input::StillUnfinished, None) => self.reach(StuckStage::Confirmed, Step::ReportLost),
            // A stuck notification follows a result that has been stored.
            (Input::Finished, _)
                if self.is_blocking && self.state == RunState::Unproven(BlockCause::NotificationStuck) =>
            {
                self.reach(StuckStage::Confirmed, Step::Keep)
            }
            (Input::Finished, _) => Step::Forget,
            (Input::ReadFailed(_), None) => self.reach(StuckStage::Overdue, Step::Keep),
            (Input::ReadFailed(error), Some(_)) => {
                let is_overdue = self.stick(BlockCause::CloseFailed, error, policy, now);
                if is_overdue { self.reach(StuckStage::Overdue, Step::Keep) } else { Step::Keep }
            }
            (Input::CloseFailed(error), _) => {
                let is_overdue = self.stick(BlockCause::CloseFailed, error, policy, now);
                if is_overdue { self.reach(StuckStage::Confirmed, Step::ReportLost) } else { Step::Keep }
            }
        }
    }

    fn assess(&mut self, state: RunState, policy: Policy, now: Timestamp) -> Step {
        let was_cut_off = matches!(state, RunState::Ended(proof) if proof != ProofOfEnd::NothingRunning);
        let may_overlap = was_cut_off && self.is_blocking && self.may_go_on_elsewhere(now);
        let state = if may_overlap { RunState::Unproven(BlockCause::RemoteWork) } else { state };
        let previous = std::mem::replace(&mut self.state, state);
        let cause = match state {
            RunState::Dispatched => return Step::Forget,
            RunState::Running => {
                self.stuck = None;
                return Step::Keep;
            }
            RunState::Unproven(cause) => cause,
            // Act only on the second observation. A single one can miss a process that is just handing over to its
            // child, or come just before the real result.
            RunState::Ended(_) if state != previous => return Step::Keep,
            RunState::Ended(_) if self.is_blocking && policy.is_manual => BlockCause::Manual,
            RunState::Ended(_) => return Step::Read,
        };
        if self.stick(cause, String::new(), policy, now) { Step::Read } else { Step::Keep }
    }

    fn may_go_on_elsewhere(&self, now: Timestamp) -> bool {
        let Work::Remote { timeout } = self.work else { return false };
        timeout.is_none_or(|timeout| now.duration_since(self.execution.started_at) < timeout)
    }

    /// Records why the execution is stuck. Returns whether that is overdue, and has not been confirmed yet.
    fn stick(&mut self, cause: BlockCause, error: String, policy: Policy, now: Timestamp) -> bool {
        let since = self.stuck.as_ref().map_or(now, |stuck| stuck.since.min(now));
        let stage = self.stuck.as_ref().map_or(StuckStage::Recent, |stuck| stuck.stage);
        self.stuck = Some(Stuck { since, cause, error, stage });
        stage != StuckStage::Confirmed && now.duration_since(since).unsigned_abs() >= policy.blocked_delay
    }

    fn reach(&mut self, stage: StuckStage, step: Step) -> Step {
        if let Some(stuck) = &mut self.stuck {
            stuck.stage = stage;
        }
        step
    }

    pub fn is_running(&self) -> bool {
        self.state == RunState::Running
    }

    /// Returns `None` unless the job counts as blocked by this execution.
    pub fn to_blocked_job(&self, namespace: &str) -> Option<BlockedJob> {
        let Execution { job_name, node_name: node, started_at, finished_at, .. } = &self.execution;
        let Stuck { cause, error, .. } = self.stuck.as_ref().filter(|stuck| stuck.stage != StuckStage::Recent)?;
        // dkron takes a running retry for finished, so its lost result blocks the job only while a server waits for it.
        let is_dispatched = matches!(cause, BlockCause::StillDispatched | BlockCause::NotificationStuck);
        if !self.is_blocking || (finished_at.is_some() && !is_dispatched) {
            return None;
        }
        let unblock = format!("run `dkron-ha jobs unblock {} -n {namespace}`", as_argument(job_name));
        let verify = format!("make sure that the run has ended, then {unblock}");
        let detail = match cause {
            BlockCause::NodeUnreachable => format!("the wrapper of {node} cannot be asked about the run; {verify}"),
            BlockCause::PodReplaced => {
                format!("{node} was replaced, and Kubernetes did not confirm that its old container stopped; {verify}")
            }
            BlockCause::StillDispatched => format!(
                "{node} has failed, vanished or restarted, but a server is still waiting for its result; make sure that the run has ended, \
                 then restart the server that was the leader when the run started"
            ),
            BlockCause::NotificationStuck => "the run has ended, but dkron is waiting without a timeout for the answer to a \
                 notification (--webhook-endpoint, --pre-webhook-endpoint or mail); restart that endpoint so that it closes \
                 the connection, or restart the servers"
                .into(),
            BlockCause::Ambiguous => format!("a leftover process or socket on {node} may belong to the run; {verify}"),
            BlockCause::UnsupportedVersion | BlockCause::Other => {
                format!("with the dkron version on {node}, only shell jobs can be observed; {verify}")
            }
            BlockCause::RemoteWork => format!(
                "dkron on {node} has stopped during the run, but the service that it called may still be working; wait for \
                 the job's timeout if it has one, or {verify}"
            ),
            BlockCause::Manual => format!("the run has ended, but automatic unblocking is off; {unblock}"),
            BlockCause::CloseFailed => format!(
                "the run has ended, but its execution cannot be closed ({error}); see `dkron-ha explain {JOB_BLOCKED}`"
            ),
        };
        Some(BlockedJob { job: job_name.clone(), node: node.clone(), started_at: *started_at, cause: *cause, detail })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dkron::types::Job;
    use crate::job_runs::test_data::{at, running};

    const PROOF: ProofOfEnd = ProofOfEnd::NothingRunning;

    /// Feeds one input every 20 s, and returns the steps. A capital letter means that the job then counts as blocked.
    ///
    /// Inputs: `d`ispatched, `r`unning, u`n`reachable, stuck in a notificat`i`on, `e`nded, `t`erminated, `u`nfinished, `f`inished,
    /// read failed (`x`), and close failed (`y`). Steps: `k`eep, `f`orget, `r`ead, `c`lose, and report as `l`ost.
    fn steps(is_blocking: bool, is_manual: bool, inputs: &str) -> String {
        steps_of(WatchedRun { is_blocking, ..WatchedRun::new(running(0), Work::Shell, Vec::new()) }, is_manual, inputs)
    }

    fn steps_of(mut run: WatchedRun, is_manual: bool, inputs: &str) -> String {
        let (policy, mut second) = (Policy { is_manual, blocked_delay: Duration::from_secs(30) }, 0);
        let step = |letter| {
            let input = match letter {
                'd' => Input::Assessed(RunState::Dispatched),
                'r' => Input::Assessed(RunState::Running),
                'n' => Input::Assessed(RunState::Unproven(BlockCause::NodeUnreachable)),
                'i' => Input::Assessed(RunState::Unproven(BlockCause::NotificationStuck)),
                'e' => Input::Assessed(RunState::Ended(PROOF)),
                't' => Input::Assessed(RunState::Ended(ProofOfEnd::ContainerTerminated)),
                'u' => Input::StillUnfinished,
                'f' => Input::Finished,
                'x' => Input::ReadFailed("timed out".into()),
                _ => Input::CloseFailed("refused".into()),
            };
            second += if matches!(input, Input::Assessed(_)) { 20 } else { 0 };
            let letter = match run.advance(input, policy, at(second)) {
                Step::Keep => 'k',
                Step::Forget => 'f',
                Step::Read => 'r',
                Step::Close(_) => 'c',
                Step::ReportLost => 'l',
            };
            if run.to_blocked_job("billing").is_some() { letter.to_ascii_uppercase() } else { letter }
        };
        inputs.chars().map(step).collect()
    }

    #[test]
    fn a_run_that_was_cut_off_blocks_its_job_until_the_timeout_of_its_request() {
        for (executor, timeout, inputs, expected) in [
            ("shell", "", "ttu", "krc"),
            ("http", "90", "tttutttu", "kkrLKKRC"),
            ("http", "90", "eeu", "krc"),
            ("http", "", "tttu", "kkrc"),
            ("http", "0", "tttutttt", "kkrLKKKK"),
            ("kafka", "5", "tttutttt", "kkrLKKKK"),
        ] {
            let definition = serde_json::json!({"executor": executor, "executor_config": {"timeout": timeout}});
            let work = Job::from_definition(&definition.to_string()).unwrap().work();
            let run = WatchedRun { is_blocking: true, ..WatchedRun::new(running(0), work, Vec::new()) };
            assert_eq!(steps_of(run, false, inputs), expected, "{definition}");
        }
    }

    #[test]
    fn a_blocking_execution_is_closed_only_after_two_ends_in_a_row_and_a_fresh_read() {
        let table = [
            ("eeu", "krc"),
            ("eef", "krf"),
            ("erenreeu", "kkkkkkrc"),
            ("ed", "kf"),
            ("rrrr", "kkkk"),
            // Without proof, the job is blocked after the delay, and its result is reported as lost once.
            ("nnnunn", "kkrLKK"),
            ("nnnf", "kkrf"),
            ("nnnxnu", "kkrKRL"),
            ("nnrnn", "kkkkk"),
            ("nnnur", "kkrLk"),
            ("nnnueeu", "kkrLKRC"),
            // A single end keeps the time since which the execution has been stuck.
            ("nenu", "kkrL"),
            ("iiifi", "kkrKK"),
            ("eeuyeuyeuyeuy", "krckrckrcLRCK"),
            ("eexexexeu", "krkrkrKRC"),
        ];
        for (inputs, expected) in table {
            assert_eq!(steps(true, false, inputs), expected, "{inputs}");
        }
    }

    #[test]
    fn nothing_is_closed_if_unblocking_is_manual_or_the_job_is_not_blocked() {
        assert_eq!(steps(true, true, "eeeeue"), "kkkrLK");
        for (inputs, expected) in
            [("eeu", "krl"), ("eef", "krf"), ("eexeu", "krkrl"), ("nnnu", "kkrl"), ("iiif", "kkrf")]
        {
            assert_eq!([steps(false, false, inputs), steps(false, true, inputs)], [expected; 2], "{inputs}");
        }
    }
}
