//! Finds the clusters that have no running server. No pod of such a cluster is left to report that. Does no I/O.
//!
//! Each reconcile calls [`find_states`] with the result of the previous one, which carries over when an outage began.
//! The states feed the controller's metrics, and an outage that lasts gets the Event `NoServerRunning`.

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::cluster::event_target;
use super::observed::ObservedState;
use super::plan::PlannedEvent;
use crate::clusters::Cluster;
use crate::common::diagnostics::NO_SCHEDULER;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::{Obstacle, PodExt as _};
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::text::excerpt;

/// How long an outage must last to get an Event. A first installation, and each restart of a single server, has no
/// running server for a moment.
const EVENT_DELAY: SignedDuration = SignedDuration::from_secs(90);

const MAX_CAUSE_BYTES: usize = 600;

#[derive(Clone, Debug, PartialEq)]
pub struct ClusterState {
    pub name: String,
    pub servers: Availability,
    /// When this controller last saw an injected server run.
    pub last_running: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Availability {
    /// At least one is running, although it may not be ready.
    Running,
    ScaledToZero,
    Down(Box<Outage>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Outage {
    /// When this controller first saw the outage.
    since: Timestamp,
    cause: String,
    event_target: ObjectReference,
}

/// Returns the state of each cluster that is not being deleted. `previous` is the result of the last reconcile.
pub fn find_states(observed: &ObservedState, previous: &[ClusterState]) -> Vec<ClusterState> {
    let state_of = |cluster: &Cluster<'_>| {
        let earlier = previous.iter().find(|state| state.name == cluster.name);
        let servers = find_availability(observed, cluster, earlier)?;
        let last_running = if cluster.injected_servers().any(Pod::runs_dkron) {
            Some(observed.now)
        } else {
            earlier.and_then(|state| state.last_running)
        };
        Some(ClusterState { name: cluster.name.into(), servers, last_running })
    };
    observed.managed_clusters().iter().filter_map(state_of).collect()
}

/// Returns `None` if the cluster is being deleted. `earlier` is its state at the last reconcile.
fn find_availability(
    observed: &ObservedState,
    cluster: &Cluster<'_>,
    earlier: Option<&ClusterState>,
) -> Option<Availability> {
    let set = cluster.set().map(|set| set.object);
    if let Some(set) = set {
        if set.metadata.is_terminating() {
            return None;
        }
        if set.ordinals().is_empty() {
            return Some(Availability::ScaledToZero);
        }
    }
    // Pods that are not injected, as during an opt-in, only show in the StatefulSet's status.
    let has_ready_pod = set.and_then(|set| set.status.as_ref()?.ready_replicas).is_some_and(|count| count > 0);
    if has_ready_pod || cluster.injected_servers().any(Pod::runs_dkron) {
        return Some(Availability::Running);
    }
    // A cluster without a StatefulSet ends with its pods.
    if set.is_none() && cluster.injected_servers().all(|pod| pod.metadata.is_terminating()) {
        return None;
    }
    let since = earlier.and_then(ClusterState::outage).map_or(observed.now, |outage| outage.since);
    let cause = describe_cause(cluster, &observed.namespace);
    Some(Availability::Down(Box::new(Outage { since, cause, event_target: event_target(cluster) })))
}

/// Says why no server of the cluster is running.
fn describe_cause(cluster: &Cluster<'_>, namespace: &str) -> String {
    if cluster.injected_servers().next().is_none() {
        return format!(
            "Kubernetes has not created its pods; the StatefulSet's Event FailedCreate says why, and so \
             does `dkron-ha check -n {namespace}`"
        );
    }
    cluster.injected_servers().find_map(describe_obstacle).unwrap_or("its pods are starting or stopping".into())
}

fn describe_obstacle(pod: &Pod) -> Option<String> {
    let lost_node = pod.has_lost_its_node().then(|| "its node does not report".into());
    let obstacle = lost_node.or_else(|| pod.obstacles().find_map(Obstacle::describe_if_unusual))?;
    Some(format!("{}: {}", pod.metadata.name(), excerpt(&obstacle, MAX_CAUSE_BYTES)))
}

impl ClusterState {
    fn outage(&self) -> Option<&Outage> {
        if let Availability::Down(outage) = &self.servers { Some(outage) } else { None }
    }

    /// Returns the warning about the cluster's outage, once that has lasted for `EVENT_DELAY`.
    pub fn event(&self, now: Timestamp) -> Option<PlannedEvent> {
        let outage = self.outage().filter(|outage| now.duration_since(outage.since) >= EVENT_DELAY)?;
        let note = format!("{NO_SCHEDULER}: no server of {} is running, so no job starts: {}", self.name, outage.cause);
        Some(PlannedEvent::warning(outage.event_target.clone(), "NoServerRunning", note))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::common::names::{env, label};
    use crate::controller::test_data::{server_spec, timestamp};

    fn pod(status: &Value) -> Pod {
        let container = json!({"name": "dkron", "env": [{"name": env::ROLE, "value": "server"}]});
        let metadata = json!({"name": "cron-0", "labels": {(label::INJECTED): "true", (label::SERVER_OF): "cron"}});
        from_value(json!({"metadata": metadata, "spec": {"containers": [container]}, "status": status})).unwrap()
    }

    fn pod_in(state: &Value) -> Pod {
        let status =
            json!({"name": "dkron", "image": "", "imageID": "", "ready": false, "restartCount": 0, "state": state});
        pod(&json!({"containerStatuses": [status]}))
    }

    /// A namespace with a StatefulSet of three servers, unless `patch` changes that.
    fn namespace(patch: &Value, pods: Vec<Pod>) -> ObservedState {
        let template = json!({"metadata": {"labels": {(label::INJECTED): "true", (label::SERVER_OF): "cron"}}, "spec": server_spec()});
        let mut set =
            json!({"metadata": {"name": "cron"}, "spec": {"replicas": 3, "selector": {}, "template": template}});
        json_patch::merge(&mut set, patch);
        ObservedState { namespace: "billing".into(), sets: vec![from_value(set).unwrap()], pods, ..Default::default() }
    }

    fn state(observed: &ObservedState) -> Option<Availability> {
        find_states(observed, &[]).pop().map(|state| state.servers)
    }

    fn cause(observed: &ObservedState) -> String {
        find_states(observed, &[])[0].outage().expect("an outage").cause.clone()
    }

    #[test]
    fn an_outage_has_the_reason_that_kubernetes_gives() {
        let unscheduled = json!({"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"});
        let waiting = |reason| pod_in(&json!({"waiting": {"reason": reason, "message": "not found"}}));
        let cause = |pods| cause(&namespace(&json!({}), pods));
        assert_eq!(cause(vec![pod(&json!({"conditions": [unscheduled]}))]), "cron-0: 0/3 nodes are available");
        assert_eq!(cause(vec![waiting("PodInitializing"), waiting("ErrImagePull")]), "cron-0: ErrImagePull: not found");
        assert!(cause(Vec::new()).contains("FailedCreate"));
    }

    #[test]
    fn a_cluster_that_has_a_server_or_should_have_none_is_no_outage() {
        let running = vec![pod(&json!({})), pod_in(&json!({"running": {}}))];
        assert_eq!(state(&namespace(&json!({}), running)), Some(Availability::Running));
        let without_pods = |patch| state(&namespace(&patch, Vec::new()));
        assert_eq!(without_pods(json!({"status": {"replicas": 3, "readyReplicas": 3}})), Some(Availability::Running));
        assert_eq!(without_pods(json!({"spec": {"replicas": 0}})), Some(Availability::ScaledToZero));
        assert_eq!(without_pods(json!({"metadata": {"deletionTimestamp": "2026-06-01T09:00:00Z"}})), None);
    }

    #[test]
    fn a_server_on_a_dead_node_is_not_running() {
        let with_containers_ready = |status| {
            let conditions =
                json!([{"type": "Ready", "status": "False"}, {"type": "ContainersReady", "status": status}]);
            let mut pod = pod_in(&json!({"running": {}}));
            pod.status.as_mut().unwrap().conditions = from_value(conditions).unwrap();
            namespace(&json!({}), vec![pod])
        };
        assert_eq!(cause(&with_containers_ready("True")), "cron-0: its node does not report");
        assert_eq!(state(&with_containers_ready("False")), Some(Availability::Running), "only its probe fails");
    }

    #[test]
    fn bare_pods_are_watched_for_as_long_as_one_exists() {
        let bare = |pods| ObservedState { pods, ..Default::default() };
        assert!(matches!(state(&bare(vec![pod(&json!({}))])), Some(Availability::Down(_))));
        assert_eq!(state(&bare(Vec::new())), None);
    }

    #[test]
    fn only_an_outage_that_lasts_has_an_event() {
        let mut states = Vec::new();
        let mut has_event = |second, pods| {
            states = find_states(&ObservedState { now: timestamp(second), ..namespace(&json!({}), pods) }, &states);
            states[0].event(timestamp(second)).is_some()
        };
        assert_eq!([0, 89, 90].map(|second| has_event(second, Vec::new())), [false, false, true]);
        assert!(!has_event(100, vec![pod_in(&json!({"running": {}}))]) && !has_event(200, Vec::new()));
    }
}
