//! Runs the [auditor](crate::job_runs::audit_loop), which finds missed runs and starts catch-ups, while the scheduler
//! is running. Announces its findings, and writes the scheduler's heartbeat.
//!
//! The *heartbeat* is an annotation of a Lease that says when the scheduler was last seen running. From it, the next
//! leader learns when the *gap* without a scheduler began.
//!
//! [`AuditLoop::run`] runs two loops side by side. [`Steps`] calls the auditor again and again, and passes on how far
//! the runs are checked. [`Heartbeats`] writes that with each heartbeat, and passes back its last error, which the
//! steps report.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::runtime::events::EventType;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::records::Records;
use super::term::{Sighting, Term};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::names::path;
use crate::common::protocol::diagnosis::Diagnosis;
use crate::common::text::list_names;
use crate::job_runs::Jobs;
use crate::job_runs::audit::dispatch_limit;
use crate::job_runs::audit_loop::{AuditError, Auditor, Observed};
use crate::job_runs::overview::response::AuditStatus;
use crate::job_runs::report::{DISPATCH_DELAY, Heartbeat, Progress, SchedulerStart};
use crate::job_runs::requests::Request;
use crate::sidecar::leader::context::{Context, MONITORING};
use crate::sidecar::leader::marked_jobs;

/// This many steps in a row may fail before that is reported. dkron cannot list its runs for
/// some seconds after a server has died, and the clusters of a namespace can write the ConfigMap at the same time.
const TOLERATED_FAILURES: u32 = 5;

/// The time between two steps while `jobs run --missed` is making progress. It doubles with each step that makes none.
const MIN_PAUSE: Duration = Duration::from_millis(50);

/// The audit of one scheduler. It outlives [`Self::run`], so that the scheduler's stop can be recorded.
pub struct AuditLoop<'a> {
    context: &'a Context,
    /// Set once the gap before this scheduler has been recorded. A heartbeat would otherwise hide that gap.
    heartbeats: Option<Heartbeats<'a>>,
    open_audit: Option<OpenAudit>,
}

/// An auditor that has read the stored report.
struct OpenAudit {
    auditor: Auditor,
    /// How long after its due time a run can still start, because dkron keeps trying to reach its node.
    dispatch_limit: SignedDuration,
}

/// The loop that writes the scheduler's heartbeat.
struct Heartbeats<'a> {
    context: &'a Context,
    records: Records<'a>,
    interval: Duration,
    started_by: Timestamp,
    sighting: watch::Receiver<Sighting>,
    progress: watch::Receiver<Progress>,
}

impl<'a> AuditLoop<'a> {
    pub fn new(context: &'a Context) -> Self {
        Self { context, heartbeats: None, open_audit: None }
    }

    /// Audits the runs, and writes heartbeats, forever.
    pub async fn run(&mut self, term: &Term) {
        let context = self.context;
        // The delay lets dkron record the first runs, and lets the previous leader write its last heartbeat.
        sleep(context.config.timing.audit_interval).await;
        let (heartbeat_error_tx, heartbeat_error) = watch::channel(None);
        let mut steps = Steps { context, term, failures: 0, is_failing: false, heartbeat_error };
        let (progress_tx, mut progress) = watch::channel(Progress::default());
        let heartbeats = async {
            // The first progress shows that the gap before this scheduler is stored. An earlier heartbeat would hide it.
            let _ = progress.changed().await;
            let records = loop {
                match Records::find(context).await {
                    Ok(records) => break records,
                    Err(_) => sleep(context.config.timing.retry_delay).await,
                }
            };
            let interval = context.config.timing.heartbeat_interval;
            let (started_by, sighting) = (term.start.started_by, term.sighting.subscribe());
            let heartbeats = Heartbeats { context, records, interval, started_by, sighting, progress };
            self.heartbeats.insert(heartbeats).run(&heartbeat_error_tx).await;
        };
        tokio::join!(steps.run(&mut self.open_audit, &progress_tx), heartbeats);
    }

    /// Writes a last heartbeat. If the scheduler is known to have stopped, that makes the start of the next gap precise. Then
    /// leaves the nodes' log lines for the next leader.
    pub async fn record_stop(self, has_stopped: bool) {
        let Some(heartbeats) = &self.heartbeats else { return };
        heartbeats.write(Heartbeat { stopped_by: Timestamp::now(), has_stopped, ..heartbeats.latest() }).await;
        if let Some(OpenAudit { auditor, dispatch_limit }) = self.open_audit {
            // After this time, the next leader opens the report.
            let limit = self.context.config.timing.audit_interval;
            let result = timeout(limit, auditor.hand_over(&heartbeats.records, dispatch_limit)).await;
            tracing::debug!(?result, "tried to leave the log lines for the next leader");
        }
    }
}

impl Heartbeats<'_> {
    async fn run(&mut self, error: &watch::Sender<Option<AuditError>>) {
        loop {
            let started = Instant::now();
            error.send_replace(self.write(self.latest()).await);
            // Write the next heartbeat right after a sighting, so that it is as recent as possible.
            while self.sighting.changed().await.is_ok() && started.elapsed() < self.interval {}
        }
    }

    fn latest(&self) -> Heartbeat {
        let seen = *self.sighting.borrow();
        // The next heartbeat follows the first sighting after the interval. Without it, the scheduler has stopped by then.
        let next_heartbeat_by = seen.at + self.interval + seen.next_within;
        Heartbeat {
            running_since: self.started_by,
            running_at: seen.at,
            stopped_by: next_heartbeat_by + DISPATCH_DELAY,
            cluster_id: self.records.cluster_id.clone(),
            progress: *self.progress.borrow(),
            backup: self.context.backup_heartbeats.latest(),
            ..Heartbeat::default()
        }
    }

    async fn write(&self, heartbeat: Heartbeat) -> Option<AuditError> {
        let result = self.records.write_heartbeat(&heartbeat).await;
        let has_carried_backup = result.is_ok() && heartbeat.backup.is_some();
        self.context.backup_heartbeats.record_write(has_carried_backup.then(Timestamp::now));
        result.err()
    }
}

/// The loop that runs the auditor's steps, and reports their results.
struct Steps<'a> {
    context: &'a Context,
    term: &'a Term,
    /// The number of consecutive steps that have failed.
    failures: u32,
    /// Whether a failure has been logged, and has not ended since.
    is_failing: bool,
    /// Why the last heartbeat was not written.
    heartbeat_error: watch::Receiver<Option<AuditError>>,
}

impl<'c> Steps<'c> {
    /// Sends the audit's part of the heartbeat to `progress`, beginning when heartbeats may be written.
    async fn run(&mut self, open_audit: &mut Option<OpenAudit>, progress: &watch::Sender<Progress>) {
        loop {
            let Err(error) = self.audit(open_audit, progress).await;
            *open_audit = None;
            self.record_result(Some(&error));
            sleep(self.context.config.timing.audit_interval).await;
        }
    }

    /// Opens the stored report, and runs steps until someone else changes it.
    async fn audit(
        &mut self,
        open_audit: &mut Option<OpenAudit>,
        progress: &watch::Sender<Progress>,
    ) -> Result<Infallible, AuditError> {
        let timing = self.context.config.timing;
        let (records, start, opened) = self.open().await?;
        let dispatch_limit = opened.dispatch_limit;
        let auditor = &mut open_audit.insert(opened).auditor;
        let mut pause = timing.retry_delay;
        loop {
            let jobs = self.term.jobs.newer_than(start.started_by);
            let read_at = jobs.as_ref().map_or(start.started_by, |jobs| jobs.read_at);
            let requests = self.context.run_requests();
            let unanswered_jobs = auditor.open_answers();
            let result = auditor.step(&records, &self.observe(jobs.as_deref(), &requests, dispatch_limit)).await;
            // A step without a job list does little, so its success does not show that a failure has ended.
            let is_conclusive = jobs.is_some() || result.is_err();
            drop(jobs);
            if result == Err(AuditError::Outdated) {
                return Err(AuditError::Outdated);
            }
            if is_conclusive {
                self.record_result(result.as_ref().err());
            }
            let status = auditor.status(Timestamp::now());
            self.publish_status(auditor, status.clone());
            // A refusal, for example by a quota, must not hold back the Events or the heartbeat.
            if auditor.is_stored() || matches!(result, Err(AuditError::Refused(_))) {
                progress.send_replace(auditor.progress());
                self.announce(auditor, &status).await;
            }
            let has_progressed = auditor.open_answers() != unanswered_jobs && result.is_ok();
            let next_pause = if has_progressed { MIN_PAUSE } else { 2 * pause };
            pause = next_pause.min(timing.retry_delay);
            tokio::select! {
                () = self.wait_for_next_step(auditor, pause, read_at) => {}
                () = self.context.wait_for_other_requests(&requests) => {}
            }
        }
    }

    /// Reads dkron's settings, the previous heartbeat and the stored report. Also returns when the scheduler counts as
    /// started, which in a new cluster is only after the restore.
    async fn open(&self) -> Result<(Records<'c>, SchedulerStart, OpenAudit), AuditError> {
        let mut start = self.term.start;
        let records = Records::find(self.context).await?;
        let diagnosis = self.context.ask_wrapper::<Diagnosis>(path::DIAGNOSIS).await;
        let diagnosis = diagnosis.map_err(|error| AuditError::Unavailable(error.to_string()))?.unwrap_or_default();
        let dispatch_limit = dispatch_limit(&diagnosis.settings.dispatch_retries);
        let heartbeat = records.read_heartbeat().await?;
        if heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.is_from_other_cluster(records.cluster_id.as_deref())) {
            // A new cluster has no jobs until the backup is restored, so its gap lasts until then.
            let _ = self.term.is_restore_over.subscribe().wait_for(|is_over| *is_over).await;
            start = SchedulerStart { started_by: Timestamp::now(), is_history_lost: true, ..start };
        }
        let auditor = Auditor::open(&records, start, heartbeat.as_ref()).await?;
        Ok((records, start, OpenAudit { auditor, dispatch_limit }))
    }

    /// Waits for `pause`. Unless jobs are being started, it then waits for a list that is newer than `read_at`, or for the
    /// rest of the interval.
    async fn wait_for_next_step(&self, auditor: &Auditor, pause: Duration, read_at: Timestamp) {
        sleep(pause).await;
        if !auditor.is_catching_up() {
            let remaining = self.context.config.timing.audit_interval.saturating_sub(pause);
            _ = timeout(remaining, self.term.jobs.wait_for_newer(read_at)).await;
        }
    }

    fn observe<'a>(
        &self,
        jobs: Option<&'a Jobs>,
        requests: &[Request],
        dispatch_limit: SignedDuration,
    ) -> Observed<'a> {
        let mut unfinished = self.term.unfinished.borrow().clone();
        unfinished.waiting.extend(jobs.into_iter().flat_map(marked_jobs::waiting_jobs));
        Observed {
            jobs,
            requests: requests.iter().filter(|request| request.is_valid_at(Timestamp::now())).cloned().collect(),
            unfinished,
            dispatch_limit,
            default_window: self.context.default_catch_up(),
            is_terminating: self.context.is_terminating(),
        }
    }

    /// Counts the failures of steps and heartbeats. Shows an error once it is a refusal or has lasted, and logs it
    /// once.
    fn record_result(&mut self, error: Option<&AuditError>) {
        let error = error.cloned().or_else(|| self.heartbeat_error.borrow().clone());
        self.failures = if error.is_some() { self.failures.saturating_add(1) } else { 0 };
        let is_lasting =
            |error: &AuditError| matches!(error, AuditError::Refused(_)) || self.failures > TOLERATED_FAILURES;
        let error = error.filter(is_lasting).map(|error| match error {
            AuditError::Dkron(error) => error.to_monitoring_error(),
            error => JobError::new(diagnostics::RUNS_NOT_CHECKED, error.to_string()),
        });
        let was_failing = std::mem::replace(&mut self.is_failing, error.is_some());
        if let Some(error) = error.as_ref().filter(|_| !was_failing) {
            tracing::warn!("{error}");
        }
        self.context.show(|status| status.gap_error = error);
    }

    fn publish_status(&self, auditor: &mut Auditor, audit: AuditStatus) {
        for (outcome, count) in std::mem::take(&mut auditor.news.outcomes) {
            self.context.metrics.record_catch_ups(outcome, count);
        }
        let report = auditor.report();
        let gaps = || report.gaps.iter().rev().map(|gap| report.summarize_gap(gap));
        let (last_gap, with_missed_runs) = (gaps().next(), gaps().find(|gap| gap.missed_runs > 0));
        self.context.show(|status| {
            status.last_gap = last_gap;
            status.last_gap_with_missed_runs = with_missed_runs;
            status.audit = Some(audit);
        });
    }

    /// Publishes the pending Events. One that fails is tried again after the next step.
    async fn announce(&self, auditor: &mut Auditor, status: &AuditStatus) {
        let context = self.context;
        let news = &mut auditor.news;
        if let Some(note) = news.missed_note(&context.config.namespace)
            && context.warn(MONITORING, "RunsMissed", &note).await
        {
            news.clear_missed(Timestamp::now());
        }
        while let Some(note) = news.caught_up_note()
            && context.publish_event(EventType::Normal, "CatchingUp", "RunCaughtUp", &note).await
        {
            news.clear_caught_up();
        }
        if let Some(note) = news.failed_note()
            && context.warn(MONITORING, "CatchUpFailed", &note).await
        {
            news.clear_failed();
        }

        if !status.invalid_catch_up.is_empty() {
            let names = list_names(status.invalid_catch_up.iter().map(String::as_str));
            let detail = format!("{names} will not be caught up; use a duration such as 30m, or 0");
            let note = JobError::new(diagnostics::CATCH_UP_INVALID, detail).to_string();
            context.warn_once(&[names], MONITORING, "CatchUpInvalid", &note).await;
        }
    }
}
