//! Runs the real `dkron-ha serve` as a process, behind simulated API servers and Service proxies. The scenarios check
//! which admission requests fail during a rollout, a SIGKILL or too short a drain, and that the webhook makes no
//! outbound calls while it handles requests.
//!
//! The rollout scenario restarts the Deployment three times. `DKRON_HA_CASES` multiplies that, and also
//! enables a scenario with five restarts at the default timing.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "the test program prints a report")]

mod api_server;
mod certificates;
mod deployment;
mod fixtures;
mod load;
mod outbound;
mod proxy;
mod replica;
mod report;
mod rollout;
mod seccomp;

use std::process::ExitCode;

use anyhow::Result;
use libtest_mimic::{Arguments, Failed, Trial};
use test_support::kill_with_parent;

fn main() -> ExitCode {
    if let Some(exit_code) = kill_with_parent::exec_if_launcher().or_else(seccomp::exec_if_filter_launcher) {
        return exit_code;
    }
    // Run the scenarios one at a time on this thread. A child process is killed when the thread that started it ends.
    let arguments = Arguments { test_threads: Some(1), ..Arguments::from_args() };
    let conclusion = libtest_mimic::run(&arguments, trials(arguments.list));
    report::print_table();
    conclusion.exit_code()
}

fn trials(is_listing: bool) -> Vec<Trial> {
    let trial = |name: &str, scenario: fn() -> Result<()>| {
        Trial::test(name, move || scenario().map_err(|error| Failed::from(format!("{error:#}"))))
    };
    let optional_trial = |name: &'static str, scenario, skip_reason: Option<String>| match skip_reason {
        None => trial(name, scenario),
        Some(reason) => {
            if !is_listing {
                println!("SKIPPED: {name}: {reason}");
            }
            trial(name, scenario).with_ignored_flag(true)
        }
    };
    let seccomp_skip_reason = seccomp::unavailable_reason();
    vec![
        trial("rolling restarts fail no request", rollout::with_scaled_timing),
        trial("rolling restarts with the default timing fail no request", rollout::with_default_timing)
            .with_ignored_flag(!rollout::is_long_run()),
        trial("SIGKILL fails only the requests to the killed replica", rollout::with_sigkill),
        trial("negative control: requests fail without a drain", rollout::without_drain),
        trial("negative control: requests fail if proxies lag longer than the drain", rollout::with_slow_proxies),
        optional_trial(
            "the webhook makes no outbound call while it handles requests",
            outbound::makes_no_outbound_calls,
            seccomp_skip_reason.clone(),
        ),
        optional_trial(
            "negative control: the seccomp filter kills a webhook that makes a call",
            outbound::filter_kills_on_outbound_call,
            seccomp_skip_reason,
        ),
    ]
}
