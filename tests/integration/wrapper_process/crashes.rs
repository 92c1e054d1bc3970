//! A dkron server that crashes is restarted. One that fails during its start ends the container, as it would without
//! the wrapper.

use std::fs;
use std::net::Ipv4Addr;

use rustix::process::{Signal, kill_process};

use crate::fakes::{FakeServer, write_fake_dkron};
use crate::http::wait_for_readiness;
use crate::probes::LOCAL_LEADER;
use crate::process_tree::descendants;
use crate::test_pod::TestPod;
use crate::wrapper::RunningWrapper;

/// Lets the pod's dkron answer as the leader until the wrapper has seen it, and kills it.
pub fn crash_after_serving(pod: &TestPod, wrapper: &RunningWrapper) {
    let _api = FakeServer::dkron(Ipv4Addr::LOCALHOST, pod.dkron_port, LOCAL_LEADER);
    pod.set_raft_voters(&[0]);
    wait_for_readiness(pod.wrapper_port, 200, "leader: a-0");
    pod.clear_launch_record();
    for pid in descendants(wrapper.pid()) {
        // This fails for a short-lived command that has just exited.
        let _ = kill_process(pid, Signal::KILL);
    }
}

#[test]
fn restarts_dkron_immediately_after_a_single_crash() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let wrapper = pod.wrapper_command(&[0]).spawn();
    pod.wait_for_dkron_start();
    crash_after_serving(&pod, &wrapper);

    let launch = pod.capture_launch_and_kill(wrapper);
    let log = &launch.wrapper_log;
    // A delay would be named before the semicolon.
    assert!(log.contains("dkron exited unexpectedly with code 137: restarting it;"), "{log}");
    let bootstraps = launch.args_and_env.iter().any(|arg| arg.starts_with("--bootstrap-expect"));
    assert!(!bootstraps, "its disk now counts as having Raft state: {:?}", launch.args_and_env);
}

#[test]
fn exits_with_dkrons_code_after_one_failed_start() {
    let cases = [("exit 7", 7), ("kill -KILL $$", 137)].map(|(crash, code)| {
        let pod = TestPod::standalone(&["--server"]).with_data_dir();
        pod.set_desired_state(1, &[0]);
        let script = format!("[ $1 = agent ] || exit 0\necho start >> '{}'\n{crash}", pod.path("starts").display());
        write_fake_dkron(&pod.path(""), &script);
        let wrapper = pod.wrapper_command(&[0]).spawn();
        (pod, wrapper, code)
    });
    for (pod, wrapper, code) in cases {
        let output = wrapper.wait();
        assert_eq!(output.code, Some(code), "{}", output.stderr);
        assert!(output.stderr.contains(&format!("with code {code} while it was starting")), "{}", output.stderr);
        let starts = fs::read_to_string(pod.path("starts")).expect("read the list of starts");
        assert_eq!(starts.lines().count(), 1);
    }
}

#[test]
fn reports_dkrons_error_without_the_value_that_it_quotes() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let error = r#"Error: invalid argument "hunter2" for "--retry-max" flag"#;
    write_fake_dkron(&pod.path(""), &format!("[ $1 = agent ] || exit 0\necho '{error}' >&2\nexit 1"));
    // Outside an injected pod, the wrapper reads the output only after a failure in the previous container.
    pod.wrapper_command(&[0]).spawn().wait();
    let log = pod.wrapper_command(&[0]).spawn().wait().stderr;
    let last_report = "exiting the container; the cause is: invalid argument [removed] for --retry-max flag";
    assert!(log.contains(last_report), "{log}");
    assert_eq!(log.matches(error).count(), 1, "dkron's own output must reach the log unchanged: {log}");
}
