//! Requests for the guard, the admission policy that still applies when the webhook configuration is missing.
//! It must reject server pods that should have been injected, and accept everything else that the webhook would see.

use dkron_ha::common::names::label::{INJECTED, SERVER_OF};
use dkron_ha::common::names::path;
use serde_json::{Value, json};

use super::dkron::{COMMANDS, images, server};
use super::fixture::{INJECTED_SET, OPTED_IN, OPTED_OUT};
use super::requests::{collection_path, container, create, pod, stateful_set};
use super::{ApiRequest, Fixture};

/// Pairs of `command` and `args` that identify a container as a dkron server, whatever its image is.
const SERVER_COMMANDS: [(&[&str], &[&str]); 10] = [
    (&[], &["dkron", "agent", "--server"]),
    (&["dkron"], &["agent", "--server"]),
    (&["dkron", "agent", "--server=true"], &[]),
    (&["./dkron", "agent"], &["--server"]),
    (&["/usr/local/bin/dkron"], &["agent", "--data-dir=/dkron.data", "--server", "--tag", "a b"]),
    (&["/bin/sh", "-c"], &["exec dkron agent --server"]),
    (&["/bin/sh", "-c", "sleep 5; /opt/local/dkron/dkron agent --server;"], &[]),
    (&["sh", "-c"], &["(dkron agent --server) | tee log"]),
    (&["busybox", "sh", "-ec", "cd /opt/local/dkron\nexec ./dkron agent --server"], &[]),
    (&["sh", "-c"], &["  dkron agent --server&wait"]),
];

fn create_bare_pod(container: &Value) -> ApiRequest {
    let mut pod = pod("bare-0", container);
    // Otherwise the webhook would refuse most of these images, for their unknown entry point.
    pod["metadata"]["annotations"]["dkron-ha.io/dkron-mirrors"] = container["image"].clone();
    create(&collection_path("v1", OPTED_IN, "pods"), pod)
}

pub fn agents(_: &Fixture) -> Vec<ApiRequest> {
    let by_image = images().into_iter().map(|image| container(&image, &[], &["agent", "--tag=role:server"]));
    let to_agent = |(command, args): (&[&str], &[&str])| {
        let without_server_flag =
            |items: &[&str]| items.iter().map(|item| item.replace("--server", "--ui")).collect::<Vec<_>>();
        let mut agent = container("debian", &[], &[]);
        agent["command"] = without_server_flag(command).into();
        agent["args"] = without_server_flag(args).into();
        agent
    };
    let by_command = COMMANDS.into_iter().map(to_agent);
    let mut requests: Vec<ApiRequest> =
        by_image.chain(by_command).map(|container| create_bare_pod(&container)).collect();
    let similar_flags = ["--server=false", "--servers", "--no-server"];
    requests.extend(similar_flags.map(|flag| create_bare_pod(&container("dkron/dkron:4.0.9", &[], &["agent", flag]))));
    // The `dkron-ha.io/role` annotation makes this pod an agent, although it has `--server`.
    let mut annotated = pod("bare-0", &server());
    annotated["metadata"]["annotations"] = json!({"dkron-ha.io/role": "agent"});
    requests.push(create(&collection_path("v1", OPTED_IN, "pods"), annotated));
    requests
}

pub fn other_commands(_: &Fixture) -> Vec<ApiRequest> {
    let commands: [(&[&str], &[&str]); 12] = [
        (&[], &[]),
        (&[], &["version"]),
        (&[], &["--help"]),
        (&[], &["raft", "list-peers"]),
        (&["dkron"], &["keygen"]),
        (&["dkron", "leave", "--server"], &[]),
        (&["dkron", "raft", "agent", "--server"], &[]),
        (&["sleep"], &["infinity"]),
        (&["sh", "-c"], &["dkron raft list-peers; echo dkron agent --server"]),
        (&["sh", "-c"], &["# dkron agent --server\nsleep 1"]),
        (&["sh", "-c"], &["# once; dkron agent --server\nsleep 1"]),
        (&["sh", "-c"], &["echo 'now; dkron agent --server'; dkron version"]),
    ];
    let mut requests = Vec::new();
    for image in images() {
        for (command, args) in commands {
            requests.push(create_bare_pod(&container(&image, command, args)));
        }
    }
    requests
}

/// Requests that create server pods which already run dkron under the wrapper. In some of them, another tool has put
/// its own entry point in front of the wrapper.
pub fn wrapped_servers(_: &Fixture) -> Vec<ApiRequest> {
    let prefixes: [&[&str]; 3] = [
        &[path::WRAPPER, "run", "--"],
        &["/vault/vault-env", path::WRAPPER, "run", "--"],
        &["/bin/tini", "--", path::WRAPPER, "run", "--"],
    ];
    let mut requests = Vec::new();
    for prefix in prefixes {
        let command = [prefix, &["/usr/local/bin/dkron"]].concat();
        let full_command = [prefix, &["/usr/local/bin/dkron", "agent", "--server"]].concat();
        for container in [
            container("dkron/dkron:4.0.9", &command, &["agent", "--server"]),
            container("dkron/dkron:4.0.9", &full_command, &[]),
            container("dkron/dkron:4.0.9", &[], &full_command),
        ] {
            requests.push(create_bare_pod(&container));
            requests.extend(create_injected_set_pods(&container));
        }
    }
    requests
}

/// Requests that create server pods which even a working webhook would not inject: those of another owner than a
/// StatefulSet, and Windows pods.
pub fn never_injected(_: &Fixture) -> Vec<ApiRequest> {
    let mut requests = Vec::new();
    for (api, kind, name) in [
        ("apps/v1", "ReplicaSet", "servers-5d9c"),
        ("apps/v1", "DaemonSet", "servers"),
        ("batch/v1", "Job", "once"),
        ("lookalike.example/v1", "StatefulSet", "dkron"),
    ] {
        for image in images() {
            let mut pod = pod(&format!("{name}-9"), &container(&image, &[], &["agent", "--server"]));
            pod["metadata"]["ownerReferences"] = json!([owner_reference(api, kind, name)]);
            requests.push(create(&collection_path("v1", OPTED_IN, "pods"), pod));
        }
    }
    for (field, value) in [("os", json!({"name": "windows"})), ("nodeSelector", json!({"kubernetes.io/os": "windows"}))]
    {
        let mut windows = pod("bare-0", &server());
        windows["spec"][field] = value;
        windows["spec"]["securityContext"] = json!({});
        windows["spec"]["containers"][0]["securityContext"] = json!({});
        requests.push(create(&collection_path("v1", OPTED_IN, "pods"), windows));
    }
    requests
}

pub fn stateful_sets(fixture: &Fixture) -> Vec<ApiRequest> {
    let mut requests = super::dkron::new_sets(fixture);
    requests.extend(super::existing::spec_updates(fixture));
    requests.push(create(&collection_path("apps/v1", OPTED_IN, "statefulsets"), stateful_set("new", &server())));
    requests
}

pub fn servers_by_image(_: &Fixture) -> Vec<ApiRequest> {
    let by_image = images().into_iter().flat_map(|image| {
        let flags: [&[&str]; 3] =
            [&["agent", "--server"], &["agent", "--server=true"], &["agent", "--data-dir", "/data", "--server"]];
        flags.map(|args| create_bare_pod(&container(&image, &[], args)))
    });
    by_image.collect()
}

pub fn servers_by_command(_: &Fixture) -> Vec<ApiRequest> {
    let images = ["registry.example/scheduler:1", "debian", "dkron/dkron:4.0.9"];
    let requests_for_image =
        |image| SERVER_COMMANDS.map(|(command, args)| create_bare_pod(&container(image, command, args)));
    images.into_iter().flat_map(requests_for_image).collect()
}

/// Requests that create pods which count as dkron servers because of the `DKRON_SERVER` environment variable, the
/// `dkron-ha.io/role` annotation, or a second container that runs the server.
pub fn other_servers(_: &Fixture) -> Vec<ApiRequest> {
    let agent = || container("dkron/dkron:4.0.9", &[], &["agent"]);
    let mut with_variable = agent();
    with_variable["env"] = json!([{"name": "DKRON_SERVER", "value": "true"}]);
    let mut annotated = pod("bare-0", &agent());
    annotated["metadata"]["annotations"] = json!({"dkron-ha.io/role": "server"});
    let mut two_containers = pod("bare-0", &container("registry.example/web:1", &[], &["serve"]));
    let mut dkron_container = server();
    dkron_container["name"] = "second".into();
    two_containers["spec"]["containers"].as_array_mut().into_iter().for_each(|list| list.push(dkron_container.clone()));
    let pods = collection_path("v1", OPTED_IN, "pods");
    vec![create_bare_pod(&with_variable), create(&pods, annotated), create(&pods, two_containers)]
}

/// Requests that create pods with the labels of an injected StatefulSet. Those labels identify the pods as servers,
/// even if their command line has no `--server`.
pub fn pods_of_injected_sets(_: &Fixture) -> Vec<ApiRequest> {
    let by_image = images().into_iter().map(|image| container(&image, &[], &["agent"]));
    let by_command =
        SERVER_COMMANDS.into_iter().map(|(command, args)| container("registry.example/scheduler:1", command, args));
    by_image.chain(by_command).flat_map(|container| create_injected_set_pods(&container)).collect()
}

/// Two requests that create a pod of an injected StatefulSet: one in an opted-in namespace, and one in a namespace that
/// has opted out.
fn create_injected_set_pods(container: &Value) -> [ApiRequest; 2] {
    [OPTED_IN, OPTED_OUT].map(|namespace| {
        let mut pod = pod(&format!("{INJECTED_SET}-9"), container);
        pod["metadata"]["labels"] = json!({INJECTED: "true", SERVER_OF: INJECTED_SET});
        pod["metadata"]["ownerReferences"] = json!([owner_reference("apps/v1", "StatefulSet", INJECTED_SET)]);
        create(&collection_path("v1", namespace, "pods"), pod)
    })
}

fn owner_reference(api: &str, kind: &str, name: &str) -> Value {
    json!({
        "apiVersion": api, "kind": kind, "name": name, "controller": true,
        "uid": "00000000-0000-4000-8000-000000000000",
    })
}
