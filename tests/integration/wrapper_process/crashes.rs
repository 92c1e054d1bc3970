//! The wrapper restarts a dkron server that crashes, and exits if it crashes too often.

use std::fs;
use std::time::Instant;

use rustix::process::{Signal, kill_process};

use crate::fakes::write_fake_dkron;
use crate::process_tree::descendants;
use crate::test_pod::TestPod;

#[test]
fn restarts_dkron_immediately_after_a_single_crash() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let wrapper = pod.wrapper_command(&[0]).spawn();
    pod.wait_for_dkron_start();
    pod.clear_launch_record();

    let killed_at = Instant::now();
    // Kill all descendants of the wrapper. Some kills may fail, because the fake dkron's short-lived commands exit by
    // themselves.
    let killed = descendants(wrapper.pid()).into_iter().filter(|pid| kill_process(*pid, Signal::KILL).is_ok()).count();
    assert!(killed > 0, "dkron was not running");
    pod.wait_for_dkron_start();
    println!("dkron was restarted {:?} after it was killed", killed_at.elapsed());

    let launch = pod.capture_launch(wrapper);
    let log = &launch.wrapper_log;
    // dkron must be restarted immediately. The log message would name a delay after "restarting it", so the semicolon
    // directly after those words shows that there was none.
    assert!(log.contains("dkron exited unexpectedly with code 137: restarting it;"), "{log}");
    assert!(
        !launch.args_and_env.iter().any(|arg| arg.starts_with("--bootstrap-expect")),
        "dkron must not bootstrap again, because its disk now counts as having Raft state: {:?}",
        launch.args_and_env
    );
}

#[test]
fn exits_with_dkrons_code_after_five_crashes_within_a_minute() {
    // Start the wrappers of both test cases before waiting for either. Each wrapper pauses between restarts of dkron,
    // and the test is faster if those pauses overlap.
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
        assert!(output.stderr.contains(&format!("with code {code}, its fifth crash")), "{}", output.stderr);
        let starts = fs::read_to_string(pod.path("starts")).expect("read the list of starts");
        assert_eq!(starts.lines().count(), 5);
    }
}

#[test]
fn reports_dkrons_error_without_the_value_that_it_quotes() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let error = r#"Error: invalid argument "hunter2" for "--retry-max" flag"#;
    write_fake_dkron(&pod.path(""), &format!("[ $1 = agent ] || exit 0\necho '{error}' >&2\nexit 1"));
    let log = pod.wrapper_command(&[0]).spawn().wait().stderr;
    let last_report = "exiting the container; the cause is: invalid argument [removed] for --retry-max flag";
    assert!(log.contains(last_report), "{log}");
    assert_eq!(log.matches(error).count(), 5, "dkron's own output must reach the log unchanged: {log}");
}
