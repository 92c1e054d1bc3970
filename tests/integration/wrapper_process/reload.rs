//! After a SIGHUP, dkron must read the user's own configuration file, and no flag may hide the tags in it.

use std::fs;
use std::net::Ipv4Addr;

use rustix::process::Signal;
use test_support::wait::eventually;

use crate::fakes::{FakeServer, NO_LEADER};
use crate::test_pod::{TestPod, leader_state};

const RPC_TAG: &str = "tag: \"rpc_addr=127.0.0.10:6868\"\n";
const NEW_TAGS: &str = "tags: {duty: resting}\n";

/// Returns a pod whose dkron is given a configuration file without tags.
fn pod_with_file(flags: &[&str]) -> TestPod {
    let mut pod = TestPod::with_peers(0, flags).with_data_dir();
    fs::write(pod.path("own.yaml"), "log-level: info\n").expect("write the file");
    pod.dkron_command.push(format!("--config={}", pod.path("own.yaml").display()));
    pod
}

fn read_as_dkron(pod: &TestPod) -> String {
    fs::read_to_string(pod.path("run/dkron.yaml")).expect("read the file that dkron was given")
}

#[test]
fn a_server_reads_the_users_file_once_its_api_is_up() {
    let pod = pod_with_file(&["--server"]);
    let _leader = pod.start_peer(1, &leader_state(1));
    pod.set_desired_state(3, &[0, 1]);
    let _wrapper = pod.wrapper_command(&[0, 1]).spawn();
    pod.wait_for_dkron_start();
    assert_eq!(read_as_dkron(&pod), format!("{RPC_TAG}reconcileinterval: 1s\nlog-level: info\n"));

    let _dkron = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, NO_LEADER);
    fs::write(pod.path("own.yaml"), NEW_TAGS).expect("edit the file");
    eventually("the user's file to replace the copy", || read_as_dkron(&pod) == NEW_TAGS);
}

#[test]
fn an_agent_reads_the_users_file_after_sighup() {
    let pod = pod_with_file(&[]);
    let wrapper = pod.wrapper_command(&[0]).env("DKRON_HA_ROLE", "agent").spawn();
    pod.wait_for_dkron_start();
    assert_eq!(read_as_dkron(&pod), format!("{RPC_TAG}log-level: info\n"));

    fs::write(pod.path("own.yaml"), NEW_TAGS).expect("edit the file");
    wrapper.signal(Signal::HUP);
    eventually("the user's file to replace the copy", || read_as_dkron(&pod) == NEW_TAGS);
}
