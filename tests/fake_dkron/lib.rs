//! A fake dkron for tests. It behaves like dkron 4.2.1 or 3.2.7 in everything that the wrapper can observe.
//!
//! The conformance tests in `tests/e2e/wrapper_cluster` run the same checks against the fake and against real dkron. The fake models:
//!
//! - the command line, the sources of configuration, and the order of the startup steps
//! - the parts of the HTTP API that the wrapper and the tests use
//! - Serf gossip, with its member states, name conflicts and timers
//! - Raft, with elections, membership changes, persistence and `TimeoutNow`
//! - the failure to start on a corrupt `raft.db`, or on a volume that cannot be written
//! - leaving the cluster, signal handling, and plugins as child processes
//! - enough of jobs to count scheduled runs, and to lose or keep the result of a long run
//! - sending a run or its result again, and ignoring a result that is already stored
//! - retries and child jobs, and the time that a restarted server needs to apply a log with large outputs
//! - when a job is due: time zones, `~`, `starts_at` and `expires_at`
//! - what saving, restoring and deleting a job do to counters, children and the executions of other jobs
//! - the processes and sockets by which the wrapper recognises a run
//! - the gRPC calls and the exchange of Serf member lists that dkron-ha uses
//!
//! As dkron 3, it also has `DELETE /v1/jobs/NAME/executions` and the schedule `@after`, which came with 4.1.
//!
//! It does not model other gRPC calls, snapshots, TLS, encryption between fakes (`--encrypt` only keeps out nodes with
//! another key), the web UI, pause, metrics, discovery providers, executors other than `shell` and `http` (GET only),
//! names of months and weekdays, or the runs that dkron skips where clocks change at midnight or by half an hour. Nor does
//! it model three long waits: the 10 s in which a new leader calls a dead server, the five minutes after which a silent
//! node's run is given up, and the four hours after which an unfinished execution is.
//!
//! This library has no binary, because `cargo install --git` would then have to choose between packages. The test program
//! `wrapper_cluster` calls [`main`] when it is run under the name `dkron`.
//!
//! Fakes talk to each other in their own protocol (`wire.rs`), so a real dkron cannot join their cluster.
//!
//! Log lines, command output and errors imitate real dkron, including its odd wording. Do not reword them.
//!
//! `DKRON_STANDIN_GENERATION=3` selects dkron 3.2.7 (see `version.rs`). `DKRON_STANDIN_RAFT_TLS=1` imitates the RPC port
//! of Dkron Pro.
#![allow(clippy::missing_errors_doc, clippy::missing_panics_doc, reason = "an error or a panic fails the test")]

mod address;
mod agent;
mod cli;
mod config_file;
mod events;
mod flags;
mod grpc;
mod http;
mod jobs;
mod leadership;
mod log;
mod member;
mod node;
pub mod pro;
pub mod pro_proxy;
mod raft;
mod random;
mod rpc;
mod rpc_server;
mod serf;
mod settings;
mod sync;
mod time;
mod version;
mod wire;

use std::ffi::OsString;
use std::process::ExitCode;

use settings::Settings;
use version::MajorVersion;

/// Runs the fake's command line. `args` does not include the program name.
pub fn main(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let args: Vec<String> = args.into_iter().map(|arg| arg.to_string_lossy().into_owned()).collect();
    let Some((subcommand, rest)) = args.split_first() else { return print_help() };
    match subcommand.as_str() {
        "agent" => run_agent(rest),
        "version" => cli::run_version(rest),
        "leave" => cli::run_leave(rest),
        "raft" => cli::run_raft(rest),
        name if jobs::plugin::is_plugin_subcommand(name) => jobs::plugin::run(),
        "help" | "--help" | "-h" => print_help(),
        unknown => {
            let error = match unknown.strip_prefix("--") {
                Some(flag) => format!("unknown flag: --{flag}"),
                None => format!("unknown command {unknown:?} for \"dkron\""),
            };
            eprintln!("Error: {error}\nRun 'dkron --help' for usage.");
            println!("{error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `dkron agent`.
fn run_agent(args: &[String]) -> ExitCode {
    let usage = "dkron agent [flags]";
    let result = match flags::parse(args, &flags::AGENT_FLAGS) {
        Ok(parsed) if parsed.wants_help => {
            println!("Start a dkron agent\n\nUsage:\n  {usage}\n\nFlags:");
            for flag in &flags::AGENT_FLAGS {
                println!("      --{}", flag.name);
            }
            return ExitCode::SUCCESS;
        }
        Ok(parsed) => match Settings::load(parsed.clone()) {
            Err(error) if MajorVersion::from_environment() == MajorVersion::V3 => cli::exit_with_config_error(&error),
            settings => settings.and_then(|settings| agent::run(settings, &parsed)),
        },
        Err(error) => Err(error),
    };
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) => cli::report_failure(&error, usage),
    }
}

fn print_help() -> ExitCode {
    println!("Open source distributed job scheduling system\n\nUsage:\n  dkron [command]");
    ExitCode::SUCCESS
}
