//! Undoes an opt-in that has not finished, without restarting the pods that it never reached.

use serde_json::{Value, json};

use crate::common::names::label;

/// Returns the pod template of `revision`, a `ControllerRevision`, if it differs from that of the uninjected `set` only in
/// what `uninject` and `kubectl rollout restart` add. Kubernetes replaces no pod of a revision that a set returns to.
pub fn equivalent_template(set: &Value, revision: &Value) -> Option<Value> {
    let essence = |template: &Value| {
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
    (!asks_for_injection && essence(&earlier) == essence(&set["spec"]["template"])).then_some(earlier)
}

/// Warns if a new template would restart the pods of `set` while some of them are missing or not ready.
pub fn restart_warning(set: &Value) -> Option<String> {
    let (ready, replicas) = (set["status"]["readyReplicas"].as_u64()?, set["spec"]["replicas"].as_u64()?);
    (0 < ready && ready < replicas).then(|| {
        format!(
            "only {ready} of {replicas} pods are ready, and Kubernetes restarts those too, which can cost the quorum; to \
             choose the order, set updateStrategy to OnDelete, replace the broken pods first, and delete each healthy one \
             only when `dkron raft list-peers` shows all servers"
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
            restart_warning(&json!({"spec": {"replicas": 3}, "status": {"readyReplicas": ready}})).is_some()
        };
        assert_eq!([0, 2, 3].map(warns), [false, true, false]);
    }
}
