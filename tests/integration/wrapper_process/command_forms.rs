//! A container can start dkron directly or from an inline shell script. In each case the wrapper must work out dkron's
//! role and pass its own settings on to dkron. The module `shim` tests script files.

use crate::test_pod::{BIND_FLAG, TestPod, leader_state};

/// Sets how often an agent retries joining the cluster.
const AGENT_RETRY_INTERVAL: &str = "DKRON_RETRY_INTERVAL=5s";

#[test]
fn replaces_flags_in_an_inline_script() {
    let mut pod = TestPod::with_peers(0, &[]);
    // The wrapper has to handle two things that only the shell knows: the join flags in `$JOINS`, and the working
    // directory in which dkron starts.
    let script = format!(
        "JOINS='--retry-join=x --join y'; cd /; \
         exec {} agent --server --bootstrap-expect=2 {} $JOINS --retry-join \"a b\"",
        pod.dkron_command[0],
        pod.data_dir_flag()
    );
    pod.dkron_command = vec!["/bin/sh".into(), "-c".into(), script];
    let _leader = pod.start_peer(1, &leader_state(1));
    pod.set_desired_state(3, &[0, 1]);
    let command = pod.wrapper_command(&[0, 1]).env("DKRON_BOOTSTRAP_EXPECT", "2");
    let launch = pod.capture_launch(command.spawn());
    assert_eq!(
        launch.args_and_env,
        ["agent", "--server", &pod.data_dir_flag(), "--join=127.0.0.11", BIND_FLAG, &pod.config_flag()]
    );
}

#[test]
fn adds_only_missing_settings_to_an_agent_in_an_inline_script() {
    let mut pod = TestPod::standalone(&[]);
    pod.dkron_command = vec!["/bin/sh".into(), "-c".into(), format!("exec {} agent $FLAGS", pod.dkron_command[0])];
    let command = pod
        .wrapper_command(&[0])
        .env("DKRON_HA_ROLE", "agent")
        .env("DKRON_HA_JOIN", "a")
        .env("FLAGS", "--node-name=x --retry-join=own");
    let launch = pod.capture_launch(command.spawn());
    assert_eq!(
        launch.args_and_env,
        ["agent", "--node-name=x", "--retry-join=own", &pod.config_flag(), AGENT_RETRY_INTERVAL]
    );
}

#[test]
fn detects_the_server_role_from_a_flag_or_a_variable() {
    let with_auto_role = |pod: &TestPod| pod.wrapper_command(&[0]).env("DKRON_HA_ROLE", "auto");

    let pod = TestPod::standalone(&["--server"]).with_data_dir();
    let launch = pod.capture_launch(with_auto_role(&pod).spawn());
    assert!(launch.has_arg("--bootstrap-expect=1"), "{:?}", launch.args_and_env);

    let pod = TestPod::standalone(&[]).with_data_dir();
    let launch = pod.capture_launch(with_auto_role(&pod).env("DKRON_SERVER", "1").spawn());
    assert!(launch.has_arg("--bootstrap-expect=1"), "{:?}", launch.args_and_env);

    let launch = pod.capture_launch(with_auto_role(&pod).env("DKRON_SERVER", "false").spawn());
    assert_eq!(
        launch.args_and_env,
        ["agent", &pod.data_dir_flag(), &pod.config_flag(), "DKRON_SERVER=false", AGENT_RETRY_INTERVAL]
    );
}

#[test]
fn agent_keeps_its_flags_and_gets_the_default_join_unless_it_has_its_own() {
    let pod = TestPod::standalone(&["--node-name=x"]);
    let default_join = "provider=k8s namespace=n label_selector=\"dkron-ha.io/server-of=a\"";
    let command = || pod.wrapper_command(&[0]).env("DKRON_HA_ROLE", "agent").env("DKRON_HA_JOIN", default_join);
    let expected = |join: &str| {
        ["agent", "--node-name=x", &pod.config_flag(), AGENT_RETRY_INTERVAL, &format!("DKRON_RETRY_JOIN={join}")]
            .map(str::to_owned)
    };

    let launch = pod.capture_launch(command().spawn());
    assert_eq!(launch.args_and_env, expected(default_join));

    let launch = pod.capture_launch(command().env("DKRON_RETRY_JOIN", "own").spawn());
    assert_eq!(launch.args_and_env, expected("own"));

    // With `DKRON_HA_ROLE=auto`, the wrapper infers from dkron's own settings that dkron is an agent and not a server.
    let launch = pod.capture_launch(command().env("DKRON_HA_ROLE", "auto").spawn());
    assert_eq!(launch.args_and_env, expected(default_join));
    assert!(launch.wrapper_log.contains("starting dkron as an agent\n"), "{}", launch.wrapper_log);
}
