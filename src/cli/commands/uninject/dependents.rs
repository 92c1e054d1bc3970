//! Finds what would stop working in a live cluster without dkron-ha: disabled jobs, network policies and agents.

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use serde_json::Value;

use super::{agents, policies};
use crate::cli::cluster::api_client::collections::{Collection, Collections};
use crate::cli::cluster::api_client::{PodProxy, list_in};
use crate::cli::commands::jobs::read::is_restore_unfinished;
use crate::common::text::list_names;
use crate::dkron::Dkron;
use crate::dkron::types::Job;
use crate::injection::KnownCluster;
use crate::job_definitions::restore_mark::Mark;

/// Returns an objection if dkron-ha has disabled jobs, or has yet to restore some. Without the sidecar, nothing would
/// bring them back or remind of them.
pub async fn find_dependent_jobs(client: &Client, server: &Pod, is_leader: bool) -> anyhow::Result<Option<String>> {
    let proxy = PodProxy::to_dkron(client, server);
    let dkron = Dkron(&proxy);
    // Only the leader's sidecar knows about the restore. A failure to find out is an objection too.
    let is_restoring = async { is_leader && is_restore_unfinished(client, server).await.unwrap_or(true) };
    let (jobs, is_restoring) = tokio::join!(dkron.jobs(), is_restoring);
    let jobs = jobs?;
    let mut found = describe_disabled(&jobs);
    if is_restoring {
        found.push("the backup may not be fully restored, so jobs could be lost; see `dkron-ha status`".into());
    }
    Ok((!found.is_empty()).then(|| found.join("; ")))
}

fn describe_disabled(jobs: &[Job]) -> Vec<String> {
    let describe = |is_affected: fn(&Job) -> bool, state: &str, fix: &str| {
        let names = list_names(jobs.iter().filter(|job| is_affected(job)).map(|job| &*job.name));
        (!names.is_empty()).then(|| format!("these jobs {state}, and would stay disabled: {names}; {fix}"))
    };
    let found = [
        describe(
            |job| Mark::of(job).is_some_and(Mark::is_waiting),
            "wait for an earlier run",
            "wait, or end the wait with `dkron-ha jobs unblock`",
        ),
        describe(
            |job| job.disabled && Mark::of(job).is_some_and(Mark::is_from_command),
            "wait for an unfinished `jobs apply` or `jobs restore`",
            "repeat that command",
        ),
        describe(
            |job| job.disabled && Mark::of(job) == Some(Mark::Automatic),
            "wait for an unfinished restore",
            "wait for it, or enable them in dkron if no injected server leads",
        ),
        describe(Job::is_paused, "are paused", "run `dkron-ha jobs resume`"),
        describe(
            |job| Mark::of(job) == Some(Mark::Held),
            "are held",
            "run `dkron-ha jobs restore --enable` or `--discard`",
        ),
    ];
    found.into_iter().flatten().collect()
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
