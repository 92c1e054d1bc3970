//! The wrapper's exit codes, and the messages that go with them.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use crate::wrapper::{WrapperCommand, write_executable};

/// The paths at which the wrapper, when run with `--find-dkron`, looks for the dkron executable before it searches
/// `PATH`.
const DKRON_LOCATIONS: [&str; 3] = ["/usr/local/bin/dkron", "/opt/local/dkron/dkron", "/usr/bin/dkron"];

#[test]
fn exits_with_the_childs_exit_code() {
    for code in [0, 1, 42, 64, 126, 255] {
        let output = WrapperCommand::run_shell(&format!("exit {code}")).output();
        assert_eq!(output.code, Some(code), "{}", output.stderr);
        let info_lines = output.stderr.lines().filter_map(|line| line.split_once(" INFO dkron-ha: "));
        let messages: Vec<_> = info_lines.map(|(_, message)| message).collect();
        let exit_message = format!("dkron exited with code {code}; orphans reaped: 0");
        assert_eq!(messages, ["starting the command unchanged", &exit_message]);
    }
}

#[test]
fn exits_with_128_plus_the_signal_that_killed_the_child() {
    let signals = [("HUP", 1), ("INT", 2), ("ABRT", 6), ("KILL", 9), ("SEGV", 11), ("PIPE", 13), ("TERM", 15)];
    for (signal, number) in signals {
        // `ulimit -c 0` prevents core dumps.
        let output = WrapperCommand::run_shell(&format!("ulimit -c 0; kill -{signal} $$; sleep 60")).output();
        assert_eq!(output.code, Some(128 + number), "{signal}: {}", output.stderr);
    }
}

#[test]
fn exits_with_127_if_not_found_and_126_if_not_executable() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let to_string = |path: &Path| path.to_str().expect("a UTF-8 path").to_owned();
    let create = |name: &str, text: &str, mode: u32| {
        let path = directory.path().join(name);
        write_executable(&path, text, mode);
        to_string(&path)
    };
    let cases = [
        ("no-such-program-anywhere".to_owned(), 127, "not found"),
        (to_string(&directory.path().join("missing")), 127, "not found"),
        (create("bad-shebang", "#!/no/such/interpreter\n", 0o755), 127, "interpreter"),
        (create("wrong-mode", "#!/bin/sh\n", 0o644), 126, "not an executable file"),
        (create("bad-format", "neither script nor program", 0o755), 126, "cannot execute"),
        (to_string(directory.path()), 126, "not an executable file"),
    ];
    for (program, code, message) in cases {
        let output = WrapperCommand::run(&[&program, "agent"]).output();
        assert_eq!(output.code, Some(code), "{program}: {}", output.stderr);
        assert!(output.stderr.contains(message) && output.stderr.contains(&program), "{}", output.stderr);
    }
}

#[test]
fn exits_with_64_on_a_usage_error() {
    for arguments in [&[][..], &["start"], &["install"], &["run"], &["run", "--"], &["run", "sh"]] {
        let output = WrapperCommand::new(arguments).output();
        assert_eq!(output.code, Some(64), "{arguments:?}");
        assert!(output.stderr.starts_with("dkron-ha: ") && output.stderr.contains("--help"), "{}", output.stderr);
    }
}

#[test]
fn exits_with_78_on_an_invalid_variable_without_running_the_command() {
    let output = WrapperCommand::run_shell("echo ran").env("INITIAL_CLUSTER_SIZE", "three").output();
    assert_eq!(output.code, Some(78));
    assert_eq!(output.stdout, "");
    assert!(output.stderr.contains("INITIAL_CLUSTER_SIZE=\"three\""), "{}", output.stderr);
}

#[test]
fn prints_help_and_version_to_stdout() {
    let help = WrapperCommand::new(&["--help"]).output();
    assert_eq!(help.code, Some(0));
    assert_eq!(help.stderr, "");
    assert!(help.stdout.contains("--find-dkron"));
    let version = WrapperCommand::new(&["--version"]).output();
    assert_eq!(version.stdout, format!("dkron-ha-init {}\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn finds_dkron_on_the_path_and_executes_it_in_place() {
    if DKRON_LOCATIONS.iter().any(|location| Path::new(location).exists()) {
        test_support::skip::report("dkron is installed on this machine");
        return;
    }
    let directory = tempfile::tempdir().expect("a temporary directory");
    let dkron = directory.path().join("dkron");
    write_executable(&dkron, "#!/bin/sh\necho \"$0 $*\"\n", 0o644);
    let run_with_path = |search_path: &str| {
        WrapperCommand::new(&["run", "--find-dkron", "--", "agent", "--ui"]).env("PATH", search_path).output()
    };
    let search_path = format!("/no/such/place:{}:/usr/bin:/bin", directory.path().display());

    assert_eq!(run_with_path(&search_path).code, Some(126), "dkron is not executable yet");

    fs::set_permissions(&dkron, fs::Permissions::from_mode(0o755)).expect("make dkron executable");
    let found = run_with_path(&search_path);
    assert_eq!(found.code, Some(0));
    assert_eq!(found.stdout, format!("{} agent --ui\n", dkron.display()));

    // The error lists every path that was tried, and the annotation that fixes the problem.
    let missing = run_with_path("/no/such/place");
    assert_eq!(missing.code, Some(127));
    for expected in DKRON_LOCATIONS.into_iter().chain(["/no/such/place/dkron", "dkron-ha.io/command"]) {
        assert!(missing.stderr.contains(expected), "{expected}: {}", missing.stderr);
    }
}
