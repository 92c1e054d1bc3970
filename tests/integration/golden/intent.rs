//! Injection must not change what a probe, a hook or an image was meant to do.

use serde_json::{Value, json};

use crate::command_line::{dkron_pod, inject_object};

/// Returns the container of a server with these `fields` before and after injection.
fn server_with(fields: &Value, others: &[Value]) -> [Value; 2] {
    let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
    json_patch::merge(&mut pod["spec"]["containers"][0], fields);
    pod["spec"]["containers"].as_array_mut().unwrap().extend_from_slice(others);
    [pod["spec"]["containers"][0].clone(), inject_object(&pod).object["spec"]["containers"][0].take()]
}

#[test]
fn with_a_configuration_file_only_a_probe_that_must_be_dkrons_is_redirected() {
    let is_redirected = |path: &str, port: u16, command: &[&str], others: &[Value]| {
        let probe = json!({"httpGet": {"path": path, "port": port}});
        let [plain, injected] = server_with(&json!({"command": command, "args": null, "livenessProbe": probe}), others);
        assert!(injected["command"][0].as_str().unwrap().ends_with("dkron-ha-init"));
        plain["livenessProbe"] != injected["livenessProbe"]
    };
    let direct = ["dkron", "agent", "--server", "--config=/etc/app/dkron.yml"];
    let script = ["sh", "-c", "app & exec dkron agent --server --config=/etc/app/dkron.yml"];
    let app = [json!({"name": "app", "image": "example.com/app"})];
    assert!(is_redirected("/health", 9000, &direct, &[]), "only dkron can answer");
    assert!(is_redirected("/health", 8080, &script, &app), "dkron's own port and path");
    assert!(!is_redirected("/health", 9000, &script, &[]));
    assert!(!is_redirected("/health", 9000, &direct, &app));
    assert!(!is_redirected("/healthz", 9000, &direct, &[]));
    assert!(!is_redirected("/healthz", 8080, &script, &[]));
}

#[test]
fn a_readiness_probe_that_selects_the_leader_is_kept() {
    let probe = json!({"httpGet": {"path": "/v1/isleader", "port": 8080}});
    let [_, injected] = server_with(&json!({"readinessProbe": probe}), &[]);
    assert_eq!(injected["readinessProbe"], probe);
}

#[test]
fn an_entry_point_that_may_be_skipped_is_refused() {
    let is_refused = |image: &str, changes: Value| {
        let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
        pod["spec"]["containers"][0]["image"] = image.into();
        json_patch::merge(
            &mut pod["spec"]["containers"][0],
            &changes["container"].as_object().cloned().unwrap_or_default().into(),
        );
        pod["metadata"]["annotations"] = changes["annotations"].clone();
        inject_object(&pod).stderr.contains("DKHA-006")
    };
    let mirror = "registry.example:5000/dkron/dkron:4.1.2";
    let declared = |repositories: &str| json!({"annotations": {"dkron-ha.io/dkron-mirrors": repositories}});
    assert!(is_refused(mirror, json!({})));
    assert!(is_refused(mirror, json!({"container": {"args": ["dkron", "agent", "--server"]}})));
    assert!(is_refused(mirror, declared("registry.example:5000/dkron")));
    assert!(!is_refused(mirror, declared("a.example/dkron, registry.example:5000/dkron/dkron")));
    assert!(!is_refused(mirror, json!({"container": {"command": ["/entrypoint.sh"]}})));
    assert!(!is_refused("docker.io/dkron/dkron:4.1.2", json!({})));
}

#[test]
fn the_grace_period_is_raised_only_if_no_other_container_could_use_it() {
    let grace_period = |spec: Value, annotations: Value| {
        let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
        let dkron = pod["spec"]["containers"][0].clone();
        json_patch::merge(&mut pod, &json!({"metadata": {"annotations": annotations}, "spec": spec}));
        if spec["containers"].is_array() {
            pod["spec"]["containers"].as_array_mut().unwrap().push(dkron);
        }
        inject_object(&pod).object["spec"]["terminationGracePeriodSeconds"].take()
    };
    let named = |name: &str| json!([{"name": name, "image": "example.com/app"}]);
    let native_sidecar = json!([{"name": "logs", "image": "example.com/app", "restartPolicy": "Always"}]);
    assert_eq!(grace_period(json!({"initContainers": named("migrate")}), json!({})), 300);
    assert_eq!(grace_period(json!({"containers": named("istio-proxy")}), json!({})), 300);
    assert_eq!(grace_period(json!({"containers": named("logs")}), json!({})), Value::Null);
    assert_eq!(grace_period(json!({"initContainers": native_sidecar}), json!({})), Value::Null);
    assert_eq!(grace_period(json!({"containers": named("logs")}), json!({"dkron-ha.io/grace": "120"})), 120);
}

#[test]
fn lists_our_volumes_after_the_users_as_safe_to_evict() {
    const KEY: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes";
    let mut pod = dkron_pod("dkron-0", &["agent", "--server"]);
    pod["metadata"]["annotations"] = json!({KEY: "scratch"});
    assert_eq!(inject_object(&pod).object["metadata"]["annotations"][KEY], "scratch,dkron-ha,dkron-ha-run");
}
