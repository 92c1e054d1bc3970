//! Checks that every interface that users of a dkron-ha release depend on still exists, and that the data that the
//! release stored can still be read.
//!
//! The expected interfaces and data are in `tests/fixtures/releases/7f75ea3`. They were recorded from commit 7f75ea3,
//! which has all the interfaces of the earlier release 43cc76b. The recorded files must never be edited to make a test
//! pass. `README.md` explains how they were made.

#![allow(clippy::expect_used, clippy::panic, reason = "test helpers fail by panicking")]

mod catch_up;
mod evidence;
mod first_release;
mod job_restore;
mod missed_runs;
mod observe;
mod record;
mod stored_data;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use dkron_ha::common::config::options::TABLE;
use dkron_ha::common::names::port;
use test_support::source;

use observe::Build;

fn recorded(file: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/releases/7f75ea3").join(file)
}

fn read(file: impl AsRef<Path>) -> String {
    fs::read_to_string(&file).unwrap_or_else(|error| panic!("{}: {error}", file.as_ref().display()))
}

/// The lines of the fixture file named `list`, such as `metrics.txt`, which was recorded from an earlier release of
/// dkron-ha.
fn released(list: &str) -> Vec<String> {
    let lines: Vec<_> = read(recorded(list)).lines().map(str::to_owned).collect();
    assert!(!lines.is_empty(), "{list} is empty");
    lines
}

#[track_caller]
fn assert_nothing_removed(list: &str, current: impl IntoIterator<Item = String>) {
    let current: BTreeSet<_> = current.into_iter().collect();
    let removed: Vec<_> = released(list).into_iter().filter(|line| !current.contains(line)).collect();
    assert!(removed.is_empty(), "users of the release depend on these entries of {list}: {removed:#?}");
}

#[test]
fn commands_flags_and_their_variables() {
    assert_nothing_removed("command-line.txt", Build::current().command_line());
}

#[test]
fn exit_codes() {
    assert_nothing_removed("exit-codes.txt", Build::current().exit_codes());
}

#[test]
fn json_output_of_check() {
    assert_nothing_removed("check-json.txt", Build::current().check_json());
}

#[test]
fn error_codes() {
    assert_nothing_removed("codes.txt", Build::current().codes());
}

#[test]
fn chart_values() {
    assert_nothing_removed("chart-values.txt", Build::current().chart_values());
}

#[test]
fn annotations_that_users_set() {
    assert_nothing_removed("annotations.txt", TABLE.iter().map(|row| format!("dkron-ha.io/{}", row.name)));
}

#[test]
fn default_ports() {
    let ports =
        [port::WEBHOOK, port::ADMIN, port::WRAPPER, port::SIDECAR, port::DKRON_HTTP, port::DKRON_RPC, port::DKRON_SERF];
    assert_nothing_removed("ports.txt", ports.map(|port| port.to_string()));
}

#[test]
fn module_names_in_log_directives() {
    let modules = source::modules(&Build::current().checkout);
    let of_later_release = read(recorded("../af9d602/log-targets.txt"));
    for target in released("log-targets.txt").iter().map(String::as_str).chain(of_later_release.lines()) {
        let translated = dkron_ha::cli::log_targets::translate(&format!("{target}=debug"));
        let name = translated.trim_end_matches("=debug").replacen("dkron_ha", "crate", 1);
        let logs = modules.iter().any(|module| module.name == name && module.uses("tracing"));
        assert!(logs, "{target} becomes {translated}, which does not log; see src/cli/log_targets.rs");
    }
}

/// The binaries cannot list their labels, environment variables, routes, object names and Event reasons. So this test
/// only checks that each such name from the earlier release is still a string literal in the source. Other suites test
/// their behaviour.
#[test]
fn labels_variables_routes_object_names_and_event_reasons() {
    let strings = || source::modules(&Build::current().checkout).into_iter().flat_map(|module| module.strings);
    assert_nothing_removed("names.txt", strings());
    assert_nothing_removed("event-reasons.txt", strings());
}
