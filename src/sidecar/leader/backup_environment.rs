//! Gives the [job backup](crate::job_backup::sync) its access to dkron, the Secret, the Lease and the other nodes.
//!
//! The backup does all its I/O through the traits [`DkronTransport`], [`Target`] and [`Environment`], so that tests can
//! replace it. [`PodEnvironment`] is their real implementation.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use hyper::header::{ACCEPT, HeaderValue};
use hyper::{Method, Response};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use serde::de::IgnoredAny;

use super::backup_heartbeats;
use super::context::Context;
use crate::common::job_error::JobError;
use crate::common::k8s::backup_heartbeat::{BackupHeartbeat, ServersStopped};
use crate::common::k8s::error::root_cause;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::request::within;
use crate::common::names::{annotation, injected, object};
use crate::dkron::direct::DkronSession;
use crate::dkron::types::Tags;
use crate::dkron::{Dkron, DkronError, DkronTransport};
use crate::health::{PodSummary, RunSearch};
use crate::job_backup::restore::Target;
use crate::job_backup::restore_proof::Surroundings;
use crate::job_backup::sync::{self, ClusterIdentity, Environment, LeaseRecords};
use crate::job_runs::earlier_runs::{self, ForbidJob, Obstacles};
use crate::job_runs::report::Stored;
use crate::sidecar::events;

/// The timeout for reading or writing the backup Secret. It is long enough to transfer a 1 MiB Secret with a tenth of a
/// CPU.
const SECRET_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// A node that Serf lost this long ago may only have been cut off from the servers, and may still have a run.
const RECENT_NODE_AGE: Duration = Duration::from_secs(15 * 60);

/// The media type that makes the API server respond with only an object's metadata.
const ONLY_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

/// This pod's dkron and API server.
pub(super) struct PodEnvironment<'a> {
    context: &'a Context,
    /// A restore sends up to four requests per job, so they share their connections.
    dkron: DkronSession<'a>,
    /// Whether dkron has stopped its scheduler in order to leave. Its job list is complete all the same.
    pub is_leaving: bool,
}

impl<'a> PodEnvironment<'a> {
    pub fn new(context: &'a Context) -> Self {
        Self { context, dkron: context.config.dkron.session(), is_leaving: false }
    }

    /// Asks the wrapper which cluster this is. Returns `None` while it has no ID.
    pub async fn identify(&self) -> Result<Option<ClusterIdentity>, JobError> {
        let state = events::fetch_wrapper_state(&self.context.config).await;
        let state = state.ok_or_else(|| JobError::transient("failed to read the wrapper's state"))?;
        let Some(owner) = state.owner else { return Ok(None) };
        let (mut surroundings, mut servers) = (Surroundings::default(), Vec::new());
        if let Some(pod) = &*self.context.snapshots.borrow() {
            surroundings.installation.set_uid.clone_from(&pod.owner_uid);
            surroundings.set_created_at = pod.set_created_at;
            servers.clone_from(&pod.server_lives);
        }
        let Some(id) = &owner.cluster_id else { return Ok(None) };
        // A cluster that already ran before it was injected has no ID at first, and later takes its StatefulSet's UID.
        let id_is_set_uid = owner.set_uid.iter().chain(&owner.former).any(|uid| uid == id);
        Ok(Some(ClusterIdentity {
            surroundings,
            servers,
            namespace: self.context.config.namespace.clone(),
            name: owner.cluster.to_string(),
            id: id.to_string(),
            bootstrapped: !id_is_set_uid,
            predecessor_stopped_by: None,
        }))
    }

    /// Marks the backup as out of date, and returns whether that has succeeded.
    pub async fn mark_outdated(&self) -> bool {
        let Ok(Some(cluster)) = self.identify().await else { return false };
        let result = sync::mark_outdated(self, &cluster.id).await;
        result.inspect_err(|error| tracing::warn!("failed to mark the backup as out of date: {error}")).is_ok()
    }

    fn cluster(&self) -> Result<String, JobError> {
        let cluster = self.context.snapshots.borrow().as_ref().and_then(|pod| pod.cluster.clone());
        cluster.ok_or_else(|| JobError::transient("the pod lacks the label dkron-ha.io/server-of"))
    }

    /// The nodes outside of `pods`, such as agents in other namespaces. They may not have joined the new cluster yet, but
    /// the report of missed runs remembers those of the old one.
    async fn other_nodes(&self, cluster: &str, pods: &[PodSummary]) -> Option<Vec<PodSummary>> {
        let stored = self.send(self.context.api::<ConfigMap>().get_opt(object::MISSED_RUNS_CONFIG_MAP)).await.ok()?;
        let keys = stored.and_then(|stored| stored.binary_data).unwrap_or_default();
        // The audit reports and replaces a damaged report, so waiting would not bring its nodes back.
        let report = Stored::from_keys(keys, cluster).decode().unwrap_or_default();
        let stays = report.nodes.latest_since(Timestamp::now() - RECENT_NODE_AGE);
        let mut nodes: BTreeMap<_, _> =
            stays.into_values().map(|stay| (stay.node.clone(), stay.tags.clone())).collect();
        nodes.extend(Dkron(self).members().await.ok()?.into_iter().map(|member| (member.name, member.tags)));
        // An agent without a known pod gets a placeholder, with just enough to reach its wrapper.
        let to_pod = |(name, tags): (String, Tags)| {
            let ip = tags.rpc_address().map(|address| address.ip()).filter(|_| !tags.is_server())?;
            let wrapper_port = Some(self.context.config.wrapper_port);
            let is_known = pods.iter().any(|pod| pod.ips.contains(&ip));
            (!is_known).then(|| PodSummary { name, ips: vec![ip], wrapper_port, ..PodSummary::default() })
        };
        Some(nodes.into_iter().filter_map(to_pod).collect())
    }

    /// Sends a request to the API server with a timeout. Any failure counts as transient.
    async fn send<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, JobError> {
        match within(SECRET_REQUEST_TIMEOUT, request).await {
            Ok(response) => Ok(response),
            Err(kube::Error::Api(status)) => Err(JobError::transient(status.message)),
            Err(error) => Err(JobError::transient(format!("cannot reach the API server: {}", root_cause(&error)))),
        }
    }
}

impl DkronTransport for PodEnvironment<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        self.dkron.request(method, path, json).await
    }
}

impl Target for PodEnvironment<'_> {
    async fn find_earlier_runs(&self, jobs: &[ForbidJob<'_>]) -> Obstacles {
        let pods = self.context.pods.list(&self.context.config.namespace);
        let Some((pods, cluster)) = pods.zip(self.cluster().ok()) else {
            return earlier_runs::all_unknown(jobs, "the sidecar cannot list the pods");
        };
        let Some(other_nodes) = &self.other_nodes(&cluster, &pods).await else {
            return earlier_runs::all_unknown(jobs, "the sidecar cannot list the nodes");
        };
        let dispatched = &Dkron(self).dispatched_executions().await.unwrap_or_default();
        RunSearch { cluster: &cluster, pods: &pods, other_nodes, dispatched }.find(self.context, jobs).await
    }
}

impl Environment for PodEnvironment<'_> {
    async fn read_secret(&self) -> Result<Secret, JobError> {
        self.send(self.context.api::<Secret>().get(object::JOB_BACKUP_SECRET)).await
    }

    async fn write_secret(&self, secret: Secret) -> Result<(), JobError> {
        let params = PostParams { field_manager: Some(injected::SIDECAR_CONTAINER.into()), ..PostParams::default() };
        let replace = async {
            // `Api::replace` would keep several copies of the Secret in memory, most of them for the response.
            let body = serde_json::to_vec(&secret).map_err(kube::Error::SerdeError)?;
            drop(secret);
            let mut request = kube::core::Request::new(self.context.api::<Secret>().resource_url())
                .replace(object::JOB_BACKUP_SECRET, &params, body)
                .map_err(kube::Error::BuildRequest)?;
            request.headers_mut().insert(ACCEPT, HeaderValue::from_static(ONLY_METADATA));
            self.context.client.request::<IgnoredAny>(request).await
        };
        self.send(replace).await.map(drop)
    }

    async fn read_lease(&self) -> Result<LeaseRecords, JobError> {
        let cluster = self.cluster()?;
        let lease = self.send(self.context.read_lease()).await?;
        let mark = lease.annotation(&format!("{}{cluster}", annotation::OUTDATED_BACKUP_PREFIX));
        Ok(LeaseRecords {
            outdated_by: mark.filter(|id| !id.is_empty()).map(Into::into),
            heartbeat: BackupHeartbeat::from_lease(&lease, &cluster),
            servers_stopped: ServersStopped::from_lease(&lease, &cluster),
        })
    }

    async fn renew_heartbeat(&self, checked_at: Timestamp, job_count: usize) -> Result<(), JobError> {
        self.send(backup_heartbeats::renew(self.context, &self.cluster()?, checked_at, job_count)).await
    }

    async fn write_outdated(&self, cluster_id: Option<&str>) -> Result<(), JobError> {
        let cluster = self.cluster()?;
        let key = format!("{}{cluster}", annotation::OUTDATED_BACKUP_PREFIX);
        let manager = format!("dkron-ha-backup-{cluster}");
        self.send(self.context.annotate_lease(&manager, key, cluster_id.unwrap_or_default().into())).await
    }

    async fn confirm_leadership(&self) -> Result<(), JobError> {
        if self.is_leaving && self.context.is_leader().await {
            return Ok(());
        }
        Ok(self.context.confirm_leadership().await?)
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}
