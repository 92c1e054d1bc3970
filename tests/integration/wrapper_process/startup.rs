//! The startup of one server among fake peers. What the peers report decides when dkron starts, and with which flags.
//!
//! `tests/e2e/wrapper_cluster` tests the startup of whole clusters.

use std::time::{Duration, Instant};
use std::{fs, thread};

use rustix::process::Signal;
use serde_json::json;
use test_support::time_limits::assert_below;
use test_support::wait::eventually;

use crate::fakes::{FALSE_LEADER, FakeServer, NO_LEADER, REMOTE_LEADER};
use crate::test_pod::{TestPod, leader_state, peer_state, pod_ip};

/// Long enough for several polls of the peers, which are 250 ms apart.
const SEVERAL_POLLS: Duration = Duration::from_secs(1);

/// Gives the wrapper the chance to start dkron wrongly. On a busy machine, the time alone does not show that it has polled.
fn wait_for_several_polls(peer: &FakeServer) {
    let end = Instant::now() + SEVERAL_POLLS;
    let enough = peer.connection_count() + 3;
    eventually("several polls of the peer", || peer.connection_count() >= enough && Instant::now() >= end);
}

/// dkron flags from a typical user's manifest. The wrapper replaces the bootstrap and join flags among them with its
/// own.
const USER_FLAGS: [&str; 4] = ["--server", "--bootstrap-expect", "2", "--retry-join=provider=k8s"];

/// Returns all arguments that dkron should get, given the flag with which it should join or bootstrap.
fn expected_args(pod: &TestPod, ordinal: u8, start_flag: &str) -> Vec<String> {
    let ip = pod_ip(ordinal);
    vec![
        "agent".to_owned(),
        "--server".to_owned(),
        pod.data_dir_flag(),
        start_flag.to_owned(),
        format!("--bind-addr={ip}:8946"),
        pod.config_flag(),
    ]
}

#[test]
fn lowest_ordinal_bootstraps_alone_when_all_disks_are_empty() {
    let pod = TestPod::with_peers(0, &USER_FLAGS).with_data_dir();
    let _peers = [1, 2].map(|ordinal| pod.start_peer(ordinal, &peer_state(ordinal, json!({}))));
    pod.set_desired_state(3, &[0, 1, 2]);
    let launch = pod.capture_launch(
        pod.wrapper_command(&[0, 1, 2]).env("DKRON_JOIN", "x").env("DKRON_HA_QUERY_ACCEPTED", "true").spawn(),
    );
    assert_eq!(launch.args_and_env, expected_args(&pod, 0, "--bootstrap-expect=1"));
    assert!(launch.wrapper_log.contains("all servers are up with empty disks"), "{}", launch.wrapper_log);
    let config = fs::read_to_string(pod.path("run/dkron.yaml")).expect("read dkron's configuration file");
    assert!(config.contains("reconcileinterval"), "{config}");
}

#[test]
fn a_single_server_bootstraps_without_a_list_of_peers_or_a_sidecar() {
    let pod = TestPod::with_peers(0, &USER_FLAGS).with_data_dir();
    let wrapper = pod.wrapper_command_without_peers("server").env("INITIAL_CLUSTER_SIZE", "1").spawn();
    assert_eq!(pod.capture_launch(wrapper).args_and_env, expected_args(&pod, 0, "--bootstrap-expect=1"));
}

#[test]
fn other_servers_wait_for_the_lowest_ordinal_and_then_join_it() {
    let pod = TestPod::with_peers(1, &USER_FLAGS).with_data_dir();
    let first_peer = pod.start_peer(0, &peer_state(0, json!({})));
    let _last_peer = pod.start_peer(2, &peer_state(2, json!({})));
    pod.set_desired_state(3, &[0, 1, 2]);
    let wrapper = pod.wrapper_command(&[0, 1, 2]).spawn();
    wrapper.wait_for_text("stderr", "waiting for a-0, which starts first");
    wait_for_several_polls(&first_peer);
    assert!(!pod.has_dkron_started(), "dkron must not start before a-0 is serving");
    first_peer.set_state(&peer_state(0, json!({"phase": "serving", "disk": "state", "up": true, "expecting": true})));
    assert_eq!(pod.capture_launch(wrapper).args_and_env, expected_args(&pod, 1, "--join=127.0.0.10"));
}

#[test]
fn does_not_bootstrap_while_a_peer_is_missing_or_from_another_cluster() {
    let pod = TestPod::with_peers(0, &USER_FLAGS).with_data_dir();
    let peer = pod.start_peer(1, &peer_state(1, json!({})));
    pod.set_desired_state(3, &[0, 1, 2]);
    let wrapper = pod.wrapper_command(&[0, 1, 2]).spawn();
    wrapper.wait_for_text("stderr", "so that the cluster can bootstrap: a-2 (unreachable");
    wait_for_several_polls(&peer);
    assert!(!pod.has_dkron_started(), "dkron must not start while a-2 is missing");

    // Simulate that the IP of the peer `a-2` now belongs to a pod of the same name in another namespace, which is the
    // leader of its own cluster.
    let mut foreign_leader = leader_state(2);
    foreign_leader["namespace"] = json!("other");
    let last_peer = pod.start_peer(2, &foreign_leader);
    eventually("the wrapper to poll the foreign leader", || last_peer.connection_count() > 2);
    wait_for_several_polls(&last_peer);
    assert!(!pod.has_dkron_started(), "dkron must not start while a foreign leader has the IP of a-2");
    assert_eq!(pod.raft_calls(), "", "the wrapper must not send Raft commands to a foreign leader");

    last_peer.set_state(&peer_state(2, json!({})));
    assert!(pod.capture_launch(wrapper).has_arg("--bootstrap-expect=1"));
}

#[test]
fn does_not_bootstrap_while_a_peer_has_raft_state() {
    let pod = TestPod::with_peers(0, &USER_FLAGS).with_data_dir();
    let peer_with_state = pod.start_peer(1, &peer_state(1, json!({"disk": "state", "formed": true})));
    let _empty_peer = pod.start_peer(2, &peer_state(2, json!({})));
    pod.set_desired_state(3, &[0, 1, 2]);
    let wrapper = pod.wrapper_command(&[0, 1, 2]).spawn();
    wrapper.wait_for_text("stderr", "so that the cluster can bootstrap: a-1 (has Raft state)");
    wait_for_several_polls(&peer_with_state);
    assert!(!pod.has_dkron_started());
}

#[test]
fn starts_without_bootstrapping_with_raft_state_and_no_leader() {
    let pod = TestPod::with_peers(0, &USER_FLAGS).with_data_dir();
    pod.create_raft_state();
    let state = peer_state(1, json!({"disk": "state", "formed": true, "phase": "serving", "up": true}));
    let _peer = pod.start_peer(1, &state);
    pod.set_desired_state(2, &[0, 1]);
    let launch = pod.capture_launch(pod.wrapper_command(&[0, 1]).spawn());
    assert_eq!(launch.args_and_env, expected_args(&pod, 0, "--join=127.0.0.11"));
    assert!(launch.wrapper_log.contains("found Raft state but no leader"), "{}", launch.wrapper_log);
}

#[test]
fn joins_a_leader_even_if_other_servers_are_missing() {
    let pod = TestPod::with_peers(0, &["--server", "--bootstrap-expect=3"]).with_data_dir();
    pod.create_raft_state();
    let _leader = pod.start_peer(1, &leader_state(1));
    pod.set_desired_state(3, &[0, 1]);
    let launch = pod.capture_launch(pod.wrapper_command(&[0, 1, 2]).env("DKRON_BOOTSTRAP_EXPECT", "3").spawn());
    assert_eq!(launch.args_and_env, expected_args(&pod, 0, "--join=127.0.0.11"));
    assert!(launch.wrapper_log.contains("starting dkron to join the cluster led by a-1"), "{}", launch.wrapper_log);
}

#[test]
fn removes_its_old_raft_entry_before_joining_with_an_empty_disk() {
    let pod = TestPod::with_peers(0, &["--server"]).with_data_dir();
    let _leader = pod.start_peer(1, &leader_state(1));
    pod.set_desired_state(3, &[0, 1]);
    let launch = pod.capture_launch(pod.wrapper_command(&[0, 1, 2]).spawn());
    assert_eq!(launch.args_and_env, expected_args(&pod, 0, "--join=127.0.0.11"));
    let raft_calls = pod.raft_calls();
    assert!(raft_calls.starts_with("raft remove-peer --rpc-addr 127.0.0.11:6868 --peer-id a-0\n"), "{raft_calls}");
}

#[test]
fn joins_an_uninjected_dkron_once_kubernetes_confirms_its_ip() {
    let pod = TestPod::with_peers(0, &["--server"]).with_data_dir();
    let peer = FakeServer::dkron(pod_ip(1), pod.dkron_port, REMOTE_LEADER);
    pod.set_desired_state(3, &[0, 2]);
    let wrapper = pod.wrapper_command(&[0, 1, 2]).spawn();
    wrapper.wait_for_text("stderr", "waiting for a leader");
    thread::sleep(SEVERAL_POLLS);
    assert_eq!(peer.connection_count(), 0, "the peer's IP is not in desired.json yet");

    peer.set_leader(FALSE_LEADER);
    pod.set_desired_state(3, &[0, 1, 2]);
    eventually("the wrapper to poll the peer", || peer.connection_count() > 6);
    assert!(!pod.has_dkron_started(), "a leader without an RPC address must be ignored");

    peer.set_leader(NO_LEADER);
    eventually("the wrapper to read the peer's Raft configuration", || {
        pod.raft_calls().contains("--rpc-addr 127.0.0.11:6868")
    });

    peer.set_leader(REMOTE_LEADER);
    assert_eq!(pod.capture_launch(wrapper).args_and_env, expected_args(&pod, 0, "--join=127.0.0.11"));
    // The leader that the peer reports has an IP that belongs to no known pod, so the wrapper must not contact it.
    assert!(!pod.raft_calls().contains("10.0.0.3"), "{}", pod.raft_calls());
}

#[test]
fn single_server_bootstraps_without_a_join_flag() {
    let pod = TestPod::standalone(&["--server", "--retry-join=provider=k8s"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let launch = pod.capture_launch(pod.wrapper_command(&[0]).spawn());
    assert_eq!(launch.args_and_env, expected_args(&pod, 0, "--bootstrap-expect=1"));
}

#[test]
fn only_termination_signals_interrupt_the_wait_for_peers() {
    for signal in [Signal::TERM, Signal::INT, Signal::QUIT] {
        let pod = TestPod::with_peers(0, &["--server"]).with_data_dir();
        let wrapper = pod.wrapper_command(&[0, 1]).spawn();
        wrapper.wait_for_text("stderr", "waiting for a leader");
        wrapper.signal(Signal::HUP);
        wrapper.signal(Signal::USR1);
        thread::sleep(Duration::from_millis(200));
        let sent_at = Instant::now();
        wrapper.signal(signal);
        assert_eq!(wrapper.wait().code, Some(128 + signal.as_raw()));
        assert_below(sent_at.elapsed(), Duration::from_secs(5), &format!("the exit on {signal:?}"));
        assert!(!pod.has_dkron_started());
    }
}

#[test]
fn repeats_the_log_message_during_a_long_wait() {
    let pod = TestPod::with_peers(0, &["--server"]).with_data_dir();
    pod.set_desired_state(2, &[0]);
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    eventually("a second log message", || wrapper.read("stderr").matches("waiting for a leader").count() == 2);
    assert!(!pod.has_dkron_started());
}
