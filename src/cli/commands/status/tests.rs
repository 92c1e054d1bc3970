//! Tests of the `status` output for unhealthy clusters and unusual input.

use serde_json::{Value, from_value, json};

use super::*;
use crate::common::diagnostics::{Code, JOBS_FAILING, LONG_EVERY_PERIOD};

/// Builds a running voter of a three-server cluster. `overrides` is merged into its wrapper's state.
fn server(name: &str, overrides: &Value) -> ServerStatus {
    let raft = ["d-0", "d-1", "d-2"].map(|id| json!({"id": id, "address": "", "voter": true}));
    let mut state = json!({
        "protocol": 1, "version": "0.1.0", "namespace": "n", "cluster": "d", "pod": name, "node": name,
        "phase": "serving", "disk": "state", "formed": true, "up": true, "raft": raft,
    });
    json_patch::merge(&mut state, overrides);
    let pod = json!({"spec": {"containers": [{"env": [{"name": env::ROLE, "value": "server"}]}]}});
    ServerStatus { name: name.into(), pod: from_value(pod).unwrap(), state: Ok(from_value(state).unwrap()) }
}

fn cluster<const N: usize>(servers: [ServerStatus; N]) -> ClusterStatus {
    let observed = Cluster { namespace: "n".into(), name: "d".into(), ..Cluster::default() };
    ClusterStatus { observed, servers: servers.into(), ..ClusterStatus::default() }
}

#[test]
fn reports_two_leaders_in_the_headline() {
    let status = cluster(["d-0", "d-1"].map(|name| server(name, &json!({"leads": true, "voterFor": 7_200_000}))));
    assert_eq!(status.leader(), None);
    assert!(status.to_string().starts_with("n/d: MORE THAN ONE LEADER (d-0, d-1)"), "{status}");
    assert!(status.to_string().contains("d-1     leader    yes    2h "), "{status}");
}

#[test]
fn a_server_that_does_not_follow_the_leader_is_not_an_up_voter() {
    let leader = json!({"name": "d-0", "rpcAddr": ""});
    let servers = [
        server("d-0", &json!({"leads": true, "leader": leader})),
        server("d-1", &json!({})),
        server("d-2", &json!({"leader": leader})),
    ];
    let status = cluster(servers).to_string();
    assert!(status.starts_with("n/d: d-0 is the leader; 2 of 3 voters are up (quorum is 2)"), "{status}");
}

#[test]
fn says_that_a_voter_is_still_applying_its_log() {
    let table = |is_applied: bool| {
        let state =
            json!({"phase": "serving", "voterFor": 1000, "logApplied": is_applied, "reason": "applying its log"});
        cluster([server("d-0", &state)]).to_string()
    };
    assert!(table(false).contains("applying its log"), "{}", table(false));
    assert!(!table(true).contains("applying its log"), "{}", table(true));
}

#[test]
fn accepts_an_uninjected_leader_but_not_one_without_a_pod() {
    for (pod, expected) in [(Some(Pod::default()), Some("d-0")), (None, None)] {
        let leader = ServerStatus { name: "d-0".into(), pod, state: Err(String::new()) };
        let follower = server("d-1", &json!({"leader": {"name": "d-0", "rpcAddr": ""}}));
        assert_eq!(cluster([leader, follower]).leader(), expected);
    }
}

#[test]
fn fits_long_values_into_the_terminal_and_strips_escape_characters() {
    let overrides = json!({"reason": "waiting \u{1b}[2J for ".repeat(30), "version": "10.20.30-rc.1"});
    let table = cluster([server(&format!("{}-12", "x".repeat(50)), &overrides)]).to_string();
    assert!(table.lines().all(|line| line.len() <= COLUMNS), "{table}");
    assert!(table.contains("xx-12  electing") && !table.contains('\u{1b}'), "{table}");
}

#[test]
fn reports_a_rollout_for_an_outdated_pod_but_not_for_a_missing_pod() {
    let noon = "2026-06-01T12:00:00Z";
    let pod = |hash| json!({"metadata": {"creationTimestamp": noon, "labels": {"controller-revision-hash": hash}}});
    let cases = [(pod("old"), Some("Rollout: 1 of 2 pods are at revision new")), (Value::Null, None)];
    for (second_pod, expected) in cases {
        let servers = [pod("new"), second_pod]
            .map(|pod| ServerStatus { pod: from_value(pod).unwrap(), ..server("d-0", &json!({})) });
        let set = from_value(json!({"status": {"updateRevision": "new"}})).unwrap();
        let table = ClusterStatus { set, ..cluster(servers) }.to_string();
        assert_eq!(table.lines().find(|line| line.starts_with("Rollout")), expected);
    }
}

#[test]
fn counts_a_server_that_is_not_a_voter_as_missing() {
    let raft = ["d-0", "d-1"].map(|id| json!({"id": id, "address": "", "voter": true}));
    let crashed = ServerStatus { state: Err("not running".into()), ..server("d-2", &json!({})) };
    let follower = server("d-1", &json!({"leader": {"name": "d-0", "rpcAddr": ""}}));
    let status = cluster([server("d-0", &json!({"leads": true, "raft": raft})), follower, crashed]);
    assert_eq!(status.headline(), "d-0 is the leader; 2 of 3 servers are voting (quorum is 2)");
}

#[test]
fn notes_only_a_dkron_that_is_newer_than_the_tested_ones() {
    let has_note = |version: &str| {
        let members =
            from_value(json!([{"Name": "a", "Addr": null, "Status": 1, "Tags": {"version": version}}])).unwrap();
        ClusterStatus { members, ..cluster([]) }.to_string().contains("Note: dkron")
    };
    assert_eq!(["3.2.7", "4.2.1", "devel", "v4.10.0"].map(has_note), [false, false, false, true]);
}

#[test]
fn shows_what_it_may_not_read_as_unknown() {
    let refused = |name: &str| {
        let mut server = ServerStatus { state: Err("cannot get pods/proxy".into()), ..server(name, &json!({})) };
        server.pod.as_mut().unwrap().status = from_value(json!({"phase": "Running"})).unwrap();
        server
    };
    let status = cluster([refused(&format!("{}-0", "d".repeat(50)))]);
    let text = status.to_string();
    assert!(text.contains("d-0  unknown   unknown  unknown  -           unknown   unknown\n"), "{text}");
    assert!(text.contains("cannot get pods/proxy") && text.lines().all(|line| line.len() <= COLUMNS), "{text}");
    let report = StatusReport { clusters: vec![status], restarts: Vec::new() };
    assert_eq!(json!(json::Output::new(&report))["clusters"][0]["servers"][0].get("voter"), Some(&Value::Null));

    let status = cluster([refused("d-0"), server("d-1", &json!({}))]);
    assert_eq!(status.is_voter(&status.servers[0]), Some(true), "another server knows the voters");
}

fn led_cluster(code: Code) -> ClusterStatus {
    let (problem, fix) = ("something".into(), "act".into());
    let finding = Finding { code, severity: Severity::Warning, subjects: Names::default(), problem, fix };
    let mut status = ClusterStatus { findings: vec![finding], ..cluster([server("d-0", &json!({"leads": true}))]) };
    status.observed.jobs = JobsReport::Received(from_value(json!({"scheduler": "running", "count": 7})).unwrap());
    status
}

#[test]
fn advice_is_no_problem() {
    let [advised, failing] = [LONG_EVERY_PERIOD, JOBS_FAILING].map(|code| led_cluster(code).to_string());
    assert!(!advised.contains("PROBLEM") && advised.contains("advice DKHA-604"), "{advised}");
    assert!(failing.contains("see 1 PROBLEM below"), "{failing}");
}

#[test]
fn the_overview_has_a_row_for_each_cluster_and_then_only_problems() {
    let clusters = [LONG_EVERY_PERIOD, JOBS_FAILING].map(led_cluster).into();
    let expected = "\
NAMESPACE  NAME  LEADER  SERVERS  AGENTS   JOBS  STATE
n          d     d-0     1/1      unknown  7     ok, with advice
n          d     d-0     1/1      unknown  7     1 PROBLEM

n/d: d-0 is the leader; 1 of 3 voters are up (quorum is 2)

warning DKHA-617: something
  fix: act
";
    assert_eq!(overview::format(&StatusReport { clusters, ..StatusReport::default() }), expected);
}
