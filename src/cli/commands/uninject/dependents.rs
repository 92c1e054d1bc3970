//! Finds what would stop working in a live cluster without dkron-ha: waiting jobs, network policies and agents.

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use serde_json::Value;

use super::{agents, policies};
use crate::cli::cluster::api_client::collections::{Collection, Collections};
use crate::cli::cluster::api_client::{PodProxy, list_in};
use crate::common::text::list_names;
use crate::dkron::Dkron;
use crate::injection::KnownCluster;
use crate::job_backup::pause::Mark;

/// Returns an objection if jobs are disabled until an earlier run has ended, because only the sidecar enables them again.
pub async fn find_waiting_jobs(client: &Client, server: &Pod) -> anyhow::Result<Option<String>> {
    let jobs = Dkron(&PodProxy::to_dkron(client, server)).jobs().await?;
    let waiting =
        list_names(jobs.iter().filter(|job| Mark::of(job).is_some_and(Mark::is_waiting)).map(|job| &*job.name));
    let fix = "wait, or end the wait with `dkron-ha jobs unblock`";
    Ok((!waiting.is_empty())
        .then(|| format!("these jobs wait for an earlier run, and would stay disabled: {waiting}; {fix}")))
}

/// Returns warnings about the network policies of the namespace. A user who may not list them can still opt out.
pub async fn check_live_policies(client: &Client, lost_labels: &[&str]) -> Vec<String> {
    match list_in(client, client.default_namespace(), "").await {
        Ok(found) => found.iter().filter_map(|policy| policies::warning(policy, lost_labels)).collect(),
        Err(error) => vec![policies::unchecked_warning(&error)],
    }
}

/// Returns warnings about the agents of the `cluster` that `set` runs, or about `set` itself if it runs agents.
pub async fn check_live_agents(
    client: &Client,
    set: &Value,
    cluster: Option<KnownCluster>,
    lost_labels: &[&str],
) -> Vec<String> {
    let Some(cluster) = cluster else {
        return agents::warnings(std::slice::from_ref(set), None, &[]);
    };
    let (mut warnings, mut first_error) = (Vec::new(), None);
    for collection in
        Collection::OTHER_WORKLOADS.into_iter().chain([Collection::STATEFUL_SETS, Collection::INJECTED_PODS])
    {
        match Collections::default().read_manifests(client, collection, client.default_namespace()).await {
            Ok(found) => warnings.extend(agents::warnings(&found, Some(&cluster), lost_labels)),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    warnings.extend(first_error.as_ref().map(agents::unchecked_warning));
    warnings
}
