//! Requests for pods and StatefulSets that the webhook configuration recognises as dkron, by image, command or label.

use dkron_ha::common::names::label::{INJECT, INJECTED, SERVER_OF};
use serde_json::{Value, json};

use super::fixture::{INJECTION_DISABLED, OPTED_IN, OPTED_OUT, UNLABELLED};
use super::requests::{collection_path, container, create, create_pod_and_set, merge_patch, pod, stateful_set};
use super::{ApiRequest, Fixture};

const DIGEST: &str = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// References to dkron images, with various registries, mirrors, tags and digests.
pub fn images() -> Vec<String> {
    let names = [
        "dkron",
        "dkron:4",
        "dkron/dkron",
        "dkron/dkron:4.0.9",
        "docker.io/dkron/dkron:v4.0.0-beta6-light",
        "registry.example:5000/dkron/dkron:v4",
        "localhost/dkron",
        "a.example/b/c/d/dkron:latest",
        "dkron-pro",
        "registry.example/distribworks/dkron-pro:4.0.0-beta5",
    ];
    let digests = ["dkron/dkron", "registry.example/mirror/dkron:4.0.9", "dkron-pro"];
    let digests = digests.iter().map(|name| format!("{name}@{DIGEST}"));
    names.iter().map(|name| (*name).to_owned()).chain(digests).collect()
}

/// Pairs of `command` and `args` that run `dkron agent`, whatever the image is.
pub const COMMANDS: [(&[&str], &[&str]); 16] = [
    (&[], &["dkron", "agent", "--server"]),
    (&["dkron"], &["agent"]),
    (&["dkron", "agent", "--server"], &[]),
    (&["./dkron", "agent"], &["--server"]),
    (&["/usr/local/bin/dkron"], &["agent", "--server", "--data-dir=/dkron.data"]),
    (&["/usr/local/bin/dkron"], &["--config", "/etc/dkron.yml", "agent"]),
    (&["tini", "--", "/opt/local/dkron/dkron", "agent"], &["--server"]),
    (&["gosu", "nobody", "dkron"], &["agent"]),
    (&["env", "A=b", "dkron", "agent"], &[]),
    (&["/vault/vault-env"], &["dkron", "agent", "--server"]),
    (&["/bin/sh", "-c"], &["exec dkron agent --server"]),
    (&["/bin/sh", "-c", "sleep 5; /opt/local/dkron/dkron agent --server;"], &[]),
    (&["sh", "-c"], &["\"dkron\" agent --server"]),
    (&["sh", "-c"], &["(dkron agent) | tee log"]),
    (&["bash", "-ec"], &["if true; then\n  ./dkron \\\n agent --server\nfi"]),
    (&["sh", "-c"], &["dkron agent&wait"]),
];

/// Pairs of `command` and `args` for a dkron image. The API server calls the webhook for a pod with such an image,
/// whichever command the pod runs.
const ANY_COMMANDS: [(&[&str], &[&str]); 6] = [
    (&[], &[]),
    (&[], &["agent"]),
    (&[], &["agent", "--server", "--bootstrap-expect=3"]),
    (&["/start.sh"], &[]),
    (&["dkron", "raft", "list-peers"], &[]),
    (&["sleep"], &["infinity"]),
];

/// The container of a typical dkron server.
pub fn server() -> Value {
    container("dkron/dkron:4.0.9", &[], &["agent", "--server"])
}

pub fn by_image(_: &Fixture) -> Vec<ApiRequest> {
    let pods = collection_path("v1", OPTED_IN, "pods");
    let requests_for_image = |image: &String| {
        ANY_COMMANDS.map(|(command, args)| create(&pods, pod("dkron-20", &container(image, command, args))))
    };
    images().iter().flat_map(requests_for_image).collect()
}

pub fn by_command(_: &Fixture) -> Vec<ApiRequest> {
    let pods = collection_path("v1", OPTED_IN, "pods");
    let mut requests = Vec::new();
    for image in ["registry.example/scheduler:1", "debian", "registry.example/dkron-base:1"] {
        for (command, args) in COMMANDS {
            requests.push(create(&pods, pod("scheduler-0", &container(image, command, args))));
        }
        // The webhook's match conditions do not parse a shell script as long as this one. They send the pod to the
        // webhook if the script merely contains both "dkron" and "agent", because a needless webhook call is better
        // than a dkron server that is not injected.
        let long_script = format!("{}; dkron --flag agent", "x".repeat(20_000));
        requests.push(create(&pods, pod("scheduler-0", &container(image, &["sh", "-c", &long_script], &[]))));
    }
    // dkron does not have to be the first container.
    let mut two_containers = pod("web-0", &container("registry.example/web:1", &[], &["serve"]));
    let mut dkron_container = server();
    dkron_container["name"] = "second".into();
    two_containers["spec"]["containers"].as_array_mut().into_iter().for_each(|list| list.push(dkron_container.clone()));
    requests.push(create(&pods, two_containers));
    // Add a pod that has a `generateName` instead of a name.
    let mut generated = pod("", &server());
    generated["metadata"] = json!({"generateName": "dkron-"});
    requests.push(create(&pods, generated));
    requests
}

/// Requests that create objects which ask for injection with a label on the pod, on the StatefulSet or on its pod
/// template.
pub fn by_label(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for image in ["registry.example/web:1", "registry.example/scheduler:2", "dkron-ha:0.1.0", "dkron/dkron:4.0.9"] {
        let mut labelled_pod = pod("asked-0", &container(image, &[], &["serve"]));
        labelled_pod["metadata"]["labels"] = json!({INJECT: "true"});
        requests.push(create(&collection_path("v1", OPTED_IN, "pods"), labelled_pod));
        let mut labelled_set = stateful_set("asked", &container(image, &[], &["serve"]));
        labelled_set["metadata"]["labels"] = json!({INJECT: "true"});
        requests.push(create(&collection_path("apps/v1", OPTED_IN, "statefulsets"), labelled_set));
        let mut labelled_template = stateful_set("asked", &container(image, &[], &["serve"]));
        labelled_template["spec"]["template"]["metadata"]["labels"][INJECT] = "true".into();
        requests.push(create(&collection_path("apps/v1", OPTED_IN, "statefulsets"), labelled_template));
    }
    requests
}

pub fn new_sets(_: &Fixture) -> Vec<ApiRequest> {
    let sets = collection_path("apps/v1", OPTED_IN, "statefulsets");
    let by_image = images().into_iter().map(|image| container(&image, &[], &["agent", "--server"]));
    let by_command =
        COMMANDS.into_iter().map(|(command, args)| container("registry.example/scheduler:1", command, args));
    let containers = by_image.chain(by_command);
    containers.map(|container| create(&sets, stateful_set("new", &container))).collect()
}

/// Requests that create dkron objects which opt out of injection with `dkron-ha.io/inject: "false"` on the pod, on the
/// StatefulSet or on its pod template.
pub fn opted_out(_: &Fixture) -> Vec<ApiRequest> {
    let pods = collection_path("v1", OPTED_IN, "pods");
    let sets = collection_path("apps/v1", OPTED_IN, "statefulsets");
    let mut requests = Vec::new();
    for image in images() {
        for (command, args) in [(&[][..], &["agent", "--server"][..]), (&["dkron", "agent"], &[])] {
            let dkron_container = || container(&image, command, args);
            let mut labelled_pod = pod("out-0", &dkron_container());
            labelled_pod["metadata"]["labels"] = json!({INJECT: "false"});
            requests.push(create(&pods, labelled_pod.clone()));
            // The opt-out label applies even if the pod also has the labels that mark it as injected.
            labelled_pod["metadata"]["labels"] = json!({INJECT: "false", INJECTED: "true", SERVER_OF: "out"});
            requests.push(create(&pods, labelled_pod));
            let mut labelled_set = stateful_set("out", &dkron_container());
            labelled_set["metadata"]["labels"] = json!({INJECT: "false"});
            requests.push(create(&sets, labelled_set));
            let mut labelled_template = stateful_set("out", &dkron_container());
            labelled_template["spec"]["template"]["metadata"]["labels"][INJECT] = "false".into();
            requests.push(create(&sets, labelled_template));
        }
    }
    requests
}

/// Requests that create dkron objects in namespaces that never opted in to injection: those without the
/// `dkron-ha.io/injection` label, and one where that label is `disabled`.
pub fn in_other_namespaces(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for namespace in [UNLABELLED, INJECTION_DISABLED, "default"] {
        for image in images() {
            requests.extend(create_pod_and_set(namespace, "new", &container(&image, &[], &["agent", "--server"])));
        }
        for (command, args) in COMMANDS {
            requests.extend(create_pod_and_set(
                namespace,
                "new",
                &container("registry.example/scheduler:1", command, args),
            ));
        }
    }
    let set_path = format!("{}/dkron", collection_path("apps/v1", UNLABELLED, "statefulsets"));
    requests.extend(super::existing::spec_patches(&set_path));
    requests.push(merge_patch(&set_path, json!({"metadata": {"labels": {"team": "a"}}})));
    requests
}

/// Requests that create dkron objects in a namespace that has opted out. They must not be sent to the webhook.
pub fn new_after_opt_out(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for image in images() {
        requests.extend(create_pod_and_set(OPTED_OUT, "new", &container(&image, &[], &["agent", "--server"])));
    }
    requests
}

/// Requests that create pods of an injected StatefulSet in a namespace that has since opted out. They must still be
/// sent to the webhook, because such pods must never start uninjected.
pub fn injected_after_opt_out(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for image in images() {
        for args in [&["agent"][..], &["agent", "--server"]] {
            let mut injected_pod = pod("dkron-7", &container(&image, &[], args));
            injected_pod["metadata"]["labels"] = json!({INJECTED: "true", SERVER_OF: "dkron"});
            requests.push(create(&collection_path("v1", OPTED_OUT, "pods"), injected_pod));
        }
    }
    requests
}

/// Requests that create objects without containers. The API server evaluates the webhook's match conditions before it
/// validates an object. The conditions must let these objects pass, so that the user gets Kubernetes' own, clearer,
/// validation error.
pub fn without_containers(_: &Fixture) -> Vec<ApiRequest> {
    let pods = collection_path("v1", OPTED_IN, "pods");
    let sets = collection_path("apps/v1", OPTED_IN, "statefulsets");
    let mut requests = Vec::new();
    for name in ["dkron-0", "dkron", "web"] {
        for labels in [json!({}), json!({INJECT: "true"}), json!({INJECTED: "true"})] {
            for spec in [json!({}), json!({"containers": []}), json!({"containers": null})] {
                let metadata = json!({"name": name, "labels": labels});
                requests.push(create(
                    &pods,
                    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}),
                ));
                let mut empty_set = stateful_set(name, &server());
                empty_set["metadata"]["name"] = "empty".into();
                empty_set["metadata"]["labels"] = labels.clone();
                empty_set["spec"]["template"]["spec"] = spec;
                requests.push(create(&sets, empty_set));
            }
        }
    }
    requests
}
