//! End-to-end tests of the wrapper. They run whole clusters, with each server in its own network namespace.
//!
//! `tests/e2e/wrapper_cluster/run` runs the scenarios, and also the conformance checks, which verify that the fake dkron
//! behaves like the real one. The tests use the fake dkron, unless `DKRON_BIN` and `DKRON_BIN_V3` name real dkron
//! executables.
//!
//! When this program is invoked under the name `dkron`, it runs no tests, and acts as the fake dkron or as a
//! [fake Dkron Pro](pro) instead.

#![allow(clippy::expect_used, clippy::print_stdout, clippy::print_stderr, reason = "test helpers may panic and print")]

mod cluster;
mod conformance;
mod damage;
mod report;
mod scenarios;
mod self_tests;

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use anyhow::Result;
use fake_dkron::pro;
use libtest_mimic::{Arguments, Conclusion, Trial};
use signal_hook::consts::SIGINT;
use signal_hook::flag;
use test_support::scenario::{Need, Run};
use test_support::{interrupt, namespaces};

fn main() -> ExitCode {
    let program = std::env::args_os().next().unwrap_or_default();
    if Path::new(&program).file_name().is_some_and(|file_name| file_name == "dkron") {
        if pro::is_installed() {
            return pro::main(std::env::args().skip(1).collect());
        }
        return fake_dkron::main(std::env::args_os().skip(1));
    }
    run_suite().unwrap_or_else(|error| {
        eprintln!("{error:#}");
        ExitCode::FAILURE
    })
}

fn run_suite() -> Result<ExitCode> {
    let run = Run::from_environment()?;
    if namespaces::is_inside() {
        interrupt::install()?;
        return run_scenarios(run, None);
    }
    // A shell starts a background command with SIGINT ignored, and dkron would inherit that. It inherits no handler.
    flag::register_conditional_default(SIGINT, Arc::new(AtomicBool::new(true)))?;
    // The conformance checks run in parallel on the loopback interface. They run before the scenarios, so that the
    // scenarios have the machine to themselves.
    let mut trials = Vec::new();
    if Need::from_environment()?.contains(&Need::Shared) {
        trials = self_tests::trials();
        if run.includes(&conformance::ALL) {
            trials.extend(conformance::ALL.run(|list| Ok(list()))?);
        }
    }
    let conformance = run_batch(Need::Shared, trials);
    let exit_code = namespaces::enter(&[]).or_else(|reason| run_scenarios(run, Some(&format!("{reason:#}"))))?;
    Ok(if conformance.has_failed() { conformance.exit_code() } else { exit_code })
}

/// Runs the scenarios and prints the results table. Must be called inside the Linux network, PID and mount namespaces
/// that the suite creates for itself, unless `obstacle` says why those could not be created.
fn run_scenarios(run: Run, obstacle: Option<&str>) -> Result<ExitCode> {
    let batches = Need::from_environment()?.iter();
    let conclusions: Vec<_> = batches.map(|&need| run_batch(need, scenarios::trials(run, need, obstacle))).collect();
    report::print_table();
    Ok(conclusions.iter().find(|conclusion| conclusion.has_failed()).map_or(ExitCode::SUCCESS, Conclusion::exit_code))
}

fn run_batch(need: Need, trials: Vec<Trial>) -> Conclusion {
    let arguments = Arguments::from_args();
    // Tests mostly wait for timers. Real dkron needs more CPU time than the fake.
    let shared_threads = if std::env::var_os("DKRON_BIN").is_some() { 6 } else { 10 };
    let threads = match need {
        Need::Shared => arguments.test_threads.unwrap_or(shared_threads),
        Need::Alone => 1,
    };
    libtest_mimic::run(&Arguments { test_threads: Some(threads), ..arguments }, trials)
}
