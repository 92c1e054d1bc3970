//! The wrapper rewrites an inline shell script so that the script starts dkron through the wrapper. These tests run the
//! result in a real shell: dkron must get the wrapper's flags, and the rest of the script must behave as before.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

use dkron_ha::common::dkron_args::Environment;
use dkron_ha::wrapper::command::{DkronCommand, LAUNCH_ENV_VAR};

use crate::fakes::write_fake_dkron;
use crate::wrapper::CARGO_BUILT_WRAPPER;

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

/// A fake dkron that appends one line per call to the file `$CALLS`: each argument in angle brackets, followed by
/// `DKRON_HA_LAUNCH` if dkron can see that variable.
const DKRON_SCRIPT: &str = r#"for arg; do printf '<%s>' "$arg"; done >>"$CALLS"; echo "$DKRON_HA_LAUNCH" >>"$CALLS"
"#;

struct ScriptResult {
    dkron_calls: String,
    stdout: String,
}

/// Runs `sh -c SCRIPT` with the fake dkron from `directory`, in the environment that the wrapper would set for a server
/// that joins 10.0.0.7.
fn run_script(directory: &Path, script: &str) -> ScriptResult {
    let calls_path = directory.join("calls");
    let _ = fs::remove_file(&calls_path);
    let output = Command::new("/bin/sh")
        .args(["-c", script])
        .env_clear()
        .env("PATH", format!("{}:/usr/bin:/bin", directory.display()))
        .env("SET", "a")
        .env("SIZE", "2")
        .env("CALLS", &calls_path)
        .env("DKRON_HA_ROLE", "server")
        .env(LAUNCH_ENV_VAR, r#"[["10.0.0.7"],null]"#)
        .output()
        .expect("run sh");
    let dkron_calls = fs::read_to_string(calls_path).unwrap_or_else(|_| panic!("dkron was not run: {output:?}"));
    ScriptResult { dkron_calls, stdout: String::from_utf8(output.stdout).expect("UTF-8 output") }
}

#[test]
fn rewritten_script_passes_the_replaced_flags_to_dkron() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    write_fake_dkron(directory.path(), DKRON_SCRIPT);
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
        let argv = ["/bin/sh", "-c", script].map(OsString::from);
        let rewritten_argv =
            DkronCommand::parse(&argv, &Environment::default()).insert_wrapper(CARGO_BUILT_WRAPPER).expect(script);
        let rewritten_script = rewritten_argv[2].to_str().expect("a UTF-8 script");
        let original = run_script(directory.path(), script);
        let rewritten = run_script(directory.path(), rewritten_script);
        assert_eq!(rewritten.dkron_calls, format!("{kept_args}<--join=10.0.0.7>\n"), "{rewritten_script}");
        assert_eq!(rewritten.stdout, original.stdout, "{rewritten_script}");
    }
}
