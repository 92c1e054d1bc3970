//! A StatefulSet and its server pods, for the tests of the controller.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::jiff::Timestamp;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::common::names::{annotation, label};

/// The current time in these tests, in seconds since the Unix epoch.
pub const NOW: i64 = 1_800_000_000;

pub fn from_json<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).expect("a valid Kubernetes object")
}

pub fn timestamp(seconds: i64) -> Timestamp {
    Timestamp::from_second(seconds).expect("a valid timestamp")
}

pub fn seconds_ago(seconds: i64) -> String {
    timestamp(NOW - seconds).to_string()
}

pub fn server_spec() -> Value {
    json!({ "containers": [{ "name": "dkron", "image": "dkron/dkron:4.2.1", "args": ["agent", "--server"] }] })
}

/// The leader-last StatefulSet `dkron`, whose target revision is `new`.
pub fn stateful_set(replicas: i32) -> StatefulSet {
    let template = json!({
        "metadata": {
            "labels": { (label::SERVER_OF): "dkron" },
            "annotations": { (annotation::ROLLOUT): "leader-last" },
        },
    });
    from_json(json!({
        "metadata": { "name": "dkron", "namespace": "billing", "uid": "u-1", "generation": 2 },
        "spec": {
            "replicas": replicas, "podManagementPolicy": "Parallel", "selector": {}, "template": template,
            "updateStrategy": { "type": "OnDelete" },
        },
        "status": { "replicas": replicas, "observedGeneration": 2, "updateRevision": "new" },
    }))
}

/// A running follower that has been ready for an hour.
pub fn server(ordinal: u32, revision: &str) -> Value {
    let owner =
        json!({ "apiVersion": "apps/v1", "kind": "StatefulSet", "name": "dkron", "uid": "u-1", "controller": true });
    json!({
        "metadata": {
            "name": format!("dkron-{ordinal}"), "uid": format!("p-{ordinal}"), "resourceVersion": "7",
            "creationTimestamp": seconds_ago(9000), "ownerReferences": [owner],
            "labels": { "controller-revision-hash": revision, (label::INJECTED): "true", (label::LEADER): "false" },
            "annotations": { (annotation::FORMED): "true" },
        },
        "spec": { "containers": [{ "name": "dkron", "env": [{ "name": "DKRON_HA_STORAGE", "value": "persistent" }] }] },
        "status": {
            "conditions": [{ "type": "Ready", "status": "True", "lastTransitionTime": seconds_ago(3600) }],
            "containerStatuses": [{
                "name": "dkron", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                "state": { "running": {} },
            }],
        },
    })
}

pub fn leader(ordinal: u32, revision: &str) -> Value {
    let mut pod = server(ordinal, revision);
    pod["metadata"]["labels"][label::LEADER] = "true".into();
    pod
}

pub fn ready_for(mut pod: Value, seconds: i64) -> Value {
    pod["status"]["conditions"][0]["lastTransitionTime"] = seconds_ago(seconds).into();
    pod
}

pub fn unready_for(pod: Value, seconds: i64) -> Value {
    let mut pod = ready_for(pod, seconds);
    pod["status"]["conditions"][0]["status"] = "False".into();
    pod
}
