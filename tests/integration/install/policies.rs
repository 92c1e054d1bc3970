//! What is printed for namespaces that deny what nobody allows.

use std::process::Command;

use dkron_ha::common::k8s::manifest;
use dkron_ha::install::for_namespace;
use serde_json::{Value, json};

use crate::list;

/// `dkron-ha manifests --for-namespace jobs` with these flags: the objects, or what it says instead.
fn printed(flags: &[&str]) -> Result<Vec<Value>, String> {
    let arguments = [&["manifests", "--for-namespace", "jobs"], flags].concat();
    let output = Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(arguments).output().expect("dkron-ha runs");
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    let documents = manifest::read(&output.stdout).expect("YAML");
    Ok(documents.iter().map(|document| serde_json::from_str(&document.json).expect("JSON")).collect())
}

fn names(objects: &[Value]) -> Vec<&str> {
    objects.iter().map(|object| object["metadata"]["name"].as_str().expect("a name")).collect()
}

/// Ports of a rule, as `TCP 6868`.
fn ports(rule: &Value) -> Vec<String> {
    let port = |port: &Value| format!("{} {}", port["protocol"].as_str().expect("a protocol"), port["port"]);
    list(rule, "/ports").iter().map(port).collect()
}

#[test]
fn nobody_is_isolated_who_did_not_ask_for_it() {
    let kept_by_the_controller: Vec<Value> = for_namespace("jobs").into_iter().map(|(_, object)| object).collect();
    assert!(kept_by_the_controller.iter().all(|object| object["kind"] != "NetworkPolicy"));
    assert_eq!(printed(&[]).expect("accounts"), kept_by_the_controller);

    // Policies of one direction say nothing of the other, and nothing of pods that are not injected.
    for (direction, kind, count) in [("ingress", "Ingress", 2), ("egress", "Egress", 1)] {
        let policies = printed(&["--network-policies", direction]).expect("policies");
        assert_eq!(policies.len(), count, "{direction}");
        for policy in &policies {
            assert_eq!((&policy["kind"], &policy["metadata"]["namespace"]), (&"NetworkPolicy".into(), &"jobs".into()));
            assert_eq!(policy["spec"]["policyTypes"], json!([kind]));
            assert!(policy["spec"]["podSelector"].to_string().contains("dkron-ha.io/"), "{policy}");
        }
    }
}

#[test]
fn dkron_pods_are_let_to_each_other_and_api_and_state_of_servers_alone() {
    let policies = printed(&["--network-policies=both", "--wrapper-port=9947"]).expect("policies");
    assert_eq!(names(&policies), ["dkron-ha-ingress", "dkron-ha-server-ingress", "dkron-ha-egress"]);
    let injected = json!({"matchLabels": {"dkron-ha.io/injected": "true"}});
    let all = ["TCP 6868", "TCP 8946", "UDP 8946", "TCP 8080", "TCP 9947"];
    for (policy, pods, expected) in [
        (&policies[0], &injected, &all[..3]),
        (
            &policies[1],
            &json!({"matchExpressions": [{"key": "dkron-ha.io/server-of", "operator": "Exists"}]}),
            &all[3..],
        ),
    ] {
        assert_eq!(&policy["spec"]["podSelector"], pods);
        let [rule] = list(policy, "/spec/ingress") else { panic!("one rule: {policy}") };
        assert_eq!(rule["from"], json!([{"podSelector": injected}]));
        assert_eq!(ports(rule), expected);
    }
    assert_eq!(policies[2]["spec"]["podSelector"], injected);
    let [dkron, dns, api_servers] = list(&policies[2], "/spec/egress") else { panic!("three rules") };
    assert_eq!((&dkron["to"], ports(dkron)), (&json!([{"podSelector": injected}]), all.map(str::to_owned).to_vec()));
    assert_eq!(
        (dns.get("to"), ports(dns)),
        (None, ["UDP 53", "TCP 53", "UDP 5353", "TCP 5353"].map(str::to_owned).to_vec())
    );
    assert_eq!(api_servers.get("to"), None);
    assert_eq!(ports(api_servers), ["TCP 443", "TCP 6443", "TCP 8443", "TCP 16443"]);
}

#[test]
fn the_way_to_api_servers_is_as_narrow_as_the_operator_says() {
    let flags = ["--network-policies=egress", "--api-server-port=7443", "--api-server-address"];
    let rule = |address: &str| {
        let policies = printed(&[&flags[..], &[address]].concat())?;
        Ok::<_, String>(list(&policies[0], "/spec/egress")[2].clone())
    };
    for (said, cidr) in [("10.0.0.7", "10.0.0.7/32"), ("10.0.0.0/28", "10.0.0.0/28"), ("fd00::1", "fd00::1/128")] {
        let rule = rule(said).expect("a rule");
        assert_eq!((&rule["to"], ports(&rule)), (&json!([{"ipBlock": {"cidr": cidr}}]), vec!["TCP 7443".to_owned()]));
    }
    for wrong in ["kubernetes.default", "10.0.0.0/33", "10.0.0.0/", "10.0.0/8", ""] {
        let said = rule(wrong).expect_err(wrong);
        assert!(said.contains("--api-server-address") && said.contains("ADDRESS/PREFIX"), "{wrong:?}: {said}");
    }
}
