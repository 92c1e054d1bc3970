//! Checks the `NetworkPolicy` objects that `dkron-ha manifests` prints for namespaces that deny traffic by default.

use std::process::Command;

use dkron_ha::common::k8s::manifest;
use dkron_ha::install::namespace_objects;
use serde_json::{Value, json};

use crate::list_at;

/// Runs `dkron-ha manifests --for-namespace jobs` with extra flags. Returns the printed objects, or stderr on failure.
fn run_manifests(flags: &[&str]) -> Result<Vec<Value>, String> {
    let arguments = [&["manifests", "--for-namespace", "jobs"], flags].concat();
    let output = Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(arguments).output().expect("dkron-ha starts");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let documents = manifest::read(&output.stdout).expect("valid YAML");
    Ok(documents.iter().map(|document| serde_json::from_str(&document.json).expect("valid JSON")).collect())
}

fn names(objects: &[Value]) -> Vec<&str> {
    objects.iter().map(|object| object["metadata"]["name"].as_str().expect("a name")).collect()
}

/// The ports of a rule, each formatted like `TCP 6868`.
fn ports(rule: &Value) -> Vec<String> {
    let port = |port: &Value| format!("{} {}", port["protocol"].as_str().expect("a protocol"), port["port"]);
    list_at(rule, "/ports").iter().map(port).collect()
}

#[test]
fn policies_are_opt_in_and_cover_only_the_requested_direction() {
    let controller_objects: Vec<Value> = namespace_objects("jobs").into_iter().map(|(_, object)| object).collect();
    assert!(controller_objects.iter().all(|object| object["kind"] != "NetworkPolicy"));
    assert_eq!(run_manifests(&[]).expect("the namespace's objects"), controller_objects);

    // Each policy must restrict only the requested direction (ingress or egress), and must select only injected pods.
    for (direction, kind, count) in [("ingress", "Ingress", 2), ("egress", "Egress", 1)] {
        let policies = run_manifests(&["--network-policies", direction]).expect("policies");
        assert_eq!(policies.len(), count, "{direction}");
        for policy in &policies {
            assert_eq!((&policy["kind"], &policy["metadata"]["namespace"]), (&"NetworkPolicy".into(), &"jobs".into()));
            assert_eq!(policy["spec"]["policyTypes"], json!([kind]));
            assert!(policy["spec"]["podSelector"].to_string().contains("dkron-ha.io/"), "{policy}");
        }
    }
}

#[test]
fn dkron_pods_reach_each_other_and_agents_expose_the_wrapper_port_only_to_servers() {
    let policies = run_manifests(&["--network-policies=both", "--wrapper-port=9947"]).expect("policies");
    assert_eq!(names(&policies), ["dkron-ha-ingress", "dkron-ha-server-ingress", "dkron-ha-egress"]);
    let injected = json!({"matchLabels": {"dkron-ha.io/injected": "true"}});
    let servers = json!({"matchExpressions": [{"key": "dkron-ha.io/server-of", "operator": "Exists"}]});
    let all_ports = ["TCP 6868", "TCP 8946", "UDP 8946", "TCP 8080", "TCP 9947"];
    let (common_ports, server_ports) = all_ports.split_at(3);
    for (policy, pod_selector, expected) in
        [(&policies[0], &injected, common_ports), (&policies[1], &servers, server_ports)]
    {
        assert_eq!(&policy["spec"]["podSelector"], pod_selector);
        let rule = &policy["spec"]["ingress"][0];
        assert_eq!(rule["from"], json!([{"podSelector": injected}]));
        assert_eq!(ports(rule), expected);
    }
    let from_servers = json!({"from": [{"podSelector": servers}], "ports": [{"protocol": "TCP", "port": 9947}]});
    assert_eq!(list_at(&policies[0], "/spec/ingress")[1..], [from_servers]);
    assert_eq!(list_at(&policies[1], "/spec/ingress").len(), 1);
    assert_eq!(policies[2]["spec"]["podSelector"], injected);
    let [dkron, dns, api_servers] = list_at(&policies[2], "/spec/egress") else {
        panic!("expected three egress rules")
    };
    assert_eq!(
        (&dkron["to"], ports(dkron)),
        (&json!([{"podSelector": injected}]), all_ports.map(str::to_owned).to_vec())
    );
    assert_eq!(
        (dns.get("to"), ports(dns)),
        (None, ["UDP 53", "TCP 53", "UDP 5353", "TCP 5353"].map(str::to_owned).to_vec())
    );
    assert_eq!(api_servers.get("to"), None);
    assert_eq!(ports(api_servers), ["TCP 443", "TCP 6443", "TCP 8443", "TCP 16443"]);
}

#[test]
fn egress_to_api_servers_is_limited_to_the_given_address_and_port() {
    let flags = ["--network-policies=egress", "--api-server-port=7443", "--api-server-address"];
    let api_server_rule = |address: &str| {
        let policies = run_manifests(&[&flags[..], &[address]].concat())?;
        Ok::<_, String>(list_at(&policies[0], "/spec/egress")[2].clone())
    };
    for (address, cidr) in [("10.0.0.7", "10.0.0.7/32"), ("10.0.0.0/28", "10.0.0.0/28"), ("fd00::1", "fd00::1/128")] {
        let rule = api_server_rule(address).expect("a rule");
        assert_eq!((&rule["to"], ports(&rule)), (&json!([{"ipBlock": {"cidr": cidr}}]), vec!["TCP 7443".to_owned()]));
    }
    for invalid in ["kubernetes.default", "10.0.0.0/33", "10.0.0.0/", "10.0.0/8", ""] {
        let stderr = api_server_rule(invalid).expect_err(invalid);
        assert!(
            stderr.contains("--api-server-address") && stderr.contains("an IP address or a CIDR block"),
            "{invalid:?}: {stderr}"
        );
    }
}
