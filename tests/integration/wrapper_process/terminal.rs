//! The wrapper on a terminal, as with `kubectl run -it`.

use std::process::Command;

use crate::wrapper::{WrapperCommand, wrapper_path};

/// On Ctrl-C, the terminal sends SIGINT to both the wrapper and its child. The wrapper must not forward that signal, or
/// the child would get it twice.
#[test]
fn control_c_reaches_the_child_once() {
    if Command::new("script").arg("--version").output().is_err() {
        test_support::skip::report("the program `script` is needed to create a terminal");
        return;
    }
    let child = "trap 'echo received INT | tee -a received' INT; trap 'exit 6' TERM; \
                 echo up > up; while :; do sleep 0.02; done";
    let wait_for_file = |file: &str| format!("until [ -s {file} ]; do sleep 0.02; done");
    // Types Ctrl-C, leaves time for a second SIGINT to arrive, and then stops the wrapper.
    let user_input = format!(
        "{}; printf '\\003'; {}; sleep 0.3; kill -TERM $(cat pid)",
        wait_for_file("up"),
        wait_for_file("received")
    );
    let terminal = "script -qec 'echo $$ > pid; exec \"$PROGRAM\" run -- sh -c \"$CHILD\"' /dev/null";
    let output = WrapperCommand::via_script(&format!("{{ {user_input}; }} | {terminal}"))
        .env("PROGRAM", wrapper_path())
        .env("CHILD", child)
        .env("SHELL", "/bin/sh")
        .output();
    assert_eq!(output.code, Some(6), "{}{}", output.stdout, output.stderr);
    assert_eq!(output.stdout.matches("received INT").count(), 1, "{}", output.stdout);
}
