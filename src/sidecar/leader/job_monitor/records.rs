//! Reads and writes the scheduler's heartbeat in a Lease and the report of missed runs in a ConfigMap, and gives the
//! auditor its access to dkron.
//!
//! All clusters in a namespace share the two objects. Each applies its own keys, as a separate field manager.

use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use hyper::{Method, Response};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use tokio::sync::{Mutex, oneshot};
use tokio::time::{sleep, timeout};

use crate::common::k8s::error::root_cause;
use crate::common::k8s::request::within;
use crate::common::names::{injected, object, path};
use crate::common::protocol::run_log::RunLogQuery;
use crate::dkron::direct::DkronSession;
use crate::dkron::{Dkron, DkronError, DkronTransport};
use crate::job_runs::audit_loop::{AuditError, Environment, LogAnswer, Versioned};
use crate::job_runs::catch_up::RunAnswer;
use crate::job_runs::report::{Heartbeat, Stored};
use crate::sidecar::leader::context::Context;
use crate::sidecar::{events, wrapper_client};

/// The timeout for reading or writing the Lease or the ConfigMap.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// A request to run a job is kept open for at least this long, so that it reaches dkron even if the audit ends.
const MIN_RUN_REQUEST_TIME: Duration = Duration::from_secs(2);

/// The real [`Environment`] of the auditor, for this pod's cluster.
pub struct Records<'a> {
    context: &'a Context,
    /// A round can read the executions of hundreds of jobs, so the requests share their connections.
    dkron: DkronSession<'a>,
    /// Held by the request to run a job whose turn it is. The lock is fair, so it keeps their order.
    turn: Arc<Mutex<()>>,
    cluster: String,
    pub cluster_id: Option<String>,
}

impl<'a> Records<'a> {
    /// Asks the wrapper for the name and the ID of this pod's dkron cluster.
    pub async fn find(context: &'a Context) -> Result<Self, AuditError> {
        let state = events::fetch_wrapper_state(&context.config).await;
        let state = state.ok_or_else(|| AuditError::Unavailable("the wrapper does not answer".into()))?;
        let cluster_id = state.owner.and_then(|owner| owner.cluster_id).map(|id| id.to_string());
        Ok(Self {
            context,
            dkron: context.config.dkron.session(),
            turn: Arc::default(),
            cluster: state.cluster,
            cluster_id,
        })
    }

    pub async fn read_heartbeat(&self) -> Result<Option<Heartbeat>, AuditError> {
        with_timeout(self.context.read_heartbeat(&self.cluster)).await
    }

    pub async fn write_heartbeat(&self, heartbeat: &Heartbeat) -> Result<(), AuditError> {
        let json = serde_json::to_string(heartbeat).map_err(|error| AuditError::Refused(error.to_string()))?;
        let manager = format!("{}-{}", injected::SIDECAR_CONTAINER, self.cluster);
        with_timeout(self.context.annotate_lease(&manager, Heartbeat::key(&self.cluster), json)).await
    }

    async fn apply(&self, manager: &str, config_map: &ConfigMap) -> Result<(), AuditError> {
        let (params, patch) = (PatchParams::apply(manager).force(), Patch::Apply(config_map));
        let config_maps = self.context.api::<ConfigMap>();
        with_timeout(config_maps.patch_metadata(object::MISSED_RUNS_CONFIG_MAP, &params, &patch)).await.map(drop)
    }
}

impl DkronTransport for Records<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        self.dkron.request(method, path, json).await
    }
}

impl Environment for Records<'_> {
    async fn read_report(&self) -> Result<Versioned, AuditError> {
        let config_map = with_timeout(self.context.api::<ConfigMap>().get_opt(object::MISSED_RUNS_CONFIG_MAP)).await?;
        let ConfigMap { metadata, binary_data, .. } = config_map.unwrap_or_default();
        let data = Stored::from_keys(binary_data.unwrap_or_default(), &self.cluster);
        Ok(Versioned { version: metadata.resource_version, data })
    }

    async fn write_report(&self, Versioned { version, data }: Versioned) -> Result<(), AuditError> {
        let mut config_map = ConfigMap::default();
        config_map.metadata.name = Some(object::MISSED_RUNS_CONFIG_MAP.into());
        config_map.metadata.resource_version = if version.is_some() {
            version
        } else {
            // Server-side apply cannot require that an object is new. So create it empty, and check that it still is.
            self.apply(injected::SIDECAR_CONTAINER, &config_map).await?;
            let created = self.read_report().await?;
            if created.data.report.is_some() {
                return Err(AuditError::Outdated);
            }
            created.version
        };
        config_map.binary_data = data.report.map(|report| [(Stored::key(&self.cluster), ByteString(report))].into());
        // An apply deletes the other keys of its manager, so each cluster has its own.
        self.apply(&format!("dkron-ha-audit-{}", self.cluster), &config_map).await
    }

    async fn confirm_leadership(&self) -> Result<(), DkronError> {
        self.context.confirm_leadership().await
    }

    async fn read_run_log(&self, ip: IpAddr, query: RunLogQuery) -> LogAnswer {
        let path = format!("{}?{}", path::RUN_LOG, query.to_query());
        match wrapper_client::request(&self.context.config, self.context.wrapper_ip(ip).await, Method::GET, &path).await
        {
            Ok(response) if response.status == 200 => response.json().map_or(LogAnswer::Silent, LogAnswer::Page),
            Err(error) if !error.is_refused() => LogAnswer::Silent,
            _ => LogAnswer::Absent,
        }
    }

    /// Sends the request in a task of its own, because dkron only answers once the run has ended. If the outcome is
    /// unknown, the channel is closed without an answer.
    fn request_run(&self, job: &str, head_start: Duration) -> oneshot::Receiver<RunAnswer> {
        let (mut answer, receiver) = oneshot::channel();
        let (api, job, turn) = (self.context.config.dkron.clone(), job.to_owned(), Arc::clone(&self.turn));
        tokio::spawn(async move {
            let (turn, dkron) = (turn.lock().await, Dkron(&api));
            let mut run = pin!(dkron.run_job(&job));
            // The next request gets its turn when this one is answered, or when its head start is over.
            let early_result = if head_start.is_zero() { None } else { timeout(head_start, &mut run).await.ok() };
            drop(turn);
            let result = tokio::select! {
                result = async { if let Some(result) = early_result { result } else { run.await } } => result,
                // The caller no longer waits for the answer, and the request has had time to reach dkron.
                _ = async { tokio::join!(answer.closed(), sleep(MIN_RUN_REQUEST_TIME)) } => return,
            };
            let _ = match result {
                Ok(status) if status.is_success() => answer.send(RunAnswer::Dispatched),
                Ok(_) | Err(DkronError::Unreachable { .. }) => answer.send(RunAnswer::Refused),
                Err(_) => return,
            };
        });
        receiver
    }

    fn namespace(&self) -> &str {
        &self.context.config.namespace
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, AuditError> {
    within(REQUEST_TIMEOUT, request).await.map_err(|error| match error {
        kube::Error::Api(status) if matches!(status.code, 400 | 403 | 413 | 422) => AuditError::Refused(status.message),
        kube::Error::Api(status) => AuditError::Unavailable(status.message),
        error => AuditError::Unavailable(format!("cannot reach the API server: {}", root_cause(&error))),
    })
}
