//! Backs up the jobs to a Secret, and restores them, while this server is the leader and its scheduler is running.
//!
//! [`Backup::run_round`] is called with each [job list](super::job_list). It leaves the work to
//! [`crate::job_backup::sync`], and reports the result in the status, the log and Events. The [`Round`] that it returns
//! tells the caller when to read the jobs again.

use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use kube::runtime::events::EventType;
use tokio::sync::watch;

use super::backup_environment::PodEnvironment;
use super::context::Context;
use super::orphaned_backups;
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::k8s::event_limiter::REPEAT_INTERVAL;
use crate::common::names::object;
use crate::common::text::{count_of, list_names};
use crate::job_backup::store::{ListSummary, Retained};
use crate::job_backup::sync::{SyncOutcome, Synchronizer};
use crate::job_definitions::list::JobList;
use crate::job_runs::overview::response::BackupStatus;
use crate::sidecar::stateful_set::Snapshot;

const EVENT_ACTION: &str = "CopyingJobs";

/// The state of the backup. It is discarded when the scheduler stops.
pub(super) struct Backup<'a> {
    context: &'a Context,
    /// Whether the cluster has the jobs that it is going to get from the backup.
    is_restore_over: &'a watch::Sender<bool>,
    synchronizer: &'a mut Synchronizer,
    /// Since when every round has failed in a way that a retry may fix.
    failing_since: Option<Instant>,
    losses: Vec<Loss>,
    /// Whether this leader has marked the backup as out of date because it is turned off.
    has_marked_as_off: bool,
}

/// The result of a round, for the loop that reads the jobs.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts about the round")]
pub(super) struct Round {
    /// Whether the round found nothing to save.
    pub is_idle: bool,
    /// Whether it may have left changes unsaved that a later round can save.
    pub needs_retry: bool,
    /// Whether the backup works, and so needs to see each change soon.
    pub wants_frequent_lists: bool,
    pub is_restoring: bool,
    /// The delay before the next list for the job monitor, if it should come early.
    pub retry_after: Option<Duration>,
}

/// The part of a round that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failed {
    /// Reading dkron's jobs.
    List,
    /// Saving or restoring them.
    Sync,
}

/// A problem that is detected only once. It is shown for a while, so that an alert has time to fire.
struct Loss {
    problem: JobError,
    /// If the problem is that these jobs are missing, it ends as soon as they exist again.
    missing: Vec<String>,
    found_at: Instant,
}

impl Loss {
    fn new(problem: JobError, missing: Vec<String>) -> Self {
        Self { problem, missing, found_at: Instant::now() }
    }
}

/// Reports in the status that the backup cannot start, because the scheduler's state cannot be read.
pub(super) fn report_blocked(context: &Context) {
    if context.snapshots.borrow().as_ref().is_some_and(|snapshot| snapshot.backup_enabled) {
        let problem = JobError::transient("dkron does not answer GET /debug/vars");
        let backup = BackupStatus::Failed { error: problem, restoring: false, recent: false, synced: false };
        context.show(|status| status.backup = backup);
    }
}

impl<'a> Backup<'a> {
    pub fn new(
        context: &'a Context,
        is_restore_over: &'a watch::Sender<bool>,
        synchronizer: &'a mut Synchronizer,
    ) -> Self {
        context.show(|status| status.backup = BackupStatus::Pending);
        let losses = Vec::new();
        Self { context, is_restore_over, synchronizer, failing_since: None, losses, has_marked_as_off: false }
    }

    /// Runs and reports one round, for a cluster with `job_count` jobs. `is_last` says that dkron is about to stop.
    /// `jobs` has no list if the backup is off.
    pub async fn run_round(
        &mut self,
        snapshot: &Snapshot,
        jobs: Result<Option<JobList>, JobError>,
        listed_at: Timestamp,
        job_count: usize,
        is_last: bool,
    ) -> Round {
        let result = match jobs {
            Ok(Some(jobs)) => Box::pin(self.sync(jobs, listed_at, is_last)).await,
            Err(problem) if snapshot.backup_enabled => return self.fail_round(Failed::List, problem, job_count).await,
            // The backup is off, so only the job monitor wanted this list.
            Ok(None) | Err(_) => {
                self.turn_off(job_count).await;
                let round = if jobs.is_err() { self.early_retry() } else { Round::default() };
                return Round { is_idle: true, ..round };
            }
        };
        match result {
            Ok(Some(outcome)) => self.finish_round(outcome, job_count).await,
            // The cluster has no ID yet.
            Ok(None) => self.early_retry(),
            Err(problem) => self.fail_round(Failed::Sync, problem, job_count).await,
        }
    }

    fn early_retry(&self) -> Round {
        Round { retry_after: Some(self.context.config.timing.backup_retry_delay), ..Round::default() }
    }

    /// Reports a failed round. A transient failure is retried, and only gets an Event if it lasts.
    async fn fail_round(&mut self, failed: Failed, problem: JobError, job_count: usize) -> Round {
        let is_restoring = self.synchronizer.is_restoring;
        let is_transient = problem.code == diagnostics::JOBS_INACCESSIBLE;
        self.report_losses().await;

        // Jobs that have become too large to list differ from the backup. A transient failure, as of a crashing dkron, is
        // no such proof.
        if failed == Failed::List && !is_transient && !is_restoring {
            PodEnvironment::new(self.context).mark_outdated().await;
        }
        let may_have_unsaved_changes = match failed {
            Failed::List => true,
            Failed::Sync => (self.synchronizer.has_synced || job_count > 0) && !self.synchronizer.is_current(),
        };
        let needs_retry = is_transient && may_have_unsaved_changes;
        self.synchronizer.resync();

        let is_too_recent_for_an_event = self.show_failure(problem.clone());
        if is_too_recent_for_an_event {
            tracing::info!("{problem}");
            return Round { needs_retry, is_restoring, ..self.early_retry() };
        }
        self.is_restore_over.send_replace(!is_restoring && job_count > 0);
        warn(self.context, &problem).await;
        // The heartbeat has expired by now, so the backup should notice soon that it works again.
        Round { needs_retry, is_restoring, wants_frequent_lists: is_transient, ..Round::default() }
    }

    /// Shows a failure in the status. Returns whether it is too recent for an Event or an alert.
    pub fn show_failure(&mut self, error: JobError) -> bool {
        // A refusal may be transient too, because the controller grants access only once the first pod exists.
        let is_transient = error.code == diagnostics::JOBS_INACCESSIBLE;
        self.failing_since = is_transient.then(|| self.failing_since.unwrap_or_else(Instant::now));
        let delay = self.context.config.timing.backup_failure_delay;
        let recent = self.failing_since.is_some_and(|since| since.elapsed() < delay);
        let Synchronizer { is_restoring: restoring, has_synced: synced, .. } = *self.synchronizer;
        self.set_status(BackupStatus::Failed { error, restoring, recent, synced });
        recent
    }

    /// An existing backup stays, but no longer follows the jobs.
    async fn turn_off(&mut self, job_count: usize) {
        self.report_losses().await;
        orphaned_backups::report(self.context, &[]).await;
        self.set_status(BackupStatus::Disabled);
        *self.synchronizer = Synchronizer::default();
        self.is_restore_over.send_replace(true);
        if !self.has_marked_as_off && job_count > 0 {
            self.has_marked_as_off = PodEnvironment::new(self.context).mark_outdated().await;
        }
    }

    async fn finish_round(&mut self, outcome: SyncOutcome, job_count: usize) -> Round {
        let is_restore = matches!(outcome, SyncOutcome::Restored { .. } | SyncOutcome::Resumed { .. });
        let is_idle = matches!(outcome, SyncOutcome::Unchanged | SyncOutcome::UpToDate(_));
        self.failing_since = None;
        self.has_marked_as_off = false;
        self.is_restore_over.send_replace(true);
        self.report(outcome).await;
        // Only an empty cluster looks for the backups of vanished clusters, because it may be one of those, renamed.
        let others = if job_count == 0 && !is_restore { &self.synchronizer.other_backups[..] } else { &[] };
        if orphaned_backups::report(self.context, others).await {
            // The user may answer the finding by removing that backup.
            self.synchronizer.resync();
        }
        self.report_losses().await;
        // The job monitor is waiting for the restored jobs.
        let retry_after = is_restore.then_some(self.context.config.timing.retry_delay);
        Round { is_idle, needs_retry: false, wants_frequent_lists: true, is_restoring: false, retry_after }
    }

    /// Compares dkron's jobs with the backup Secret. Returns `None` while the cluster has no ID.
    async fn sync(
        &mut self,
        jobs: JobList,
        listed_at: Timestamp,
        is_last: bool,
    ) -> Result<Option<SyncOutcome>, JobError> {
        let environment = PodEnvironment::new(self.context);
        let Some(mut cluster) = environment.identify().await? else { return Ok(None) };
        // Only a restore needs to know when the scheduler of an earlier cluster ran.
        if !*self.is_restore_over.borrow()
            && let Ok(Some(heartbeat)) = self.context.read_heartbeat(&cluster.name).await
            && heartbeat.is_from_other_cluster(Some(&cluster.id))
            && !heartbeat.is_from_backup
        {
            cluster.predecessor_stopped_by = Some(heartbeat.stopped_by);
            cluster.surroundings.predecessor_seen_at = Some(heartbeat.running_at);
        }
        let is_repaired =
            |loss: &Loss| !loss.missing.is_empty() && loss.missing.iter().all(|job| jobs.names.contains(job));
        self.losses.retain(|loss| !is_repaired(loss));
        let outcome = self.synchronizer.sync(&environment, &cluster, jobs, listed_at, is_last).await;
        self.context.metrics.set_backup_size(self.synchronizer.compressed_bytes);
        outcome.map(Some)
    }

    /// Shows the outcome of a round in the status, publishes its Events, and remembers the losses that it has found.
    async fn report(&mut self, outcome: SyncOutcome) {
        match outcome {
            SyncOutcome::Unchanged => {}
            SyncOutcome::UpToDate(latest) => self.set_saved(latest, true),
            SyncOutcome::Postponed => self.context.show(|status| {
                if let BackupStatus::Saved { current, .. } = &mut status.backup {
                    *current = false;
                }
            }),
            SyncOutcome::Saved { latest, retained, one_off } => {
                self.set_saved(latest, true);
                self.context.metrics.record_backup();
                let jobs = self.synchronizer.job_count;
                tracing::info!(jobs, "backed up the jobs to Secret {}", object::JOB_BACKUP_SECRET);
                self.losses
                    .extend(retained.map(|retained| describe_retained(retained, &self.context.config.namespace)));
                if !one_off.is_empty() {
                    let names = list_names(one_off.iter().map(String::as_str));
                    let note =
                        format!("one-off jobs that were due are gone, probably because they have succeeded: {names}");
                    self.announce("OneOffJobsGone", &note).await;
                }
            }
            SyncOutcome::Restored { backup, created, one_off, doubt } => {
                self.set_saved(Some(backup), created.count == backup.job_count);
                let rejected = created.rejected.iter().map(|rejected| rejected.job.clone()).collect();
                self.losses.extend(created.rejection().map(|problem| Loss::new(problem, rejected)));
                self.losses.extend(describe_one_off(&one_off));
                let restored = count_of(backup.job_count.saturating_sub(created.rejected.len()), "job");
                let note = format!("restored {restored} from the backup taken at {:.0}", backup.created_at);
                match doubt {
                    Some(doubt) => {
                        let detail = format!("{note}, but as disabled, because {doubt}");
                        warn(self.context, &JobError::new(diagnostics::RESTORE_HELD, detail)).await;
                    }
                    None => self.announce("JobsRestored", &note).await,
                }
            }
            SyncOutcome::Resumed { backup, enabled, one_off } => {
                self.set_saved(backup, false);
                self.losses.extend(describe_one_off(&one_off));
                let note = format!("enabled {} of an interrupted restore", count_of(enabled, "job"));
                self.announce("JobsRestored", &note).await;
            }
        }
    }

    /// Shows and warns about the recent losses, and forgets the older ones.
    async fn report_losses(&mut self) {
        self.losses.retain(|loss| loss.found_at.elapsed() < REPEAT_INTERVAL);
        let detail = "the cluster before this one had jobs, but its backup was off or failing";
        let unsaved =
            self.synchronizer.has_lost_jobs.then(|| JobError::new(diagnostics::JOBS_LOST_WITHOUT_BACKUP, detail));
        let problems: Vec<_> = self.losses.iter().map(|loss| loss.problem.clone()).chain(unsaved).collect();
        self.context.show(|status| status.recent_losses.clone_from(&problems));
        for problem in &problems {
            warn(self.context, problem).await;
        }
    }

    async fn announce(&self, reason: &str, note: &str) {
        tracing::info!("{note}");
        self.context.publish_event(EventType::Normal, EVENT_ACTION, reason, note).await;
    }

    fn set_status(&self, backup: BackupStatus) {
        self.context.show(|status| status.backup = backup);
    }

    /// `current` says whether the backup is known to match dkron's jobs.
    fn set_saved(&self, latest: Option<ListSummary>, current: bool) {
        let saved = |list: ListSummary| BackupStatus::Saved { at: list.created_at, jobs: list.job_count, current };
        self.set_status(latest.map_or(BackupStatus::Empty, saved));
    }
}

/// Logs the problem and publishes a warning Event, unless a problem with the same code was reported recently.
pub(super) async fn warn(context: &Context, problem: &JobError) {
    let reason = match problem.code {
        diagnostics::BACKUP_TOO_LARGE => "JobsNotCopied",
        diagnostics::CLUSTER_HAS_JOBS
        | diagnostics::JOBS_LOST_WITHOUT_BACKUP
        | diagnostics::JOBS_REJECTED
        | diagnostics::ONE_OFF_JOBS_DISABLED => "JobsNotRestored",
        diagnostics::COMMAND_UNFINISHED
        | diagnostics::RESTORE_HELD
        | diagnostics::RESTORE_AWAITS_RUN
        | diagnostics::RESTORE_AWAITS_NODE => "JobsHeld",
        diagnostics::BACKUP_FROM_OTHER_CLUSTER | diagnostics::BACKUP_UNREADABLE => "JobsCopyRefused",
        diagnostics::JOBS_VANISHED => "JobsVanished",
        _ => "JobsCopyFailed",
    };
    context.warn_once(&[problem.code.to_string()], EVENT_ACTION, reason, &problem.to_string()).await;
}

fn describe_one_off(names: &[String]) -> Option<Loss> {
    let detail = list_names(names.iter().map(String::as_str));
    (!names.is_empty()).then(|| Loss::new(JobError::new(diagnostics::ONE_OFF_JOBS_DISABLED, detail), Vec::new()))
}

fn describe_retained(retained: Retained, namespace: &str) -> Loss {
    let (code, missing) = match retained {
        Retained::Vanished(names) => (diagnostics::JOBS_VANISHED, names),
        Retained::NotRestored(names) => (diagnostics::CLUSTER_HAS_JOBS, names),
    };
    let names = list_names(missing.iter().map(String::as_str));
    let detail = format!("{names}; `dkron-ha jobs export --copy=kept -n {namespace}` has them for 7 days");
    Loss::new(JobError::new(code, detail), missing)
}
