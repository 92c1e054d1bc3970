//! What the leader's sidecar and the CLI exchange: the response of `GET /v1/jobs-status`, and the request to unblock a
//! job. Fields may be added, and readers ignore those that they do not know.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::summary::Survey;
use crate::common::diagnostics::{JOBS_VANISHED, RUNS_NOT_CHECKED};
use crate::common::job_error::JobError;
use crate::common::protocol::runs::TrialRun;
use crate::dkron::types::Execution;
use crate::job_runs::activity::Unfinished;
use crate::job_runs::long_runs::LongRun;
use crate::job_runs::report::{GapSummary, NeverRuns};
use crate::job_runs::requests::Reply;

/// The audit is at most this far behind, even with the largest job list.
pub const MAX_AUDIT_DELAY: SignedDuration = SignedDuration::from_mins(5);

/// Whether a cluster's jobs are running, as the leader's sidecar sees it. Each field has one writer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct JobsStatus {
    pub scheduler: SchedulerState,
    /// Since when the sidecar has been waiting for the scheduler to start, if it is.
    pub waiting_since: Option<Timestamp>,
    /// When the scheduler started. `None` until then.
    pub running_since: Option<Timestamp>,
    /// The number of jobs. `None` until the scheduler has started and the jobs have been read.
    pub count: Option<usize>,
    pub blocked: Vec<BlockedJob>,
    /// The jobs with a run that is still in progress, although no server is waiting for its result.
    pub running: Vec<String>,
    /// The runs that dkron overlooks, and for which their `forbid` job waits.
    pub awaited_runs: Vec<AwaitedRun>,
    pub long_runs: Vec<LongRun>,
    /// The `forbid` jobs that dkron has started beside an earlier run within the last hour.
    pub overlaps: Vec<OverlappedRun>,
    /// The nodes with an untested release of dkron on which a trial run has not shown all that the proofs need.
    pub unproven_nodes: Vec<UnprovenNode>,
    /// The enabled jobs with an invalid value for `dkron-ha.io/expected-duration`.
    pub invalid_expected_duration: Vec<String>,
    /// The enabled jobs with an `@every` period of an hour or more, which do not ask for catch-up.
    pub long_periods: Vec<String>,
    pub last_gap: Option<GapSummary>,
    /// The most recent gap in which a run was missed.
    pub last_gap_with_missed_runs: Option<GapSummary>,
    /// Why blocked jobs cannot be detected at the moment.
    pub blocked_error: Option<JobError>,
    /// Why missed runs cannot be detected or stored at the moment.
    pub gap_error: Option<JobError>,
    /// Why the leader label cannot be set on this pod, or reset on another.
    pub label_error: Option<JobError>,
    pub token_problem: Option<TokenProblem>,
    /// `None` until the audit has begun.
    pub audit: Option<AuditStatus>,
    /// `None` until the jobs and members have been read.
    pub survey: Option<Survey>,
    pub backup: BackupStatus,
    /// The jobs that have recently vanished, or that a restore has left out or disabled.
    pub recent_losses: Vec<JobError>,
    /// The restored jobs that wait for a person, or for the end of an earlier run.
    pub paused_by_restore: Vec<JobError>,
    /// The namespace's backups whose cluster no longer exists. Only a cluster without jobs looks for them.
    pub orphaned_backups: Vec<OtherBackup>,
    /// Whether dkron's API is closed to the network, or may be.
    #[serde(skip)]
    pub is_api_closed: bool,
    /// When a command last reported that it has changed jobs.
    #[serde(skip)]
    pub changed_at: Option<Timestamp>,
}

/// What is wrong with the sidecar's token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", rename_all_fields = "camelCase")]
pub enum TokenProblem {
    Missing,
    NotRenewed { expires_at: Timestamp },
}

/// The backup of another cluster in the namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherBackup {
    pub cluster: String,
    pub at: Timestamp,
    pub jobs: usize,
}

impl JobsStatus {
    pub fn awaits_run_of(&self, job: &str) -> bool {
        self.awaited_runs.iter().any(|run| run.job == job)
    }

    /// The CLI's view of what the sidecar has found. It lacks the lost results.
    pub fn unfinished(&self) -> Unfinished {
        let blocked = self.blocked.iter().map(|blocked| blocked.job.clone()).collect();
        Unfinished { running: self.running.iter().cloned().collect(), blocked, ..Unfinished::default() }
    }

    pub fn scheduler_started_at(&self) -> Option<Timestamp> {
        self.audit.as_ref()?.scheduler_started_at
    }

    /// Whether the survey is from before a command's change, and a new one is on its way.
    pub fn awaits_fresh_list(&self) -> bool {
        self.blocked_error.is_none() && self.survey.as_ref().is_some_and(|survey| Some(survey.at) < self.changed_at)
    }

    /// The status for alerts, which wait until a failure of the backup has lasted.
    #[must_use]
    pub fn without_recent_failure(mut self) -> Self {
        if matches!(self.backup, BackupStatus::Failed { recent: true, .. }) {
            self.backup = BackupStatus::Pending;
        }
        self
    }

    /// The fields that cannot name a job or a tag. An error says that the others are missing.
    #[must_use]
    pub fn without_names(self) -> Self {
        let hidden = "dkron's API is closed, so the sidecar names jobs only to a client that knows the UID of its pod";
        let mut backup = self.backup;
        if let BackupStatus::Failed { error, .. } = &mut backup {
            error.detail = hidden.into();
        }
        Self {
            scheduler: self.scheduler,
            waiting_since: self.waiting_since,
            running_since: self.running_since,
            count: self.count,
            last_gap: self.last_gap,
            last_gap_with_missed_runs: self.last_gap_with_missed_runs,
            label_error: self.label_error,
            token_problem: self.token_problem,
            backup,
            blocked_error: Some(JobError::new(RUNS_NOT_CHECKED, hidden)),
            ..Self::default()
        }
    }

    pub fn backup_problems(&self) -> impl Iterator<Item = &JobError> {
        let failure = if let BackupStatus::Failed { error, .. } = &self.backup { Some(error) } else { None };
        // A transfer of leadership loses no data, so a job that has vanished in one was deleted just before it.
        let follows_outage = self.last_gap.is_some_and(|gap| !gap.is_transfer());
        failure
            .into_iter()
            .chain(&self.paused_by_restore)
            .chain(self.recent_losses.iter().filter(move |loss| loss.code != JOBS_VANISHED || follows_outage))
    }
}

/// What the audit of runs has found, whatever the cause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AuditStatus {
    /// Runs that were due between these two times have been examined.
    pub checked_since: Timestamp,
    pub checked_until: Timestamp,
    /// The number of jobs with such a run that has not started, and is not decided yet.
    pub undecided_jobs: usize,
    /// The number of jobs that have lost a run in the last 24 hours, or have an [open](crate::job_runs::report::Report::is_open)
    /// miss.
    pub lost_jobs: usize,
    /// The number of jobs that may have lost one.
    pub unknown_jobs: usize,
    /// The number of those whose owner changed them at about the due time.
    pub edited_jobs: usize,
    /// The number of jobs with an open miss whose run is certainly lost.
    pub open_lost_jobs: usize,
    /// The number of jobs with an open miss whose run may have started.
    pub open_unknown_jobs: usize,
    /// The earliest of the last due times of the open misses.
    pub oldest_open_run: Option<Timestamp>,
    /// When the latest run was due that was lost or unknown, even if it has been dealt with.
    pub last_lost_run: Option<Timestamp>,
    /// When dkron started the timers of the `@every` jobs, which can be long before the sidecar started.
    pub scheduler_started_at: Option<Timestamp>,
    /// The number of jobs that are waiting for catch-up.
    pub waiting_jobs: usize,
    /// Those of them that dkron keeps failing to deliver to a node.
    pub undelivered: Vec<String>,
    /// When it last became clear that a run stays lost or unknown.
    pub last_lost_at: Option<Timestamp>,
    /// When a person last dealt with a miss, unless another has been found within the last hour and is still open.
    pub repaired_at: Option<Timestamp>,
    /// The replies to the requests of `dkron-ha jobs run`.
    pub replies: Vec<Reply>,
    /// The nodes whose wrapper does not find dkron's log lines about runs.
    pub unrecognized_logs: Vec<String>,
    /// The enabled jobs whose schedule cannot be evaluated.
    pub unchecked_jobs: Vec<String>,
    /// The enabled jobs with an invalid value for `dkron-ha.io/catch-up`.
    pub invalid_catch_up: Vec<String>,
    /// The enabled jobs that dkron never gets to start, by the reason.
    pub never_run: BTreeMap<NeverRuns, Vec<String>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SchedulerState {
    Running,
    /// A new leader has not started its scheduler yet, or a stopping leader has stopped it.
    #[default]
    Stopped,
    /// dkron does not report the state of its scheduler.
    #[serde(other)]
    Unknown,
}

/// A job with `concurrency: forbid` that does not run, because one of its executions is unfinished.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BlockedJob {
    pub job: String,
    /// The dkron node that ran the unfinished execution.
    pub node: String,
    pub started_at: Timestamp,
    pub cause: BlockCause,
    /// The cause and the next step, in words.
    pub detail: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AwaitedRun {
    pub job: String,
    pub node: String,
    pub started_at: Timestamp,
}

impl AwaitedRun {
    pub fn new(run: &Execution) -> Self {
        Self { job: run.job_name.clone(), node: run.node_name.clone(), started_at: run.started_at }
    }
}

/// A run of a job with `concurrency: forbid`, beside which dkron has started the next one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OverlappedRun {
    pub job: String,
    /// The dkron node of the earlier run.
    pub node: String,
    pub started_at: Timestamp,
    pub next_started_at: Timestamp,
    /// Whether the earlier run is known to have been alive then. Otherwise there is just no proof that it had ended.
    pub is_certain: bool,
}

impl OverlappedRun {
    pub fn new(earlier: &Execution, next_started_at: Timestamp, is_certain: bool) -> Self {
        let (job, node) = (earlier.job_name.clone(), earlier.node_name.clone());
        Self { job, node, started_at: earlier.started_at, next_started_at, is_certain }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnprovenNode {
    pub node: String,
    #[serde(flatten)]
    pub trial: TrialRun,
}

/// Why the sidecar has not closed an unfinished execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum BlockCause {
    /// The node's wrapper does not answer, so the run may still be in progress.
    NodeUnreachable,
    /// The node runs in a new container, but Kubernetes did not report the end of the old one.
    PodReplaced,
    /// The node has failed, has vanished or was replaced, but the dispatching server is still waiting for the result.
    StillDispatched,
    /// The run has ended, but the dispatching server does not finish with it, because a notification gets no answer.
    NotificationStuck,
    /// The container has a leftover process or socket that may or may not belong to the run.
    Ambiguous,
    /// Nothing has shown that the node's dkron opens a socket for each run, so only shell jobs can be observed.
    UnsupportedVersion,
    /// The run was cut off, but the service that it called may still be working on it.
    RemoteWork,
    /// The run has ended, but automatic unblocking is off.
    Manual,
    /// The run has ended, but dkron did not accept the call that closes the execution.
    CloseFailed,
    /// A cause that this release does not know.
    #[serde(other)]
    Other,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub enum BackupStatus {
    Saved {
        at: Timestamp,
        jobs: usize,
        /// Whether the backup matched the jobs when they were last read.
        current: bool,
    },
    /// The cluster has never had a job.
    Empty,
    Disabled,
    Failed {
        error: JobError,
        /// Whether a restore has begun and is still unfinished.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        restoring: bool,
        /// Whether the failure is too recent for an alert.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        recent: bool,
        /// Whether this leader has seen the backup match the jobs before, so that it is not going to restore it.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        synced: bool,
    },
    /// The leader has not compared the jobs with the backup yet, or is restoring them.
    #[default]
    #[serde(other)]
    Pending,
}

/// The value of the annotation with which `dkron-ha jobs unblock` asks the leader's sidecar to close executions.
///
/// It names each execution, so a request that is left behind can never close a later one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnblockRequest {
    pub job: String,
    pub executions: Vec<String>,
}
