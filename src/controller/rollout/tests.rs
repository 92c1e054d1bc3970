//! Tests of the next step that a leader-last rollout chooses in each situation.

use serde_json::{Value, json};

use super::*;
use crate::clusters::rollout::is_leader_last;
use crate::common::config::options::RolloutMode;
use crate::common::names::annotation;
use crate::common::names::label;
use crate::controller::test_data::*;

/// A pod whose containers have never started, for example because its image cannot be pulled.
fn never_started(pod: Value) -> Value {
    let mut pod = never_saw_leader(unready_for(pod, 1));
    let status = &mut pod["status"]["containerStatuses"][0];
    status["state"] = json!({ "waiting": { "reason": "ImagePullBackOff" } });
    pod
}

fn terminating(mut pod: Value) -> Value {
    pod["metadata"]["deletionTimestamp"] = seconds_ago(1).into();
    pod
}

fn ephemeral(mut pod: Value) -> Value {
    pod["spec"]["containers"][0]["env"][0]["value"] = "ephemeral".into();
    pod
}

fn never_saw_leader(mut pod: Value) -> Value {
    pod["metadata"]["annotations"] = json!({});
    pod
}

/// A pod that was created before the namespace was opted in.
fn uninjected(mut pod: Value) -> Value {
    pod["metadata"]["labels"] = json!({ "controller-revision-hash": "old" });
    pod["spec"]["containers"][0]["env"] = json!([]);
    never_saw_leader(pod)
}

fn state_of(set: &StatefulSet, pods: &[Value]) -> RolloutState {
    let pods: Vec<Pod> = pods.iter().cloned().map(from_json).collect();
    evaluate(set, &pods, timestamp(NOW)).expect("a rollout state")
}

/// Describes the next step for a StatefulSet with as many replicas as there are pods.
fn next_step(pods: &[Value]) -> String {
    next_step_for(&stateful_set(i32::try_from(pods.len()).expect("a small number")), pods)
}

fn next_step_for(set: &StatefulSet, pods: &[Value]) -> String {
    match state_of(set, pods).step {
        Step::Done => "done".into(),
        Step::Replace(Replacement { pod, is_leader: false, .. }) => format!("replace {pod}"),
        Step::Replace(Replacement { pod, .. }) => format!("replace {pod}, the leader"),
        Step::Wait(note) => format!("wait: {note}"),
        Step::Settle(note) => format!("settle: {note}"),
        Step::Pause(note) => format!("pause: {note}"),
    }
}

/// The step for a cluster of three servers that has lost its quorum.
fn quorum_at_risk(ready: usize, first_unready: &str) -> String {
    format!("pause: quorum is at risk: {ready} of 3 servers are ready; check why {first_unready} is not")
}

#[test]
fn replaces_followers_from_the_highest_ordinal_down_and_the_leader_last() {
    assert_eq!(next_step(&[server(0, "old"), leader(1, "old"), server(2, "old")]), "replace dkron-2");
    assert_eq!(next_step(&[server(0, "old"), leader(1, "old"), server(2, "new")]), "replace dkron-0");
    assert_eq!(next_step(&[server(0, "new"), leader(1, "old"), server(2, "new")]), "replace dkron-1, the leader");
    assert_eq!(next_step(&[server(0, "new"), server(1, "new"), leader(2, "new")]), "done");
}

#[test]
fn a_replacement_carries_the_observed_uid_and_resource_version() {
    let Step::Replace(replacement) = state_of(&stateful_set(1), &[leader(0, "old")]).step else {
        panic!("expected a replacement")
    };
    assert_eq!(
        replacement,
        Replacement { pod: "dkron-0".into(), uid: "p-0".into(), resource_version: "7".into(), is_leader: true }
    );
}

#[test]
fn waits_until_the_replaced_server_is_ready_and_has_settled() {
    let others = [leader(0, "old"), server(1, "old")];
    let with_third = |pod| next_step(&[&others[..], &[pod]].concat());
    assert_eq!(with_third(terminating(server(2, "old"))), "wait: dkron-2 is terminating");
    assert_eq!(next_step_for(&stateful_set(3), &others), "wait: dkron-2 does not exist yet");
    assert_eq!(with_third(never_started(server(2, "new"))), "wait: dkron-2 is not ready yet");
    assert_eq!(with_third(unready_for(server(2, "new"), 299)), "wait: dkron-2 is not ready yet");
    let stuck = "pause: dkron-2 is updated but is still not ready after 5 minutes; check its Events and logs";
    assert_eq!(with_third(unready_for(server(2, "new"), 300)), stuck);
    assert_eq!(with_third(ready_for(server(2, "new"), 0)), "replace dkron-1");
    assert_eq!(with_third(ready_for(server(2, "new"), -60)), "replace dkron-1", "the node's clock is ahead of ours");
    let mut with_min_ready = stateful_set(3);
    with_min_ready.spec.as_mut().unwrap().min_ready_seconds = Some(60);
    let pods = [others[0].clone(), others[1].clone(), ready_for(server(2, "new"), 59)];
    assert_eq!(next_step_for(&with_min_ready, &pods), "settle: dkron-2 has only just become ready");
}

#[test]
fn waits_for_the_last_follower_before_replacing_the_leader() {
    let pods = [leader(0, "old"), server(1, "new"), unready_for(server(2, "new"), 5)];
    assert_eq!(next_step(&pods), "wait: dkron-2 is not ready yet");
}

#[test]
fn skips_the_current_leader_when_leadership_moves() {
    assert_eq!(next_step(&[leader(0, "old"), server(1, "old"), server(2, "new")]), "replace dkron-1");
    assert_eq!(
        next_step(&[server(0, "old"), server(1, "old"), leader(2, "new")]),
        "replace dkron-1",
        "an updated server is the leader"
    );
}

#[test]
fn replaces_nothing_without_exactly_one_leader() {
    let pods = [server(0, "old"), server(1, "old"), server(2, "old")];
    let paused =
        "pause: all servers have been ready for 5 minutes, but no pod has the leader label; run dkron-ha status";
    assert_eq!(next_step(&pods), paused);
    let pods = [server(0, "old"), server(1, "old"), ready_for(server(2, "old"), 20)];
    assert_eq!(next_step(&pods), "wait: no pod has the leader label");
    let pods = [leader(0, "old"), server(1, "old"), leader(2, "old")];
    assert_eq!(next_step(&pods), "wait: several pods have the leader label: dkron-0, dkron-2");
}

#[test]
fn goes_by_ordinal_when_no_leader_label_is_expected() {
    let pods = [uninjected(server(0, "old")), uninjected(server(1, "old")), server(2, "new")];
    assert_eq!(next_step(&pods), "replace dkron-1", "the leader may be a pod without a sidecar");
    let pods = [0, 1, 2].map(|ordinal| never_saw_leader(server(ordinal, "old")));
    assert_eq!(next_step(&pods), "replace dkron-2", "no server has ever known a leader");
}

#[test]
fn updates_clusters_of_one_and_two_servers() {
    assert_eq!(next_step(&[leader(0, "old")]), "replace dkron-0, the leader");
    assert_eq!(next_step(&[server(0, "old")]), "replace dkron-0");
    assert_eq!(next_step(&[leader(0, "old"), server(1, "old")]), "replace dkron-1");
    let unready = unready_for(server(1, "new"), 60);
    assert_eq!(next_step(&[leader(0, "old"), unready]), "wait: dkron-1 is not ready yet");
    assert_eq!(next_step(&[leader(0, "old"), server(1, "new")]), "replace dkron-0, the leader");
    assert_eq!(next_step(&[]), "done");
}

#[test]
fn pauses_when_quorum_is_at_risk() {
    let unready = |ordinal| unready_for(server(ordinal, "old"), 60);
    assert_eq!(next_step(&[leader(0, "old"), unready(1), unready(2)]), quorum_at_risk(1, "dkron-1"));
    let five = [leader(0, "old"), server(1, "old"), server(2, "old"), unready(3), unready(4)];
    assert_eq!(next_step(&five), "replace dkron-3", "the three ready servers are a quorum");
}

/// A server is both unready and outdated when, for example, a broken template reached one follower and the user has
/// since applied a fixed template.
#[test]
fn replaces_an_unready_outdated_server_first() {
    let broken = unready_for(server(2, "bad"), 60);
    assert_eq!(next_step(&[leader(0, "old"), server(1, "old"), broken]), "replace dkron-2");
    let broken = unready_for(leader(2, "bad"), 60);
    assert_eq!(
        next_step(&[server(0, "old"), server(1, "old"), broken]),
        "wait: dkron-2 has the leader label but is not ready"
    );
    let two_unready = [leader(0, "old"), unready_for(server(1, "old"), 600), unready_for(server(2, "old"), 600)];
    assert_eq!(
        next_step(&two_unready),
        quorum_at_risk(1, "dkron-1"),
        "a leader exists, so one of the unready servers must still be voting"
    );
    let broken = unready_for(leader(2, "bad"), 300);
    assert_eq!(
        next_step(&[server(0, "old"), server(1, "old"), broken]),
        "replace dkron-2, the leader",
        "the leader label is stale after 5 minutes"
    );
}

/// If the StatefulSet's very first pod template was broken, the servers never formed a quorum, so the rollout must not
/// wait for one.
#[test]
fn replaces_servers_that_never_formed_a_cluster_without_a_quorum() {
    let unstarted = |ordinal| never_started(server(ordinal, "bad"));
    assert_eq!(next_step(&[unstarted(0), unstarted(1), unstarted(2)]), "replace dkron-0");
    assert_eq!(next_step(&[unready_for(server(0, "new"), 5), unstarted(1), unstarted(2)]), "replace dkron-1");
    assert_eq!(
        next_step_for(&stateful_set(3), &[unstarted(0)]),
        "replace dkron-0",
        "an unready pod could block creation of the others"
    );
    let unready = |ordinal, seconds| ephemeral(never_saw_leader(unready_for(server(ordinal, "bad"), seconds)));
    assert_eq!(next_step(&[unready(0, 60), unready(1, 300), unready(2, 300)]), "replace dkron-1");
    assert_eq!(
        next_step(&[unready(0, 60), unready(1, 60), unready(2, 60)]),
        quorum_at_risk(0, "dkron-0"),
        "the servers may still be bootstrapping"
    );
}

#[test]
fn keeps_pods_that_may_have_the_only_raft_state() {
    let unready = |ordinal| unready_for(server(ordinal, "old"), 3600);
    assert_eq!(
        next_step(&[unready(0), unready(1), unready(2)]),
        "replace dkron-0",
        "the data directory outlives the pod"
    );
    assert_eq!(next_step(&[0, 1, 2].map(|ordinal| ephemeral(unready(ordinal)))), quorum_at_risk(0, "dkron-0"));
    assert_eq!(
        next_step(&[0, 1, 2].map(|ordinal| uninjected(unready(ordinal)))),
        quorum_at_risk(0, "dkron-0"),
        "the storage of an uninjected pod is unknown"
    );
}

/// With `OrderedReady`, a wrapper may report ready without a leader so that the next pod is created. The rollout must
/// therefore not take a ready pod as proof that the cluster works.
#[test]
fn replaces_an_unready_server_that_blocks_ordered_pod_creation() {
    let mut ordered = stateful_set(3);
    let stuck = unready_for(server(1, "old"), 300);
    let pods = [server(0, "old"), stuck.clone()];
    assert_eq!(
        next_step_for(&ordered, &pods),
        "wait: dkron-2 does not exist yet",
        "with Parallel, nothing blocks the missing pod"
    );
    ordered.spec.as_mut().unwrap().pod_management_policy = Some("OrderedReady".into());
    assert_eq!(next_step_for(&ordered, &pods), "replace dkron-1");
    assert_eq!(
        next_step_for(&ordered, &[leader(0, "old"), stuck]),
        "wait: dkron-2 does not exist yet",
        "dkron-1 may still be a voter"
    );
    let pods = [leader(0, "old"), unready_for(server(1, "old"), 5), server(2, "old"), server(3, "old")];
    ordered.spec.as_mut().unwrap().replicas = Some(5);
    assert_eq!(next_step_for(&ordered, &pods), "replace dkron-1", "the other servers are a quorum");
}

#[test]
fn waits_for_scaling_to_finish() {
    let pods = [leader(0, "old"), server(1, "old"), server(2, "old")];
    assert_eq!(next_step_for(&stateful_set(5), &pods), "wait: dkron-3 does not exist yet");
    let surplus = "wait: the scale-down has not removed dkron-2 yet";
    assert_eq!(next_step_for(&stateful_set(2), &pods), surplus);
    assert_eq!(next_step_for(&stateful_set(2), &[server(0, "new"), leader(1, "new"), server(2, "old")]), "done");
    let mut shifted = stateful_set(2);
    shifted.spec.as_mut().unwrap().ordinals = serde_json::from_value(json!({ "start": 1 })).unwrap();
    assert_eq!(next_step_for(&shifted, &[server(1, "old"), leader(2, "old")]), "replace dkron-1");
}

#[test]
fn ignores_pods_of_another_owner() {
    let mut foreign = server(2, "old");
    foreign["metadata"]["ownerReferences"][0]["uid"] = "u-2".into();
    assert_eq!(
        next_step_for(&stateful_set(3), &[leader(0, "old"), server(1, "old"), foreign]),
        "wait: dkron-2 does not exist yet"
    );
}

#[test]
fn waits_for_an_unobserved_generation_and_skips_a_deleted_stateful_set() {
    let mut set = stateful_set(1);
    set.metadata.generation = Some(3);
    assert_eq!(
        next_step_for(&set, &[leader(0, "old")]),
        "wait: the StatefulSet controller has not seen the latest change yet"
    );
    set.metadata.deletion_timestamp = serde_json::from_value(seconds_ago(1).into()).unwrap();
    assert_eq!(evaluate(&set, &[], Timestamp::UNIX_EPOCH), None, "the StatefulSet is being deleted");
}

#[test]
fn the_annotation_overrides_the_default_rollout_strategy() {
    let annotated = |value: Option<&str>| {
        let mut set = stateful_set(3);
        let meta = set.spec.as_mut().unwrap().template.metadata.as_mut().unwrap();
        meta.annotations = value.map(|value| [(annotation::ROLLOUT.to_owned(), value.to_owned())].into());
        set
    };
    for (annotation, default, expected) in [
        (Some("leader-last"), None, true),
        (Some("leader-last"), Some(RolloutMode::StatefulSet), true),
        (Some("statefulset"), Some(RolloutMode::LeaderLast), false),
        (None, Some(RolloutMode::LeaderLast), true),
        (None, Some(RolloutMode::StatefulSet), false),
    ] {
        assert_eq!(is_leader_last(&annotated(annotation), default), expected, "{annotation:?} {default:?}");
    }
    let mut set = stateful_set(3);
    set.spec.as_mut().unwrap().update_strategy = serde_json::from_value(json!({ "type": "RollingUpdate" })).unwrap();
    assert!(!is_leader_last(&set, None), "Kubernetes replaces the pods");
}

#[test]
fn a_rollout_is_in_progress_until_it_is_reported_as_done() {
    let rolling = state_of(&stateful_set(3), &[leader(0, "old"), server(1, "old"), server(2, "new")]);
    assert_eq!(
        rolling.status_annotation(),
        r#"{"revision":"new","step":"replacing","updated":1,"servers":3,"note":"dkron-1"}"#
    );
    assert!(rolling.is_in_progress(None));
    let waiting = state_of(&stateful_set(3), &[server(0, "new"), leader(1, "new"), unready_for(server(2, "new"), 5)]);
    let done = state_of(&stateful_set(3), &[server(0, "new"), leader(1, "new"), server(2, "new")]);
    for reported in [rolling.status_annotation(), waiting.status_annotation(), "nonsense".into()] {
        assert!(waiting.is_in_progress(Some(&reported)) && done.is_in_progress(Some(&reported)), "{reported}");
    }
    let reported = done.status_annotation();
    assert!(!done.is_in_progress(Some(&reported)) && !waiting.is_in_progress(Some(&reported)));
    assert!(!done.is_in_progress(None), "there has been no rollout");
    let reported = reported.replace("new", "old");
    assert!(done.is_in_progress(Some(&reported)), "the pods were updated without the controller");
}

#[test]
fn an_ordered_rollout_that_was_undone_loses_only_its_unready_pod() {
    let find = |change: fn(&mut Value, &mut [Value])| {
        let mut set = serde_json::to_value(stateful_set(3)).unwrap();
        let spec = json!({"podManagementPolicy": "OrderedReady", "updateStrategy": {"type": "RollingUpdate"}});
        json_patch::merge(&mut set, &json!({"spec": spec, "status": {"currentRevision": "new", "readyReplicas": 2}}));
        let mut pods = [server(0, "new"), server(1, "new"), server(2, "undone")];
        for pod in &mut pods {
            pod["metadata"]["labels"][label::SERVER_OF] = "dkron".into();
        }
        pods[2]["status"]["conditions"] = json!([]);
        change(&mut set, &mut pods);
        find_abandoned_server(&from_json(set), &pods.map(from_json)).map(|replacement| replacement.pod)
    };
    assert_eq!(find(|_, _| {}).as_deref(), Some("dkron-2"));
    assert_eq!(find(|set, _| set["status"]["updateRevision"] = "undone".into()), None, "the change still stands");
    assert_eq!(find(|set, _| set["status"]["currentRevision"] = "undone".into()), None, "its turn has not come");
    assert_eq!(find(|_, pods| pods[0]["status"]["conditions"] = json!([])), None, "the quorum is at risk");
    assert_eq!(find(|set, _| set["spec"]["updateStrategy"]["type"] = "OnDelete".into()), None);
    assert_eq!(find(|set, _| set["spec"]["updateStrategy"]["rollingUpdate"] = json!({"partition": 3})), None);
    assert_eq!(find(|set, _| set["metadata"]["generation"] = 3.into()), None, "the status is out of date");
}
