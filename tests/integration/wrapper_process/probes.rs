//! The wrapper's HTTP server: its probes, its state, its metrics, and its notices (the messages that become Kubernetes
//! Events).

use std::fs;
use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use test_support::time_limits::assert_below;
use test_support::wait::eventually;

use crate::fakes::{FALSE_LEADER, FakeServer, LeaderResponse, NO_LEADER};
use crate::http::{connect, get_body, get_json, get_status, wait_for_readiness};
use crate::test_pod::{TestPod, pod_ip};
use crate::wrapper::RunningWrapper;

/// dkron's response to `/v1/leader` when the server under test is the leader.
pub const LOCAL_LEADER: LeaderResponse = LeaderResponse {
    status: 200,
    body: r#"{"Name":"a-0","Addr":"127.0.0.10","Tags":{"rpc_addr":"127.0.0.10:6868"},"Status":1}"#,
};

/// Starts a single server that has Raft state, and waits for its dkron to start.
fn start_single_server() -> (TestPod, RunningWrapper) {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.create_raft_state();
    pod.set_desired_state(1, &[0]);
    let wrapper = pod.wrapper_command(&[0]).spawn();
    pod.wait_for_dkron_start();
    (pod, wrapper)
}

/// Starts a wrapper that has this role and knows no peers, and waits for its dkron to start.
fn start_with_role(pod: &TestPod, role: &str) -> RunningWrapper {
    let wrapper = pod.wrapper_command_without_peers(role).spawn();
    pod.wait_for_dkron_start();
    wrapper
}

#[test]
fn is_ready_only_as_a_voter_with_a_valid_leader() {
    let (pod, _wrapper) = start_single_server();
    let port = pod.wrapper_port;
    let marker_path = pod.path("data/dkron-ha.json");
    assert_eq!(get_status(port, "/probe/ready"), 503, "dkron's API is not up yet");

    let dkron = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, LOCAL_LEADER);
    wait_for_readiness(port, 503, "a-0 is the leader, but has not added this server to Raft yet");
    assert!(!marker_path.exists());

    pod.set_raft_voters(&[0, 2]);
    wait_for_readiness(port, 200, "leader: a-0");
    assert!(pod.raft_calls().contains("raft list-peers --rpc-addr 127.0.0.10:6868"), "{}", pod.raft_calls());
    // Wait until the wrapper has written `dkron-ha.json` to the data directory. The wrapper updates its readiness
    // before it writes that file, so the file can appear a little after the pod has become ready.
    eventually("the marker file", || marker_path.exists());
    let marker = fs::read(&marker_path).expect("read the marker file");
    let marker: Value = serde_json::from_slice(&marker).expect("valid JSON");
    assert_eq!(marker["setUid"], "s");
    assert_eq!(marker["members"].as_array().map(Vec::len), Some(2));

    for response in [NO_LEADER, FALSE_LEADER] {
        dkron.set_leader(response);
        wait_for_readiness(port, 503, "dkron knows no leader");
        dkron.set_leader(LOCAL_LEADER);
        wait_for_readiness(port, 200, "leader: a-0");
    }
    assert_eq!(get_status(port, "/probe/live"), 200);
    assert_eq!(get_status(port, "/probe/start"), 200);
    assert_eq!(get_status(port, "/v1/leader"), 404);
}

#[test]
fn becomes_unready_and_still_answers_quickly_when_dkron_hangs() {
    let (pod, _wrapper) = start_single_server();
    let port = pod.wrapper_port;
    let dkron = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, LOCAL_LEADER);
    pod.set_raft_voters(&[0]);
    wait_for_readiness(port, 200, "leader: a-0");
    dkron.hang();
    let mut slowest = Duration::ZERO;
    eventually("the server to become unready", || {
        let started_at = Instant::now();
        let readiness = get_status(port, "/probe/ready");
        let liveness = get_status(port, "/probe/live");
        slowest = slowest.max(started_at.elapsed());
        assert_eq!(liveness, 200);
        readiness == 503
    });
    // Every probe must be answered within the kubelet's default probe timeout of one second.
    assert_below(slowest, Duration::from_secs(1), "the probes");
}

#[test]
fn is_alive_but_not_ready_while_waiting_for_peers() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    wrapper.wait_for_text("stderr", "waiting for a leader");
    let port = pod.wrapper_port;
    assert_eq!(get_status(port, "/probe/live"), 200);
    assert_eq!(get_status(port, "/probe/start"), 200);
    assert_eq!(get_status(port, "/probe/ready"), 503);

    let state = get_json(port, "/v1/state");
    let expected = json!({
        "namespace": "n", "cluster": "a", "pod": "a-0", "ip": pod_ip(0),
        "phase": "waiting", "disk": "empty", "up": false,
    });
    for (field, value) in expected.as_object().expect("a JSON object") {
        assert_eq!(&state[field], value, "{field} in {state}");
    }

    let metrics = get_body(port, "/metrics");
    for sample in ["live 1", "ready 0", "dkron_starts_total 0", "phase{phase=\"waiting\"} 1"] {
        assert!(metrics.contains(&format!("\ndkron_ha_wrapper_{sample}\n")), "{sample}: {metrics}");
    }
}

#[test]
fn serves_a_notice_for_a_problem_that_needs_an_operator() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.create_raft_state();
    let marker_of_another_cluster = json!({
        "namespace": "n", "cluster": "old", "setUid": null, "former": [],
        "members": [{"id": "a-0", "address": "10.0.0.1:6868", "voter": true}],
    });
    fs::write(pod.path("data/dkron-ha.json"), marker_of_another_cluster.to_string()).expect("write the marker file");
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    wrapper.wait_for_text("stderr", "DKHA-301");
    eventually("the notice", || get_body(pod.wrapper_port, "/v1/notices").contains("DiskOfAnotherCluster"));

    let response = get_json(pod.wrapper_port, "/v1/notices");
    let [notice] = response["notices"].as_array().expect("a list of notices").as_slice() else {
        panic!("expected exactly one notice: {response}")
    };
    assert_eq!(notice["warning"], true);
    let text = notice["text"].as_str().expect("the notice's text");
    assert!(text.starts_with("DKHA-301: ") && text.contains("n/old"), "{text}");
    assert!(notice["at"].as_u64() >= response["began"].as_u64(), "{response}");
    assert!(notice["count"].as_u64() >= Some(1), "{response}");
}

/// With `OrderedReady`, Kubernetes only creates the next pod once this one is ready. A server that needs the next pod
/// to get a leader must therefore report ready without one.
#[test]
fn is_ready_without_a_leader_if_the_next_pod_depends_on_it() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_ordered_ready_state(2, &[0]);
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    wrapper.wait_for_text("stderr", "waiting for a leader");
    wait_for_readiness(pod.wrapper_port, 200, "waiting for a leader");
}

#[test]
fn reaches_a_dkron_that_listens_only_on_the_pod_ip() {
    let (pod, _wrapper) = start_single_server();
    let _dkron = FakeServer::dkron(pod_ip(0), pod.dkron_port, LOCAL_LEADER);
    pod.set_raft_voters(&[0]);
    wait_for_readiness(pod.wrapper_port, 200, "leader: a-0");
}

fn status_for(port: u16, request: &[u8]) -> Option<u16> {
    test_support::http::exchange(connect(port), request).ok().map(|response| response.status)
}

#[test]
fn rejects_oversized_and_malformed_requests() {
    let (pod, _wrapper) = start_single_server();
    let port = pod.wrapper_port;
    let oversized_request = [b"GET /probe/live HTTP/1.1\r\nX: ".as_slice(), &vec![b'x'; 1 << 20]].concat();
    assert_ne!(status_for(port, &oversized_request), Some(200));
    let tls_handshake = b"\x16\x03\x01\x02\x00\x01\x00\r\n\r\n";
    assert_eq!(status_for(port, tls_handshake), Some(400));
}

#[test]
fn starts_dkron_even_if_the_wrappers_port_is_in_use() {
    let pod = TestPod::with_peers(0, &["--server"]).with_data_dir();
    let log = pod.capture_launch(pod.wrapper_command(&[0]).spawn()).wrapper_log;
    assert!(log.contains(&format!("cannot serve state and probes on port {}", pod.wrapper_port)), "{log}");
}

#[test]
fn serves_run_reports_but_no_state_for_an_agent() {
    let pod = TestPod::standalone(&[]);
    let wrapper = start_with_role(&pod, "agent");
    wrapper.wait_for_text("stderr", "starting dkron as an agent");
    let port = pod.wrapper_port;
    assert_eq!(get_status(port, "/v1/runs/job"), 200);
    assert_eq!(get_status(port, "/v1/state"), 404);
}

/// With `DKRON_HA_ROLE=auto`, the wrapper may not know whether dkron is a server or an agent. A configuration file may
/// make dkron a server, so the pod can have probes, and the wrapper must answer them even without knowing the role.
#[test]
fn serves_probes_but_no_state_if_the_role_is_unknown() {
    let mut pod = TestPod::standalone(&[]);
    // dkron reads HCL, but the wrapper does not.
    let config_path = pod.path("dkron.hcl");
    fs::write(&config_path, "server = true\n").expect("write the configuration file");
    pod.dkron_command.push(format!("--config={}", config_path.display()));
    let wrapper = start_with_role(&pod, "auto");
    wrapper.wait_for_text("stderr", "starting the command unchanged");
    let port = pod.wrapper_port;
    assert_eq!(get_status(port, "/probe/live"), 200);
    assert_eq!(get_status(port, "/v1/state"), 404);
}

#[test]
fn a_server_whose_proxy_blocks_its_calls_is_not_ready() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let wrapper = pod.wrapper_command(&[0]).env("NO_PROXY", ".svc").spawn();
    pod.wait_for_dkron_start();
    pod.set_raft_voters(&[0]);
    let _api = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, LOCAL_LEADER);
    wrapper.wait_for_text("stderr", "leader: a-0");
    wait_for_readiness(pod.wrapper_port, 503, "DKHA-132");
    wrapper.wait_for_text("stderr", "HTTPS_PROXY keeps dkron from reaching 127.0.0.10:6868");
}
