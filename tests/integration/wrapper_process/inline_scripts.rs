//! The wrapper rewrites an inline shell script so that the script starts dkron through the shim. These tests run the
//! result in a real shell: dkron must get the wrapper's flags, and the rest of the script must behave as before.

use std::fs;
use std::process::Command;

use crate::fakes::write_fake_dkron;
use crate::test_pod::{BIND_FLAG, TestPod};

/// A typical start script from a Helm chart. It builds the join flags, and leaves the cluster on SIGTERM.
const CHART_STYLE_SCRIPT: &str = r#"
suffix="$SET.n.svc"
joins=""
n=0
while [ "$n" -lt "$SIZE" ]; do
  peer="$SET-$n.$suffix"
  [ "$peer" = "$(hostname).$suffix" ] || joins="$joins --retry-join=$peer"
  n=$((n + 1))
done
expect="--bootstrap-expect $SIZE"
false >/dev/null 2>&1 && expect=""
stop() {
  kill -TERM "$child"
  dkron raft remove-peer --peer-id="$(hostname)"
  exit 0
}
trap stop TERM
dkron agent --server $expect $joins --log-level="$SET" &
child=$!
wait "$child"
"#;

/// A fake dkron that appends one line per start to the file `calls` next to itself: each argument in angle brackets,
/// followed by `DKRON_HA_LAUNCH` if dkron can see that variable.
const DKRON_SCRIPT: &str = r#"[ "$1" = agent ] || exit 0
{ printf '<%s>' "$@"; echo "$DKRON_HA_LAUNCH"; } >>"${0%/*}/calls"
"#;

/// The variables that the scripts use.
const VARIABLES: [(&str, &str); 2] = [("SET", "a"), ("SIZE", "2")];

/// The most times that the wrapper runs a script whose dkron exits at once.
const MAX_RUNS: usize = 5;

/// Runs `sh -c SCRIPT` without the wrapper, and returns its output.
fn run_plain(pod: &TestPod, script: &str) -> String {
    let mut command = Command::new("/bin/sh");
    command.args(["-c", script]).env_clear().env("PATH", pod.search_path()).envs(VARIABLES);
    let output = command.output().expect("run sh");
    fs::remove_file(pod.path("calls")).unwrap_or_else(|_| panic!("dkron was not run: {output:?}"));
    String::from_utf8(output.stdout).expect("UTF-8 output")
}

/// Runs `sh -c SCRIPT` as a single server. Asserts that dkron gets `kept_args` followed by the wrapper's flags, and
/// that the script prints the same as without the wrapper.
fn check_script(mut pod: TestPod, script: &str, kept_args: &str) {
    write_fake_dkron(&pod.path(""), DKRON_SCRIPT);
    let plain_stdout = run_plain(&pod, script);

    pod.dkron_command = vec!["/bin/sh".into(), "-c".into(), script.into()];
    pod.set_desired_state(1, &[0]);
    let command = VARIABLES.iter().fold(pod.wrapper_command(&[0]), |command, (name, value)| command.env(name, value));
    let wrapper = command.spawn();
    wrapper.wait_for_text("stderr", "dkron exited");

    let calls = fs::read_to_string(pod.path("calls")).expect("read dkron's calls");
    let expected = format!("{kept_args}<--bootstrap-expect=1><{BIND_FLAG}><{}>", pod.config_flag());
    assert_eq!(calls.lines().next(), Some(expected.as_str()), "{script}");
    // The wrapper may already be running the script again.
    let stdout = wrapper.read("stdout");
    let is_same = stdout.starts_with(&plain_stdout) && plain_stdout.repeat(MAX_RUNS).starts_with(&stdout);
    assert!(is_same, "{script}\nprinted {stdout:?} instead of {plain_stdout:?}");
}

#[test]
fn rewritten_script_passes_the_replaced_flags_to_dkron() {
    // Each test case is a pair: a shell script, and the arguments from that script that dkron must still receive after
    // the wrapper has rewritten the script.
    let cases = [
        ("exec dkron agent --server", "<agent><--server>"),
        ("echo x; dkron agent --join 'a b' --tag \"c d\"; echo y", "<agent><--tag><c d>"),
        ("dkron agent \\\n  --join=a \\\n  --ui\necho y", "<agent><--ui>"),
        ("dkron agent --ui \\\n  --bootstrap-expect=$SIZE\necho y", "<agent><--ui>"),
        ("(dkron agent --node-name=$(echo x) --ui >/dev/null 2>&1) && echo y", "<agent><--node-name=x><--ui>"),
        ("dkron agent --tag '' --join a# # --join=b\necho y", "<agent><--tag><>"),
        ("if dkron agent --tag=a\\ b --retry-join=\"$SET\"; then echo y; fi", "<agent><--tag=a b>"),
        (CHART_STYLE_SCRIPT, "<agent><--server><--log-level=a>"),
    ];
    for (script, kept_args) in cases {
        check_script(TestPod::standalone(&[]), script, kept_args);

        // With a path in front of dkron, only the rewriting can lead the script to the shim.
        let pod = TestPod::standalone(&[]);
        let script = script.replace("dkron agent", &format!("{} agent", pod.path("dkron").display()));
        check_script(pod, &script, kept_args);
    }
}

/// The wrapper runs `dkron version` beside a new server. If an image's `dkron` is a script, that process is a shell.
#[test]
fn the_wrappers_own_dkron_command_is_no_application_of_the_script() {
    let mut pod = TestPod::standalone(&[]);
    let dkron = r#"[ "$1" = agent ] || { : >"${0%/*}/asked"; sleep 10; exit; }
until [ -e "${0%/*}/asked" ]; do sleep 0.1; done; exit 2"#;
    write_fake_dkron(&pod.path(""), dkron);
    pod.dkron_command = vec!["/bin/sh".into(), "-c".into(), "dkron agent --server; exit $?".into()];
    pod.set_desired_state(1, &[0]);
    pod.wrapper_command(&[0]).spawn().wait_for_text("stderr", "dkron exited unexpectedly with code 2");
}
