//! Records that the scheduler is running, and reports the runs that were missed since the previous scheduler did so.
//!
//! The heartbeat is kept in a Lease and the report in a ConfigMap, so that both survive the loss of all pods and disks.
//! All clusters in a namespace share the two objects. Each applies its own key, as a separate field manager.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::tz::TimeZone;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use k8s_openapi::{ByteString, NamespaceResourceScope};
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::{Api, Resource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::coop::consume_budget;
use tokio::time::{sleep, timeout};

use super::missed::{Audit, History, HistoryNeed, Interval};
use crate::common::diagnostics;
use crate::common::names::{annotation, injected, object};
use crate::common::text::{count_of, list_names};
use crate::dkron::types::Job;
use crate::job_runs::RunError;
use crate::job_runs::gap_log::{self, Gap, GapLog, MissedRuns, UnknownRuns};
use crate::job_runs::schedule::Schedule;
use crate::job_runs::status::{BackupStatus, JobsStatus};
use crate::sidecar::context::Context;
use crate::sidecar::events;
use crate::sidecar::job_list::{self, LatestJobs};

/// A run that was due this shortly before the scheduler was last seen may not have been dispatched.
const DISPATCH_DELAY: SignedDuration = SignedDuration::from_secs(2);

/// How many times `Timing::gap_report_delay` to wait for a run that may still start.
const LATE_RUN_DELAYS: u32 = 5;

/// The number of jobs whose executions are read for one gap. With 10,000 jobs, that costs dkron 6 s of CPU time.
const MAX_HISTORY_READS: usize = 500;

/// The timeout for reading or writing the Lease or the ConfigMap.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

type Failure = Box<dyn Error + Send + Sync>;

/// When this server's scheduler started.
#[derive(Clone, Copy)]
pub struct SchedulerStart {
    /// The last time at which it was seen not to be running yet, if it was.
    pub idle_at: Option<Timestamp>,
    pub started_by: Timestamp,
}

/// The last time that this server's scheduler was seen running.
#[derive(Clone, Copy)]
pub struct Sighting {
    pub at: Timestamp,
    /// The time until the scheduler is checked again.
    pub next_within: Duration,
}

/// The value of a cluster's annotation on the Lease.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Heartbeat {
    #[serde(default)]
    running_since: Timestamp,
    running_at: Timestamp,
    /// If this is the last heartbeat, the scheduler had stopped by this time.
    stopped_by: Timestamp,
    /// The cluster's ID, which changes when it is bootstrapped again.
    cluster_id: Option<String>,
}

/// The name and ID of this pod's dkron cluster.
struct Identity {
    name: String,
    id: Option<String>,
}

pub struct GapReporter<'a> {
    context: &'a Context,
    /// Set once the gap before this scheduler has been reported. No heartbeat may be written earlier.
    reported: Option<Reported>,
}

struct Reported {
    cluster: Identity,
    started_by: Timestamp,
    sighting: watch::Receiver<Sighting>,
}

impl<'a> GapReporter<'a> {
    pub fn new(context: &'a Context) -> Self {
        Self { context, reported: None }
    }

    /// Reports the gap that ended at `start`, and then writes heartbeats forever.
    pub async fn run(
        &mut self,
        start: SchedulerStart,
        latest_jobs: watch::Receiver<LatestJobs>,
        zone: Option<TimeZone>,
        mut sighting: watch::Receiver<Sighting>,
    ) {
        let timing = self.context.config.timing;
        // The delay lets dkron record the first runs, and lets the previous leader write its last heartbeat.
        let mut delay = timing.gap_report_delay;
        let (cluster, storage_error) = loop {
            sleep(delay).await;
            let attempt = async {
                let cluster = self.identify_cluster().await?;
                let storage_error = self.report_gap(&cluster, start, latest_jobs.clone(), zone.as_ref()).await?;
                Ok::<_, Failure>((cluster, storage_error))
            };
            match attempt.await {
                Ok(reported) => break reported,
                Err(error) => self.set_error(Some(error.to_string())),
            }
            delay = (delay * 2).min(timing.heartbeat_interval);
        };
        self.reported = Some(Reported { cluster, started_by: start.started_by, sighting: sighting.clone() });
        loop {
            let started = Instant::now();
            let error = self.write_heartbeat(None).await.err();
            self.set_error(error.map(|error| error.to_string()).or_else(|| storage_error.clone()));
            // Write the next heartbeat right after a sighting, so that it is as recent as possible.
            while sighting.changed().await.is_ok() && started.elapsed() < timing.heartbeat_interval {}
        }
    }

    /// Writes a last heartbeat after the scheduler has stopped, which makes the start of the next gap precise.
    pub async fn record_stop(&mut self) {
        if let Err(error) = self.write_heartbeat(Some(Timestamp::now())).await {
            tracing::debug!(%error, "failed to record that the scheduler has stopped");
        }
    }

    async fn write_heartbeat(&mut self, stopped_by: Option<Timestamp>) -> Result<(), Failure> {
        let Some(Reported { cluster, started_by, sighting }) = &self.reported else { return Ok(()) };
        let Sighting { at, next_within } = *sighting.borrow();
        let next_heartbeat = at + self.context.config.timing.heartbeat_interval + next_within + DISPATCH_DELAY;
        let heartbeat = Heartbeat {
            running_since: *started_by,
            running_at: at,
            stopped_by: stopped_by.unwrap_or(next_heartbeat),
            cluster_id: cluster.id.clone(),
        };
        let annotations = BTreeMap::from([(heartbeat_key(cluster), serde_json::to_string(&heartbeat)?)]);
        let metadata = ObjectMeta { annotations: Some(annotations), ..metadata(object::SCHEDULER_LEASE) };
        self.apply(cluster, &Lease { metadata, spec: None }).await
    }

    /// Finds, stores and announces the missed runs. Returns why the report could not be stored, if it could not.
    async fn report_gap(
        &self,
        cluster: &Identity,
        SchedulerStart { idle_at, started_by }: SchedulerStart,
        mut latest_jobs: watch::Receiver<LatestJobs>,
        zone: Option<&TimeZone>,
    ) -> Result<Option<String>, Failure> {
        let mut log = self.read_log(cluster).await?;
        self.publish_summary(&log);
        let Some(heartbeat) = self.read_heartbeat(cluster).await? else { return Ok(None) };
        // An earlier leader may have reported a gap, and failed before its first heartbeat.
        let start = log.gaps.iter().map(|gap| gap.end).fold(heartbeat.running_at - DISPATCH_DELAY, Timestamp::max);
        let interval = Interval {
            scheduler_since: heartbeat.running_since,
            start,
            uncertain_until: heartbeat.stopped_by,
            idle_at,
            end: started_by,
            is_history_lost: heartbeat.cluster_id.zip(cluster.id.as_ref()).is_some_and(|(old, new)| old != *new),
        };
        let gap = if interval.is_history_lost {
            self.examine_after_restore(latest_jobs, interval, zone).await?
        } else if start < started_by {
            self.examine(job_list::read_after(&mut latest_jobs, Timestamp::MIN).await.all(), interval, zone).await?
        } else {
            return Ok(None);
        };

        let note = gap.is_notable().then(|| describe(&gap));
        let stored = log.append(gap)?;
        let storage_error = self.store_log(cluster, stored).await;
        self.publish_summary(&log);
        while let Some(note) = &note
            && !self.context.warn("RunsMissed", note).await
        {
            sleep(self.context.config.timing.heartbeat_interval).await;
        }
        Ok(storage_error)
    }

    /// Writes the ConfigMap, and retries until the API server has accepted or refused it. Returns a refusal, for example
    /// by a quota, which must not hold back the Event or the heartbeat.
    async fn store_log(&self, cluster: &Identity, stored: Vec<u8>) -> Option<String> {
        let binary_data = Some(BTreeMap::from([(log_key(cluster), ByteString(stored))]));
        let metadata = metadata(object::MISSED_RUNS_CONFIG_MAP);
        let config_map = ConfigMap { metadata, binary_data, ..ConfigMap::default() };
        while let Err(error) = self.apply(cluster, &config_map).await {
            if error.is::<Refused>() {
                return Some(error.to_string());
            }
            self.set_error(Some(error.to_string()));
            sleep(self.context.config.timing.gap_report_delay).await;
        }
        None
    }

    /// Examines the gap of a new cluster. It has no jobs until the backup is restored, so its gap lasts until then.
    async fn examine_after_restore(
        &self,
        mut latest_jobs: watch::Receiver<LatestJobs>,
        interval: Interval,
        zone: Option<&TimeZone>,
    ) -> Result<Gap, Failure> {
        let is_restore_over = |status: &JobsStatus| match status.backup {
            BackupStatus::Pending => false,
            BackupStatus::Failed { restoring, .. } => !restoring && status.count > Some(0),
            _ => true,
        };
        self.context.status.subscribe().wait_for(is_restore_over).await?;
        let interval = Interval { end: Timestamp::now(), ..interval };
        let jobs = job_list::read_after(&mut latest_jobs, interval.end).await;
        sleep(self.context.config.timing.gap_report_delay).await;
        self.examine(jobs.all(), interval, zone).await
    }

    async fn examine(&self, jobs: &[Job], interval: Interval, zone: Option<&TimeZone>) -> Result<Gap, Failure> {
        let gap = self.find_missed_runs(jobs, interval, zone).await?;
        // The new scheduler may still be trying to start a run that was due at the very end of the gap. If that is the
        // job's only missed run, a wrong report would invite a second run, so look again later.
        let may_be_late = |missed: &MissedRuns| missed.runs == 1 && missed.last_due >= interval.end - DISPATCH_DELAY;
        if !gap.missed.iter().any(may_be_late) {
            return Ok(gap);
        }
        drop(gap);
        sleep(self.context.config.timing.gap_report_delay * LATE_RUN_DELAYS).await;
        self.find_missed_runs(jobs, interval, zone).await
    }

    async fn find_missed_runs(
        &self,
        jobs: &[Job],
        interval: Interval,
        zone: Option<&TimeZone>,
    ) -> Result<Gap, Failure> {
        let parse = |job: &Job| Schedule::parse(&job.name, &job.schedule, &job.timezone, zone);
        let mut gap = Gap { start: interval.start, end: interval.end, ..Gap::default() };
        let mut due_jobs = BTreeMap::<HistoryNeed, Vec<&Job>>::new();
        for job in jobs.iter().filter(|job| job.is_scheduled()) {
            consume_budget().await;
            match parse(job).map(|schedule| Audit { job, schedule: &schedule, interval }.history_need()) {
                Ok(Some(need)) => due_jobs.entry(need).or_default().push(job),
                Ok(None) => {}
                Err(reason) => gap.unknown.push(UnknownRuns { job: job.name.to_string(), reason }),
            }
        }
        // Read `/v1/busy` first. A run that ends in between then shows as finished in its job's executions.
        let dispatched = self.context.dkron().dispatched_executions().await?;
        let mut running: BTreeSet<_> = dispatched.into_iter().map(|execution| execution.job_name).collect();
        running.extend(self.context.status.borrow().running.iter().cloned());
        for (index, job) in due_jobs.into_values().flatten().enumerate() {
            tokio::task::yield_now().await;
            let mut executions = None;
            if index < MAX_HISTORY_READS {
                match self.context.dkron().executions(&job.name).await {
                    Err(error) if error.is_not_found() => continue,
                    result => executions = Some(result?),
                }
            }
            let history = executions
                .as_deref()
                .map(|executions| History { executions, is_running: running.contains(&*job.name) });
            let finding = Audit { job, schedule: &parse(job)?, interval }.evaluate(history);
            gap.missed.extend(finding.missed);
            gap.unknown.extend(finding.unknown);
        }
        // List the jobs with the fewest missed runs first. One missed daily run matters more than many missed ticks.
        gap.missed.sort_by(|a, b| a.runs.cmp(&b.runs).then_with(|| a.job.cmp(&b.job)));
        Ok(gap)
    }

    async fn identify_cluster(&self) -> Result<Identity, Failure> {
        let state = events::fetch_wrapper_state(&self.context.config).await.ok_or("the wrapper does not answer")?;
        let id = state.owner.and_then(|owner| owner.cluster_id).map(|id| id.to_string());
        Ok(Identity { name: state.cluster, id })
    }

    async fn read_heartbeat(&self, cluster: &Identity) -> Result<Option<Heartbeat>, Failure> {
        let lease = self.get::<Lease>(object::SCHEDULER_LEASE).await?;
        let json = lease.and_then(|lease| lease.metadata.annotations?.remove(&heartbeat_key(cluster)));
        let heartbeat = json.and_then(|json| serde_json::from_str::<Heartbeat>(&json).ok());
        Ok(heartbeat.filter(|heartbeat| heartbeat.running_at > Timestamp::UNIX_EPOCH))
    }

    async fn read_log(&self, cluster: &Identity) -> Result<GapLog, Failure> {
        let config_map = self.get::<ConfigMap>(object::MISSED_RUNS_CONFIG_MAP).await?;
        let stored = config_map.and_then(|config_map| config_map.binary_data?.remove(&log_key(cluster)));
        let Some(ByteString(stored)) = stored else { return Ok(GapLog::default()) };
        Ok(GapLog::decode(&stored).unwrap_or_else(|error| {
            tracing::warn!(%error, "the stored list of missed runs is damaged; starting a new one");
            GapLog::default()
        }))
    }

    fn publish_summary(&self, log: &GapLog) {
        self.context.status.send_modify(|status| {
            status.last_gap = log.gaps.last().map(Gap::summary);
            status.last_gap_with_missed_runs = log.gaps.iter().rfind(|gap| !gap.missed.is_empty()).map(Gap::summary);
        });
    }

    fn set_error(&self, error: Option<String>) {
        let was_failing = self.context.status.borrow().gap_error.is_some();
        if let Some(error) = error.as_ref().filter(|_| !was_failing) {
            tracing::warn!("{}", RunError::new(diagnostics::RUNS_NOT_CHECKED, error));
        }
        self.context.status.send_modify(|status| status.gap_error = error);
    }

    async fn get<K: StoredObject>(&self, name: &str) -> Result<Option<K>, Failure> {
        let api = Api::<K>::namespaced(self.context.client.clone(), &self.context.config.namespace);
        with_timeout(api.get_opt(name)).await
    }

    async fn apply<K: StoredObject>(&self, cluster: &Identity, object: &K) -> Result<(), Failure> {
        let api = Api::<K>::namespaced(self.context.client.clone(), &self.context.config.namespace);
        let params = PatchParams::apply(&format!("{}-{}", injected::SIDECAR_CONTAINER, cluster.name)).force();
        let name = object.meta().name.as_deref().unwrap_or_default();
        with_timeout(api.patch_metadata(name, &params, &Patch::Apply(object))).await.map(drop)
    }
}

trait StoredObject:
    Resource<Scope = NamespaceResourceScope, DynamicType = ()> + Clone + Debug + Serialize + DeserializeOwned
{
}
impl StoredObject for Lease {}
impl StoredObject for ConfigMap {}

/// The API server refused a request, and would refuse it again.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Failure> {
    match timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(kube::Error::Api(status))) if matches!(status.code, 400 | 403 | 413 | 422) => {
            Err(Refused(status.message).into())
        }
        Ok(Err(kube::Error::Api(status))) => Err(status.message.into()),
        Ok(Err(_)) | Err(_) => Err("the API server is not responding".into()),
    }
}

fn metadata(name: &str) -> ObjectMeta {
    ObjectMeta { name: Some(name.into()), ..ObjectMeta::default() }
}

fn heartbeat_key(cluster: &Identity) -> String {
    format!("{}{}", annotation::HEARTBEAT_PREFIX, cluster.name)
}

fn log_key(cluster: &Identity) -> String {
    format!("{}{}", cluster.name, gap_log::KEY_SUFFIX)
}

/// Returns the note of the Event `RunsMissed`.
fn describe(gap: &Gap) -> String {
    let summary = gap.summary();
    let bound = if gap.missed.iter().any(|missed| missed.at_least) { "at least " } else { "" };
    let mut findings = Vec::new();
    if !gap.missed.is_empty() {
        let names = list_names(gap.missed.iter().map(|missed| &*missed.job));
        findings.push(format!("{bound}{} did not start: {names}", count_of(summary.missed_runs, "run")));
    }
    if !gap.unknown.is_empty() {
        findings.push(format!("for {} it is unknown whether a run was missed", count_of(gap.unknown.len(), "job")));
    }
    format!(
        "{}: scheduling was interrupted between {:.0} and {:.0}; {}; nothing is rerun automatically, \
         see `dkron-ha jobs missed`",
        diagnostics::RUNS_MISSED,
        gap.start,
        gap.end,
        findings.join("; "),
    )
}
