//! A start script that looks up `dkron` on its `PATH` runs the shim. The wrapper thereby learns the settings that only
//! the script knows, decides when dkron starts, and changes dkron's flags.

use std::fs;

use rustix::process::{Pid, Signal};
use serde_json::Value;
use test_support::wait::eventually;

use crate::crashes::crash_after_serving;
use crate::fakes::{free_port, write_fake_dkron};
use crate::http::{get_json, get_status};
use crate::process_tree::{descendants, is_running};
use crate::test_pod::{BIND_FLAG, RecordedLaunch, TestPod, leader_state};
use crate::wrapper::RunningWrapper;

/// Shell code that blocks until the test creates the file `continue` in the pod's directory.
const PAUSE: &str = "until [ -e continue ]; do sleep 0.05; done";

fn end_pause(pod: &TestPod) {
    fs::write(pod.path("continue"), "").expect("end the script's pause");
}

/// Starts the pod as the only server of its cluster, and waits for dkron to start.
fn start_single_server(pod: &TestPod) -> RunningWrapper {
    pod.set_desired_state(1, &[0]);
    let wrapper = pod.wrapper_command(&[0]).spawn();
    pod.wait_for_dkron_start();
    wrapper
}

/// Starts the pod as a server whose peer is missing, and returns once the shim waits.
fn start_waiting_server(pod: &TestPod) -> RunningWrapper {
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    wrapper.wait_for_text("stderr", "waiting for a leader");
    wrapper
}

/// Runs the pod as a server whose peer is the leader.
fn launch_beside_leader(pod: &TestPod) -> RecordedLaunch {
    let _leader = pod.start_peer(1, &leader_state(1));
    pod.set_desired_state(3, &[0, 1]);
    pod.capture_launch_and_kill(pod.wrapper_command(&[0, 1]).env("DKRON_BOOTSTRAP_EXPECT", "2").spawn())
}

/// Returns the value that dkron uses for a flag, which is the last one.
fn flag_value<'a>(launch: &'a RecordedLaunch, flag: &str) -> Option<&'a str> {
    launch.args_and_env.iter().rev().find_map(|arg| arg.strip_prefix(flag)?.strip_prefix('='))
}

/// Asserts that the script's `processes` end, and that none of them has started dkron.
fn assert_exit_without_dkron(pod: &TestPod, processes: &[Pid]) {
    assert!(!processes.is_empty(), "the script was not running");
    eventually("the shim to exit", || !processes.iter().copied().any(is_running));
    assert!(!pod.has_dkron_started());
}

#[test]
fn replaces_flags_in_a_script_file_and_in_a_here_document() {
    let start = "exec dkron agent --server --bootstrap-expect=2 --retry-join a-1";
    let script_file = TestPod::with_peers(0, &[]).with_script(start);
    let mut here_document = TestPod::with_peers(0, &[]);
    here_document.dkron_command = vec!["/bin/sh".into(), "-c".into(), format!("exec sh <<EOF\n{start}\nEOF\n")];
    for pod in [script_file, here_document] {
        let expected = ["agent", "--server", "--join=127.0.0.11", BIND_FLAG, &pod.config_flag()];
        assert_eq!(launch_beside_leader(&pod).args_and_env, expected, "{:?}", pod.dkron_command);
    }
}

/// dkron ignores the tags in its configuration file if it gets `--tag` or `DKRON_TAG`.
#[test]
fn keeps_the_tags_in_a_configuration_file_that_the_script_writes() {
    let write_config = "printf 'tags:\\n  role: worker\\n' > own.yaml";

    let agent = TestPod::standalone(&[]).with_script(&format!("{write_config}; exec dkron agent --config=own.yaml"));
    let launch = agent.capture_launch_and_kill(agent.wrapper_command_without_peers("agent").spawn());
    assert_eq!(launch.args_and_env, ["agent", &agent.config_flag(), "DKRON_RETRY_INTERVAL=5s"]);
    let copy = |pod: &TestPod| fs::read_to_string(pod.path("run/dkron.yaml")).expect("read the copy of the file");
    let tags = "tags:\n  \"rpc_addr\": \"127.0.0.10:6868\"\n  role: worker\n";
    assert_eq!(copy(&agent), tags);

    let script = format!("{write_config}; exec dkron agent --server --config=own.yaml");
    let server = TestPod::with_peers(0, &[]).with_script(&script);
    let launch = launch_beside_leader(&server);
    assert_eq!(launch.args_and_env, ["agent", "--server", "--join=127.0.0.11", BIND_FLAG, &server.config_flag()]);
    assert_eq!(copy(&server), format!("reconcileinterval: 1s\n{tags}"));
}

#[test]
fn reports_the_node_name_and_the_disk_that_the_script_chooses() {
    // The data directory is relative to the script's working directory, which is not the wrapper's.
    let script = "name=$(echo \"$POD_NAME\" | tr a z); exec dkron agent --server --node-name=$name --data-dir=data";
    let pod = TestPod::standalone(&[]).with_script(script);
    pod.create_raft_state();
    pod.create_marker_file();
    // The marker file lists the members by their node names.
    let marker = pod.path("data/dkron-ha.json");
    let renamed = fs::read_to_string(&marker).expect("read the marker file").replace("a-0", "z-0");
    fs::write(marker, renamed).expect("write the marker file");
    let _wrapper = start_single_server(&pod);
    let state = get_json(pod.wrapper_port, "/v1/state");
    assert_eq!(state["pod"], "a-0", "{state}");
    assert_eq!(state["node"], "z-0", "{state}");
    assert_eq!(state["disk"], "state", "{state}");
}

#[test]
fn default_node_name_is_the_hostname() {
    let pod = TestPod::standalone(&[]).with_script("unset DKRON_NODE_NAME; exec dkron agent --server");
    let _wrapper = start_single_server(&pod);
    let hostname = fs::read_to_string("/proc/sys/kernel/hostname").expect("read the hostname");
    assert_eq!(get_json(pod.wrapper_port, "/v1/state")["node"], hostname.trim());
}

#[test]
fn restart_runs_the_script_again_but_keeps_the_first_node_name_and_data_directory() {
    let script = "echo >> runs; run=$(grep -c '' runs)
                  exec dkron agent --server --node-name=a-$((run - 1)) --data-dir=data-$run --log-level=level-$run";
    let pod = TestPod::standalone(&[]).with_script(script);
    let wrapper = start_single_server(&pod);
    crash_after_serving(&pod, &wrapper);

    let launch = pod.capture_launch_and_kill(wrapper);
    let first_data_dir = fs::canonicalize(pod.path("")).expect("resolve the pod's directory").join("data-1");
    assert_eq!(flag_value(&launch, "--log-level"), Some("level-2"));
    assert_eq!(flag_value(&launch, "--node-name"), Some("a-0"));
    assert_eq!(flag_value(&launch, "--data-dir"), first_data_dir.to_str());
    assert!(launch.has_arg(BIND_FLAG), "{:?}", launch.args_and_env);
}

/// Jobs inherit dkron's environment, and a job that runs `dkron` must get the real one.
#[test]
fn dkron_sees_neither_the_shim_nor_its_variable() {
    let script = "command -v dkron > found-by-script; PATH=$PATH:/added-by-script; exec dkron agent --server";
    let pod = TestPod::standalone(&[]).with_script(script);
    let dkron_script = r#"[ "$1" = agent ] || exit 0
printf '%s\n' "$PATH" "${DKRON_HA_LAUNCH-unset}" > launch.new; mv launch.new launch; exec sleep 600"#;
    write_fake_dkron(&pod.path(""), dkron_script);
    let _wrapper = start_single_server(&pod);
    let read = |name: &str| fs::read_to_string(pod.path(name)).expect("read a record");
    assert_eq!(read("found-by-script"), format!("{}\n", pod.path("run/bin/dkron").display()));
    assert_eq!(read("launch"), format!("{}:/added-by-script\nunset\n", pod.search_path()));
}

#[test]
fn other_subcommands_pass_through_while_the_server_must_wait() {
    let script = "dkron version --short 'a b'; echo \"code $?\"; exec dkron agent --server";
    let pod = TestPod::standalone(&[]).with_script(script);
    write_fake_dkron(&pod.path(""), "printf '<%s>' \"$@\"; exit 9");
    let wrapper = start_waiting_server(&pod);
    assert_eq!(wrapper.read("stdout"), "<version><--short><a b>code 9\n");
}

#[test]
fn sigterm_while_the_shim_waits_exits_without_starting_dkron() {
    for script in ["exec dkron agent --server", "dkron agent --server; exit 0"] {
        let pod = TestPod::standalone(&[]).with_script(script);
        let wrapper = start_waiting_server(&pod);
        let processes = descendants(wrapper.pid());
        wrapper.signal(Signal::TERM);
        let output = wrapper.wait();
        assert_eq!(output.code, Some(143), "{script}: {}", output.stderr);
        assert_exit_without_dkron(&pod, &processes);
    }
}

#[test]
fn exits_with_a_script_that_ends_while_the_shim_waits() {
    let pod = TestPod::standalone(&[]).with_script(&format!("dkron agent --server & {PAUSE}; exit 3"));
    let wrapper = start_waiting_server(&pod);
    let processes = descendants(wrapper.pid());
    end_pause(&pod);
    let output = wrapper.wait();
    assert_eq!(output.code, Some(3), "{}", output.stderr);
    assert_exit_without_dkron(&pod, &processes);
}

#[test]
fn forwards_signals_to_a_script_that_never_starts_dkron() {
    let pod = TestPod::standalone(&[]).with_script(&format!("trap 'exit 7' TERM; echo ready; {PAUSE}"));
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    wrapper.wait_for_text("stdout", "ready");
    assert_eq!(get_status(pod.wrapper_port, "/probe/live"), 200);
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.wait().code, Some(7));
}

/// The script may be waiting for the first server's API, and that server only bootstraps once it has seen this one.
#[test]
fn reports_a_waiting_server_while_the_script_is_slow() {
    let script = format!("echo ready; {PAUSE}; exec dkron agent --server --node-name=late");
    let pod = TestPod::standalone(&[]).with_script(&script);
    let port = pod.wrapper_port;
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    wrapper.wait_for_text("stdout", "ready");
    eventually("the wrapper to publish a state", || get_status(port, "/v1/state") == 200);
    // The field `disk` is not checked, because it depends on what this machine's volumes contain.
    let state = get_json(port, "/v1/state");
    for (field, value) in [("namespace", "n"), ("cluster", "a"), ("pod", "a-0"), ("phase", "waiting")] {
        assert_eq!(state[field], value, "{field} in {state}");
    }
    assert_eq!(state["up"], false, "{state}");
    assert_eq!(state["reason"], "waiting for the command to execute `dkron agent`", "{state}");

    end_pause(&pod);
    eventually("the state to have dkron's real node name", || get_json(port, "/v1/state")["node"] == "late");
}

#[test]
fn tells_the_sidecar_the_http_port_that_the_script_chooses() {
    let http_port = free_port();
    let pod = TestPod::standalone(&[]).with_script(&format!("exec dkron agent --server --http-addr=:{http_port}"));
    let _wrapper = start_single_server(&pod);
    assert_eq!(get_json(pod.wrapper_port, "/v1/notices")["httpPort"], http_port);

    let pod = TestPod::standalone(&[]).with_script("exec dkron agent --server");
    let _wrapper = start_single_server(&pod);
    assert_eq!(get_json(pod.wrapper_port, "/v1/notices")["httpPort"], Value::Null);
}

#[test]
fn a_second_dkron_runs_as_the_script_has_written_it() {
    let script =
        format!("dkron agent --server --retry-join=a-1 & {PAUSE}; exec dkron agent --server --retry-join=a-1 --ui");
    let pod = TestPod::standalone(&[]).with_script(&script);
    let wrapper = start_single_server(&pod);
    pod.clear_launch_record();
    end_pause(&pod);
    let launch = pod.capture_launch_and_kill(wrapper);
    assert_eq!(launch.args_and_env, ["agent", "--server", "--retry-join=a-1", "--ui"]);
}

#[test]
fn a_script_that_survives_sigterm_does_not_start_dkron() {
    let script = format!("trap 'touch continue' TERM; touch trapped; {PAUSE}; exec dkron agent --server");
    let pod = TestPod::standalone(&[]).with_script(&script);
    let wrapper = pod.wrapper_command(&[0, 1]).spawn();
    eventually("the script to set its trap", || pod.path("trapped").exists());
    wrapper.signal(Signal::TERM);
    assert_eq!(wrapper.wait().code, Some(143));
    assert!(!pod.has_dkron_started());
}

#[test]
fn a_server_in_dev_mode_is_left_alone_and_says_why() {
    let script = "echo 'devmode: true' > own.yaml; exec dkron agent --server --config=own.yaml";
    let launch = launch_beside_leader(&TestPod::with_peers(0, &[]).with_script(script));
    assert!(launch.has_arg("--config=own.yaml") && !launch.has_arg(BIND_FLAG), "{:?}", launch.args_and_env);
    assert!(launch.wrapper_log.contains("DKHA-321"), "{}", launch.wrapper_log);
}
