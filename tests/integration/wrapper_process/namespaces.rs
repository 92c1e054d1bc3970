//! Finds an `unshare` command that the current user may run.
//!
//! Each function returns a command prefix. If namespaces are not available, it reports the calling test as skipped
//! and returns `None`.

use std::process::Command;

/// Returns a prefix that runs a program as PID 1 of a new PID namespace.
pub fn unshare_pid() -> Option<Vec<&'static str>> {
    first_working_prefix(&[
        &["unshare", "--pid", "--fork", "--kill-child", "--mount-proc"],
        &["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"],
    ])
}

/// Returns a prefix that runs a program in a new mount namespace.
pub fn unshare_mount() -> Option<Vec<&'static str>> {
    first_working_prefix(&[&["unshare", "--mount"], &["unshare", "--user", "--map-root-user", "--mount"]])
}

fn first_working_prefix(candidates: &[&[&'static str]]) -> Option<Vec<&'static str>> {
    let prefix = candidates.iter().find(|prefix| can_run_with(prefix)).map(|prefix| prefix.to_vec());
    if prefix.is_none() {
        test_support::skip::report(&format!("this user cannot create namespaces ({})", candidates[0].join(" ")));
    }
    prefix
}

/// Checks whether `true` succeeds when it is run behind this command prefix.
pub fn can_run_with(prefix: &[&str]) -> bool {
    Command::new(prefix[0]).args(&prefix[1..]).arg("true").output().is_ok_and(|output| output.status.success())
}
