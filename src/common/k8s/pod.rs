//! Reads the spec and status of a pod, including what the webhook has injected into it.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Container, ContainerStateTerminated, ContainerStatus, Pod, PodCondition};
use k8s_openapi::jiff::Timestamp;

use super::metadata::MetadataExt as _;
use crate::common::names::{env, injected, path};

/// A reason why a pod is not running yet.
#[derive(Clone, Copy, Debug)]
pub enum Obstacle<'a> {
    Unscheduled { message: &'a str },
    Waiting { container: &'a ContainerStatus, reason: &'a str, message: Option<&'a str> },
}

impl Obstacle<'_> {
    /// Describes the obstacle in Kubernetes' own words. Returns `None` for a wait that is part of every start.
    pub fn describe_if_unusual(self) -> Option<String> {
        match self {
            Self::Unscheduled { message } => Some(message.into()),
            Self::Waiting { reason: "ContainerCreating" | "PodInitializing", .. } => None,
            Self::Waiting { container, reason, message } => {
                Some(format!("{reason}: {}", message.unwrap_or(&container.name)))
            }
        }
    }
}

/// A pod's name, split as a StatefulSet composes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberedName<'a> {
    pub set: &'a str,
    pub ordinal: u32,
}

pub trait PodExt {
    /// The containers, followed by the init containers.
    fn all_containers(&self) -> impl Iterator<Item = &Container>;

    /// The container that the wrapper runs in. `None` if the pod is not injected.
    fn dkron_container(&self) -> Option<&Container>;

    fn dkron_status(&self) -> Option<&ContainerStatus>;

    /// The exits of the dkron container that its status still shows, the latest first.
    fn dkron_exits(&self) -> impl Iterator<Item = &ContainerStateTerminated> {
        let states = self.dkron_status().into_iter().flat_map(|status| [&status.state, &status.last_state]);
        states.filter_map(|state| state.as_ref()?.terminated.as_ref())
    }

    /// The literal value of an environment variable in the dkron container, or else in any other.
    fn variable(&self, name: &str) -> Option<&str> {
        self.dkron_container().into_iter().chain(self.all_containers()).find_map(|container| variable(container, name))
    }

    /// The port in `variable`, which the webhook only sets if the port is not the default.
    fn custom_port(&self, variable: &str) -> Option<u16> {
        self.variable(variable)?.parse().ok()
    }

    /// The image that the pod copies its wrapper from. `None` if the pod is not injected.
    fn wrapper_image(&self) -> Option<&str> {
        self.all_containers().find(|container| container.name == injected::INSTALL_CONTAINER)?.image.as_deref()
    }

    fn numbered_name(&self) -> Option<NumberedName<'_>>;

    /// The pod's primary address.
    fn ip(&self) -> Option<IpAddr>;

    fn phase(&self) -> Option<&str>;

    /// Whether the pod's containers will not be started again.
    fn has_finished(&self) -> bool {
        matches!(self.phase(), Some("Succeeded" | "Failed"))
    }

    fn is_running(&self) -> bool {
        self.phase() == Some("Running")
    }

    fn condition(&self, type_: &str) -> Option<&PodCondition>;

    /// Whether the pod's node has stopped reporting. Only the kubelet updates the containers' state, so they still
    /// appear to run. But Kubernetes marks the pod as not ready, and later evicts it.
    fn has_lost_its_node(&self) -> bool;

    fn runs_dkron(&self) -> bool {
        self.dkron_status().and_then(|status| status.state.as_ref()).is_some_and(|state| state.running.is_some())
            && !self.has_lost_its_node()
    }

    /// An injected server is normally ready when its dkron is a voter and knows the leader.
    fn is_ready(&self) -> bool {
        self.condition("Ready").is_some_and(|ready| ready.status == "True")
    }

    /// Whether the pod's readiness probe selects the leader, so that a healthy follower is not ready.
    fn is_ready_only_as_leader(&self) -> bool {
        let probe = self.dkron_container().and_then(|container| container.readiness_probe.as_ref()?.http_get.as_ref());
        probe.and_then(|probe| probe.path.as_deref()).is_some_and(path::asks_for_leadership)
    }

    /// When the pod's readiness last changed, or else when the pod was created.
    fn readiness_changed_at(&self) -> Option<Timestamp>;

    /// The reasons why the pod is not running yet, in the order in which Kubernetes must get past them.
    fn obstacles(&self) -> impl Iterator<Item = Obstacle<'_>>;
}

impl PodExt for Pod {
    fn all_containers(&self) -> impl Iterator<Item = &Container> {
        self.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()))
    }

    fn dkron_container(&self) -> Option<&Container> {
        self.spec.as_ref()?.containers.iter().find(|container| variable(container, env::ROLE).is_some())
    }

    fn dkron_status(&self) -> Option<&ContainerStatus> {
        let name = &self.dkron_container()?.name;
        self.status.as_ref()?.container_statuses.iter().flatten().find(|status| status.name == *name)
    }

    fn numbered_name(&self) -> Option<NumberedName<'_>> {
        let (set, ordinal) = self.metadata.name().rsplit_once('-')?;
        Some(NumberedName { set, ordinal: ordinal.parse().ok()? })
    }

    fn ip(&self) -> Option<IpAddr> {
        self.status.as_ref()?.pod_ip.as_ref()?.parse().ok()
    }

    fn phase(&self) -> Option<&str> {
        self.status.as_ref()?.phase.as_deref()
    }

    fn condition(&self, type_: &str) -> Option<&PodCondition> {
        self.status.as_ref()?.conditions.iter().flatten().find(|condition| condition.type_ == type_)
    }

    fn has_lost_its_node(&self) -> bool {
        let has_gates = self.spec.iter().flat_map(|spec| &spec.readiness_gates).any(|gates| !gates.is_empty());
        let were_containers_ready = self.condition("ContainersReady").is_some_and(|it| it.status == "True");
        let disruption = self.condition("DisruptionTarget").and_then(|it| it.reason.as_deref());
        let is_evicted_by_taint = disruption == Some("DeletionByTaintManager");
        // Without readiness gates, a working kubelet reports a pod as ready whenever its containers are.
        let kubelet_would_report_ready = were_containers_ready && !has_gates;
        !self.is_ready() && (is_evicted_by_taint || kubelet_would_report_ready)
    }

    fn readiness_changed_at(&self) -> Option<Timestamp> {
        let changed_at = self.condition("Ready").and_then(|ready| ready.last_transition_time.as_ref());
        Some(changed_at.or(self.metadata.creation_timestamp.as_ref())?.0)
    }

    fn obstacles(&self) -> impl Iterator<Item = Obstacle<'_>> {
        let message = self.condition("PodScheduled").and_then(|scheduled| scheduled.message.as_deref());
        let lists = self.status.iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
        let waits = lists.flatten().flatten().filter_map(|container| {
            let waiting = container.state.as_ref()?.waiting.as_ref()?;
            Some(Obstacle::Waiting { container, reason: waiting.reason.as_ref()?, message: waiting.message.as_deref() })
        });
        message.map(|message| Obstacle::Unscheduled { message }).into_iter().chain(waits)
    }
}

/// The literal value of one of the container's environment variables.
pub fn variable<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    container.env.iter().flatten().find(|variable| variable.name == name)?.value.as_deref()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn container(name: &str, variables: &[[&str; 2]]) -> Value {
        let env: Vec<_> = variables.iter().map(|[name, value]| json!({"name": name, "value": value})).collect();
        json!({"name": name, "env": env})
    }

    #[test]
    fn a_variable_of_the_dkron_container_wins_over_those_of_its_neighbours() {
        let containers = [
            container("neighbour", &[[env::INITIAL_CLUSTER_SIZE, "9"]]),
            container("cron", &[[env::ROLE, "server"], [env::INITIAL_CLUSTER_SIZE, "3"]]),
        ];
        let sidecar = container(injected::SIDECAR_CONTAINER, &[[env::SIDECAR_PORT, "9000"]]);
        let pod: Pod = from_value(json!({"spec": {"containers": containers, "initContainers": [sidecar]}})).unwrap();
        assert_eq!(pod.dkron_container().unwrap().name, "cron");
        assert_eq!(pod.variable(env::INITIAL_CLUSTER_SIZE), Some("3"));
        assert_eq!(pod.custom_port(env::SIDECAR_PORT), Some(9000));
        assert_eq!(pod.custom_port(env::WRAPPER_PORT), None);
    }

    #[test]
    fn the_ordinal_follows_the_last_dash() {
        let named = |name| from_value::<Pod>(json!({"metadata": {"name": name}})).unwrap();
        assert_eq!(named("cron-2-10").numbered_name(), Some(NumberedName { set: "cron-2", ordinal: 10 }));
        assert_eq!(named("cron-2-x7k").numbered_name(), None);
    }
}
