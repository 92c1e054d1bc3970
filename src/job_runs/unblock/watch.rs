//! Follows one unfinished execution until it is finished or closed.
//!
//! [`WatchedRun::advance`] is a state machine: it takes an [`Input`], and returns the [`Step`] that the sidecar has to
//! take. Each round begins with [`Input::Assessed`]. If the step is `Read`, `Recheck` or `Close`, its result is the
//! next input.
//!
//! For example, a run has died with its node. The first assessment `Ended` gives `Keep`, and the second gives `Read`.
//! If the execution is `StillUnfinished` then, and blocks its job, the step is `Close`. Without a proof of the end, the
//! execution is *stuck*, and its job is reported as blocked after [`Policy::blocked_delay`].
//!
//! A `forbid` job must not start while an earlier run may be alive. dkron sees to that itself, as long as it lists the
//! run as busy or stores it as unfinished. It *overlooks* a retry whose dispatching server is gone, because that is
//! stored with the end of the attempt before it, and a run that it has [given up](crate::dkron::types::GivenUp). Only
//! for those does the job *wait*, which takes a [mark](super::waits) that disables it.

use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::proof::{ProofOfEnd, RunState};
use crate::common::diagnostics::JOB_BLOCKED;
use crate::common::text::as_argument;
use crate::dkron::types::{Execution, Work};
use crate::job_runs::overview::response::{BlockCause, BlockedJob, OverlappedRun};

/// dkron gives up a run whose node has been silent for a little longer than this.
const EARLIEST_KEEPALIVE_FAILURE: SignedDuration = SignedDuration::from_mins(5);

/// dkron gives up an unfinished execution after four hours. The margin allows for a slow search, and for the node's
/// clock.
const ALMOST_STALE: SignedDuration = SignedDuration::from_mins(4 * 60 - 10);

/// An unfinished execution, and what has been found out about its run.
#[derive(Clone, Debug)]
pub struct WatchedRun {
    pub execution: Execution,
    pub work: Work,
    /// Whether the job must not start beside the run. If not, the execution is only reported, and never closed.
    pub is_blocking: bool,
    /// The job and its descendants.
    pub family: Vec<Box<str>>,
    pub next_run: NextRun,
    /// Whether the node has [shown this very run](super::proof::is_seen), although no server is waiting for it.
    pub was_seen: bool,
    pub wait: Wait,
    /// The latest assessment.
    state: RunState,
    stuck: Option<Stuck>,
}

/// When the job was next dispatched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextRun {
    None,
    /// This leader may not have known of the earlier run yet.
    UnderThisLeader(Timestamp),
    /// The job has been running again since before the last election.
    UnderEarlierLeader(Timestamp),
}

impl NextRun {
    pub fn dispatched_at(self) -> Option<Timestamp> {
        match self {
            Self::None => None,
            Self::UnderThisLeader(at) | Self::UnderEarlierLeader(at) => Some(at),
        }
    }
}

/// Whether the job has to wait for a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    NotNeeded,
    Needed,
    /// There is proof, or a person has decided. That holds even if the execution cannot be closed, as with Dkron Pro.
    Over,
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
    /// It has been stuck for less than [`Policy::blocked_delay`].
    Recent,
    /// The job counts as blocked, although its executions could not be read again.
    Overdue,
    /// The delay has passed, and the executions have been read again.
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
    /// The answer to [`Step::Recheck`], if the node's result is still missing.
    StillWithoutResult,
    RecheckFailed,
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
    /// Read the job's executions, to decide whether the job has to wait.
    Recheck,
    /// Close the execution. If that succeeds, its result is lost, and it needs no further step.
    Close(ProofOfEnd),
    /// The result is lost. Keep the execution only if it blocks its job.
    ReportLost,
}

impl WatchedRun {
    pub fn new(execution: Execution, work: Work, family: Vec<Box<str>>) -> Self {
        Self {
            execution,
            work,
            is_blocking: false,
            family,
            next_run: NextRun::None,
            was_seen: false,
            wait: Wait::NotNeeded,
            state: RunState::Dispatched,
            stuck: None,
        }
    }

    /// Returns the next step for the execution, and updates whether its job has to wait.
    pub fn advance(&mut self, input: Input, policy: Policy, now: Timestamp) -> Step {
        let previous = self.state;
        let is_assessment = matches!(input, Input::Assessed(_));
        // A wait only begins once a new read has confirmed that the result is missing.
        let is_confirmation = matches!(input, Input::StillUnfinished | Input::StillWithoutResult);
        let step = self.follow_execution(input, policy, now);
        if is_confirmation && self.must_begin_wait(now) {
            self.wait = Wait::Needed;
        }
        // dkron has recorded a failure, as it does for every crash of a node, and nothing says that the run goes on.
        let is_taken_as_failed = self.execution.given_up.is_some() && !self.is_waited_for() && !self.is_busy();
        if is_taken_as_failed && !self.must_begin_wait(now) {
            return Step::Forget;
        }
        let has_changed = self.state != previous && !self.is_busy() && (self.is_waited_for() || self.is_at_risk(now));
        match step {
            Step::Close(_) => {
                self.wait = Wait::Over;
                step
            }
            Step::Keep if is_assessment && (has_changed || self.must_begin_wait(now)) => Step::Recheck,
            _ => step,
        }
    }

    /// Whether the job is not waiting yet, but has to, because the run may be alive and dkron overlooks it or soon
    /// will.
    fn must_begin_wait(&self, now: Timestamp) -> bool {
        // dkron only skips the job for a stored execution without `finished_at`.
        let is_overlooked = self.execution.finished_at.is_some() || self.age(now) >= ALMOST_STALE;
        let can_be_presumed_alive = self.execution.given_up.is_none();
        let is_needed = match (self.state, self.next_run) {
            (RunState::Dispatched | RunState::Ended(_) | RunState::Unproven(BlockCause::NotificationStuck), _) => false,
            // dkron is going to give the run up.
            (RunState::Unproven(BlockCause::StillDispatched), _) => {
                self.stuck.as_ref().is_some_and(|stuck| stuck.stage == StuckStage::Confirmed)
            }
            _ if self.was_seen => is_overlooked,
            (RunState::Running, NextRun::None)
            | (RunState::Unproven(_), NextRun::None | NextRun::UnderThisLeader(_)) => {
                is_overlooked && can_be_presumed_alive
            }
            // What is running may be the next run. And a job that has long been running again is not stopped on a
            // doubt.
            (RunState::Running | RunState::Unproven(_), _) => false,
        };
        self.is_blocking && self.wait == Wait::NotNeeded && is_needed
    }

    /// Whether the job has to wait for this run.
    pub fn is_waited_for(&self) -> bool {
        self.is_blocking && self.wait == Wait::Needed
    }

    /// Whether the run's node is expected to send a result, after which a job with so many `retries` may get another.
    pub fn may_be_retried(&self, retries: u32) -> bool {
        let is_lost = self.stuck.as_ref().is_some_and(|stuck| stuck.stage != StuckStage::Recent);
        self.execution.attempt <= retries && self.execution.given_up.is_none() && !is_lost
    }

    /// Whether dkron can begin to overlook the run at any moment, so that the next search would come too late.
    pub fn is_at_risk(&self, now: Timestamp) -> bool {
        self.is_blocking && (self.execution.attempt > 1 || self.age(now) >= EARLIEST_KEEPALIVE_FAILURE)
    }

    /// Whether dkron lists the run in `/v1/busy`.
    fn is_busy(&self) -> bool {
        matches!(
            self.state,
            RunState::Dispatched | RunState::Unproven(BlockCause::StillDispatched | BlockCause::NotificationStuck)
        )
    }

    fn age(&self, now: Timestamp) -> SignedDuration {
        now.duration_since(self.execution.started_at)
    }

    /// Returns `None` unless dkron has started the job again although it had to wait for this run.
    pub fn to_overlap(&self) -> Option<OverlappedRun> {
        let next_started_at = self.next_run.dispatched_at().filter(|_| self.is_waited_for())?;
        Some(OverlappedRun::new(&self.execution, next_started_at, self.was_seen))
    }

    /// The step for the execution itself, without regard to the job's wait.
    fn follow_execution(&mut self, input: Input, policy: Policy, now: Timestamp) -> Step {
        // A read only follows an end that has been seen twice, or a wait that is overdue.
        let proof = if let RunState::Ended(proof) = self.state { Some(proof) } else { None };
        let proof_to_close = proof.filter(|_| self.is_blocking && !policy.is_manual);
        match (input, proof_to_close) {
            (Input::Assessed(state), _) => self.assess(state, policy, now),
            (Input::StillWithoutResult | Input::RecheckFailed, _) => Step::Keep,
            (Input::StillUnfinished, Some(proof)) => Step::Close(proof),
            (Input::StillUnfinished, None) => self.enter_stage(StuckStage::Confirmed, Step::ReportLost),
            // A stuck notification follows a result that has been stored.
            (Input::Finished, _)
                if self.is_blocking && self.state == RunState::Unproven(BlockCause::NotificationStuck) =>
            {
                self.enter_stage(StuckStage::Confirmed, Step::Keep)
            }
            (Input::Finished, _) => Step::Forget,
            (Input::ReadFailed(_), None) => self.enter_stage(StuckStage::Overdue, Step::Keep),
            (Input::ReadFailed(error), Some(_)) => {
                let is_overdue = self.record_stuck(BlockCause::CloseFailed, error, policy, now);
                if is_overdue { self.enter_stage(StuckStage::Overdue, Step::Keep) } else { Step::Keep }
            }
            (Input::CloseFailed(error), _) => {
                let is_overdue = self.record_stuck(BlockCause::CloseFailed, error, policy, now);
                if is_overdue { self.enter_stage(StuckStage::Confirmed, Step::ReportLost) } else { Step::Keep }
            }
        }
    }

    /// Takes a new assessment of the run.
    fn assess(&mut self, state: RunState, policy: Policy, now: Timestamp) -> Step {
        let was_cut_off = matches!(state, RunState::Ended(proof) if proof != ProofOfEnd::NothingRunning);
        let may_overlap = was_cut_off && self.is_blocking && self.may_go_on_elsewhere(now);
        let state = if may_overlap { RunState::Unproven(BlockCause::RemoteWork) } else { state };
        let previous = std::mem::replace(&mut self.state, state);
        let cause = match state {
            RunState::Dispatched => {
                (self.stuck, self.wait) = (None, Wait::NotNeeded);
                return if self.is_at_risk(now) { Step::Keep } else { Step::Forget };
            }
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
        if self.record_stuck(cause, String::new(), policy, now) { Step::Read } else { Step::Keep }
    }

    /// Whether the job calls a service that may still be working on the run, although dkron has stopped.
    fn may_go_on_elsewhere(&self, now: Timestamp) -> bool {
        let Work::Remote { timeout } = self.work else { return false };
        timeout.is_none_or(|timeout| now.duration_since(self.execution.started_at) < timeout)
    }

    /// Records why the execution is stuck. Returns whether that is overdue, and has not been confirmed yet.
    fn record_stuck(&mut self, cause: BlockCause, error: String, policy: Policy, now: Timestamp) -> bool {
        let since = self.stuck.as_ref().map_or(now, |stuck| stuck.since.min(now));
        let stage = self.stuck.as_ref().map_or(StuckStage::Recent, |stuck| stuck.stage);
        self.stuck = Some(Stuck { since, cause, error, stage });
        stage != StuckStage::Confirmed && now.duration_since(since).unsigned_abs() >= policy.blocked_delay
    }

    /// Moves a stuck execution to `stage`, and returns `step`.
    fn enter_stage(&mut self, stage: StuckStage, step: Step) -> Step {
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
        let dkron_skips_job = finished_at.is_none() || self.is_busy();
        if !self.is_blocking || !(dkron_skips_job || self.is_waited_for()) {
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
                 then restart the server that was the leader when the run started, or wait six minutes if dkron is 4.2 or newer; \
                 after that, {unblock}"
            ),
            BlockCause::NotificationStuck => "the run has ended, but dkron is waiting without a timeout for the answer to a \
                 notification (--webhook-endpoint, --pre-webhook-endpoint or mail); restart that endpoint so that it closes \
                 the connection, or restart the servers"
                .into(),
            BlockCause::Ambiguous => format!("a leftover process or socket on {node} may belong to the run; {verify}"),
            BlockCause::UnsupportedVersion | BlockCause::Other => {
                format!("the dkron on {node} is not known to open a socket for each run, so only shell jobs can be observed; {verify}")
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
    use crate::dkron::types::{GivenUp, Job};
    use crate::job_runs::test_data::{at, running};

    const PROOF: ProofOfEnd = ProofOfEnd::NothingRunning;

    /// Feeds one input every 20 s, and returns the steps. A capital letter means that the job then counts as blocked.
    ///
    /// Inputs: `d`ispatched, `r`unning, u`n`reachable, stuck in a notificat`i`on, `e`nded, `t`erminated, `u`nfinished, `f`inished,
    /// read failed (`x`), and close failed (`y`). Steps: `k`eep, `f`orget, `r`ead, `c`lose, and report as `l`ost.
    fn steps(is_blocking: bool, is_manual: bool, inputs: &str) -> String {
        steps_of(WatchedRun { is_blocking, ..WatchedRun::new(running(0), Work::Shell, Vec::new()) }, is_manual, inputs)
    }

    fn to_input(letter: char) -> Input {
        match letter {
            'd' => Input::Assessed(RunState::Dispatched),
            'r' => Input::Assessed(RunState::Running),
            'n' => Input::Assessed(RunState::Unproven(BlockCause::NodeUnreachable)),
            'i' => Input::Assessed(RunState::Unproven(BlockCause::NotificationStuck)),
            'e' => Input::Assessed(RunState::Ended(PROOF)),
            't' => Input::Assessed(RunState::Ended(ProofOfEnd::ContainerTerminated)),
            'u' => Input::StillUnfinished,
            'w' => Input::StillWithoutResult,
            's' => Input::Assessed(RunState::Unproven(BlockCause::StillDispatched)),
            'f' => Input::Finished,
            'x' => Input::ReadFailed("timed out".into()),
            _ => Input::CloseFailed("refused".into()),
        }
    }

    fn to_letter(step: Step) -> char {
        match step {
            Step::Keep => 'k',
            Step::Forget => 'f',
            Step::Read => 'r',
            Step::Recheck => 'w',
            Step::Close(_) => 'c',
            Step::ReportLost => 'l',
        }
    }

    fn steps_of(mut run: WatchedRun, is_manual: bool, inputs: &str) -> String {
        let (policy, mut second) = (Policy { is_manual, blocked_delay: Duration::from_secs(30) }, 0);
        let step = |letter| {
            let input = to_input(letter);
            second += if matches!(input, Input::Assessed(_)) { 20 } else { 0 };
            let letter = to_letter(run.advance(input, policy, at(second)));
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

    /// Like [`steps`] for a `forbid` job. Further inputs are `s`till dispatched, still `w`ithout a result, and `g`iven up
    /// at that read. The step `w` is a recheck. A capital letter means that the job then has to wait.
    fn waits(mut run: WatchedRun, age_in_minutes: i64, inputs: &str) -> String {
        run.is_blocking = true;
        let (policy, mut second) =
            (Policy { is_manual: false, blocked_delay: Duration::from_secs(30) }, 60 * age_in_minutes);
        let mut steps = String::new();
        for letter in inputs.chars() {
            if letter == 'g' {
                run.execution.finished_at = Some(at(second));
                run.execution.given_up = Some(GivenUp::BrokenStream);
            }
            let input = to_input(if letter == 'g' { 'w' } else { letter });
            second += if matches!(input, Input::Assessed(_)) { 20 } else { 0 };
            let letter = to_letter(run.advance(input, policy, at(second)));
            steps.push(if run.is_waited_for() { letter.to_ascii_uppercase() } else { letter });
        }
        steps
    }

    fn shell_run(execution: Execution) -> WatchedRun {
        WatchedRun::new(execution, Work::Shell, Vec::new())
    }

    fn retry() -> WatchedRun {
        shell_run(Execution { attempt: 2, finished_at: Some(at(-1)), ..running(0) })
    }

    #[test]
    fn a_job_waits_for_a_retry_that_no_server_waits_for_until_its_result_or_a_proof() {
        for (inputs, expected) in [
            ("ddd", "kkk"),
            ("drf", "kwf"),
            ("drwrr", "kwKKK"),
            ("rwef", "wKWF"),
            ("rweweu", "wKWKRc"),
            ("nwnnu", "wKKRL"),
        ] {
            assert_eq!(waits(retry(), 0, inputs), expected, "{inputs}");
        }
    }

    #[test]
    fn a_job_goes_on_waiting_for_a_cut_off_run_that_dkron_gives_up() {
        assert_eq!(waits(shell_run(running(0)), 5, "sssungnnn"), "kkrLWKKKK");
        assert_eq!(waits(shell_run(running(0)), 5, "sssungtwtu"), "kkrLWKWKRc");
        assert_eq!(waits(shell_run(running(0)), 0, "sssud"), "kkrLf", "the node is back in time");
    }

    #[test]
    fn a_failure_that_dkron_has_recorded_stands_unless_the_node_shows_the_run() {
        assert_eq!(waits(shell_run(running(0)), 10, "dng"), "kwf");
        assert_eq!(waits(shell_run(running(0)), 10, "drg"), "kwf");
        assert_eq!(waits(WatchedRun { was_seen: true, ..shell_run(running(0)) }, 10, "drgr"), "kwKK");
    }

    #[test]
    fn a_first_attempt_needs_no_wait_until_dkron_is_about_to_take_it_for_stale() {
        assert_eq!(waits(shell_run(running(0)), 228, "rwrrrrrwr"), "wkkkkkwKK");
    }

    #[test]
    fn after_a_later_run_only_a_sighting_or_a_fresh_doubt_is_an_overlap() {
        let (recent, old) = (NextRun::UnderThisLeader(at(5)), NextRun::UnderEarlierLeader(at(5)));
        let table = [
            (recent, true, 'r', Some(true)),
            (old, true, 'r', Some(true)),
            (recent, false, 'n', Some(false)),
            (recent, false, 'r', None),
            (old, false, 'n', None),
        ];
        for (next_run, was_seen, state, expected) in table {
            let mut run = WatchedRun { is_blocking: true, next_run, was_seen, ..retry() };
            for input in [state, 'w'].map(to_input) {
                run.advance(input, Policy { is_manual: false, blocked_delay: Duration::from_secs(30) }, at(20));
            }
            assert_eq!(run.to_overlap().map(|overlap| overlap.is_certain), expected, "{next_run:?} {was_seen} {state}");
            assert_eq!(run.is_waited_for(), expected.is_some());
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
