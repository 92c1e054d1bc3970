//! Pods that other injectors, backup tools and `kubectl debug` have handled.

use serde_json::{Value, json};

use crate::command_line::{dkron_pod, inject_object};

fn server() -> Value {
    dkron_pod("dkron-0", &["agent", "--server"])
}

/// Returns agents that dkron-ha configures through `DKRON_RETRY_JOIN` and through `DKRON_HA_JOIN`.
fn agents() -> [Value; 2] {
    [dkron_pod("worker", &["agent"]), dkron_pod("worker", &["agent", "--config=/etc/dkron.yml"])].map(|mut pod| {
        pod["metadata"]["annotations"] = json!({"dkron-ha.io/cluster": "dkron"});
        pod
    })
}

fn in_namespace(mut pod: Value, namespace: &str) -> Value {
    pod["metadata"]["namespace"] = namespace.into();
    pod
}

#[test]
fn a_pod_that_is_restored_into_another_namespace_joins_the_cluster_there() {
    for pod in agents().into_iter().chain([server()]) {
        let original = inject_object(&pod).object;
        assert!(original["spec"].to_string().contains("billing"));
        let restored = inject_object(&in_namespace(original, "drill")).object;
        assert_eq!(restored, inject_object(&in_namespace(pod, "drill")).object);
    }
}

#[test]
fn a_join_variable_that_the_user_set_keeps_its_namespace() {
    let [mut pod, _] = agents();
    let variable = json!({"name": "DKRON_RETRY_JOIN", "value": "provider=k8s namespace=billing label_selector=a=b"});
    pod["spec"]["containers"][0]["env"] = json!([variable]);
    let restored = inject_object(&in_namespace(inject_object(&pod).object, "drill")).object;
    assert_eq!(restored["spec"]["containers"][0]["env"][0], variable);
}

#[test]
fn puts_back_the_restart_policy_that_an_older_webhook_dropped() {
    let injected = inject_object(&server()).object;
    let mut stripped = injected.clone();
    let sidecar = stripped["spec"]["initContainers"][1].as_object_mut().expect("the sidecar");
    assert_eq!(sidecar.remove("restartPolicy"), Some("Always".into()));
    assert_eq!(inject_object(&stripped).object, injected);
}

#[test]
fn tells_how_to_debug_without_copying_the_pod() {
    let mut copy = inject_object(&server()).object;
    copy["metadata"] = json!({"name": "dkron-debug", "namespace": "billing"});
    let result = inject_object(&copy);
    assert!(result.object.is_null());
    assert!(result.stderr.contains("DKHA-007") && result.stderr.contains("--target"), "{}", result.stderr);
}

#[test]
fn a_restored_server_of_an_earlier_release_gets_the_token_from_the_secret() {
    let current = inject_object(&server()).object;
    let is_token_volume = |volume: &&mut Value| volume["name"] == "dkron-ha-token";
    let mut earlier = current.clone();
    let volume = earlier["spec"]["volumes"].as_array_mut().expect("volumes").iter_mut().find(is_token_volume);
    volume.expect("the token volume")["projected"]["sources"][0] = json!({"serviceAccountToken": {"path": "token"}});
    assert_eq!(inject_object(&earlier).object["spec"], current["spec"]);
}

#[test]
fn only_the_sidecar_gets_the_acl_token_of_dkron_pro() {
    let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
    pod["metadata"]["annotations"] = json!({"dkron-ha.io/acl-token-secret": "acl"});
    let spec = inject_object(&pod).object["spec"].clone();
    let variable = |container: &Value, name: &str| {
        container["env"].as_array().expect("variables").iter().find(|variable| variable["name"] == name).cloned()
    };
    let token = variable(&spec["initContainers"][1], "DKRON_HA_DKRON_TOKEN").expect("the token");
    assert_eq!(token["valueFrom"], json!({"secretKeyRef": {"name": "acl", "key": "token"}}));
    assert_eq!(variable(&spec["containers"][0], "DKRON_HA_DKRON_TOKEN"), None);
    assert!(variable(&spec["containers"][0], "DKRON_HA_DOOR").is_some());
}

#[test]
fn an_image_is_dkron_pro_only_if_a_segment_of_its_path_says_so() {
    let is_pro = |image: &str| {
        let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
        pod["spec"]["containers"][0]["image"] = image.into();
        pod["spec"]["containers"][0]["command"] = json!(["dkron"]);
        inject_object(&pod).object["spec"]["containers"][0]["env"].to_string().contains("DKRON_HA_DOOR")
    };
    for image in ["dkron-pro:4.1.2", "team/dkron-pro_custom@sha256:01", "registry.example:5000/dkron-pro/dkron"] {
        assert!(is_pro(image), "{image}");
    }
    for image in ["registry.example/dkron-prod/dkron", "dkron-pro.example/dkron", "team/dkron:dkron-pro"] {
        assert!(!is_pro(image), "{image}");
    }
}
