//! The clients and shared state of the loops that run on the leader: the job backup and the job monitor.

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use hyper::Method;
use k8s_openapi::jiff::SignedDuration;
use k8s_openapi::jiff::tz::TimeZone;
use kube::Client;
use kube::runtime::events::{Event, EventType};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::common::names::path;
use crate::common::protocol::runs::RunActivity;
use crate::job_backup::dkron::escape_name;
use crate::job_runs::dkron::{DkronError, Job, Reader};
use crate::job_runs::schedule;
use crate::job_runs::status::JobsStatus;
use crate::sidecar::config::SidecarConfig;
use crate::sidecar::events;
use crate::sidecar::local_client::{self, DkronApi};
use crate::sidecar::metrics::Metrics;
use crate::sidecar::stateful_set::Snapshot;

/// An `@every` period of this length is likely to be cut short by a change of leader.
const LONG_PERIOD: SignedDuration = SignedDuration::from_hours(1);

pub struct Context {
    pub client: Client,
    pub config: SidecarConfig,
    pub metrics: Arc<Metrics>,
    pub snapshots: watch::Receiver<Option<Snapshot>>,
    pub status: watch::Sender<JobsStatus>,
}

#[derive(Default)]
struct JobSelection {
    total: usize,
    /// The names of the jobs with an `@every` period of at least [`LONG_PERIOD`].
    long_periods: Vec<String>,
    needed: Vec<Job>,
}

impl Context {
    pub(super) fn dkron(&self) -> Reader<'_, DkronApi> {
        Reader(&self.config.dkron)
    }

    /// Returns the jobs for which `is_needed` is true, and publishes what the status says about all jobs.
    pub(super) async fn read_jobs(&self, is_needed: fn(&Job) -> bool) -> Result<Vec<Job>, DkronError> {
        let add = move |list: &mut JobSelection, job: Job| {
            list.total += 1;
            if job.is_scheduled() && schedule::every_period(&job.schedule) >= Some(LONG_PERIOD) {
                list.long_periods.push(job.name.to_string());
            }
            if is_needed(&job) {
                list.needed.push(job);
            }
        };
        let JobSelection { total, long_periods, needed } = self.dkron().fold_jobs(add).await?;
        self.status.send_modify(|status| {
            status.count = Some(total);
            status.long_periods = long_periods;
        });
        Ok(needed)
    }

    /// Like [`Self::read_jobs`], but retries until it succeeds.
    pub(super) async fn wait_for_jobs(&self, is_needed: fn(&Job) -> bool) -> Vec<Job> {
        loop {
            match self.read_jobs(is_needed).await {
                Ok(jobs) => return jobs,
                Err(error) => self.status.send_modify(|status| status.blocked_error = Some(error.to_string())),
            }
            sleep(self.config.timing.job_poll_interval).await;
        }
    }

    /// Asks the wrapper at `ip` what could be a run of `job`. Returns `None` if it does not say.
    pub(super) async fn run_activity(&self, ip: IpAddr, job: &str) -> Option<RunActivity> {
        let path = format!("{}{}", path::RUNS, escape_name(job));
        let (status, body) = local_client::request_wrapper_at(&self.config, ip, Method::GET, &path).await.ok()?;
        serde_json::from_str(&body).ok().filter(|_| status == 200)
    }

    /// Asks this pod's wrapper for the time zone in which dkron evaluates schedules that name none.
    pub(super) async fn local_zone(&self) -> Option<TimeZone> {
        for _attempt in 0..3 {
            if let Some(activity) = self.run_activity(Ipv4Addr::LOCALHOST.into(), "").await {
                return schedule::resolve_local_zone(&activity.local_zone?);
            }
            sleep(self.config.timing.retry_delay).await;
        }
        None
    }

    /// Logs a finding of the job monitor, and publishes it as a warning Event. Returns `false` if the attempt should be
    /// retried.
    pub(super) async fn warn(&self, reason: &str, note: &str) -> bool {
        tracing::warn!("{note}");
        self.publish_event(EventType::Warning, "MonitoringJobs", reason, note).await
    }

    /// Publishes an Event on the StatefulSet, which outlives its pods, or on this pod if it has none. Returns `false` if
    /// the attempt should be retried.
    pub(super) async fn publish_event(&self, type_: EventType, action: &str, reason: &str, note: &str) -> bool {
        let Some(snapshot) = self.snapshots.borrow().clone() else { return false };
        let note = Some(events::truncate_note(note));
        let event = Event { type_, reason: reason.into(), note, action: action.into(), secondary: None };
        let recorder = events::new_recorder(&self.client, &self.config);
        let regarding = snapshot.set.as_ref().unwrap_or(&snapshot.pod);
        events::publish(&recorder, &event, regarding, &self.metrics, self.config.timing.api_timeout).await
    }
}
