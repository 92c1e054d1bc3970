//! Finds out which StatefulSets are injected, and why the others are not. Does no I/O.
//!
//! The webhook changes only the pods, so a StatefulSet does not show that itself.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use crate::common::config::options::{Options, Role};
use crate::common::k8s::metadata::MetadataExt;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::label;
use crate::injection::{Decision, Engine, Kind, KnownSet};

/// If the StatefulSet's pods are injected, labels this copy of it `dkron-ha.io/injected`, and gives its template the labels
/// of a server, as 0.8.0 stored them. The rest of the controller and the CLI then need not tell the two apart.
///
/// `pods` must include one of the StatefulSet's injected pods, if it has any.
pub fn mark(set: &mut StatefulSet, pods: &[Pod], is_opted_in: bool, defaults: &Options) {
    let name = set.name_any();
    let has_opted_out = set.metadata.has_opted_out() || set.template_metadata().is_some_and(MetadataExt::has_opted_out);
    if has_opted_out || set.metadata.is_injected() {
        return;
    }
    let injected_pod = pods.iter().find(|pod| is_injected_member(pod, &name));
    let role = match injected_pod {
        Some(pod) => Some(if pod.metadata.server_of().is_some() { Role::Server } else { Role::Agent }),
        None if is_opted_in && !awaits_restart(set, pods) => KnownSet::of(set, defaults).role,
        None => None,
    };
    let (Some(role), Some(spec)) = (role, &mut set.spec) else { return };
    if role == Role::Server {
        let labels = spec.template.metadata.get_or_insert_default().labels.get_or_insert_default();
        labels.extend([label::CLUSTER, label::SERVER_OF].map(|key| (key.to_owned(), name.clone())));
    }
    set.labels_mut().insert(label::INJECTED.into(), "true".into());
}

/// Whether a StatefulSet runs pods from before the opt-in, and no rollout is replacing them. `pods` are the injected ones.
pub fn awaits_restart(set: &StatefulSet, pods: &[Pod]) -> bool {
    let injected = pods.iter().filter(|pod| is_injected_member(pod, set.metadata.name())).count();
    set.status.as_ref().is_some_and(|status| {
        usize::try_from(status.ready_replicas.unwrap_or(0)).is_ok_and(|ready| ready > injected)
            && status.updated_replicas >= Some(status.replicas)
    })
}

/// Whether a StatefulSet has more pods than injected ones, ready or not. `pods` are the injected ones.
pub fn has_plain_pods(set: &StatefulSet, pods: &[Pod]) -> bool {
    let injected = pods.iter().filter(|pod| is_injected_member(pod, set.metadata.name())).count();
    set.status.as_ref().is_some_and(|status| usize::try_from(status.replicas).is_ok_and(|all| all > injected))
}

fn is_injected_member(pod: &Pod, set: &str) -> bool {
    pod.metadata.is_injected() && pod.metadata.owning_set() == Some(set)
}

/// Returns an explanation for the user, based on what the webhook would do if the StatefulSet were created now.
///
/// Returns `None` if the webhook would skip it without a warning, for example because it does not run dkron.
pub fn explain_uninjected(engine: &Engine, namespace: &str, set: &StatefulSet) -> Option<String> {
    let restart = format!(
        "it has pods from before the namespace was opted in; to inject them, run dkron-ha opt-in -n {namespace} {}",
        set.name_any()
    );
    if set.metadata.is_injected() {
        return Some(restart);
    }
    let verdict = engine.decide_creation(Kind::StatefulSet, namespace, &serde_json::to_string(set).ok()?)?;
    match verdict.decision {
        Decision::Skip(_) => verdict.warnings.first().map(ToString::to_string),
        Decision::Reject(rejection) => {
            Some(format!("created before the namespace was opted in, and would be rejected now: {rejection}"))
        }
        Decision::Patch(_) | Decision::Retry => Some(restart),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::common::config::settings::Settings;
    use crate::injection::NoClusters;

    fn explain(image: &str, args: &Value, labels: &Value) -> Option<String> {
        let template = json!({
            "metadata": { "labels": labels },
            "spec": { "containers": [{ "name": "c", "image": image, "args": args }] },
        });
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "dkron" },
            "spec": { "serviceName": "dkron", "selector": {}, "template": template },
        });
        let engine = Engine::new(Settings::default(), Box::new(NoClusters));
        explain_uninjected(&engine, "billing", &serde_json::from_value(set).unwrap())
    }

    #[test]
    fn explains_uninjected_dkron_sets_and_ignores_other_sets() {
        let server_args = json!(["agent", "--server"]);
        let dkron = |args: &Value, labels: &Value| explain("dkron/dkron:4.1.2", args, labels);
        assert!(dkron(&server_args, &json!({})).unwrap().contains("run dkron-ha opt-in"));
        assert!(dkron(&json!(["agent", "-server"]), &json!({})).unwrap().starts_with("DKHA-122"));
        let join_args = json!(["agent", "--server", "--retry-join=192.0.2.9"]);
        assert!(dkron(&join_args, &json!({})).unwrap().starts_with("DKHA-119"));
        assert!(dkron(&server_args, &json!({ "dkron-ha.io/inject": "no" })).unwrap().contains("DKHA-014"));
        assert_eq!(dkron(&server_args, &json!({ "dkron-ha.io/inject": "false" })), None);
        assert_eq!(explain("postgres:17", &server_args, &json!({})), None);
    }
}
