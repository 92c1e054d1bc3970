//! End-to-end tests of the wrapper. They run whole clusters, with each server in its own network namespace.
//!
//! `cargo test` runs three scenarios. `tests/e2e/wrapper_cluster/run` runs all scenarios, and also the conformance
//! checks, which verify that the fake dkron behaves like the real one. The tests use the fake dkron, unless `DKRON_BIN`
//! and `DKRON_BIN_V3` name real dkron executables.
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

use fake_dkron::pro;
use libtest_mimic::{Arguments, Conclusion};
use test_support::{interrupt, namespaces};

fn main() -> ExitCode {
    let program = std::env::args_os().next().unwrap_or_default();
    if Path::new(&program).file_name().is_some_and(|file_name| file_name == "dkron") {
        if pro::is_installed() {
            return pro::main(std::env::args().skip(1).collect());
        }
        return fake_dkron::main(std::env::args_os().skip(1));
    }
    let cli_arguments = Arguments::from_args();
    // With real dkron, scenarios run one at a time so that they do not distort each other's measurements. With the fake
    // dkron, timings are meaningless and most of the time is spent waiting for timers, so scenarios run in parallel.
    let uses_real_dkron = std::env::var_os("DKRON_BIN").is_some();
    let with_default_threads =
        |default| Arguments { test_threads: cli_arguments.test_threads.or(default), ..cli_arguments.clone() };
    if namespaces::is_inside() {
        let in_parallel = |threads| with_default_threads(Some(if uses_real_dkron { 1 } else { threads }));
        // A cluster under the job workload uses up to half a processor, and needs spare time to keep its leader.
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        return run_scenarios(&in_parallel(10), &in_parallel(processors));
    }
    let arguments = with_default_threads((!uses_real_dkron).then_some(16));
    // The conformance checks, which compare the fake dkron with the real one, run in parallel on the loopback
    // interface. They run before the scenarios, so that the scenarios have the machine to themselves.
    let conformance_trials = if scenarios::is_full_suite() { conformance::trials() } else { Vec::new() };
    let conformance =
        libtest_mimic::run(&arguments, self_tests::trials().into_iter().chain(conformance_trials).collect());
    let scenario_exit_code = namespaces::enter(&[]).unwrap_or_else(|reason| {
        let reason = format!("{reason:#}");
        libtest_mimic::run(&arguments, scenarios::all_skipped(&reason)).exit_code()
    });
    if conformance.has_failed() { conformance.exit_code() } else { scenario_exit_code }
}

/// Runs the scenarios and prints the results table. Must be called inside the Linux network, PID and mount namespaces
/// that the suite creates for itself.
fn run_scenarios(arguments: &Arguments, job_run_arguments: &Arguments) -> ExitCode {
    if let Err(error) = interrupt::install() {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    let mut conclusions = vec![libtest_mimic::run(arguments, scenarios::trials())];
    // The scenarios that count job runs start only after all the others have ended, because an election on an
    // overloaded machine loses job results whatever the wrapper does.
    conclusions.extend(scenarios::job_run_groups().map(|group| libtest_mimic::run(job_run_arguments, group)));
    if let Err(error) = report::print_table() {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    conclusions.iter().find(|conclusion| conclusion.has_failed()).map_or(ExitCode::SUCCESS, Conclusion::exit_code)
}
