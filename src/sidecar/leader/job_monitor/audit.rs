//! Runs the steps of the [auditor](crate::job_runs::auditor) while the scheduler is running, announces their findings,
//! and writes the scheduler's heartbeat.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::tz::TimeZone;
use kube::runtime::events::EventType;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::records::Records;
use crate::common::diagnostics;
use crate::common::k8s::event_limiter::EventLimiter;
use crate::common::text::list_names;
use crate::job_runs::RunError;
use crate::job_runs::audit::{NodeHistory, Unfinished};
use crate::job_runs::auditor::{AuditError, Auditor, Observed};
use crate::job_runs::report::{DISPATCH_DELAY, Heartbeat, SchedulerStart};
use crate::job_runs::status::{BackupStatus, JobsStatus};
use crate::sidecar::leader::context::Context;
use crate::sidecar::leader::job_list::{self, LatestJobs};

/// This many steps in a row may fail before that is reported. dkron cannot list its runs for
/// some seconds after a server has died, and the clusters of a namespace can write the ConfigMap at the same time.
const TOLERATED_FAILURES: u32 = 5;

/// The last time that this server's scheduler was seen running.
#[derive(Clone, Copy)]
pub struct Sighting {
    pub at: Timestamp,
    /// The time until the scheduler is checked again.
    pub next_within: Duration,
}

/// The audit of one scheduler. It outlives [`Self::run`], so that the scheduler's stop can be recorded.
pub struct AuditLoop<'a> {
    context: &'a Context,
    /// Set once the gap before this scheduler has been recorded. A heartbeat would otherwise hide that gap.
    heartbeats: Option<Heartbeats<'a>>,
}

struct Heartbeats<'a> {
    records: Records<'a>,
    started_by: Timestamp,
    sighting: watch::Receiver<Sighting>,
    checked_until: watch::Receiver<Option<Timestamp>>,
}

impl<'a> AuditLoop<'a> {
    pub fn new(context: &'a Context) -> Self {
        Self { context, heartbeats: None }
    }

    /// Audits the runs, and writes heartbeats, forever.
    pub async fn run(
        &mut self,
        start: SchedulerStart,
        mut latest_jobs: watch::Receiver<LatestJobs>,
        zone: Option<TimeZone>,
        sighting: watch::Receiver<Sighting>,
    ) {
        let context = self.context;
        let delay = context.config.timing.audit_interval;
        let mut nodes = NodeHistory::default();
        // The first runs can only be explained if the nodes are known from the start. A cluster without jobs has none.
        let read_nodes = async {
            let has_jobs = !job_list::read_after(&mut latest_jobs, start.started_by).await.all().is_empty();
            if has_jobs && let Ok(members) = context.dkron().nodes().await {
                nodes.record(&members.local, Timestamp::now());
            }
        };
        // The delay lets dkron record the first runs, and lets the previous leader write its last heartbeat.
        let _ = tokio::join!(sleep(delay), timeout(delay, read_nodes));
        let (heartbeat_error_tx, heartbeat_error) = watch::channel(None);
        let limiter = EventLimiter::default();
        let mut steps = Steps { context, latest_jobs, zone, nodes, failures: 0, heartbeat_error, limiter };
        let checked_until = watch::Sender::new(None);
        let mut progress = checked_until.subscribe();
        let heartbeats = async {
            let _ = progress.changed().await;
            let records = loop {
                match Records::find(context).await {
                    Ok(records) => break records,
                    Err(_) => sleep(context.config.timing.retry_delay).await,
                }
            };
            let started_by = start.started_by;
            let heartbeats =
                self.heartbeats.insert(Heartbeats { records, started_by, sighting, checked_until: progress });
            heartbeats.run(context.config.timing.heartbeat_interval, &heartbeat_error_tx).await;
        };
        tokio::join!(steps.run(start, &checked_until), heartbeats);
    }

    /// Writes a last heartbeat after the scheduler has stopped, which makes the start of the next gap precise.
    pub async fn record_stop(&mut self) {
        if let Some(heartbeats) = &self.heartbeats {
            heartbeats.write(|_| Timestamp::now()).await;
        }
    }
}

impl Heartbeats<'_> {
    async fn run(&mut self, interval: Duration, error: &watch::Sender<Option<AuditError>>) {
        loop {
            let started = Instant::now();
            error.send_replace(self.write(|seen| seen.at + interval + seen.next_within + DISPATCH_DELAY).await);
            // Write the next heartbeat right after a sighting, so that it is as recent as possible.
            while self.sighting.changed().await.is_ok() && started.elapsed() < interval {}
        }
    }

    async fn write(&self, stopped_by: impl Fn(Sighting) -> Timestamp) -> Option<AuditError> {
        let seen = *self.sighting.borrow();
        let heartbeat = Heartbeat {
            running_since: self.started_by,
            running_at: seen.at,
            stopped_by: stopped_by(seen),
            cluster_id: self.records.cluster_id.clone(),
            checked_until: *self.checked_until.borrow(),
        };
        self.records.write_heartbeat(&heartbeat).await.err()
    }
}

struct Steps<'a> {
    context: &'a Context,
    latest_jobs: watch::Receiver<LatestJobs>,
    zone: Option<TimeZone>,
    /// What is known about the nodes until an auditor takes it over.
    nodes: NodeHistory,
    /// The number of consecutive steps that have failed.
    failures: u32,
    /// Why the last heartbeat was not written.
    heartbeat_error: watch::Receiver<Option<AuditError>>,
    /// Limits the Events about invalid values of `dkron-ha.io/catch-up`.
    limiter: EventLimiter,
}

impl Steps<'_> {
    /// Sends the mark for the heartbeat to `checked_until`, beginning when heartbeats may be written.
    async fn run(&mut self, start: SchedulerStart, checked_until: &watch::Sender<Option<Timestamp>>) {
        loop {
            let Err(error) = self.audit(start, checked_until).await;
            self.record_result(Some(&error));
            sleep(self.context.config.timing.audit_interval).await;
        }
    }

    /// Opens the stored report, and runs steps until someone else changes it.
    async fn audit(
        &mut self,
        mut start: SchedulerStart,
        checked_until: &watch::Sender<Option<Timestamp>>,
    ) -> Result<Infallible, AuditError> {
        let timing = self.context.config.timing;
        let records = Records::find(self.context).await?;
        let heartbeat = records.read_heartbeat().await?;
        if heartbeat.as_ref().is_some_and(|heartbeat| heartbeat.is_from_other_cluster(records.cluster_id.as_deref())) {
            self.wait_for_restore().await;
            start = SchedulerStart { started_by: Timestamp::now(), is_history_lost: true, ..start };
        }
        let mut auditor = Auditor::open(&records, start, heartbeat.as_ref(), &mut self.nodes).await?;
        loop {
            let jobs = job_list::newer_than(&mut self.latest_jobs, start.started_by);
            let read_at = jobs.as_ref().map_or(start.started_by, |jobs| jobs.read_at);
            let result = auditor.step(&records, &Observed { jobs: jobs.as_deref(), ..self.observe() }).await;
            drop(jobs);
            if result == Err(AuditError::Outdated) {
                return Err(AuditError::Outdated);
            }
            self.record_result(result.as_ref().err());
            self.publish_status(&mut auditor);
            // A refusal, for example by a quota, must not hold back the Events or the heartbeat.
            if auditor.is_stored() || matches!(result, Err(AuditError::Refused(_))) {
                checked_until.send_replace(auditor.stored_mark());
                self.announce(&mut auditor).await;
            }
            // The wrapper may have been too busy to name its time zone when the scheduler started.
            let has_unchecked_jobs =
                |status: &JobsStatus| status.audit.iter().any(|audit| !audit.unchecked_jobs.is_empty());
            if self.zone.is_none() && has_unchecked_jobs(&self.context.status.borrow()) {
                self.zone = self.context.local_zone().await;
            }
            sleep(timing.retry_delay).await;
            if !auditor.is_catching_up() {
                let remaining = timing.audit_interval.saturating_sub(timing.retry_delay);
                let _ = timeout(remaining, job_list::read_after(&mut self.latest_jobs, read_at)).await;
            }
        }
    }

    /// A new cluster has no jobs until the backup is restored, so its gap lasts until then.
    async fn wait_for_restore(&self) {
        let is_restore_over = |status: &JobsStatus| match status.backup {
            BackupStatus::Pending => false,
            BackupStatus::Failed { restoring, .. } => !restoring && status.count > Some(0),
            _ => true,
        };
        let _ = self.context.status.subscribe().wait_for(is_restore_over).await;
    }

    fn observe(&self) -> Observed<'_> {
        let status = self.context.status.borrow();
        let unfinished = Unfinished {
            running: status.running.iter().cloned().collect(),
            blocked: status.blocked.iter().map(|blocked| blocked.job.clone()).collect(),
        };
        Observed {
            jobs: None,
            unfinished,
            zone: self.zone.as_ref(),
            default_window: self.context.default_catch_up(),
            is_terminating: self.context.is_terminating(),
        }
    }

    fn record_result(&mut self, error: Option<&AuditError>) {
        self.failures = if error.is_some() { self.failures.saturating_add(1) } else { 0 };
        let is_lasting =
            |error: &&AuditError| matches!(error, AuditError::Refused(_)) || self.failures > TOLERATED_FAILURES;
        let error = error.filter(is_lasting).or(self.heartbeat_error.borrow().as_ref()).map(AuditError::to_string);
        let was_failing = self.context.status.borrow().gap_error.is_some();
        if let Some(error) = error.as_ref().filter(|_| !was_failing) {
            tracing::warn!("{}", RunError::new(diagnostics::RUNS_NOT_CHECKED, error));
        }
        self.context.status.send_modify(|status| status.gap_error = error);
    }

    fn publish_status(&self, auditor: &mut Auditor) {
        for (outcome, count) in std::mem::take(&mut auditor.news.outcomes) {
            self.context.metrics.record_catch_ups(outcome, count);
        }
        let report = auditor.report();
        let gaps = || report.gaps.iter().rev().map(|gap| report.summarize_gap(gap));
        let (last_gap, with_missed_runs) = (gaps().next(), gaps().find(|gap| gap.missed_runs > 0));
        let audit = auditor.status(Timestamp::now());
        self.context.status.send_modify(|status| {
            status.last_gap = last_gap;
            status.last_gap_with_missed_runs = with_missed_runs;
            status.audit = Some(audit);
        });
    }

    /// Publishes the pending Events. One that fails is tried again after the next step.
    async fn announce(&mut self, auditor: &mut Auditor) {
        let context = self.context;
        let news = &mut auditor.news;
        if let Some(note) = news.missed_note()
            && context.warn("RunsMissed", &note).await
        {
            news.clear_missed(Timestamp::now());
        }
        while let Some(note) = news.caught_up_note()
            && context.publish_event(EventType::Normal, "CatchingUp", "RunCaughtUp", &note).await
        {
            tracing::info!("{note}");
            news.clear_caught_up();
        }
        if let Some(note) = news.failed_note()
            && context.warn("CatchUpFailed", &note).await
        {
            news.clear_failed();
        }

        let names =
            |status: &JobsStatus| Some(list_names(status.audit.as_ref()?.invalid_catch_up.iter().map(String::as_str)));
        let names = names(&context.status.borrow()).unwrap_or_default();
        if !names.is_empty() && self.limiter.is_due(&names, Instant::now()) {
            let detail = format!("{names} will not be caught up; use a duration such as 30m, or 0");
            if context.warn("CatchUpInvalid", &RunError::new(diagnostics::CATCH_UP_INVALID, detail).to_string()).await {
                self.limiter.record_published(names, Instant::now());
            }
        }
    }
}
