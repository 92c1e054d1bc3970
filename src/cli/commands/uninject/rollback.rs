//! Undoes an opt-in that has not finished, without restarting the pods that it never reached.
//!
//! Those pods still have the StatefulSet's previous template. If `uninject` puts back exactly that template, Kubernetes
//! sees them as up to date.

use serde_json::{Value, json};

use crate::common::names::label;

/// Returns the pod template of `revision`, a `ControllerRevision`, if it differs from that of the uninjected `set` only
/// in what `uninject` and `kubectl rollout restart` add.
pub fn equivalent_template(set: &Value, revision: &Value) -> Option<Value> {
    let without_additions = |template: &Value| {
        let metadata = json!({
            "creationTimestamp": null,
            "labels": {label::INJECT: null, label::SERVER_OF: null},
            "annotations": {"kubectl.kubernetes.io/restartedAt": null},
        });
        let mut template = template.clone();
        json_patch::merge(&mut template, &json!({"metadata": metadata}));
        template
    };
    let mut earlier = revision["data"]["spec"]["template"].clone();
    earlier.as_object_mut()?.remove("$patch");
    let asks_for_injection = earlier["metadata"]["labels"][label::INJECT] == "true";
    (!asks_for_injection && without_additions(&earlier) == without_additions(&set["spec"]["template"]))
        .then_some(earlier)
}

/// The number of pods that do not have the current template.
pub fn count_outdated_pods(set: &Value) -> u64 {
    let count = |field| set["status"][field].as_u64().unwrap_or(0);
    count("replicas").saturating_sub(count("updatedReplicas"))
}

/// Warns if ready pods of `set` would restart while others are missing or not ready. A rollback spares the outdated
/// pods.
pub fn restart_warning(set: &Value, is_rollback: bool) -> Option<String> {
    let spared = if is_rollback { count_outdated_pods(set) } else { 0 };
    let (ready, replicas) = (set["status"]["readyReplicas"].as_u64()?, set["spec"]["replicas"].as_u64()?);
    (spared < ready && ready < replicas).then(|| {
        format!(
            "only {ready} of {replicas} pods are ready, and Kubernetes restarts ready ones too, which can cost the \
             quorum; to choose the order, set updateStrategy to OnDelete, replace the broken pods first, and delete \
             each healthy one only when `dkron raft list-peers` shows all servers"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_only_to_a_template_without_other_changes() {
        let earlier =
            json!({"metadata": {"labels": {"app": "dkron"}}, "spec": {"containers": [{"image": "dkron:4.0"}]}});
        let mut revision = json!({"data": {"spec": {"template": earlier}}});
        revision["data"]["spec"]["template"]["$patch"] = "replace".into();
        let mut set = json!({"spec": {"template": earlier}});
        set["spec"]["template"]["metadata"]["labels"][label::INJECT] = "false".into();
        set["spec"]["template"]["metadata"]["annotations"] = json!({"kubectl.kubernetes.io/restartedAt": "now"});
        assert_eq!(equivalent_template(&set, &revision), Some(earlier));
        set["spec"]["template"]["spec"]["containers"][0]["image"] = "dkron:4.1".into();
        assert_eq!(equivalent_template(&set, &revision), None);
    }

    #[test]
    fn warns_only_if_some_pods_are_ready_and_others_are_not() {
        let warns = |ready: u32| {
            restart_warning(&json!({"spec": {"replicas": 3}, "status": {"readyReplicas": ready}}), false).is_some()
        };
        assert_eq!([0, 2, 3].map(warns), [false, true, false]);
    }

    #[test]
    fn a_rollback_warns_only_if_the_opt_in_has_got_past_its_first_pod() {
        let warns = |updated: u32| {
            let status = json!({"replicas": 3, "readyReplicas": 2, "updatedReplicas": updated});
            restart_warning(&json!({"spec": {"replicas": 3}, "status": status}), true).is_some()
        };
        assert_eq!([1, 2].map(warns), [false, true]);
    }
}
