//! What the webhook's Deployment and pods show about the wrapper that new pods get. Does no I/O.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Container, EnvVar, Pod};
use serde::Serialize;

use crate::common::config::options::{RolloutMode, env_var_name};
use crate::common::k8s::pod::PodExt as _;

#[derive(Debug)]
pub struct Webhook {
    /// The image that the Deployment's newest replicas inject. `None` if it may come from a ConfigMap or Secret.
    pub image: Option<String>,
    pub state: WebhookState,
    /// The rollout mode of StatefulSets that have no annotation for it.
    pub default_rollout: Option<RolloutMode>,
    pub runs_controller: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum WebhookState {
    Ready,
    /// Replicas of an earlier revision still exist, and may inject another image.
    RollingOut,
    /// No replica is ready, so a deleted dkron pod cannot be created again.
    Unavailable,
}

impl Webhook {
    pub fn new(deployment: &Deployment, pods: &[Pod]) -> Self {
        let container = &webhook_container(deployment).cloned().unwrap_or_default();
        let status = deployment.status.clone().unwrap_or_default();
        let is_updating = status.observed_generation.unwrap_or(0) < deployment.metadata.generation.unwrap_or(0)
            || status.updated_replicas.unwrap_or(0) < status.replicas.unwrap_or(0);
        // The Deployment does not count terminating replicas, but they keep serving for about a minute and a half.
        let running = pods.iter().filter(|pod| pod.is_running());
        let images: BTreeSet<_> = running.map(|pod| injected_image(pod.all_containers().next()?)).collect();
        let state = match status.ready_replicas.unwrap_or(0) {
            0 => WebhookState::Unavailable,
            _ if is_updating || images.len() > 1 => WebhookState::RollingOut,
            _ => WebhookState::Ready,
        };
        let is_leader_last = option_value(container, "rollout") == Some(RolloutMode::LeaderLast.text());
        Self {
            image: injected_image(container).map(str::to_owned),
            state,
            default_rollout: is_leader_last.then_some(RolloutMode::LeaderLast),
            runs_controller: option_value(container, "controller") != Some("never"),
        }
    }
}

pub fn webhook_container(deployment: &Deployment) -> Option<&Container> {
    deployment.spec.as_ref()?.template.spec.as_ref()?.containers.first()
}

/// Returns the image that the webhook in `container` injects. Without `--image`, that is the default that was compiled
/// into the webhook. The installation methods only omit the flag if the webhook runs that same image.
fn injected_image(container: &Container) -> Option<&str> {
    let has_hidden_variables = container.env_from.iter().flatten().next().is_some()
        || option_variable(container, "image").is_some_and(|variable| variable.value_from.is_some());
    option_value(container, "image").or(container.image.as_deref().filter(|_| !has_hidden_variables))
}

/// Returns the value of a flag of `dkron-ha serve`, or of its variable.
pub fn option_value<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    flag_value(container, name).or_else(|| option_variable(container, name)?.value.as_deref())
}

fn option_variable<'a>(container: &'a Container, name: &str) -> Option<&'a EnvVar> {
    let variable_name = env_var_name(name);
    container.env.iter().flatten().find(|variable| variable.name == variable_name)
}

/// Returns the value of `--name=value` or `--name value`.
fn flag_value<'a>(container: &'a Container, name: &str) -> Option<&'a str> {
    let flag = format!("--{name}");
    let mut arguments = container.command.iter().chain(&container.args).flatten().map(String::as_str);
    let found = arguments.find(|argument| argument.split('=').next() == Some(&flag))?;
    found.split_once('=').map(|(_, value)| value).or_else(|| arguments.next())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn webhook(deployment: Value, pods: &[Value]) -> Webhook {
        Webhook::new(&from_value(deployment).unwrap(), &from_value::<Vec<_>>(json!(pods)).unwrap())
    }

    fn deployment(container: &Value) -> Value {
        json!({
            "metadata": {"generation": 2},
            "spec": {"template": {"spec": {"containers": [container]}}},
            "status": {"observedGeneration": 2, "replicas": 2, "updatedReplicas": 2, "readyReplicas": 2},
        })
    }

    #[test]
    fn the_image_comes_from_the_flag_or_the_variable_or_the_container() {
        let variable = json!([{"name": "DKRON_HA_IMAGE", "value": "variable"}]);
        let cases = [
            (json!({"args": ["serve", "--image-pull-policy=Always"]}), Some("own")),
            (json!({"args": ["serve", "--image=flag"], "env": variable}), Some("flag")),
            (json!({"args": ["serve", "--image", "flag"], "envFrom": [{}]}), Some("flag")),
            (json!({"env": variable}), Some("variable")),
            (json!({"env": [{"name": "DKRON_HA_IMAGE", "valueFrom": {}}]}), None),
            (json!({"envFrom": [{}]}), None),
        ];
        for (mut container, expected) in cases {
            container["image"] = json!("own");
            assert_eq!(webhook(deployment(&container), &[]).image.as_deref(), expected, "{container}");
        }
    }

    #[test]
    fn reads_the_flags_that_decide_who_replaces_pods() {
        let variable = json!({"name": "DKRON_HA_CONTROLLER", "value": "never"});
        for container in [
            json!({"args": ["--rollout=leader-last", "--controller=never"]}),
            json!({"args": ["--rollout=leader-last"], "env": [variable]}),
        ] {
            let webhook = webhook(deployment(&container), &[]);
            assert_eq!((webhook.default_rollout, webhook.runs_controller), (Some(RolloutMode::LeaderLast), false));
        }
    }

    #[test]
    fn an_upgrade_lasts_until_the_last_old_replica_has_exited() {
        let pod = |image, phase| json!({"spec": {"containers": [{"image": image}]}, "status": {"phase": phase}});
        let cases = [
            (json!({}), pod("new", "Running"), WebhookState::Ready),
            (json!({}), pod("old", "Failed"), WebhookState::Ready),
            (json!({}), pod("old", "Running"), WebhookState::RollingOut),
            (json!({"observedGeneration": 1}), pod("new", "Running"), WebhookState::RollingOut),
            (json!({"replicas": 3}), pod("new", "Running"), WebhookState::RollingOut),
            (json!({"readyReplicas": null}), pod("new", "Running"), WebhookState::Unavailable),
        ];
        for (status, second_pod, expected) in cases {
            let mut deployment = deployment(&json!({"image": "new"}));
            json_patch::merge(&mut deployment["status"], &status);
            let pods = [pod("new", "Running"), second_pod];
            assert_eq!(webhook(deployment, &pods).state, expected, "{status} {pods:?}");
        }
    }
}
