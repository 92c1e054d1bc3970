//! Builds the pods that Kubernetes' controllers would create for a workload.

use serde_json::{Map, Value, json};

use crate::common::names::label;

pub const MAX_PODS: u8 = 99;

/// Returns all pods of a StatefulSet (up to `MAX_PODS`), one pod for any other workload, and none for other kinds.
pub fn pods_for_workload(workload: &Value) -> Vec<Value> {
    let spec = &workload["spec"];
    match (workload["apiVersion"].as_str(), workload["kind"].as_str()) {
        (Some("apps/v1"), Some("StatefulSet")) => {
            let first = spec["ordinals"]["start"].as_u64().unwrap_or(0);
            let replicas = spec["replicas"].as_u64().unwrap_or(1).min(MAX_PODS.into());
            (first..first.saturating_add(replicas)).map(|ordinal| stateful_set_pod(workload, ordinal)).collect()
        }
        // A ReplicaSet owns a Deployment's pods. Its name ends in a hash that is unknown here, so the hash is omitted.
        (Some("apps/v1"), Some("Deployment")) => vec![pod_from_template(workload, &spec["template"], "ReplicaSet")],
        (Some("apps/v1"), Some(kind @ ("DaemonSet" | "ReplicaSet"))) => {
            vec![pod_from_template(workload, &spec["template"], kind)]
        }
        (Some("batch/v1"), Some("Job")) => vec![pod_from_template(workload, &spec["template"], "Job")],
        (Some("batch/v1"), Some("CronJob")) => {
            vec![pod_from_template(workload, &spec["jobTemplate"]["spec"]["template"], "Job")]
        }
        _ => Vec::new(),
    }
}

/// Returns one pod of a workload, or a bare pod itself. A workload that is scaled to 0 counts too, because an
/// autoscaler may start it at any time.
pub fn next_pod(mut object: Value) -> Option<Value> {
    if let Some(replicas) = object.pointer_mut("/spec/replicas") {
        *replicas = 1.into();
    }
    if object["kind"] == "Pod" { Some(object) } else { pods_for_workload(&object).pop() }
}

/// Whether the object creates no more pods, or is covered by the workload that has created it. A CronJob does not
/// cover its unfinished Job, because only the Job shows that it lacks a pod.
pub fn is_finished_or_derived(object: &Value) -> bool {
    let owner = &object["metadata"]["ownerReferences"][0]["kind"];
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    match object["kind"].as_str() {
        Some("Pod") => !owner.is_null(),
        Some("ReplicaSet") => owner == "Deployment" || object["spec"]["replicas"] == 0,
        Some("Job") => conditions.any(|it| it["type"] == "Complete" || it["type"] == "Failed"),
        _ => false,
    }
}

/// Builds a pod with the name, labels, owner, hostname and volume claims that the StatefulSet controller would set.
fn stateful_set_pod(set: &Value, ordinal: u64) -> Value {
    let mut pod = pod_from_template(set, &set["spec"]["template"], "StatefulSet");
    let name = format!("{}-{ordinal}", set["metadata"]["name"].as_str().unwrap_or_default());
    let metadata = &mut pod["metadata"];
    if let Some(metadata) = metadata.as_object_mut() {
        metadata.remove("generateName");
        metadata.shift_insert(0, "name".into(), json!(name));
    }
    metadata["labels"][label::POD_NAME] = json!(name);
    metadata["labels"]["apps.kubernetes.io/pod-index"] = json!(ordinal.to_string());
    pod["spec"]["hostname"] = json!(name);
    if let Some(service) = set["spec"]["serviceName"].as_str().filter(|service| !service.is_empty()) {
        pod["spec"]["subdomain"] = json!(service);
    }
    let claims = set["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten();
    for claim in claims.filter_map(|claim| claim["metadata"]["name"].as_str()) {
        let volume = json!({"name": claim, "persistentVolumeClaim": {"claimName": format!("{claim}-{name}")}});
        match &mut pod["spec"]["volumes"] {
            Value::Array(volumes) => {
                volumes.retain(|volume| volume["name"] != claim);
                volumes.push(volume);
            }
            missing => *missing = json!([volume]),
        }
    }
    pod
}

fn pod_from_template(owner: &Value, template: &Value, owner_kind: &str) -> Value {
    let name = owner["metadata"]["name"].as_str().unwrap_or_default();
    let mut metadata = Map::new();
    metadata.insert("generateName".into(), json!(format!("{name}-")));
    if let Some(namespace) = owner["metadata"].get("namespace") {
        metadata.insert("namespace".into(), namespace.clone());
    }
    for field in ["labels", "annotations"] {
        if let Some(Value::Object(map)) = template["metadata"].get(field) {
            metadata.insert(field.into(), json!(map));
        }
    }
    let api_version = if owner_kind == "Job" { "batch/v1" } else { "apps/v1" };
    let owner_references = json!([{
        "apiVersion": api_version,
        "kind": owner_kind,
        "name": name,
        // The owner's UID is left empty, because only a real API server assigns UIDs.
        "uid": "",
        "controller": true,
        "blockOwnerDeletion": true,
    }]);
    metadata.insert("ownerReferences".into(), owner_references);
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"].as_object()})
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stateful_set_gets_one_pod_per_ordinal() {
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet",
            "metadata": {"name": "d", "namespace": "n"},
            "spec": {
                "replicas": 2, "serviceName": "s", "ordinals": {"start": 5},
                "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": []}},
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}]
            }
        });
        let pods = pods_for_workload(&set);
        assert_eq!(pods.len(), 2);
        let pod = &pods[1];
        assert_eq!(pod["metadata"]["name"], "d-6");
        assert_eq!(pod["metadata"]["namespace"], "n");
        assert_eq!(pod["metadata"]["labels"]["apps.kubernetes.io/pod-index"], "6");
        assert_eq!(pod["metadata"]["ownerReferences"][0]["kind"], "StatefulSet");
        assert_eq!(pod["spec"]["subdomain"], "s");
        assert_eq!(pod["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"], "data-d-6");
    }

    #[test]
    fn other_workloads_get_one_pod_with_a_generated_name() {
        let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": []}});
        let deployment = json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"}, "spec": {"template": template},
        });
        let pods = pods_for_workload(&deployment);
        assert_eq!(pods[0]["metadata"]["generateName"], "d-");
        assert_eq!(pods[0]["metadata"]["ownerReferences"][0]["kind"], "ReplicaSet");
        let cron = json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "c"},
            "spec": {"jobTemplate": {"spec": {"template": template}}}});
        assert_eq!(pods_for_workload(&cron)[0]["metadata"]["ownerReferences"][0]["kind"], "Job");
        assert!(pods_for_workload(&json!({"kind": "Service"})).is_empty());
    }
}
