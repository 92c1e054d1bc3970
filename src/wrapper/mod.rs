//! The wrapper, `dkron-ha-init`, which runs as PID 1 of the dkron container and starts, watches and stops dkron.
//!
//! Updating the wrapper restarts dkron, so one version may run in a pod for years. It therefore uses only `std` and a
//! few small crates, and has no async runtime, TLS library or Kubernetes client.
//!
//! | module | purpose | I/O |
//! | --- | --- | --- |
//! | `invocation` | parses the wrapper's command line | none |
//! | `install` | copies the wrapper into the shared volume | files |
//! | `run` | the main loops, which feed inputs to the state machines and carry out their actions | all kinds |
//! | [`server`] | decides how a dkron server is started, watched and stopped | none |
//! | [`agent`] | decides how a dkron agent is started, watched and stopped | none |
//! | [`model`] | the types that those two state machines share | none |
//! | [`settings`] | reads and rewrites dkron's arguments, environment and configuration file | files |
//! | [`unmanaged`] | the reasons for which a server runs without high availability | none |
//! | [`disk`] | dkron's data directory and the marker file | files |
//! | [`dkron`] | clients for dkron's HTTP, gRPC, Raft and Serf ports | sockets |
//! | [`polling`] | polls the peers and the local dkron | DNS, sockets |
//! | [`notices`] | selects the log messages that become Kubernetes Events | none |
//! | [`http_server`] | serves the wrapper's state, probes and metrics | sockets |
//! | `process` | starts, signals and inspects dkron, its subcommands and its jobs | processes, files |
//! | [`output`] | relays dkron's output, and records what it says about job runs | pipes |
//! | `crash` | finds out why dkron has crashed | files |
//! | `join_probe` | keeps a new agent's pod unready until the agent has joined | files |
//! | `stop_runs` | ends the runs of a job for `dkron-ha jobs stop` | processes, sockets |
//! | `sys` | helpers for threads, socket deadlines and random values | threads, sockets, files |
//! | `exit`, `fatal_error` | exit codes, and the errors that cause them | stderr |
//! | `log` | log output | clock, stderr |

pub mod agent;
mod crash;
pub mod disk;
pub mod dkron;
mod exit;
mod fatal_error;
pub mod http_server;
mod install;
mod invocation;
mod join_probe;
mod log;
pub mod model;
pub mod notices;
pub mod output;
pub mod polling;
mod process;
mod run;
pub mod server;
pub mod settings;
mod stop_runs;
mod sys;
pub mod unmanaged;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use crate::common::process_name;
use exit::Exit;
use invocation::{HELP, Invocation};

const VERSION: &str = concat!("dkron-ha-init ", env!("CARGO_PKG_VERSION"), "\n");

/// Runs the wrapper. `arguments` starts with the program name. `docs/internals/wrapper.md` lists the exit codes.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let exit = match Invocation::parse_with_program(arguments) {
        Ok(Invocation::Install(destination)) => match install::install(&destination) {
            Ok(()) => Exit::Code(0),
            Err(error) => {
                print_error(&format_args!("cannot install to {}: {error}", destination.display()));
                Exit::InstallFailed
            }
        },
        Ok(Invocation::Run { find_dkron, args }) => {
            process_name::change(c"ha-init");
            run::run(find_dkron, args)
        }
        Ok(Invocation::ExecDkron(args)) => process::shim::exec_dkron(args),
        Ok(Invocation::StopRuns) => match stop_runs::run() {
            Ok(report) => print(&report),
            Err(error) => {
                print_error(&error);
                Exit::SystemError
            }
        },
        Ok(Invocation::Help) => print(HELP),
        Ok(Invocation::Version) => print(VERSION),
        Ok(Invocation::VersionAfterJoin) => {
            join_probe::wait();
            print(VERSION)
        }
        Err(error) => {
            print_error(&error);
            Exit::Usage
        }
    };
    exit.into()
}

/// Prints a usage or installation error, without the timestamp and level of a log line.
fn print_error(error: &dyn std::fmt::Display) {
    let _ = writeln!(std::io::stderr().lock(), "dkron-ha: {error}");
}

fn print(text: &str) -> Exit {
    match std::io::stdout().lock().write_all(text.as_bytes()) {
        Ok(()) => Exit::Code(0),
        Err(_) => Exit::SystemError,
    }
}
