//! Requests for workload resources such as Deployments and Jobs, and for the pods that their controllers create.

use dkron_ha::common::names::label::{INJECTED, SERVER_OF};
use serde_json::{Value, json};

use super::fixture::{INJECTED_SET, OPTED_IN, UNINJECTED_SET};
use super::requests::{collection_path, container, create, pod, pod_spec, template};
use super::{ApiRequest, Fixture};

/// Requests for workloads other than StatefulSets, such as Deployments, whose pod templates run dkron. The API server
/// sends only their pods to the webhook, never the workloads themselves.
pub fn workloads(_: &Fixture) -> Vec<ApiRequest> {
    let containers = [
        super::dkron::server(),
        container("dkron/dkron:4.0.9", &[], &["agent"]),
        container("registry.example/dkron-pro:4", &["dkron", "agent"], &["--server"]),
        container("registry.example/app:1", &["/bin/sh", "-c"], &["exec dkron agent"]),
    ];
    containers.iter().flat_map(create_each_kind).collect()
}

fn create_each_kind(container: &Value) -> [ApiRequest; 8] {
    let selector = json!({"matchLabels": {"app": "main"}});
    let apps_spec = json!({"selector": selector, "template": template("main", container)});
    let mut job_pod_spec = pod_spec(container);
    job_pod_spec["restartPolicy"] = "Never".into();
    let job_spec = json!({"template": {"spec": job_pod_spec}});
    let create_workload = |api: &str, plural: &str, kind: &str, spec: Value| {
        let object = json!({"apiVersion": api, "kind": kind, "metadata": {"name": "dkron"}, "spec": spec});
        create(&collection_path(api, OPTED_IN, plural), object)
    };
    let controller_spec = json!({"selector": {"app": "main"}, "template": template("main", container)});
    let pod_template = json!({
        "apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "dkron"},
        "template": template("main", container),
    });
    let revision = json!({
        "apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": "dkron"},
        "data": pod_template, "revision": 7,
    });
    [
        create_workload("apps/v1", "deployments", "Deployment", apps_spec.clone()),
        create_workload("apps/v1", "replicasets", "ReplicaSet", apps_spec.clone()),
        create_workload("apps/v1", "daemonsets", "DaemonSet", apps_spec),
        create_workload("batch/v1", "jobs", "Job", job_spec.clone()),
        create_workload(
            "batch/v1",
            "cronjobs",
            "CronJob",
            json!({"schedule": "* * * * *", "jobTemplate": {"spec": job_spec}}),
        ),
        create_workload("v1", "replicationcontrollers", "ReplicationController", controller_spec),
        create(&collection_path("v1", OPTED_IN, "podtemplates"), pod_template),
        create(&collection_path("apps/v1", OPTED_IN, "controllerrevisions"), revision),
    ]
}

/// Requests that create dkron pods with each kind of owner. The webhook would leave the pods of an uninjected
/// StatefulSet unchanged, but the API server cannot know that, and must call the webhook for those pods too.
pub fn owned_pods(_: &Fixture) -> Vec<ApiRequest> {
    let owners = [
        ("apps/v1", "StatefulSet", INJECTED_SET),
        ("apps/v1", "StatefulSet", UNINJECTED_SET),
        ("apps/v1", "ReplicaSet", "agents-5d9c"),
        ("apps/v1", "DaemonSet", "agents"),
        ("batch/v1", "Job", "once"),
        ("v1", "ReplicationController", "agents"),
        ("lookalike.example/v1", "StatefulSet", "dkron"),
    ];
    let mut requests = Vec::new();
    for (api, kind, name) in owners {
        let owner = json!({
            "apiVersion": api, "kind": kind, "name": name, "controller": true,
            "uid": "00000000-0000-4000-8000-000000000000",
        });
        for image in super::dkron::images() {
            let mut pod = pod(&format!("{name}-9"), &container(&image, &[], &["agent"]));
            pod["metadata"]["ownerReferences"] = json!([owner]);
            if name == INJECTED_SET {
                pod["metadata"]["labels"] = json!({INJECTED: "true", SERVER_OF: INJECTED_SET});
            }
            requests.push(create(&collection_path("v1", OPTED_IN, "pods"), pod));
        }
    }
    requests
}
