//! A secret in dkron's settings must not reach the wrapper's log, or the routes from which Events and findings are made.

use crate::fakes::write_fake_dkron;
use crate::http::get_json;
use crate::test_pod::TestPod;
use crate::wrapper::WrapperCommand;

/// It looks like an ordinary word, so that no rule can recognise it by its form.
const SECRET: &str = "sesame";

#[test]
fn a_server_reports_none_of_its_flags_variables_and_files() {
    let flags =
        format!("--server --encrypt={SECRET} --mail-password {SECRET} '--retry-join=provider=k8s token={SECRET}'");
    let script =
        format!("echo 'webhook-endpoint: http://a/{SECRET}' > own.yml; exec dkron agent --config=own.yml {flags}");
    let direct =
        TestPod::standalone(&["--server", &format!("--encrypt={SECRET}"), "--password", SECRET]).with_data_dir();
    for pod in [direct, TestPod::standalone(&[]).with_script(&script)] {
        pod.set_desired_state(1, &[0]);
        let wrapper = pod.wrapper_command(&[0]).env("DKRON_WEBHOOK_HEADERS", format!("Token: {SECRET}")).spawn();
        pod.wait_for_dkron_start();
        for route in ["/v1/state", "/v1/notices", "/v1/diagnosis"] {
            let response = get_json(pod.wrapper_port, route).to_string();
            assert!(!response.contains(SECRET), "{route}: {response}");
        }
        let launch = pod.capture_launch_and_kill(wrapper);
        assert!(launch.has_arg(&format!("--encrypt={SECRET}")), "{:?}", launch.args_and_env);
        assert!(!launch.wrapper_log.contains(SECRET), "{}", launch.wrapper_log);
    }
}

#[test]
fn a_command_line_in_a_single_item_is_not_quoted() {
    let output = WrapperCommand::run(&[&format!("dkron agent --encrypt={SECRET}")]).output();
    assert!(output.stderr.contains("dkron …: not found") && !output.stderr.contains(SECRET), "{}", output.stderr);
}

#[test]
fn the_cause_of_a_crash_leaves_out_a_value_that_is_in_one_item_with_its_flag() {
    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    pod.set_desired_state(1, &[0]);
    let error = format!("Error: unknown flag: --mail-password {SECRET}");
    write_fake_dkron(&pod.path(""), &format!("[ $1 = agent ] || exit 0\necho '{error}' >&2\nexit 1"));
    let log = pod.wrapper_command(&[0]).spawn().wait().stderr.replace(&error, "dkron's own line");
    assert!(log.contains("the cause is: unknown flag: --mail-password") && !log.contains(SECRET), "{log}");
}
