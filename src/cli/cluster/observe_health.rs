//! Observes a dkron cluster through the API server, for the [findings](crate::health) that `status` and `check` show.
//!
//! [`observe`] asks each server's wrapper, then the leader's sidecar, and then the agents' wrappers. The `jobs`
//! commands also use the two requests to the sidecar, [`fetch_jobs_status`] and [`report_changed_jobs`].

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::Method;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;
use tokio::time::timeout;

use super::api_client::{ApiError, POD_TIMEOUT, PodProxy, get, list_in};
use crate::cli::offline::MAX_PODS;
use crate::clusters;
use crate::clusters::services::find_other_owner;
use crate::common::k8s::leader_service;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::selector::budget_selects;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{path, port};
use crate::dkron::{Dkron, DkronTransport as _};
use crate::health::{self, Cluster, JobsReport, PlainServer, PodSummary, Replicas, SharedService, Wrappers};
use crate::injection::Profile;
use crate::job_runs::overview::response::JobsStatus;

/// How long to wait before observing a cluster once more, if it [may be changing](Cluster::may_be_changing).
pub const SETTLE_TIME: Duration = Duration::from_secs(2);

/// How much of a failing job's output is shown.
const LAST_ERROR_BYTES: usize = 200;

/// Whether the namespace is opted in. It counts as opted in if it cannot be read.
pub async fn may_be_opted_in(client: &Client, namespace: &str) -> bool {
    get::<Namespace>(client, &format!("/api/v1/namespaces/{namespace}"))
        .await
        .ok()
        .is_none_or(|it| it.metadata.is_opted_in())
}

/// Lists the disruption budgets, if any pod is running. A user who may not list them gets none, and so no finding about
/// them.
pub async fn read_budgets(client: &Client, namespace: &str, pods: &[Pod]) -> Vec<PodDisruptionBudget> {
    if !pods.iter().any(Pod::is_running) {
        return Vec::new();
    }
    if_answered(list_in(client, namespace, "")).await.unwrap_or_default()
}

/// Returns `None` if the request fails, or takes longer than [`POD_TIMEOUT`].
pub async fn if_answered<V, E>(request: impl Future<Output = Result<V, E>>) -> Option<V> {
    timeout(POD_TIMEOUT, request).await.ok()?.ok()
}

/// Observes `target`, given the clusters, the pods and the budgets of its namespace.
pub async fn observe(
    client: &Client,
    namespace: &str,
    target: &clusters::Cluster<'_>,
    clusters: &[clusters::Cluster<'_>],
    pods: &[Pod],
    budgets: &[PodDisruptionBudget],
) -> Cluster {
    let (name, set) = (target.name, target.set().map(|set| set.object));
    let summaries: Vec<_> = pods.iter().filter_map(PodSummary::new).collect();
    let wrappers = ProxiedWrappers { client, namespace };
    let is_running = summaries.iter().any(|pod| pod.running_since.is_some());
    let mut cluster = Cluster {
        namespace: namespace.into(),
        name: name.into(),
        replicas: set.map(Replicas::of),
        leader_endpoints: if is_running { leader_service::read_endpoints(client, namespace, name).await } else { None },
        servers: health::observe_servers(&wrappers, name, &summaries).await,
        shared_service: find_shared_service(client, namespace, target, clusters).await,
        overlapping_budgets: find_overlapping_budgets(budgets, name, pods).unwrap_or_default(),
        ..Cluster::default()
    };

    // If no wrapper knows a leader, it may be a server that is not injected.
    let knows_leader =
        cluster.servers.iter().flat_map(|server| &server.state).any(|it| it.leads || it.leader.is_some());
    if !knows_leader && let Some(set) = set {
        cluster.plain_servers = observe_plain_servers(client, set, &cluster).await;
    }

    let leaders: Vec<_> = cluster.leaders().map(|server| server.pod.name.clone()).collect();
    if let [leader] = &leaders[..]
        && let Some(leader) = find_by_name(pods, leader)
    {
        cluster.jobs = match fetch_jobs_status(client, leader).await {
            Ok(status) => {
                cluster.last_errors = fetch_last_errors(client, leader, &status).await;
                JobsReport::Received(Box::new(status))
            }
            Err(error) => JobsReport::Failed(error.message),
        };
    }

    let survey = cluster.jobs_status().and_then(|status| status.survey.as_ref());
    cluster.agents = health::observe_agents(&wrappers, name, &summaries, survey).await;
    Cluster { now: Timestamp::now(), ..cluster }
}

/// Asks dkron itself on the StatefulSet's pods that are not injected.
async fn observe_plain_servers(client: &Client, set: &StatefulSet, cluster: &Cluster) -> Vec<PlainServer> {
    if usize::try_from(Replicas::of(set).existing).unwrap_or(0) <= cluster.servers.len() {
        return Vec::new();
    }
    let port = Profile::of_template(set).map_or(port::DKRON_HTTP, |profile| profile.http_port);
    let ask = async |name: String| {
        let leads = match PodProxy::to_port(client, &cluster.namespace, &name, port).get::<Value>("/v1/isleader").await
        {
            Ok(_) => Ok(true),
            // A follower answers 404, and 500 until Raft has started. The API server answers 404 for a missing pod, and
            // 400 for one that has no address yet.
            Err(ApiError { status: 400 | 404 | 500, .. }) => Ok(false),
            Err(error) => Err(error.message),
        };
        PlainServer { name, leads }
    };
    let names = set.ordinals().take(MAX_PODS.into()).map(|ordinal| format!("{}-{ordinal}", cluster.name));
    join_all(names.filter(|name| cluster.servers.iter().all(|server| server.pod.name != *name)).map(ask)).await
}

/// Returns the names of the budgets that select a server, if there are several. Kubernetes cannot evict such a pod.
fn find_overlapping_budgets(budgets: &[PodDisruptionBudget], name: &str, pods: &[Pod]) -> Option<Vec<String>> {
    // Kubernetes evicts a pod that is not running without asking any budget.
    let servers = pods.iter().filter(|pod| pod.metadata.server_of() == Some(name) && pod.is_running());
    let selecting = |pod: &Pod| {
        budgets.iter().filter(|it| budget_selects(it, pod.labels())).map(ResourceExt::name_any).collect::<Vec<_>>()
    };
    servers.map(selecting).find(|names| names.len() > 1)
}

/// Returns the cluster's headless Service, if another cluster uses the same one and owns it.
async fn find_shared_service(
    client: &Client,
    namespace: &str,
    cluster: &clusters::Cluster<'_>,
    clusters: &[clusters::Cluster<'_>],
) -> Option<SharedService> {
    let clusters: Vec<_> = clusters.iter().filter(|other| other.is_managed()).cloned().collect();
    if !cluster.is_managed() {
        return None;
    }
    let name = cluster.service_name().to_owned();
    let is_shared = clusters.iter().any(|other| other.service_name() == name && other.name != cluster.name);
    if !is_shared {
        return None;
    }
    // If the Service cannot be read, the clusters' ages decide.
    let service = if_answered(Api::namespaced(client.clone(), namespace).get(&name)).await;
    let owner = find_other_owner(&name, cluster, &clusters, service.as_slice())?;
    Some(SharedService { name, owner: owner.name.into() })
}

/// Asks the sidecar in the leader's pod whether jobs are running.
///
/// # Errors
/// Fails if the sidecar cannot be reached.
pub async fn fetch_jobs_status(client: &Client, leader: &Pod) -> Result<JobsStatus, ApiError> {
    let pod = leader.metadata.name();
    let path = with_pod_uid(path::JOBS_STATUS, leader);
    let body = PodProxy::to_sidecar(client, leader).get(&path).await.map_err(|error| ApiError {
        message: format!("cannot query the sidecar of {pod}: {}", error.message),
        ..error
    })?;
    serde_json::from_value(body).map_err(|_| ApiError { status: 0, message: format!("invalid response from {pod}") })
}

/// Makes the leader's sidecar read the jobs at once. If that fails, `status` shows the change some seconds later.
pub async fn report_changed_jobs(client: &Client, leader: &Pod) {
    let (sidecar, path) = (PodProxy::to_sidecar(client, leader), with_pod_uid(path::JOBS_CHANGED, leader));
    if_answered(sidecar.request(Method::POST, &path, Vec::new())).await;
}

fn with_pod_uid(path: &str, pod: &Pod) -> String {
    format!("{path}?{}={}", path::POD_UID_PARAMETER, pod.uid().unwrap_or_default())
}

/// Returns the last error of each failing job, by the job's name. Leaves out those whose executions cannot be read.
async fn fetch_last_errors(client: &Client, leader: &Pod, status: &JobsStatus) -> BTreeMap<String, String> {
    let dkron = PodProxy::to_dkron(client, leader);
    let fetch =
        async |job: &String| Some((job.clone(), if_answered(Dkron(&dkron).last_error(job, LAST_ERROR_BYTES)).await??));
    let failing = status.survey.iter().flat_map(|survey| &survey.failing);
    join_all(failing.map(|failing| fetch(&failing.job))).await.into_iter().flatten().collect()
}

/// Reaches the wrappers of one namespace through the API server's pod proxy.
pub struct ProxiedWrappers<'a> {
    pub client: &'a Client,
    pub namespace: &'a str,
}

impl Wrappers for ProxiedWrappers<'_> {
    async fn get(&self, pod: &PodSummary, path: &str) -> Result<String, String> {
        let port = pod.wrapper_port.ok_or("its wrapper does not listen")?;
        let body = PodProxy::to_port(self.client, self.namespace, &pod.name, port).get::<Value>(path).await;
        body.map(|body| body.to_string()).map_err(|error| error.message)
    }
}
