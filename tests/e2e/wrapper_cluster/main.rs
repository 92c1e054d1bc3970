//! The process tier of the wrapper: servers of one cluster, each in a network namespace of its own.
//!
//! Called `dkron`, this program is the stand-in for dkron that the wrappers start, or [dkron Pro](pro); called otherwise it runs the tests: three scenarios
//! by `cargo test`, all of them and the conformance suite by `tests/e2e/wrapper_cluster/run`. With `DKRON_BIN` (and `DKRON_BIN_V3`) the same tests
//! run on real dkron.

#![allow(clippy::expect_used, clippy::print_stdout, clippy::print_stderr, reason = "helpers of tests are tests")]

mod checks;
mod cluster;
mod conformance;
#[path = "../../support/fake_dkron_pro/mod.rs"]
mod fake_dkron_pro;
mod figures;
#[path = "../../support/namespaces/mod.rs"]
mod namespaces;
#[path = "../../support/pod_client/mod.rs"]
mod pod_client;
mod pro;
mod scenarios;
mod standin;
#[path = "../../support/workload/mod.rs"]
#[allow(dead_code, reason = "shared with another suite, which uses the rest")]
mod workload;

use std::path::Path;
use std::process::ExitCode;

use libtest_mimic::Arguments;

use crate::namespaces::interrupt;

fn main() -> ExitCode {
    let name = std::env::args_os().next().unwrap_or_default();
    if Path::new(&name).file_name().is_some_and(|name| name == "dkron") {
        if pro::is_one() {
            return pro::main(std::env::args().skip(1).collect());
        }
        return standin::main(std::env::args_os().skip(1));
    }
    let given = Arguments::from_args();
    // Real figures are measured one after the other; the stand-in shows no times, and waits for clocks more than for processors.
    let real = std::env::var_os("DKRON_BIN").is_some();
    let threads = |usual| Arguments { test_threads: given.test_threads.or(usual), ..given.clone() };
    if namespaces::is_inside() {
        return measure(&threads(Some(if real { 1 } else { 10 })));
    }
    let arguments = threads((!real).then_some(16));
    // On loopback, many at once, and before the clusters that are to have the machine for themselves.
    let asked = if scenarios::is_whole() { conformance::trials() } else { Vec::new() };
    let conformance = libtest_mimic::run(&arguments, checks::trials().into_iter().chain(asked).collect());
    let measured = namespaces::enter(&[]).unwrap_or_else(|why| {
        let why = format!("{why:#}");
        libtest_mimic::run(&arguments, scenarios::skipped_for(&why)).exit_code()
    });
    if conformance.has_failed() { conformance.exit_code() } else { measured }
}

/// The scenarios, in the namespaces of the tier.
fn measure(arguments: &Arguments) -> ExitCode {
    if let Err(error) = interrupt::install() {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    let conclusion = libtest_mimic::run(arguments, scenarios::trials());
    // Separately, because an election on an overloaded machine loses job results whatever the wrapper does.
    let job_runs = libtest_mimic::run(arguments, scenarios::job_run_trials());
    if let Err(error) = figures::print_table() {
        eprintln!("{error:#}");
        return ExitCode::FAILURE;
    }
    if conclusion.has_failed() { conclusion.exit_code() } else { job_runs.exit_code() }
}
