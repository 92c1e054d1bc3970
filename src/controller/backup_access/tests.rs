use serde_json::{Value, from_value, json};

use super::*;

fn set(name: &str, defaults: &str) -> StatefulSet {
    let metadata =
        json!({"labels": {(label::SERVER_OF): name}, "annotations": {(annotation::DEFAULTS_VERSION): defaults}});
    let template = json!({"metadata": metadata, "spec": {"containers": [], "serviceAccountName": name}});
    from_value(json!({"metadata": {"name": name, "uid": name}, "spec": {"selector": {}, "template": template}}))
        .unwrap()
}

/// A pod that runs as the ServiceAccount `cron`, and mounts its token in the container `main`.
fn pod(metadata: &Value, env: &Value) -> Pod {
    let container = json!({"name": "main", "env": env, "volumeMounts": [{"name": "token", "mountPath": "/token"}]});
    let volume = json!({"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}});
    let spec = json!({"serviceAccountName": "cron", "containers": [container], "volumes": [volume]});
    from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn server(env: &Value) -> Pod {
    let annotations = json!({(annotation::JOB_BACKUP): "secret"});
    pod(&json!({"name": "cron-0", "labels": {(label::SERVER_OF): "cron"}, "annotations": annotations}), env)
}

/// A newly injected cluster whose servers and agents share their own ServiceAccount.
fn chart() -> ObservedState {
    let pods = vec![server(&json!([])), pod(&json!({"name": "agent"}), &json!([]))];
    ObservedState { sets: vec![set("cron", defaults_version::CURRENT)], pods, ..ObservedState::default() }
}

fn cause(observed: &ObservedState) -> Option<Cause<'_>> {
    let access = decide(observed);
    let cause = access.denied.first().map(|denial| denial.cause);
    assert_eq!(access.allowed.contains("cron"), cause.is_none(), "{access:?}");
    cause
}

fn unsafe_states() -> [(ObservedState, Cause<'static>); 4] {
    let pro = server(&json!([{"name": env::API_PROXY_SOCKET, "value": "/socket"}]));
    [
        (ObservedState { sets: vec![set("cron", "2")], ..chart() }, Cause::InjectedByEarlierRelease),
        (ObservedState { sets: vec![set("cron", "3"), set("other", "3")], ..chart() }, Cause::SeveralClusters),
        (ObservedState { pods: vec![pro], ..chart() }, Cause::ApiNeedsCredentials),
        (
            ObservedState { other_pods: vec![pod(&json!({"name": "web"}), &json!([]))], ..chart() },
            Cause::OtherPod("web"),
        ),
    ]
}

#[test]
fn a_shared_token_gets_access_by_default_only_where_the_backup_reveals_nothing_more() {
    assert_eq!(cause(&chart()), None);
    for (observed, expected) in unsafe_states() {
        assert_eq!(cause(&observed), Some(expected));
    }
}

#[test]
fn the_opt_in_counts_on_the_stateful_set_but_not_on_a_pod() {
    for (mut observed, expected) in unsafe_states() {
        observed.pods[0].labels_mut().insert(label::ALLOW_BACKUP_ACCESS.into(), "true".into());
        assert_eq!(cause(&observed), Some(expected));
        observed.sets[0].labels_mut().insert(label::ALLOW_BACKUP_ACCESS.into(), "true".into());
        assert_eq!(cause(&observed), None);
    }
}

#[test]
fn a_token_that_only_the_sidecar_has_needs_no_opt_in() {
    for (mut observed, _) in unsafe_states() {
        observed.pods.iter_mut().for_each(|pod| pod.spec.as_mut().unwrap().volumes = None);
        assert_eq!(cause(&observed), None);
    }
}

#[test]
fn uninjected_pods_of_the_same_stateful_set_do_not_count_as_other_pods() {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "cron", "uid": "cron"});
    let old_server = pod(&json!({"name": "cron-1", "ownerReferences": [owner]}), &json!([]));
    assert_eq!(cause(&ObservedState { other_pods: vec![old_server], ..chart() }), None);
}

#[test]
fn bare_servers_with_a_shared_token_get_no_access() {
    assert_eq!(cause(&ObservedState { sets: Vec::new(), ..chart() }), Some(Cause::NoOptIn));
}
