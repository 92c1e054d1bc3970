//! Observes a dkron cluster through the API server, for the [findings](crate::health) that `status` and `check` show.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::{Api, Client, ResourceExt};
use serde_json::Value;
use tokio::time::timeout;

use super::api_client::{ApiError, POD_TIMEOUT, PodProxy, get, list_in};
use crate::cli::offline::MAX_PODS;
use crate::common::config::options::Options;
use crate::common::k8s::leader_service;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{path, port};
use crate::controller::cluster::find_clusters;
use crate::controller::observed::{ObservedState, find_by_name};
use crate::controller::services::find_other_owner;
use crate::controller::{disruption_budget, injected_sets};
use crate::dkron::Dkron;
use crate::health::{self, Cluster, JobsReport, PlainServer, PodSummary, Replicas, SharedService, Wrappers};
use crate::job_runs::overview::response::JobsStatus;

/// How long to wait before observing a cluster once more, if it [may be changing](Cluster::may_be_changing).
pub const SETTLE_TIME: Duration = Duration::from_secs(2);

/// How much of a failing job's output is shown.
const LAST_ERROR_BYTES: usize = 200;

/// Returns the name of the cluster if a pod or pod template is labelled as a dkron server and has not opted out.
pub fn cluster_of_server(pod: &ObjectMeta) -> Option<&str> {
    pod.server_of().filter(|_| !pod.has_opted_out())
}

/// Returns the names of the dkron clusters that the StatefulSets and pods of a namespace mention.
///
/// These are not the clusters that the controller [creates objects for](crate::controller::cluster::find_clusters).
/// A user must also see servers whose StatefulSet is gone, and need not see those that have opted out.
pub fn cluster_names<'a>(sets: &'a [StatefulSet], pods: &'a [Pod]) -> BTreeSet<&'a str> {
    let templates = sets.iter().filter_map(StatefulSet::template_metadata);
    templates.chain(pods.iter().map(|pod| &pod.metadata)).filter_map(cluster_of_server).collect()
}

/// [Labels](injected_sets::mark) the injected ones among the StatefulSets of one namespace. The CLI does not know the
/// installation's options, which matter only for a StatefulSet without pods.
pub fn mark_injected(sets: &mut [StatefulSet], pods: &[Pod], is_opted_in: bool) {
    let defaults = Options::builtin();
    for set in sets {
        injected_sets::mark(set, pods, is_opted_in, &defaults);
    }
}

/// For a user who may not read the namespace, it counts as opted in.
pub async fn may_be_opted_in(client: &Client, namespace: &str) -> bool {
    get::<Namespace>(client, &format!("/api/v1/namespaces/{namespace}"))
        .await
        .ok()
        .is_none_or(|it| it.metadata.is_opted_in())
}

/// A user who may not list the budgets gets no finding about them.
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

/// Observes the cluster `name`, given the objects of its namespace.
pub async fn observe(
    client: &Client,
    namespace: &str,
    name: &str,
    sets: &[StatefulSet],
    pods: &[Pod],
    budgets: &[PodDisruptionBudget],
) -> Cluster {
    let summaries: Vec<_> = pods.iter().filter_map(PodSummary::new).collect();
    let wrappers = ProxiedWrappers { client, namespace };
    let is_running = summaries.iter().any(|pod| pod.running_since.is_some());
    let mut cluster = Cluster {
        namespace: namespace.into(),
        name: name.into(),
        replicas: find_by_name(sets, name).map(Replicas::of),
        leader_endpoints: if is_running { leader_service::read_endpoints(client, namespace, name).await } else { None },
        servers: health::observe_servers(&wrappers, name, &summaries).await,
        shared_service: find_shared_service(client, namespace, name, sets).await,
        overlapping_budgets: find_overlapping_budgets(budgets, name, pods).unwrap_or_default(),
        ..Cluster::default()
    };
    let knows_leader =
        cluster.servers.iter().flat_map(|server| &server.state).any(|it| it.leads || it.leader.is_some());
    if let Some(set) = find_by_name(sets, name).filter(|_| !knows_leader) {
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

/// Asks dkron itself on the StatefulSet's pods that are not injected. If the first container has a port named `http`,
/// that is taken for dkron's.
async fn observe_plain_servers(client: &Client, set: &StatefulSet, cluster: &Cluster) -> Vec<PlainServer> {
    if usize::try_from(Replicas::of(set).existing).unwrap_or(0) <= cluster.servers.len() {
        return Vec::new();
    }
    let containers = set.spec.iter().flat_map(|spec| &spec.template.spec).filter_map(|spec| spec.containers.first());
    let named =
        containers.flat_map(|container| container.ports.iter().flatten()).find(|it| it.name.as_deref() == Some("http"));
    let port = named.and_then(|it| it.container_port.try_into().ok()).unwrap_or(port::DKRON_HTTP);
    let ask = async |name: String| {
        let leads = match PodProxy::to_port(client, &cluster.namespace, &name, port).get::<Value>("/v1/isleader").await
        {
            Ok(_) => Ok(true),
            // A follower answers 404, and 500 until Raft has started. The API server answers 404 for a missing pod, and 400
            // for one that has no address yet.
            Err(ApiError { status: 400 | 404 | 500, .. }) => Ok(false),
            Err(error) => Err(error.message),
        };
        PlainServer { name, leads }
    };
    let names = set.ordinals().take(MAX_PODS.into()).map(|ordinal| format!("{}-{ordinal}", cluster.name));
    join_all(names.filter(|name| cluster.servers.iter().all(|server| server.pod.name != *name)).map(ask)).await
}

fn find_overlapping_budgets(budgets: &[PodDisruptionBudget], name: &str, pods: &[Pod]) -> Option<Vec<String>> {
    // Kubernetes evicts a pod that is not running without asking any budget.
    let servers = pods.iter().filter(|pod| pod.metadata.server_of() == Some(name) && pod.is_running());
    let selecting = |pod: &Pod| {
        budgets
            .iter()
            .filter(|it| disruption_budget::selects(it, pod.labels()))
            .map(ResourceExt::name_any)
            .collect::<Vec<_>>()
    };
    servers.map(selecting).find(|names| names.len() > 1)
}

async fn find_shared_service(
    client: &Client,
    namespace: &str,
    name: &str,
    sets: &[StatefulSet],
) -> Option<SharedService> {
    let clusters = find_clusters(&ObservedState { sets: sets.to_vec(), ..ObservedState::default() });
    let cluster = clusters.iter().find(|cluster| cluster.name == name)?;
    let name = cluster.service_name.clone();
    clusters.iter().find(|other| other.service_name == name && other.name != cluster.name)?;
    // If the Service cannot be read, the clusters' ages decide.
    let service = if_answered(Api::namespaced(client.clone(), namespace).get(&name)).await;
    let owner = find_other_owner(&name, cluster, &clusters, service.as_slice())?;
    Some(SharedService { name, owner: owner.name.clone() })
}

/// Asks the sidecar in the leader's pod whether jobs are running.
///
/// # Errors
/// Fails if the sidecar cannot be reached.
pub async fn fetch_jobs_status(client: &Client, leader: &Pod) -> Result<JobsStatus, ApiError> {
    let pod = leader.metadata.name();
    let body = PodProxy::to_sidecar(client, leader).get(path::JOBS_STATUS).await.map_err(|error| ApiError {
        message: format!("cannot query the sidecar of {pod}: {}", error.message),
        ..error
    })?;
    serde_json::from_value(body).map_err(|_| ApiError { status: 0, message: format!("invalid response from {pod}") })
}

/// Leaves out the jobs whose executions cannot be read.
async fn fetch_last_errors(client: &Client, leader: &Pod, status: &JobsStatus) -> BTreeMap<String, String> {
    let dkron = PodProxy::to_dkron(client, leader);
    let fetch =
        async |job: &String| Some((job.clone(), if_answered(Dkron(&dkron).last_error(job, LAST_ERROR_BYTES)).await??));
    let failing = status.survey.iter().flat_map(|survey| &survey.failing);
    join_all(failing.map(|failing| fetch(&failing.job))).await.into_iter().flatten().collect()
}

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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::cluster::api_client::parse_items;
    use crate::common::names::label;

    #[test]
    fn shows_other_clusters_than_those_that_the_controller_creates_objects_for() {
        let labels = |cluster, inject| json!({label::SERVER_OF: cluster, label::INJECT: inject});
        let set =
            |name, labels| json!({"metadata": {"name": name}, "spec": {"template": {"metadata": {"labels": labels}}}});
        let pod = |labels, owners| json!({"metadata": {"labels": labels, "ownerReferences": owners}});
        let sets = parse_items(&[
            set("usual", labels("usual", "true")),
            set("opted-out", labels("opted-out", "false")),
            set("copy", labels("original", "true")),
        ]);
        let pods = parse_items(&[
            pod(labels("bare", "true"), json!([])),
            pod(labels("deleted", "true"), json!([{"kind": "StatefulSet", "name": "deleted"}])),
        ]);
        assert_eq!(Vec::from_iter(cluster_names(&sets, &pods)), ["bare", "deleted", "original", "usual"]);
        let managed = find_clusters(&ObservedState { sets, pods, ..ObservedState::default() });
        assert_eq!(managed.iter().map(|cluster| &cluster.name).collect::<Vec<_>>(), ["bare", "opted-out", "usual"]);
    }
}
