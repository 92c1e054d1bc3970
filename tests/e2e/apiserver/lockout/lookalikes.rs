//! Requests for pods and StatefulSets in an opted-in namespace that resemble dkron, but do not run it.

use dkron_ha::common::names::label::{INJECT, INJECTED, SERVER_OF};
use serde_json::{Value, json};

use super::fixture::OPTED_IN;
use super::requests::{collection_path, container, create, merge_patch, pod, replace, stateful_set, strategic_patch};
use super::{ApiRequest, Fixture};

/// Images that are not dkron.
const IMAGES: [&str; 26] = [
    "nginx",
    "registry.example/web:1",
    "dkron/dashboard:4",
    "dkron-exporter",
    "registry.example/dkron-exporter:1",
    "dkron-ha:0.1.0",
    "registry.example/team/dkron-ha@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef",
    "dkron-proxy:1",
    "dkron-pro-ui:2",
    "dkron-professional",
    "dkronpro:4",
    "mydkron:4",
    "my-dkron:4",
    "my_dkron",
    "dkrons",
    "dkron_exporter:1",
    "dkron2/app",
    "dkron.example/web",
    "dkron.example:5000/web:1",
    "dkron:5000/web",
    "dkron/web:dkron",
    "registry.example/web:dkron",
    "registry.example/dkron/dkron/app:1",
    "dkron.io/agent",
    "DKRON/DKRON:4",
    "registry.example/dkron-pro/agent",
];

/// Pairs of `command` and `args` that do not run `dkron agent`.
const COMMANDS: [(&[&str], &[&str]); 24] = [
    (&[], &[]),
    (&[], &["serve"]),
    (&[], &["agent"]),
    (&[], &["agent", "--server"]),
    (&["agent"], &["dkron"]),
    (&["dkron"], &[]),
    (&["dkron", "--help"], &[]),
    (&["dkron"], &["raft", "list-peers"]),
    (&["dkron", "agents"], &[]),
    (&["dkron", "reagent"], &[]),
    (&["mydkron", "agent"], &[]),
    (&["dkron-exporter"], &["--of=dkron", "agent"]),
    (&["dkron.sh", "agent"], &[]),
    (&["/opt/dkron/bin/run", "agent"], &[]),
    (&["/opt/dkron-2/dkron-2", "agent"], &[]),
    (&["DKRON", "AGENT"], &[]),
    (&["web", "--jobs=http://dkron:8080/v1/agent"], &[]),
    (&["sh", "-c"], &["dkron leave; echo agent"]),
    (&["sh", "-c"], &["dkron version && start-agent"]),
    (&["sh", "-c"], &["dkron version | agent"]),
    (&["sh", "-c"], &["dkron\nagent"]),
    (&["sh", "-c"], &["test -d /etc/dkron&agent"]),
    (&["sh", "-c"], &["curl -s http://dkron:8080/v1/jobs; agent"]),
    (&["consul", "agent", "-node=dkron"], &[]),
];

pub fn images_and_commands(_: &Fixture) -> Vec<ApiRequest> {
    let pods = collection_path("v1", OPTED_IN, "pods");
    let mut requests = Vec::new();
    for image in IMAGES {
        for (command, args) in COMMANDS {
            requests.push(create(&pods, pod("dkron-20", &container(image, command, args))));
        }
        // The webhook's match conditions send a pod with a very long shell script to the webhook if the script contains
        // both "dkron" and "agent". Each script here contains only one of the two words, so its pod must not be sent.
        for keyword in ["dkron", "agent"] {
            let long_script = format!("{} {keyword}", "x".repeat(20_000));
            requests.push(create(&pods, pod("dkron-20", &container(image, &["sh", "-c", &long_script], &[]))));
        }
    }
    requests
}

/// Pods that mention dkron anywhere but in the image or the command of a regular container.
pub fn other_fields(_: &Fixture) -> Vec<ApiRequest> {
    let init_container = || {
        let mut init = super::dkron::server();
        init["name"] = "before".into();
        init
    };
    let mut native_sidecar = init_container();
    native_sidecar["restartPolicy"] = "Always".into();
    let fields: [(&str, Value); 24] = [
        ("/metadata/name", json!("dkron")),
        ("/metadata/labels", json!({"app": "dkron", "app.kubernetes.io/name": "dkron"})),
        ("/metadata/labels", json!({INJECT: ""})),
        ("/metadata/labels", json!({INJECT: "yes"})),
        ("/metadata/labels", json!({INJECT: "True"})),
        ("/metadata/labels", json!({INJECTED: "true"})),
        ("/metadata/labels", json!({INJECTED: "true", SERVER_OF: "dkron"})),
        ("/metadata/annotations", json!({"dkron-ha.io/role": "server", "dkron-ha.io/container": "main"})),
        ("/metadata/annotations", json!({"dkron-ha.io/status": "{}"})),
        ("/metadata/finalizers", json!(["example.com/dkron-agent"])),
        ("/spec/containers/0/name", json!("dkron")),
        (
            "/spec/containers/0/env",
            json!([{"name": "DKRON_SERVER", "value": "true"}, {"name": "RUN", "value": "dkron agent"}]),
        ),
        ("/spec/containers/0/ports", json!([{"name": "dkron", "containerPort": 8080}, {"containerPort": 8946}])),
        ("/spec/containers/0/workingDir", json!("/opt/local/dkron")),
        ("/spec/containers/0/lifecycle", json!({"preStop": {"exec": {"command": ["dkron", "agent"]}}})),
        ("/spec/containers/0/livenessProbe", json!({"exec": {"command": ["pgrep", "-f", "dkron agent"]}})),
        ("/spec/initContainers", json!([init_container()])),
        ("/spec/initContainers", json!([native_sidecar])),
        (
            "/spec/volumes",
            json!([{"name": "dkron", "emptyDir": {}}, {"name": "dkron-ha", "configMap": {"name": "dkron"}}]),
        ),
        ("/spec/hostname", json!("dkron-0")),
        ("/spec/subdomain", json!("dkron")),
        ("/spec/schedulerName", json!("dkron")),
        ("/spec/terminationGracePeriodSeconds", json!(300)),
        ("/spec/nodeSelector", json!({"dkron": "agent"})),
    ];
    let mut requests = Vec::new();
    for image in ["registry.example/web:1", "dkron-exporter", "dkron-ha:0.1.0"] {
        for (pointer, value) in &fields {
            let mut changed = pod("front-0", &container(image, &[], &["serve"]));
            set_at_pointer(&mut changed, pointer, value.clone());
            requests.push(create(&collection_path("v1", OPTED_IN, "pods"), changed));
        }
    }
    requests
}

/// Sets the value at a JSON pointer, creating missing object keys. A numeric segment indexes an array.
fn set_at_pointer(object: &mut Value, pointer: &str, value: Value) {
    let mut target = object;
    for segment in pointer.trim_start_matches('/').split('/') {
        target = match segment.parse::<usize>() {
            Ok(index) => &mut target[index],
            Err(_) => &mut target[segment],
        };
    }
    *target = value;
}

/// New StatefulSets that do not run dkron, and updates to the existing one named `web`.
pub fn stateful_sets(_: &Fixture) -> Vec<ApiRequest> {
    let sets = collection_path("apps/v1", OPTED_IN, "statefulsets");
    let web = format!("{sets}/web");
    let mut requests: Vec<ApiRequest> = IMAGES
        .iter()
        .map(|image| create(&sets, stateful_set("dkron-new", &container(image, &[], &["agent"]))))
        .collect();
    let commands = COMMANDS.iter().map(|(command, args)| container("registry.example/web:1", command, args));
    requests.extend(commands.map(|container| create(&sets, stateful_set("dkron-new", &container))));
    requests.extend(super::existing::spec_patches(&web));
    for image in IMAGES {
        requests.push(strategic_patch(
            &web,
            json!({"spec": {"template": {"spec": {"containers": [{"name": "main", "image": image}]}}}}),
        ));
    }
    requests.push(replace(&web, stateful_set("web", &container("registry.example/web:3", &[], &["agent"]))));
    requests.push(merge_patch(&web, json!({"metadata": {"labels": {INJECTED: "true"}}, "spec": {"replicas": 2}})));
    requests
}
