//! Checks how dkron starts on a damaged `raft.db` and on a read-only volume. The wrapper tells these cases apart by
//! dkron's last log line.

use std::fs::{self, File};
use std::io::Write;
use std::path::Path;
use std::process::Command;

use libtest_mimic::{Failed, Trial};
use serde_json::json;

use super::Check;
use super::http_api::start_single_server;
use super::jobs::{create_job, stored_job};
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;
use crate::damage::Damage;

pub const CHECKS: &[Check] = &[
    Check::new("exits if the header of raft.db is overwritten", 3..=4, exits_on_an_overwritten_header),
    Check::new("ignores an incomplete write at the end of raft.db", 3..=4, ignores_an_incomplete_write),
];

const DATABASE: &str = "data-1/raft/raft.db";

/// The check for a read-only volume. It is skipped if this machine does not allow a mount namespace.
pub fn read_only_trials(subjects: &[Subject]) -> Vec<Trial> {
    let probe = with_read_only_dir(Path::new(env!("CARGO_TARGET_TMPDIR"))).arg("true").output();
    let can_mount = probe.is_ok_and(|output| output.status.success());
    let note = if can_mount { "" } else { " (SKIPPED: cannot mount in a new namespace)" };
    let trial = |subject: Subject| {
        let name = format!("dkron exits if its data directory is read-only [{}]{note}", subject.label);
        Trial::test(name, move || exits_on_a_read_only_volume(&subject)).with_ignored_flag(!can_mount)
    };
    subjects.iter().cloned().map(trial).collect()
}

/// A command that runs its further arguments in a new mount namespace, in which `dir` is read-only. File permissions
/// are no substitute, because they do not apply to root.
fn with_read_only_dir(dir: &Path) -> Command {
    let mut command = Command::new("unshare");
    command.args(["--user", "--map-root-user", "--mount", "--", "sh", "-c"]);
    command.arg(r#"mount --bind -o ro "$0" "$0" && exec "$@""#).arg(dir);
    command
}

/// Starts the server on its data directory, creates a job, and kills the server.
fn store_job(env: &TestEnv, name: &str) -> Result<(), Failed> {
    let mut node = start_single_server(env)?;
    create_job(&node, &json!({"name": name, "schedule": "@manually", "executor": "shell"}))?;
    node.kill();
    Ok(())
}

fn assert_raft_fails(node: &mut Node, error: &str) {
    assert_eq!(node.wait_for_exit(seconds(30)), Some(1), "{}", node.log());
    let expected = format!(r#" level=fatal msg="agent: Raft layer failed to start" error="{error}" node=dkron-1"#);
    assert!(node.log().lines().any(|line| line.ends_with(&expected)), "expected{expected}\n{}", node.log());
}

fn exits_on_an_overwritten_header(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    store_job(&env, "kept")?;
    Damage::Header.apply(&env.path(DATABASE))?;
    let damaged = fs::read(env.path(DATABASE))?;
    assert_raft_fails(&mut env.start_server(1, 1, &[1], &[]), "error creating new raft store: invalid database");
    assert!(fs::read(env.path(DATABASE))? == damaged, "dkron changed the damaged file");
    Ok(())
}

fn ignores_an_incomplete_write(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    store_job(&env, "before")?;
    File::options().append(true).open(env.path(DATABASE))?.write_all(br#"{"Entry":{"ind"#)?;
    store_job(&env, "after")?;
    let node = start_single_server(&env)?;
    for name in ["before", "after"] {
        poll(seconds(10), || stored_job(&node, name).ok()).ok_or_else(|| format!("the job {name} is lost"))?;
    }
    Ok(())
}

fn exits_on_a_read_only_volume(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let data_dir = env.path("data-1");
    let assert_start_fails = |operation: String| {
        let mut node = env.start_command(subject.command_through(with_read_only_dir(&data_dir)), 1, 1, &["--server"]);
        assert_raft_fails(&mut node, &format!("file snapshot store: {operation}: read-only file system"));
    };
    fs::create_dir(&data_dir)?;
    assert_start_fails(format!("snapshot path not accessible: mkdir {}/raft", data_dir.display()));
    store_job(&env, "kept")?;
    assert_start_fails(format!("permissions test failed: open {}/raft/snapshots/permTest", data_dir.display()));
    Ok(())
}
