//! Reads dkron's job list once for the backup, the unblocking and the audit. With 10,000 jobs, a read costs dkron a
//! quarter of a second of CPU time.
//!
//! [`JobReader::run`] repeats a round that reads the list and hands it to the [`Backup`]. The unblocking and the audit,
//! together called the *monitor*, need a list less often. When one is due for them, the round also parses the jobs, and
//! publishes them in [`LatestJobs`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde_json::value::RawValue;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::backup::Backup;
use super::context::{BackupRound, Context};
use super::marked_jobs::{self, MarkedJobs};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::list_names;
use crate::dkron::types::{Job, Nodes};
use crate::dkron::{DkronError, parse_listed_job};
use crate::job_backup::restore;
use crate::job_definitions::list::{self, JobList, JobListBuilder};
use crate::job_runs::overview::summary::Survey;
use crate::job_runs::schedule::Zoned;
use crate::job_runs::zones::{self, Zones};
use crate::job_runs::{Jobs, catch_up, long_runs, schedule};
use crate::sidecar::wrapper_client::WrapperError;

/// An `@every` period of this length is likely to be cut short by a change of leader.
const LONG_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// The limit on the number of jobs that the sidecar monitors, which bounds its memory.
const MAX_JOBS: usize = 50_000;

/// A job with a longer name is not monitored. dkron has no limit, and one such name could fill the report.
const MAX_NAME_BYTES: usize = 1000;

/// The job list of one scheduler's term.
#[derive(Default)]
pub(super) struct LatestJobs {
    /// `None` before the first read and during each later one, so that two lists are not in memory at once.
    list: watch::Sender<Option<Arc<Jobs>>>,
    count: AtomicUsize,
    /// Why the last read gave no list, or left out a job.
    pub error: watch::Sender<Option<DkronError>>,
}

impl LatestJobs {
    /// The length of the last list that was read.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the most recent list, if its read began after `time`.
    pub fn newer_than(&self, time: Timestamp) -> Option<Arc<Jobs>> {
        self.list.borrow().clone().filter(|jobs| jobs.read_at > time)
    }

    /// Waits for a list whose read began after `time`.
    pub async fn wait_for_newer(&self, time: Timestamp) {
        let _ = self.list.subscribe().wait_for(|jobs| jobs.as_ref().is_some_and(|jobs| jobs.read_at > time)).await;
    }
}

/// Collects the jobs of one read as they arrive, in the two forms that the monitor and the backup need. A list that is
/// too large for the backup is still monitored, and one in an unknown format is still backed up.
struct Listing {
    jobs: Vec<Job>,
    /// The number of jobs that have arrived, including those that are not in `jobs`.
    count: usize,
    /// `Ok(None)` if the backup does not need this list.
    backup: Result<Option<JobListBuilder>, JobError>,
    /// Why a job could not be parsed. The monitor then gets no list.
    format_error: Option<DkronError>,
    /// Why a job is not monitored, although the others are.
    left_out: Option<DkronError>,
}

impl Listing {
    fn new(expected_count: usize, for_backup: bool) -> Self {
        let jobs = Vec::with_capacity(expected_count);
        let backup = Ok(for_backup.then(|| JobListBuilder::new(list::MAX_JSON_BYTES)));
        Self { jobs, count: 0, backup, format_error: None, left_out: None }
    }

    /// Fails only if there are too many jobs, which ends the read.
    fn add(&mut self, json: &RawValue) -> Result<(), DkronError> {
        if let Ok(Some(builder)) = &mut self.backup
            && let Err(error) = builder.add(json)
        {
            self.backup = Err(error);
        }
        if self.count == MAX_JOBS {
            return Err(DkronError::Failed(format!("dkron has more than {MAX_JOBS} jobs")));
        }
        self.count += 1;
        match parse_listed_job(json) {
            Ok(job) if job.name.len() > MAX_NAME_BYTES => {
                let detail = format!("has a name of over {MAX_NAME_BYTES} bytes, and is not monitored");
                self.left_out = Some(DkronError::Failed(format!("the job {} {detail}", list_names([&*job.name]))));
            }
            Ok(job) => self.jobs.push(job),
            Err(error) => self.format_error = Some(error),
        }
        Ok(())
    }
}

pub(super) struct JobReader<'a> {
    context: &'a Context,
    latest: &'a LatestJobs,
    marked: MarkedJobs,
    /// When the unblocking and the audit need their next list.
    monitor_due_at: Instant,
    /// When the last read for them began.
    monitor_read_at: Timestamp,
    /// The latest comparison of the jobs with the nodes, for the status.
    survey: Option<Survey>,
    /// The time zones that have been read from dkron's container.
    zones: BTreeMap<Box<str>, Option<TimeZone>>,
}

impl<'a> JobReader<'a> {
    pub fn new(context: &'a Context, latest: &'a LatestJobs) -> Self {
        Self {
            context,
            latest,
            marked: MarkedJobs::default(),
            monitor_due_at: Instant::now(),
            monitor_read_at: Timestamp::now(),
            survey: None,
            zones: BTreeMap::new(),
        }
    }

    /// Reads the jobs until it is cancelled. dkron's scheduler must be running, or the list may be incomplete.
    ///
    /// No list is read until `backup` is done with the previous one. It would take a list from the middle of a restore
    /// for the current jobs.
    pub async fn run(mut self, mut backup: Backup<'_>, mut is_leader: watch::Receiver<bool>) {
        // Whether the round is one that `last_backup` has asked for, because dkron is about to stop.
        let mut is_last = false;
        while is_leader.wait_for(|is_leader| *is_leader).await.is_ok() {
            // Stop at the first sign of lost leadership. dkron would forward the rest of a restore to the next leader,
            // whose own sidecar continues it too.
            let delay = tokio::select! {
                delay = self.run_round(&mut backup, is_last) => delay,
                _ = is_leader.wait_for(|is_leader| !*is_leader) => continue,
            };
            is_last = tokio::select! {
                () = self.pause(delay) => false,
                () = self.context.last_backup.notified() => true,
                () = self.context.wait_for_changed_jobs(self.monitor_read_at) => {
                    self.monitor_due_at = Instant::now();
                    false
                }
            };
        }
    }

    /// Waits for `delay`, or for less if the pod is terminating. A terminating leader reads more often, because the
    /// executions and the logs may be lost together with its pod, and each run that has not been audited by then would
    /// be unknown.
    async fn pause(&self, delay: Duration) {
        let timing = self.context.config.timing;
        let skippable = timing.job_poll_interval.min(delay).saturating_sub(timing.retry_delay);
        sleep(delay.saturating_sub(skippable)).await;
        let _ = timeout(skippable, self.context.wait_until_terminating()).await;
    }

    /// Reads the jobs for the tasks that need them now, and runs the backup. Returns the delay before the next round.
    async fn run_round(&mut self, backup: &mut Backup<'_>, is_last: bool) -> Duration {
        let (timing, began_at) = (self.context.config.timing, Instant::now());
        let Some(snapshot) = self.context.snapshots.borrow().clone() else {
            let error = "the sidecar cannot read its pod and its StatefulSet; run dkron-ha check";
            self.latest.error.send_replace(Some(DkronError::Failed(error.into())));
            self.monitor_read_at = Timestamp::now();
            backup.show_failure(JobError::transient(error));
            return timing.retry_delay;
        };
        let is_for_monitor = !is_last && (began_at >= self.monitor_due_at || snapshot.is_terminating);
        let listed_at = Timestamp::now();
        if is_for_monitor {
            self.monitor_read_at = listed_at;
        }
        let jobs = if is_for_monitor {
            self.read(snapshot.backup_enabled).await
        } else if snapshot.backup_enabled {
            restore::read_jobs(&self.context.config.dkron, list::MAX_JSON_BYTES).await.map(Some)
        } else {
            Ok(None)
        };
        let count = self.latest.count();
        let round = backup.run_round(&snapshot, jobs, listed_at, count, is_last).await;
        let finished = BackupRound { began_at, is_last, is_idle: round.is_idle, needs_retry: round.needs_retry };
        self.context.backup_round.send_replace(if round.is_restoring { None } else { Some(finished) });
        let mut retry_after = round.retry_after;
        if is_for_monitor {
            let is_early = self.marked.follow_up(self.context).await;
            retry_after = retry_after.or(is_early.then(|| timing.backup_interval(count)));
            self.monitor_due_at = Instant::now() + timing.job_list_interval(count);
        }
        let now = Instant::now();
        if let Some(delay) = retry_after {
            self.monitor_due_at = self.monitor_due_at.min(now + delay);
        }
        let until_monitor_due = self.monitor_due_at.saturating_duration_since(now);
        if round.wants_frequent_lists {
            until_monitor_due.min(timing.backup_interval(count))
        } else {
            until_monitor_due
        }
    }

    /// Reads and publishes the jobs. Returns them in the format of the backup if `for_backup` is set.
    async fn read(&mut self, for_backup: bool) -> Result<Option<JobList>, JobError> {
        let context = self.context;
        self.latest.list.send_replace(None);
        let read_at = Timestamp::now();
        let mut listing = Listing::new(self.latest.count(), for_backup);
        let dkron = context.dkron();
        let nodes = dkron.nodes().await.ok();
        let result = dkron.for_each_job(|json| listing.add(json)).await;
        let Listing { jobs, count, mut backup, format_error, mut left_out } = listing;
        match result {
            Ok(()) => {}
            Err(error @ DkronError::JobTooLarge) => {
                backup = backup.and(Err(JobError::new(diagnostics::BACKUP_TOO_LARGE, error.to_string())));
                left_out = Some(error);
            }
            Err(error) => {
                self.latest.error.send_replace(Some(error.clone()));
                return Err(error.into());
            }
        }
        self.latest.count.store(count, Ordering::Relaxed);
        let error = match format_error {
            None => self.publish(jobs, read_at, nodes).await.err().or(left_out),
            error => error,
        };
        self.latest.error.send_replace(error);
        backup?.map(JobListBuilder::finish).transpose()
    }

    /// Passes the jobs to the monitor, and shows them in the status and the metrics.
    async fn publish(
        &mut self,
        mut jobs: Vec<Job>,
        read_at: Timestamp,
        nodes: Option<Nodes>,
    ) -> Result<(), DkronError> {
        self.marked.record(&jobs);
        marked_jobs::treat_waiting_as_enabled(&mut jobs);
        let result = self.read_zones(&jobs).await;
        let jobs = Arc::new(Jobs::new(jobs, read_at).observed_with(Zones::OfDkron(self.zones.clone()), nodes));
        // The audit would pass over the runs in the missing zones, so it has to wait for the next list.
        self.latest.list.send_replace(result.is_ok().then(|| Arc::clone(&jobs)));
        // If the members cannot be read, the previous survey stays. Its time shows how old it is.
        if let Some(nodes) = &jobs.nodes {
            self.survey = Some(Survey::new(&jobs, nodes, self.survey.as_ref()));
        }
        self.show(&jobs);
        result.map_err(|error| DkronError::Failed(error.to_string()))
    }

    /// Asks the wrapper for the zones that are new among the jobs.
    async fn read_zones(&mut self, jobs: &[Job]) -> Result<(), WrapperError> {
        let names = jobs.iter().map(|job| Zoned::new(&job.schedule, &job.timezone).zone);
        let local_zone = if jobs.is_empty() { None } else { Some(zones::LOCAL) };
        for name in names.chain(local_zone) {
            if !self.zones.contains_key(name) {
                self.zones.insert(name.into(), self.context.read_zone(name).await?);
            }
        }
        Ok(())
    }

    fn show(&self, jobs: &Jobs) {
        let default_window = self.context.default_catch_up();
        let has_long_period = |job: &&Job| {
            job.is_scheduled()
                && schedule::every_period(&job.schedule) >= Some(LONG_PERIOD)
                && !catch_up::is_requested(job, default_window)
        };
        let invalid = jobs.all().iter().filter(|job| !job.disabled && long_runs::has_invalid_limit(job));
        self.context.metrics.jobs_by_name.set(jobs, self.context.shown().scheduler_started_at());
        self.context.show(|status| {
            status.invalid_expected_duration = invalid.map(|job| job.name.to_string()).collect();
            status.count = Some(jobs.all().len());
            status.long_periods = jobs.all().iter().filter(has_long_period).map(|job| job.name.to_string()).collect();
            status.survey.clone_from(&self.survey);
        });
    }
}
