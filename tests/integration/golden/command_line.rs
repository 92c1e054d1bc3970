//! Runs the `inject`, `explain`, `demo` and `completion` commands as a user would from a shell.

use crate::{expects_rejection, manifest_files};
use serde_json::{Value, json};
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Output, Stdio};

pub fn run_inject(arguments: &[&str], stdin: &[u8]) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_dkron-ha"))
        .arg("inject")
        .args(arguments)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("dkron-ha starts");
    child.stdin.take().expect("stdin is piped").write_all(stdin).expect("dkron-ha reads stdin");
    child.wait_with_output().expect("dkron-ha exits")
}

pub fn utf8(bytes: &[u8]) -> String {
    String::from_utf8(bytes.to_vec()).expect("valid UTF-8")
}

/// What `inject --explain` made of one object.
pub struct Injected {
    /// Null if the object was rejected.
    pub object: Value,
    pub stderr: String,
}

pub fn inject_object(object: &Value) -> Injected {
    let output = run_inject(&["--explain", "-f", "-"], object.to_string().as_bytes());
    Injected { object: serde_json::from_slice(&output.stdout).unwrap_or_default(), stderr: utf8(&output.stderr) }
}

/// Returns a bare pod in the namespace `billing` that runs dkron with these arguments.
pub fn dkron_pod(name: &str, arguments: &[&str]) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": name, "namespace": "billing"},
        "spec": {"containers": [{"name": "dkron", "image": "dkron/dkron:4.1.2", "args": arguments}]}
    })
}

#[test]
fn explain_lists_no_server_settings_for_a_pod_that_does_not_get_them() {
    let owner = json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "dkron", "controller": true}]);
    let explain = |arguments: &[&str]| {
        let mut pod = dkron_pod("dkron-x7k2p", arguments);
        pod["metadata"]["ownerReferences"] = owner.clone();
        inject_object(&pod).stderr
    };
    let skipped = explain(&["agent", "--server"]);
    assert!(skipped.contains("not injected (DKHA-110)") && !skipped.contains("entry point"), "{skipped}");
    let unknown_role = explain(&["agent", "--config=/etc/dkron.yml"]);
    assert!(unknown_role.contains("entry point"), "{unknown_role}");
    assert!(!unknown_role.contains("cluster size") && !unknown_role.contains("job backup"), "{unknown_role}");
}

fn fixture(name: &str) -> String {
    format!("{}/tests/fixtures/manifests/{name}.yaml", env!("CARGO_MANIFEST_DIR"))
}

#[test]
fn explain_gives_the_pods_of_a_set_the_same_backup_as_the_set() {
    let stderr = utf8(&run_inject(&["--pods", "--explain", "-f", &fixture("server-user-account")], b"").stderr);
    let backups: Vec<_> = stderr.lines().filter(|line| line.trim_start().starts_with("job backup")).collect();
    assert!(backups.len() > 1 && backups.iter().all(|line| line.contains("secret")), "{stderr}");
}

#[test]
fn inject_warns_about_servers_in_a_deployment_without_being_asked_for_pods() {
    let stderr = utf8(&run_inject(&["-f", &fixture("skip-server-deployment")], b"").stderr);
    assert!(stderr.contains("DKHA-110") && stderr.contains("run them in a StatefulSet"), "{stderr}");
}

#[test]
fn inject_reads_the_manifests_of_a_directory_and_names_a_file_without_dkron() {
    let directory = tempfile::tempdir().expect("a directory");
    let write = |name, text: String| std::fs::write(directory.path().join(name), text).expect("a file");
    write("a.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\n".into());
    write("b.json", dkron_pod("worker", &["agent", "--retry-join=dkron"]).to_string());
    write("notes.txt", "not: [a manifest".into());

    let all = run_inject(&["-f", &directory.path().to_string_lossy()], b"");
    let stdout = utf8(&all.stdout);
    assert!(all.status.success() && stdout.contains("ConfigMap") && stdout.contains("dkron-ha-init"), "{all:?}");
    assert!(!utf8(&all.stderr).contains("no workload"), "{all:?}");
    let one = run_inject(&["-f", &directory.path().join("a.yaml").to_string_lossy()], b"");
    assert!(one.status.success() && utf8(&one.stderr).contains("a.yaml contains no workload that runs dkron"));
}

#[test]
fn explain_knows_every_alert_and_the_reasons_of_events() {
    let explain = |name| Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(["explain", name]).output().expect("output");
    let rules = include_str!("../../../deploy/monitoring/rules.yaml");
    let alerts: Vec<_> = rules.lines().filter_map(|line| line.trim().strip_prefix("- alert: ")).collect();
    assert!(alerts.contains(&"DkronNoLeader"));
    for name in alerts {
        let output = explain(name);
        assert!(output.status.success() && utf8(&output.stdout).starts_with(&format!("{name}: ")), "{output:?}");
    }
    assert!(utf8(&explain("jobblocked").stdout).contains("Fix: Make sure that the run has ended"));
    assert_eq!(explain("NoSuchReason").status.code(), Some(1));
}

#[test]
#[ignore = "slow"]
fn slow_inject_is_idempotent() {
    for file in manifest_files() {
        let first = run_inject(&["-f", &file.to_string_lossy()], b"");
        let second = run_inject(&["-f", "-"], &first.stdout);
        assert_eq!(utf8(&second.stdout), utf8(&first.stdout), "{}", file.display());
        assert!(second.status.success(), "{}: {}", file.display(), utf8(&second.stderr));
        // The second run of `inject`, on its own output, may only warn about objects that it skips, because it reports
        // those on every run. All other warnings appear only on the run that injects the object. Only pods are marked as
        // injected, so a workload may get the same warning both times.
        let [first, second] = [&first, &second].map(|run| utf8(&run.stderr));
        let is_repeated = |line: &str| !line.starts_with("Warning: Pod ") && first.contains(line);
        let others: String = second.split_inclusive('\n').filter(|line| !is_repeated(line)).collect();
        assert_eq!(others, skip_warnings(others.as_bytes()), "{}", file.display());
    }
}

/// The lines of `stderr` that explain why an object was not injected, or that there was none to inject.
fn skip_warnings(stderr: &[u8]) -> String {
    let skip_codes = ["108", "109", "110", "111", "119", "121", "122"].map(|number| format!("DKHA-{number}"));
    let is_skip_warning =
        |line: &&str| line.contains("no workload") || skip_codes.iter().any(|code| line.contains(code));
    utf8(stderr).lines().filter(is_skip_warning).map(|line| format!("{line}\n")).collect()
}

#[test]
fn a_rejection_prints_its_code_to_stderr_and_exits_with_1() {
    for file in manifest_files().iter().filter(|file| expects_rejection(file)) {
        let output = run_inject(&["--pods", "-f", &file.to_string_lossy()], b"");
        assert_eq!(output.status.code(), Some(1), "{}", file.display());
        let stderr = utf8(&output.stderr);
        assert!(
            stderr.contains("was rejected: DKHA-0") && stderr.contains("docs/codes.md#dkha-0"),
            "{}: {stderr}",
            file.display()
        );
    }
}

#[test]
fn json_input_gives_json_output_with_numbers_unchanged() {
    let pod =
        r#"{"apiVersion":"v1","kind":"Pod","metadata":{"name":"p","big":12345678901234567890123},"spec":{"x":1.10}}"#;
    let output = run_inject(&["-f", "-"], pod.as_bytes());
    assert_eq!(utf8(&output.stdout).trim_end(), pod);
}

#[test]
fn reports_unreadable_input_and_invalid_arguments() {
    let invalid_yaml = run_inject(&["-f", "-"], b"a: [1\nb: 2\n");
    assert_eq!(invalid_yaml.status.code(), Some(1));
    assert!(utf8(&invalid_yaml.stderr).starts_with("dkron-ha: standard input: "), "{}", utf8(&invalid_yaml.stderr));
    assert!(invalid_yaml.stdout.is_empty());

    let missing_file = run_inject(&["-f", "no/such/file.yaml"], b"");
    assert!(utf8(&missing_file.stderr).contains("no/such/file.yaml"), "{}", utf8(&missing_file.stderr));

    let no_arguments = run_inject(&[], b"");
    assert_eq!(no_arguments.status.code(), Some(2));

    let out_of_range = run_inject(&["-f", "-", "--grace", "5"], b"");
    assert_eq!(out_of_range.status.code(), Some(2));
    assert!(utf8(&out_of_range.stderr).contains("30 to 86400"), "{}", utf8(&out_of_range.stderr));
}

#[test]
fn demo_summarizes_the_changes_and_fails_on_a_rejection() {
    let demo = Command::new(env!("CARGO_BIN_EXE_dkron-ha")).arg("demo").output().expect("dkron-ha starts");
    let stdout = utf8(&demo.stdout);
    assert!(demo.status.success(), "{}", utf8(&demo.stderr));
    for expected in [
        "StatefulSet billing/dkron",
        "Pod billing/dkron-0",
        "Pod billing/reports",
        "- wrapper dkron-ha-init as PID 1",
        "path: /v1/leader",
        "Admission requests: 10 on one connection",
        "kubectl label namespace billing dkron-ha.io/injection=enabled",
    ] {
        assert!(stdout.contains(expected), "{expected:?} is missing from:\n{stdout}");
    }
    assert!(!stdout.contains('\u{1b}'), "the output has colour codes although stdout is not a terminal");

    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/manifests/reject-two-dkron-containers.yaml");
    let rejected =
        Command::new(env!("CARGO_BIN_EXE_dkron-ha")).args(["demo", "-f"]).arg(file).output().expect("dkron-ha starts");
    assert_eq!(rejected.status.code(), Some(1));
    assert!(utf8(&rejected.stdout).contains("Rejected: DKHA-003"), "{}", utf8(&rejected.stdout));
}

#[test]
fn bash_completes_the_flags_of_a_subcommand() {
    // Loads the completion script, and calls it as bash does for `dkron-ha jobs restore --mi<Tab>`.
    let script = r#"eval "$("$0" completion bash)"; COMP_WORDS=(dkron-ha jobs restore --mi) COMP_CWORD=3
        _dkron__ha dkron-ha --mi restore; echo "${COMPREPLY[*]}""#;
    let bash = Command::new("bash").args(["-c", script, env!("CARGO_BIN_EXE_dkron-ha")]).output().expect("bash starts");
    assert_eq!(String::from_utf8_lossy(&bash.stdout), "--missing\n", "{bash:?}");
}
