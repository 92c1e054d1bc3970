//! A secret in a manifest must reach no annotation and no message, wherever it is written.

use dkron_ha::common::names::annotation::STATUS;
use dkron_ha::injection::uninject::uninject;
use serde_json::{Value, json};

use crate::command_line::{dkron_pod, inject_object};

/// It looks like an ordinary word, so that no rule can recognise it by its form.
const SECRET: &str = "sesame";

/// Returns a server whose container has these fields. `SECRET` in them stands for the secret.
fn server(fields: &Value) -> Value {
    let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
    let fields = serde_json::from_str(&fields.to_string().replace("SECRET", SECRET)).expect("JSON");
    json_patch::merge(&mut pod["spec"]["containers"][0], &fields);
    pod
}

fn stateful_set(pod: &Value) -> Value {
    let template = json!({"metadata": {"annotations": pod["metadata"]["annotations"]}, "spec": pod["spec"]});
    json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "dkron", "namespace": "billing"},
        "spec": {"replicas": 3, "template": template},
    })
}

fn servers_with_secrets() -> Vec<Value> {
    let header = json!([{"name": "Authorization", "value": "Basic SECRET"}]);
    let leave = json!({"exec": {"command": ["curl", "-u", "admin:SECRET", "localhost:8080/v1/leave"]}});
    let sleep = json!({"exec": {"command": ["sleep", "1"]}});
    let containers = [
        json!({"command": ["dkron", "agent", "--server", "--encrypt=SECRET"], "args": null}),
        json!({"command": ["dkron", "--mail-password", "SECRET"]}),
        json!({"command": ["env", "DKRON_ENCRYPT=SECRET", "dkron"]}),
        json!({"command": ["sh", "-c", "exec dkron agent --server --webhook-endpoint=http://a/SECRET"], "args": null}),
        json!({"args": ["agent", "--server", "--webhook-headers=Token: SECRET", "--username=a", "--password=SECRET"]}),
        json!({"args": ["agent", "--server", "--retry-join=provider=k8s token=SECRET"]}),
        json!({"env": [{"name": "DKRON_RETRY_JOIN", "value": "provider=k8s token=SECRET"}]}),
        json!({"livenessProbe": {"httpGet": {"path": "/health", "port": 8080, "httpHeaders": header}}}),
        json!({"readinessProbe": {"httpGet": {"path": "/health?token=SECRET", "port": 8080}}}),
        json!({"startupProbe": {"exec": {"command": ["curl", "-u", "admin:SECRET", "localhost:8080"]}}}),
        json!({"lifecycle": {"preStop": leave}}),
        json!({"lifecycle": {"preStop": leave, "postStart": sleep}}),
        json!({"lifecycle": {"preStop": {"httpGet": {"path": "/v1/leave", "port": 8080, "httpHeaders": header}}}}),
    ];
    containers.iter().map(server).collect()
}

#[test]
fn stay_in_the_spec_from_which_uninject_restores_them() {
    for original in servers_with_secrets().into_iter().flat_map(|pod| [stateful_set(&pod), pod]) {
        let mut injected = inject_object(&original);
        let object = &injected.object;
        let has_status = object["metadata"]["annotations"][STATUS].is_string();
        assert!(object.is_object() && has_status == (original["kind"] == "Pod"), "{original}: {}", injected.stderr);
        let exposed = format!("{} {} {}", object["metadata"], object["spec"]["template"]["metadata"], injected.stderr);
        assert!(!exposed.contains(SECRET), "{original}: {exposed}");
        if original["kind"] == "Pod" {
            assert_eq!(inject_object(object).object, *object, "a second injection changes the pod");
            assert_eq!(uninject(&mut injected.object), [""; 0]);
            assert_eq!(injected.object, original);
        }
    }
}

#[test]
fn are_not_quoted_in_the_message_about_a_mistake() {
    let with_args = |args: &[&str]| server(&json!({"args": ([&["agent", "--server"], args].concat())}));
    let with_variable = |name: &str, value: &str| server(&json!({"env": [{"name": name, "value": value}]}));
    let with_command_annotation = |value: &str| {
        let mut pod = server(&json!({}));
        pod["metadata"]["annotations"] = json!({"dkron-ha.io/command": value.replace("SECRET", SECRET)});
        pod
    };
    for (pod, code) in [
        (with_args(&["-encrypt=SECRET"]), "DKHA-122"),
        (server(&json!({"args": ["agent --server --encrypt=SECRET"]})), "DKHA-122"),
        (with_args(&["--bootstrap-expect", "--encrypt=SECRET"]), "DKHA-011"),
        (with_args(&["--bootstrap-expect=3 --password SECRET"]), "DKHA-011"),
        (with_variable("INITIAL_CLUSTER_SIZE", "3\nDKRON_ENCRYPT=SECRET"), "DKHA-011"),
        (with_args(&["--retry-join", "--encrypt=SECRET"]), "DKHA-119"),
        (with_args(&["--join=a.b.c --password SECRET"]), "DKHA-119"),
        (with_args(&["--retry-join=provider=aws secret_access_key=SECRET"]), "DKHA-119"),
        (with_variable("DKRON_RETRY_JOIN", "provder=scaleway token=SECRET"), "DKHA-119"),
        (with_command_annotation("dkron --encrypt=SECRET"), "DKHA-002"),
        (with_command_annotation(r#"["dkron","--password","SECRET""#), "DKHA-002"),
    ] {
        let messages = inject_object(&stateful_set(&pod)).stderr;
        assert!(messages.contains(code) && !messages.contains(SECRET), "{pod}: {messages}");
    }
}

#[test]
fn uninject_leaves_a_pod_unchanged_that_has_lost_its_original_values() {
    let mut pod = inject_object(&servers_with_secrets()[0]).object;
    pod["spec"]["initContainers"][0]["env"] = json!([]);
    let before = pod.clone();
    let warnings = uninject(&mut pod);
    assert!(warnings.concat().contains("was not changed"), "{warnings:?}");
    assert_eq!(pod, before);
}
