//! Tests of which pods are reported as needing a restart, and with which command.

use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;
use crate::common::config::options::RolloutMode;
use crate::common::names::{injected, label};

const OLD: &str = "registry.example/dkron-ha:0.1.0";
const NEW: &str = "registry.example/dkron-ha:0.2.0";
const CURRENT: Option<CurrentImage<'static>> = Some(CurrentImage::Injected(NEW));
const PIN: &str = "dkron-ha.io/image";

fn merged(mut object: Value, changes: &Value) -> Value {
    json_patch::merge(&mut object, changes);
    object
}

fn typed<T: DeserializeOwned>(json: &impl Serialize) -> T {
    serde_json::from_value(json!(json)).unwrap()
}

fn bare_pod(name: &str, image: &str) -> Value {
    json!({
        "metadata": {"name": name, "labels": {"controller-revision-hash": "r1", "pod-template-hash": "5f7"}},
        "spec": {
            "initContainers": [{"name": "mesh", "image": "mesh"}, {"name": injected::INSTALL_CONTAINER, "image": image}],
        },
    })
}

fn owned_pod(name: &str, image: &str, kind: &str, owner: &str) -> Value {
    let api_version = if kind == "Job" { "batch/v1" } else { "apps/v1" };
    let owner = json!({"apiVersion": api_version, "kind": kind, "name": owner, "controller": true});
    merged(bare_pod(name, image), &json!({"metadata": {"ownerReferences": [owner]}}))
}

fn server(name: &str, image: &str) -> Value {
    merged(owned_pod(name, image, "StatefulSet", "d"), &json!({"metadata": {"labels": {label::SERVER_OF: "d"}}}))
}

fn set(spec: &Value) -> Value {
    let spec = merged(json!({"selector": {}, "template": {"metadata": {}}}), spec);
    json!({"metadata": {"name": "d"}, "spec": spec, "status": {"replicas": 3, "updateRevision": "r1"}})
}

fn ready_webhook() -> Webhook {
    Webhook { image: None, state: WebhookState::Ready, default_rollout: None, runs_controller: true }
}

fn workloads<'a>(sets: &'a [StatefulSet], pods: &'a [Pod]) -> Workloads<'a> {
    Workloads { namespace: "n", only_cluster: None, sets, pods, details: NamespaceDetails::default() }
}

#[allow(clippy::needless_pass_by_value, reason = "every caller builds the set for this call")]
fn find(set: Value, pods: &[Value]) -> NamespaceRestarts {
    workloads(typed::<Option<_>>(&set).as_slice(), &typed::<Vec<_>>(&pods))
        .find_restarts(CURRENT, Some(&ready_webhook()))
}

fn outdated(found: &NamespaceRestarts) -> Vec<&str> {
    found.restarts.iter().flat_map(|restart| &restart.pods).map(String::as_str).collect()
}

#[test]
fn names_outdated_servers_and_agents_in_one_line_with_a_command_for_each_workload() {
    let pods = [
        owned_pod("agents-5f7-x", OLD, "ReplicaSet", "agents-5f7"),
        server("d-10", OLD),
        server("d-1", NEW),
        server("d-9", OLD),
        owned_pod("node-x", OLD, "DaemonSet", "node"),
    ];
    let expected = "
n: 4 pods need a restart: d-9, d-10, agents-5f7-x, node-x
  New pods get their wrapper from registry.example/dkron-ha:0.2.0.
  $ kubectl -n n rollout restart statefulset/d
  $ kubectl -n n rollout restart deployment/agents
  $ kubectl -n n rollout restart daemonset/node
";
    assert_eq!(find(set(&json!({})), &pods).to_string(), expected);
}

#[test]
fn after_a_downgrade_the_newer_pod_is_outdated() {
    let pods = [server("d-0", OLD), server("d-1", NEW)];
    let text =
        workloads(&[], &typed::<Vec<_>>(&pods)).find_restarts(Some(CurrentImage::Injected(OLD)), None).to_string();
    assert!(text.contains("1 pod needs a restart: d-1\n"), "{text}");
}

#[test]
fn prints_nothing_if_the_current_image_is_unknown() {
    let found = workloads(&[], &typed::<Vec<_>>(&[server("d-0", OLD), server("d-1", NEW)])).find_restarts(None, None);
    assert_eq!(found.to_string(), "");
    let expected = json!({"namespace": "n", "currentImage": null, "webhook": null, "restarts": [], "pinnedPods": []});
    assert_eq!(json!(found), expected);
}

#[test]
fn leaves_out_pods_that_a_restart_would_not_update() {
    let agent = |changes| merged(owned_pod("a", OLD, "ReplicaSet", "agents-5f7"), &changes);
    let pods = [
        server("d-0", NEW),
        agent(json!({"metadata": {"deletionTimestamp": "2026-06-01T12:00:00Z"}})),
        agent(json!({"metadata": {"annotations": {PIN: OLD}}})),
        agent(json!({"status": {"phase": "Failed"}})),
        agent(json!({"spec": {"initContainers": null}})),
        owned_pod("once", OLD, "Job", "once"),
    ];
    assert_eq!(find(set(&json!({})), &pods).to_string(), "");
    let opted_out = set(&json!({"template": {"metadata": {"labels": {label::INJECT: "false"}}}}));
    assert_eq!(find(opted_out, &[server("d-0", OLD)]).to_string(), "");
}

#[test]
fn the_pin_of_the_template_counts_and_not_that_of_its_pod() {
    let pinned_set = |image| set(&json!({"template": {"metadata": {"annotations": {PIN: image}}}}));
    let pinned_pod = [merged(server("d-0", OLD), &json!({"metadata": {"annotations": {PIN: OLD}}}))];
    assert_eq!(outdated(&find(set(&json!({})), &pinned_pod)), ["d-0"]);
    assert_eq!(outdated(&find(pinned_set(NEW), &pinned_pod)), ["d-0"]);
    let found = find(pinned_set(OLD), &[server("d-0", OLD)]);
    assert!(found.restarts.is_empty() && found.pinned_pods == ["d-0"], "{found:?}");
}

#[test]
fn without_a_dry_run_another_registry_or_an_added_digest_is_not_reported() {
    let cases = [
        (NEW, "mirror.example/a/dkron-ha:0.2.0", false),
        (NEW, "registry.example/dkron-ha:0.2.0@sha256:aa", false),
        (NEW, "mirror.example/dkron-ha:0.1.0", true),
        ("dkron-ha:1@sha256:aa", "dkron-ha:1@sha256:bb", true),
        ("registry.example:5000/dkron-ha:1@sha256:aa", "mirror.example/dkron-ha:1@sha256:aa", false),
        ("dkron-ha:1@sha256:aa", "dkron-ha@sha256:aa", false),
        ("dkron-ha:1@sha256:aa", "dkron-ha:1", true),
    ];
    for (current, image, differs) in cases {
        assert_eq!(CurrentImage::Configured(current).differs_from(image), differs, "{image}");
        assert!(workloads(&[], &typed::<Vec<_>>(&[server("d-0", image)])).has_other_image_than(current), "{image}");
    }
}

#[test]
fn the_command_depends_on_who_replaces_the_pods_of_a_stateful_set() {
    let restart = "kubectl -n n rollout restart statefulset/d";
    let delete_follower = "kubectl -n n delete pod d-1";
    let on_delete = json!({"updateStrategy": {"type": "OnDelete"}});
    let annotation = json!({"template": {"metadata": {"annotations": {"dkron-ha.io/rollout": "leader-last"}}}});
    let leader_last = merged(on_delete.clone(), &annotation);
    let cases = [
        (&on_delete, ready_webhook(), delete_follower),
        (&on_delete, Webhook { default_rollout: Some(RolloutMode::LeaderLast), ..ready_webhook() }, restart),
        (&leader_last, ready_webhook(), restart),
        (&leader_last, Webhook { runs_controller: false, ..ready_webhook() }, delete_follower),
    ];
    let leader = merged(server("d-0", OLD), &json!({"metadata": {"labels": {label::LEADER: "true"}}}));
    let pods = [leader, server("d-1", OLD)];
    for (spec, webhook, expected) in cases {
        let found = workloads(&[typed(&set(spec))], &typed::<Vec<_>>(&pods)).find_restarts(CURRENT, Some(&webhook));
        assert_eq!(found.restarts[0].command.as_deref(), Some(expected), "{spec} {webhook:?}");
    }
}

#[test]
fn the_pods_of_a_daemon_set_with_on_delete_must_be_deleted() {
    let pods = [owned_pod("node-x", OLD, "DaemonSet", "node")];
    let cases = [
        ("OnDelete", "kubectl -n n delete pod node-x"),
        ("RollingUpdate", "kubectl -n n rollout restart daemonset/node"),
    ];
    for (strategy, expected) in cases {
        let daemon_sets =
            [typed(&json!({"metadata": {"name": "node"}, "spec": {"updateStrategy": {"type": strategy}}}))];
        let details = NamespaceDetails { daemon_sets: &daemon_sets, is_opted_out: false };
        let found = Workloads { details, ..workloads(&[], &typed::<Vec<_>>(&pods)) }.find_restarts(CURRENT, None);
        assert_eq!(found.restarts[0].command.as_deref(), Some(expected));
    }
}

#[test]
fn in_an_opted_out_namespace_only_the_pods_of_an_injected_stateful_set_are_injected_again() {
    let labelled = |pod| merged(pod, &json!({"metadata": {"labels": {label::INJECTED: "true"}}}));
    let pods = [server("d-0", OLD), owned_pod("a", OLD, "ReplicaSet", "agents-5f7"), bare_pod("b", OLD)].map(labelled);
    let details = NamespaceDetails { is_opted_out: true, daemon_sets: &[] };
    let find = |set: Value| {
        Workloads { details, ..workloads(&[typed(&set)], &typed::<Vec<_>>(&pods)) }.find_restarts(CURRENT, None)
    };
    assert_eq!(outdated(&find(set(&json!({"template": labelled(json!({}))})))), ["d-0"]);
    assert!(find(set(&json!({}))).is_empty());
}

#[test]
fn a_rollout_in_progress_needs_no_command_unless_it_skips_a_pod() {
    let rolling = |spec| merged(set(&spec), &json!({"status": {"updateRevision": "r2"}}));
    let text = find(rolling(json!({})), &[server("d-0", OLD)]).to_string();
    assert!(text.contains("in progress") && !text.contains("kubectl"), "{text}");

    let replaced_too_early =
        merged(server("d-1", OLD), &json!({"metadata": {"labels": {"controller-revision-hash": "r2"}}}));
    let text = find(rolling(json!({})), &[server("d-0", OLD), replaced_too_early]).to_string();
    assert!(text.contains("rollout restart"), "{text}");

    let partitioned = rolling(json!({"updateStrategy": {"rollingUpdate": {"partition": 2}}}));
    let text = find(partitioned, &[server("d-0", OLD)]).to_string();
    assert!(text.contains("partition of 2") && !text.contains("in progress"), "{text}");
}

#[test]
fn bare_pods_must_be_applied_again_but_those_of_a_replica_set_need_not() {
    let found = find(Value::Null, &[bare_pod("b-0", OLD), owned_pod("r-x", OLD, "ReplicaSet", "r")]);
    let [bare, replica] = &found.restarts[..] else { panic!("{found:?}") };
    assert!(bare.note.as_ref().unwrap().contains("apply their manifests again"), "{bare:?}");
    assert!(replica.note.as_ref().unwrap().starts_with("Delete the pods of replicaset/r "), "{replica:?}");
    assert_eq!(replica.command.as_deref(), Some("kubectl -n n delete pod r-x"));
}

#[test]
fn says_to_wait_unless_the_webhook_is_known_to_be_ready() {
    let cases = [
        (Some(WebhookState::RollingOut), "Wait until the webhook's rollout"),
        (Some(WebhookState::Unavailable), "Do not restart"),
        (None, "If dkron-ha is being upgraded"),
    ];
    for (webhook, expected) in cases {
        let text = NamespaceRestarts { webhook, ..find(Value::Null, &[server("d-0", OLD)]) }.to_string();
        assert!(text.replace("\n  ", " ").contains(expected), "{text}");
    }
}

#[test]
fn a_named_cluster_includes_agents_whose_cluster_is_unknown() {
    let in_cluster = |name, cluster| {
        let containers = json!([{"env": [{"name": env::CLUSTER, "value": cluster}]}]);
        merged(bare_pod(name, OLD), &json!({"spec": {"containers": containers}}))
    };
    let pods = [in_cluster("a", "d"), in_cluster("b", "other"), bare_pod("c", OLD)];
    let pods: Vec<_> = typed(&pods);
    let shown = Workloads { only_cluster: Some("d"), ..workloads(&[], &pods) };
    assert_eq!(outdated(&shown.find_restarts(CURRENT, None)), ["a", "c"]);
}
