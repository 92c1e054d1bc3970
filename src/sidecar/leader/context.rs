//! The [`Context`] that all tasks of the leader's sidecar share.
//!
//! Its methods ask dkron, the wrappers and the API server, read the latest [`Snapshot`] of this pod, and publish the
//! status and Events. It also holds the few values through which the backup and the handling of a stop signal each
//! other.

use std::net::IpAddr;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hyper::{Method, StatusCode};
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::jiff::Timestamp;
use k8s_openapi::jiff::tz::TimeZone;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::runtime::events::EventType;
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::{Notify, watch};
use tokio::time::sleep;

use super::backup_heartbeat_state::BackupHeartbeats;
use super::pods::Pods;
use crate::common::k8s::event_limiter::EventLimiter;
use crate::common::k8s::request::within;
use crate::common::mutex::lock;
use crate::common::names::{object, path};
use crate::common::protocol::runs::RunActivity;
use crate::common::protocol::state::SerfMember;
use crate::common::protocol::zone::ZoneFile;
use crate::dkron::direct::DkronApi;
use crate::dkron::{Dkron, DkronError, escape_name};
use crate::health::{PodSummary, Wrappers};
use crate::job_runs::catch_up::Window;
use crate::job_runs::overview::response::JobsStatus;
use crate::job_runs::report::Heartbeat;
use crate::job_runs::requests::Request;
use crate::job_runs::zones;
use crate::sidecar::config::SidecarConfig;
use crate::sidecar::metrics::Metrics;
use crate::sidecar::stateful_set::Snapshot;
use crate::sidecar::wrapper_client::WrapperError;
use crate::sidecar::{events, wrapper_client};

/// The number of consecutive polls that may fail to show this server as the leader before it counts as a follower.
pub(super) const TOLERATED_LEADER_POLLS: u32 = 6;

/// The `action` of the Events about blocked jobs, missed runs and findings.
pub(super) const MONITORING: &str = "MonitoringJobs";

/// Long enough for one round of requests to all members.
const SERVERS_MAX_AGE: Duration = Duration::from_secs(2);

pub struct Context {
    pub client: Client,
    pub config: SidecarConfig,
    pub metrics: Arc<Metrics>,
    pub snapshots: watch::Receiver<Option<Snapshot>>,
    pub(super) pods: Pods,
    /// Asks the backup for a round that is not postponed.
    pub(super) last_backup: Notify,
    /// The backup's latest round in this term, unless a restore was unfinished in it.
    pub(super) backup_round: watch::Sender<Option<BackupRound>>,
    pub(super) backup_heartbeats: BackupHeartbeats,
    /// Whether the wrapper has announced a stop that leaves the backup as the only copy of the jobs.
    pub(super) stop_loses_jobs: AtomicBool,
    status: watch::Sender<JobsStatus>,
    limiter: Mutex<EventLimiter>,
    servers: tokio::sync::Mutex<KnownServers>,
}

/// A finished round of the backup, for a stop that waits until the jobs are saved.
#[derive(Clone, Copy)]
pub(super) struct BackupRound {
    pub began_at: Instant,
    /// Whether it was the answer to [`Context::last_backup`].
    pub is_last: bool,
    /// Whether it found nothing to save.
    pub is_idle: bool,
    /// Whether it may have left changes unsaved that a later round can save.
    pub needs_retry: bool,
}

/// The servers that this pod's wrapper has last reported.
#[derive(Default)]
struct KnownServers {
    members: Vec<SerfMember>,
    read_at: Option<Instant>,
}

impl Context {
    pub fn new(
        client: Client,
        config: SidecarConfig,
        metrics: Arc<Metrics>,
        snapshots: watch::Receiver<Option<Snapshot>>,
        status: watch::Sender<JobsStatus>,
    ) -> Self {
        Self {
            client,
            config,
            metrics,
            snapshots,
            pods: Pods::default(),
            last_backup: Notify::new(),
            backup_round: watch::Sender::new(None),
            backup_heartbeats: BackupHeartbeats::default(),
            stop_loses_jobs: AtomicBool::new(false),
            status,
            limiter: Mutex::default(),
            servers: tokio::sync::Mutex::default(),
        }
    }

    /// Changes the status that the sidecar serves.
    pub(super) fn show(&self, change: impl FnOnce(&mut JobsStatus)) {
        self.status.send_modify(change);
    }

    /// The status as `dkron-ha status` would receive it. It is for display, so no decision about a job may depend on it.
    pub(super) fn shown(&self) -> JobsStatus {
        self.status.borrow().clone()
    }

    /// Waits until a command reports that it has changed jobs after `time`.
    pub(super) async fn wait_for_changed_jobs(&self, time: Timestamp) {
        let _ = self.status.subscribe().wait_for(|status| status.changed_at > Some(time)).await;
    }

    /// Forgets what has been published during a scheduler's term.
    pub(super) fn reset(&self) {
        self.status.send_replace(JobsStatus::default());
        self.backup_round.send_replace(None);
        self.metrics.set_findings(&[]);
        self.metrics.jobs_by_name.clear();
        *lock(&self.limiter) = EventLimiter::default();
    }

    pub(super) fn api<K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>>(&self) -> Api<K> {
        Api::namespaced(self.client.clone(), &self.config.namespace)
    }

    pub(super) fn dkron(&self) -> Dkron<'_, DkronApi> {
        Dkron(&self.config.dkron)
    }

    /// Asks dkron whether it is the leader. A failed request counts as "no".
    pub(super) async fn is_leader(&self) -> bool {
        self.config.dkron.is_leader(self.config.timing.local_request_timeout).await
    }

    /// Like [`Self::is_leader`], but a busy dkron gets several chances to answer.
    pub(super) async fn still_leads(&self) -> bool {
        for _ in 0..TOLERATED_LEADER_POLLS {
            match self.config.dkron.session().leader_status(self.config.timing.local_request_timeout).await {
                Ok(status) => return status == StatusCode::OK.as_u16(),
                Err(_) => sleep(self.config.timing.leader_poll_interval).await,
            }
        }
        false
    }

    /// Fails unless this server is still the leader, with a running scheduler.
    pub(super) async fn confirm_leadership(&self) -> Result<(), DkronError> {
        if self.dkron().is_scheduler_running().await? == Some(false) || !self.is_leader().await {
            return Err(DkronError::Failed("this server is no longer running the scheduler".into()));
        }
        Ok(())
    }

    /// Reads the metadata of the scheduler's Lease, which is empty if there is none.
    pub(super) async fn read_lease(&self) -> kube::Result<ObjectMeta> {
        let lease =
            within(self.config.timing.api_timeout, self.api::<Lease>().get_opt(object::SCHEDULER_LEASE)).await?;
        Ok(lease.unwrap_or_default().metadata)
    }

    /// Sets an annotation of the scheduler's Lease. Each annotation needs a field `manager` of its own.
    pub(super) async fn annotate_lease(&self, manager: &str, key: String, value: String) -> kube::Result<()> {
        let (name, annotations) = (Some(object::SCHEDULER_LEASE.into()), Some([(key, value)].into()));
        let lease = Lease { metadata: ObjectMeta { name, annotations, ..ObjectMeta::default() }, spec: None };
        let params = PatchParams::apply(manager).force();
        self.api::<Lease>().patch_metadata(object::SCHEDULER_LEASE, &params, &Patch::Apply(lease)).await.map(drop)
    }

    pub(super) async fn read_heartbeat(&self, cluster: &str) -> kube::Result<Option<Heartbeat>> {
        Ok(Heartbeat::from_lease(&self.read_lease().await?, cluster))
    }

    /// The catch-up window of the jobs that have none of their own.
    pub(super) fn default_catch_up(&self) -> Window {
        self.snapshots.borrow().as_ref()?.default_catch_up
    }

    /// The requests of `dkron-ha jobs run` on this pod, including those that have expired.
    pub(super) fn run_requests(&self) -> Vec<Request> {
        self.snapshots.borrow().as_ref().map(|pod| pod.run_requests.clone()).unwrap_or_default()
    }

    pub(super) async fn wait_for_other_requests(&self, known: &[Request]) {
        let _ = self.snapshots.clone().wait_for(|pod| pod.as_ref().is_some_and(|pod| pod.run_requests != known)).await;
    }

    pub(super) fn is_terminating(&self) -> bool {
        self.snapshots.borrow().as_ref().is_some_and(|pod| pod.is_terminating)
    }

    pub(super) async fn wait_until_terminating(&self) {
        let _ = self.snapshots.clone().wait_for(|pod| pod.as_ref().is_some_and(|pod| pod.is_terminating)).await;
    }

    /// Where to ask the wrapper of the member that advertises `ip`. A server's Service need not forward the wrapper's port.
    pub(super) async fn wrapper_ip(&self, ip: IpAddr) -> IpAddr {
        let mut servers = self.servers.lock().await;
        if !ip.is_loopback() && servers.read_at.is_none_or(|at| at.elapsed() >= SERVERS_MAX_AGE) {
            let members = events::fetch_wrapper_state(&self.config).await.map(|state| state.members);
            *servers = KnownServers { members: members.unwrap_or_default(), read_at: Some(Instant::now()) };
        }
        servers.members.iter().filter(|member| member.ip == ip).find_map(|member| member.pod_ip).unwrap_or(ip)
    }

    /// Asks the wrapper of the member at `ip` what could be a run of `job`. Returns `None` if it does not say.
    pub(super) async fn run_activity(&self, ip: IpAddr, job: &str) -> Option<RunActivity> {
        let path = format!("{}{}", path::RUNS, escape_name(job));
        wrapper_client::request(&self.config, self.wrapper_ip(ip).await, Method::GET, &path).await.ok()?.json()
    }

    /// Asks this pod's wrapper. Returns `None` if it has no answer, as the wrapper of an earlier release may not.
    pub(super) async fn ask_wrapper<V: DeserializeOwned>(&self, path: &str) -> Result<Option<V>, WrapperError> {
        Ok(wrapper_client::get(&self.config, path).await?.json())
    }

    /// Reads a time zone from dkron's container. Returns `None` if that lacks it.
    pub(super) async fn read_zone(&self, name: &str) -> Result<Option<TimeZone>, WrapperError> {
        let file = self.ask_wrapper::<ZoneFile>(&format!("{}{}", path::ZONES, escape_name(name))).await?;
        Ok(file.and_then(|file| zones::parse_file(name, file.contents().as_deref())))
    }

    /// Logs a problem, and publishes it as a warning Event. Returns `false` if the attempt should be retried.
    pub(super) async fn warn(&self, action: &str, reason: &str, note: &str) -> bool {
        tracing::warn!("{note}");
        self.publish_event(EventType::Warning, action, reason, note).await
    }

    /// Like [`Self::warn`], unless there has been a recent warning about each of the things that `keys` name.
    pub(super) async fn warn_once(&self, keys: &[String], action: &str, reason: &str, note: &str) {
        if keys.iter().all(|key| self.has_warned(key)) {
            return;
        }
        let is_published = self.warn(action, reason, note).await;
        if !is_published {
            return;
        }
        for key in keys {
            lock(&self.limiter).record_published(key.clone(), Instant::now());
        }
    }

    /// Whether [`Self::warn_once`] has recently published an Event with this key.
    pub(super) fn has_warned(&self, key: &str) -> bool {
        !lock(&self.limiter).is_due(key, Instant::now())
    }

    /// Publishes an Event on the StatefulSet, which outlives its pods, or on this pod if it has none. Returns `false` if
    /// the attempt should be retried.
    pub(super) async fn publish_event(&self, type_: EventType, action: &str, reason: &str, note: &str) -> bool {
        let Some(snapshot) = self.snapshots.borrow().clone() else { return false };
        let event = events::new_event(type_, action, reason, note);
        let recorder = events::new_recorder(&self.client, &self.config);
        let regarding = snapshot.set.as_ref().unwrap_or(&snapshot.pod);
        events::publish(&recorder, &event, regarding, &self.metrics, self.config.timing.api_timeout).await
    }
}

impl Wrappers for Context {
    async fn get(&self, pod: &PodSummary, path: &str) -> Result<String, String> {
        let ip = pod.ips.first().filter(|_| pod.wrapper_port.is_some()).ok_or("its wrapper does not listen")?;
        let response = wrapper_client::request(&self.config, *ip, Method::GET, path).await;
        let response = response.map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(response.body) } else { Err(response.body) }
    }
}
