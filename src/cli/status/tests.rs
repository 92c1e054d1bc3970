//! Tables that no healthy cluster shows.

use serde_json::json;

use super::*;

fn server(name: &str, otherwise: &Value) -> Server {
    let raft = ["d-0", "d-1", "d-2"].map(|id| json!({"id": id, "address": "", "voter": true}));
    let mut state = json!({
        "protocol": 1, "version": "0.1.0", "namespace": "n", "cluster": "d", "pod": name, "node": name,
        "phase": "serving", "disk": "state", "formed": true, "up": true, "raft": raft,
    });
    json_patch::merge(&mut state, otherwise);
    let pod = json!({"spec": {"containers": [{"env": [{"name": env::ROLE, "value": "server"}]}]}});
    Server { name: name.into(), pod, state: Ok(serde_json::from_value(state).unwrap()) }
}

fn of<const N: usize>(servers: [Server; N]) -> Status {
    Status { title: "n/d".into(), servers: servers.into(), ..Status::default() }
}

#[test]
fn two_leaders_are_said_in_plain_words() {
    let status = of(["d-0", "d-1"].map(|name| server(name, &json!({"leads": true, "voterFor": 7_200_000}))));
    assert_eq!(status.leader(), None);
    assert!(status.to_string().starts_with("n/d: MORE THAN ONE LEADER (d-0, d-1)"), "{status}");
    assert!(status.to_string().contains("d-1     leader    yes    2h "), "{status}");
}

#[test]
fn a_plain_leader_counts_and_a_missing_one_does_not() {
    for (pod, leader) in [(json!({}), Some("d-0")), (Value::Null, None)] {
        let follower = server("d-1", &json!({"leader": {"name": "d-0", "rpcAddr": ""}}));
        assert_eq!(of([Server { name: "d-0".into(), pod, state: Err(String::new()) }, follower]).leader(), leader);
    }
}

#[test]
fn long_names_and_reasons_keep_to_the_columns() {
    let said = json!({"reason": "waiting \u{1b}[2J for ".repeat(30), "version": "10.20.30-rc.1"});
    let table = of([server(&format!("{}-12", "x".repeat(50)), &said)]).to_string();
    assert!(table.lines().all(|line| line.len() <= COLUMNS), "{table}");
    assert!(table.contains("xx-12  electing") && !table.contains('\u{1b}'), "{table}");
}

#[test]
fn an_old_pod_is_a_rollout_and_a_missing_one_is_none() {
    let pod = |hash| json!({"metadata": {"creationTimestamp": "noon", "labels": {"controller-revision-hash": hash}}});
    for (other, said) in [(pod("old"), "Rollout: 1 of 2 have new"), (Value::Null, "Rollout: all have new")] {
        let servers = [pod("new"), other].map(|pod| Server { pod, ..server("d-0", &json!({})) });
        let table = Status { set: json!({"status": {"updateRevision": "new"}}), ..of(servers) }.to_string();
        assert!(table.contains(said), "{table}");
    }
}
