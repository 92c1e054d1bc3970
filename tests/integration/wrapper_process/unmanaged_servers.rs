//! Some servers must run exactly as the user started them. The wrapper then changes nothing, and reports why.

use std::net::Ipv4Addr;

use crate::fakes::{FakeServer, NO_LEADER};
use crate::http::{get_json, get_status, wait_for_readiness};
use crate::test_pod::{TestPod, leader_state};
use crate::wrapper::WrapperCommand;

/// Starts a server whose configuration file names a server of another StatefulSet.
const JOIN_OTHER_SERVERS: &str = "cat > own.yml <<EOF
server: true
data-dir: data
retry-join: [south-0.south]
EOF
exec dkron agent --config=own.yml";

/// Asserts that dkron gets only `expected_args`, and that the log, the notices and the readiness probe give `code`.
/// Returns the text of the notice.
fn check_unmanaged(pod: &TestPod, command: WrapperCommand, code: &str, expected_args: &[&str]) -> String {
    let port = pod.wrapper_port;
    let wrapper = command.spawn();
    pod.wait_for_dkron_start();
    assert_eq!(get_status(port, "/v1/state"), 404);
    assert_eq!(get_status(port, "/probe/live"), 200);
    wait_for_readiness(port, 503, code);
    let _dkron = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, NO_LEADER);
    wait_for_readiness(port, 200, code);

    let response = get_json(port, "/v1/notices");
    let notice = &response["notices"][0];
    assert_eq!(notice["reason"], "ServerNotManaged", "{response}");
    assert_eq!(notice["warning"], true, "{response}");
    let text = notice["text"].as_str().expect("the notice's text");
    assert!(text.starts_with(code), "{text}");

    let launch = pod.capture_launch(wrapper);
    assert_eq!(launch.args_and_env, expected_args);
    assert!(launch.wrapper_log.contains(text), "{}", launch.wrapper_log);
    text.to_owned()
}

#[test]
fn reports_a_server_that_was_admitted_as_an_agent() {
    for role in ["agent", "auto"] {
        let pod = TestPod::standalone(&[]).with_script("exec dkron agent --server --bootstrap-expect=3");
        let command = pod.wrapper_command_without_peers(role).env("DKRON_HA_JOIN", "a");
        let text = check_unmanaged(&pod, command, "DKHA-309", &["agent", "--server", "--bootstrap-expect=3"]);
        assert!(text.contains("dkron-ha.io/role"), "{text}");
    }
}

#[test]
fn reports_a_server_whose_configuration_file_joins_other_servers() {
    let pod = TestPod::standalone(&[]).with_script(JOIN_OTHER_SERVERS);
    pod.set_desired_state(1, &[0]);
    let text = check_unmanaged(&pod, pod.wrapper_command(&[0]), "DKHA-119", &["agent", "--config=own.yml"]);
    assert!(text.contains("south-0.south"), "{text}");
}

#[test]
fn manages_a_server_that_joins_other_servers_if_its_disk_has_a_marker_file() {
    let pod = TestPod::standalone(&[]).with_script(JOIN_OTHER_SERVERS);
    pod.create_raft_state();
    pod.create_marker_file();
    pod.set_desired_state(1, &[0]);
    let launch = pod.capture_launch_and_kill(pod.wrapper_command(&[0]).spawn());
    assert!(launch.has_arg("--retry-join="), "the file's setting must be cancelled: {:?}", launch.args_and_env);
    assert!(!launch.wrapper_log.contains("DKHA-119"), "{}", launch.wrapper_log);
}

#[test]
fn manages_a_server_that_joins_other_servers_if_its_own_cluster_has_formed() {
    let pod = TestPod::with_peers(0, &[]).with_script(JOIN_OTHER_SERVERS);
    let _leader = pod.start_peer(1, &leader_state(1));
    pod.set_desired_state(3, &[0, 1]);
    let launch = pod.capture_launch_and_kill(pod.wrapper_command(&[0, 1]).spawn());
    assert!(launch.has_arg("--join=127.0.0.11") && launch.has_arg("--retry-join="), "{:?}", launch.args_and_env);
    assert!(!launch.wrapper_log.contains("DKHA-119"), "{}", launch.wrapper_log);
}

#[test]
fn judges_a_discovery_query_from_a_config_map() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let wrapper = pod.wrapper_command(&[0]).env("DKRON_RETRY_JOIN", "provider=k8s namespace=legacy").spawn();
    wrapper.wait_for_text("stderr", "DKHA-119");
}

#[test]
fn judges_a_discovery_query_only_if_the_webhook_could_not_see_it() {
    let query = "provider=aws secret_access_key=hunter2";
    let pod = TestPod::standalone(&[]).with_script(&JOIN_OTHER_SERVERS.replace("south-0.south", query));
    pod.set_desired_state(1, &[0]);
    let text = check_unmanaged(&pod, pod.wrapper_command(&[0]), "DKHA-119", &["agent", "--config=own.yml"]);
    assert!(text.contains("provider=aws") && !text.contains("hunter2"), "{text}");

    let pod = TestPod::standalone(&["--server", &format!("--retry-join={query}")]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let launch = pod.capture_launch_and_kill(pod.wrapper_command(&[0]).env("DKRON_HA_QUERY_ACCEPTED", "true").spawn());
    assert!(launch.has_arg("--bootstrap-expect=1"), "{:?}", launch.args_and_env);
}
