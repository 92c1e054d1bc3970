//! The findings about the leader, and about the servers' settings.

use std::collections::BTreeMap;

use k8s_openapi::jiff::SignedDuration;

use super::cluster::{Cluster, Server, SharedService};
use super::finding::Severity::{Error, Unknown, Warning};
use super::finding::{Finding, MAX_DETAIL_BYTES, explain};
use crate::common::diagnostics::{
    API_ON_LOOPBACK, DATA_NOT_ON_VOLUME, NO_SCHEDULER, RUNS_NOT_CHECKED, SCALED_TO_ZERO, SERVICE_SHARED,
    SETTINGS_DIFFER, SEVERAL_BUDGETS, SEVERAL_LEADERS,
};
use crate::common::job_error::JobError;
use crate::common::names::label;
use crate::common::protocol::desired::ScaleUp;
use crate::common::protocol::diagnosis::DkronSettings;
use crate::common::text::{Names, excerpt, list_names};

/// A cluster whose pods are all younger than this is still starting.
const START_TIME: SignedDuration = SignedDuration::from_mins(2);

const MAX_VALUE_BYTES: usize = 60;

const NO_LEADER: &str = "there is no leader, so no job starts";

/// Reports a cluster that does not have exactly one leader, or whose leader is not injected.
pub(super) fn check_leader(cluster: &Cluster) -> Vec<Finding> {
    let Cluster { namespace, name, replicas, .. } = cluster;
    if replicas.is_some_and(|replicas| replicas.desired == 0) {
        let fix = format!("if that is not intended: kubectl -n {namespace} scale statefulset/{name} --replicas=3");
        return vec![Finding::new(Warning, SCALED_TO_ZERO, "the servers are scaled to 0, so no job starts", fix)];
    }
    let leaders: Names = cluster.leaders().map(|server| &*server.pod.name).chain(cluster.plain_leaders()).collect();
    let has_injected_leader = cluster.leaders().next().is_some();
    match leaders.count {
        0 => explain_missing_leader(cluster).into_iter().collect(),
        1 if has_injected_leader => Vec::new(),
        1 => {
            let problem =
                format!("the leader {leaders} is not injected, so missed runs are neither reported nor caught up");
            let fix = "none if you are opting out; otherwise finish the rollout";
            vec![Finding::new(Warning, RUNS_NOT_CHECKED, problem, fix)]
        }
        _ => {
            let problem = format!("each of {leaders} is a leader, so jobs may run twice");
            vec![Finding::new(Error, SEVERAL_LEADERS, problem, explain(SEVERAL_LEADERS))]
        }
    }
}

/// Says why no server reports itself as the leader. The cases in which there may be one after all come first, and then
/// the causes that have a fix of their own.
fn explain_missing_leader(cluster: &Cluster) -> Option<Finding> {
    let Cluster { replicas, servers, .. } = cluster;
    let states = || servers.iter().flat_map(|server| &server.state);
    let has_no_answer = states().next().is_none();
    // A leader that is not injected, or whose wrapper cannot be reached, is only known through its followers.
    let mut followed = states().filter_map(|state| state.leader.as_ref());
    let has_silent_leader = followed.any(|leader| states().all(|state| state.node != leader.name));
    if has_silent_leader || (has_no_answer && servers.iter().any(is_unmanaged)) {
        return None;
    }

    let mut ready = servers.iter().filter(|server| server.pod.not_ready_since.is_none());
    let unreachable = ready.find_map(|server| server.state.as_ref().err());
    let unreachable = unreachable.or(cluster.plain_servers.iter().find_map(|server| server.leads.as_ref().err()));
    if has_no_answer && let Some(error) = unreachable {
        let problem = format!("the leader is unknown, because a server cannot be queried: {error}");
        let fix = "check the pods, and your permission to get pods/proxy";
        return Some(Finding::new(Unknown, RUNS_NOT_CHECKED, problem, fix));
    }
    if servers.iter().any(|server| server.volume_fault().is_some()) {
        return Some(Finding::new(Error, NO_SCHEDULER, NO_LEADER, "make the data volumes writable again"));
    }
    if let Some(below_quorum) = check_replicas(cluster) {
        return Some(below_quorum);
    }

    // Without any pod, the age of the StatefulSet counts.
    let mut creation_times = servers.iter().map(|server| server.pod.created_at).collect::<Vec<_>>();
    creation_times.extend(replicas.filter(|_| servers.is_empty()).map(|replicas| replicas.created_at));
    if creation_times.iter().all(|time| !cluster.has_lasted(*time, START_TIME)) {
        let problem = "the servers are starting, and have no leader yet";
        return Some(Finding::new(Warning, NO_SCHEDULER, problem, "wait a minute"));
    }
    let fix = "bring back the servers that are down, until a majority is running";
    Some(Finding::new(Error, NO_SCHEDULER, NO_LEADER, fix))
}

/// Reports that a server needs more replicas for a quorum than the StatefulSet has.
fn check_replicas(cluster: &Cluster) -> Option<Finding> {
    let required =
        cluster.servers.iter().flat_map(|server| &server.state).filter_map(|it| it.required_replicas).max()?;
    let current = u32::try_from(cluster.replicas?.desired).ok().filter(|current| *current < required)?;
    let fix = ScaleUp { namespace: (*cluster.namespace).into(), set: (*cluster.name).into(), current, required };
    Some(Finding::new(Error, NO_SCHEDULER, format!("{NO_LEADER}: {}", ScaleUp::CAUSE), fix.to_string()))
}

/// Reports the flags that differ between the servers or defeat their purpose, and the Services and disruption budgets
/// that conflict.
pub(super) fn check_settings(cluster: &Cluster) -> Vec<Finding> {
    let mut findings = Vec::new();
    // A key is secret, so the finding only says which servers share one.
    let describe_key = |key: &str, index| match (key.is_empty(), index) {
        (true, _) => "no key".into(),
        (false, 0) => "a key".into(),
        (false, _) => "another key".into(),
    };
    findings.extend(find_difference(cluster, "--encrypt", |settings| settings.key_check.as_deref(), describe_key));
    let describe_region = |region: &str, _| excerpt(region, MAX_VALUE_BYTES);
    findings.extend(find_difference(cluster, "--region", |settings| settings.region.as_deref(), describe_region));

    let on_loopback = cluster.servers_with(|server| server.diagnosis.settings.api_on_loopback);
    if on_loopback.count > 0 {
        let problem = format!(
            "--http-addr is a loopback address on {on_loopback}, so neither the Service {}-leader nor most \
             `dkron-ha jobs` commands can reach dkron",
            cluster.name
        );
        let fix = "remove the host from --http-addr, and restrict access with a NetworkPolicy";
        findings.push(Finding::new(Warning, API_ON_LOOPBACK, problem, fix).about(on_loopback));
    }
    if let Some(server) = cluster.servers.iter().find(|server| has_unused_volume(server)) {
        let affected = cluster.servers_with(has_unused_volume);
        let volume = excerpt(&server.pod.persistent_mounts[0].to_string_lossy(), MAX_VALUE_BYTES);
        let problem = format!("the jobs of {affected} are not stored on the persistent volume at {volume}");
        let fix = format!("set --data-dir={volume}");
        findings.push(Finding::new(Warning, DATA_NOT_ON_VOLUME, problem, fix).about(affected));
    }
    if let Some(JobError { code, detail }) =
        cluster.servers.iter().find_map(|it| it.diagnosis.unmanaged.clone()).map(Into::into)
    {
        let affected = cluster.servers_with(is_unmanaged);
        let problem = format!("on {affected}, {}", excerpt(&detail, MAX_DETAIL_BYTES));
        findings.push(Finding::new(Error, code, problem, explain(code)).about(affected));
    }
    if let Some(SharedService { name, owner }) = &cluster.shared_service {
        let problem = format!("the Service {name} belongs to the cluster {owner}, so agents that join it end up there");
        let fix = format!("create the StatefulSet {} again with a serviceName of its own", cluster.name);
        findings.push(Finding::new(Warning, SERVICE_SHARED, problem, fix));
    }
    if !cluster.overlapping_budgets.is_empty() {
        let names = list_names(cluster.overlapping_budgets.iter().map(String::as_str));
        let problem = format!("the PodDisruptionBudgets {names} select the same server, so every eviction of it fails");
        findings.push(Finding::new(Error, SEVERAL_BUDGETS, problem, "delete all but one, or narrow their selectors"));
    }
    findings
}

/// Whether the wrapper leaves the server as it was started, without high availability.
fn is_unmanaged(server: &Server) -> bool {
    server.diagnosis.unmanaged.is_some()
}

fn has_unused_volume(server: &Server) -> bool {
    let mounts = &server.pod.persistent_mounts;
    let data_dir = server.diagnosis.settings.data_dir.as_ref();
    !mounts.is_empty() && data_dir.is_some_and(|directory| !mounts.iter().any(|mount| directory.starts_with(mount)))
}

/// Compares a setting that all servers must share. `describe` gets a value, and the number of earlier ones that are not
/// empty. The finding is about the servers that differ from the oldest pod, which has the setting from before a
/// rollout.
fn find_difference(
    cluster: &Cluster,
    flag: &str,
    read: impl Fn(&DkronSettings) -> Option<&str>,
    describe: impl Fn(&str, usize) -> String,
) -> Option<Finding> {
    let known = cluster.servers.iter().filter_map(|server| Some((&server.pod, read(&server.diagnosis.settings)?)));
    let mut pods_by_value = BTreeMap::<_, Names>::new();
    known.clone().for_each(|(pod, value)| pods_by_value.entry(value).or_default().add(&pod.name));
    let (_, original) = known.clone().min_by_key(|(pod, _)| pod.created_at).filter(|_| pods_by_value.len() > 1)?;
    let changed: Names = known.filter(|(_, value)| *value != original).map(|(pod, _)| &*pod.name).collect();

    let unset = usize::from(pods_by_value.contains_key(""));
    let values = pods_by_value.iter().enumerate();
    let values =
        values.map(|(index, (value, pods))| format!("{} on {pods}", describe(value, index.saturating_sub(unset))));
    let problem = format!(
        "{flag} differs between the servers ({}), so they cannot form one cluster; a rolling update cannot change it",
        values.collect::<Vec<_>>().join("; ")
    );
    let Cluster { namespace, name, .. } = cluster;
    let fix = format!(
        "to undo the change, restore the old {flag} and run `kubectl -n {namespace} delete pod {}`; to keep the new one, \
         give it to the agents too, and restart all servers at once with `kubectl -n {namespace} delete pods -l {}={name}`",
        changed.first.join(" "),
        label::SERVER_OF
    );
    Some(Finding::new(Error, SETTINGS_DIFFER, problem, fix).about(changed))
}
