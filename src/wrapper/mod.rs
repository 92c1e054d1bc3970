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
//! | [`state_machine`] | decides how a dkron server is started, watched and stopped | none |
//! | [`agent`] | decides how a dkron agent is started, watched and stopped | none |
//! | [`command`] | reads the user's dkron command, and rewrites its arguments and environment | none |
//! | `shim` | runs in place of dkron when a script starts it | processes, sockets |
//! | `dkron_start` | reads the settings of one execution of dkron, and applies the wrapper's changes | files |
//! | [`unmanaged`] | the reasons for which a server runs without high availability | none |
//! | [`config`] | reads dkron's configuration file, and writes a copy with one added setting | files |
//! | [`disk`] | dkron's data directory and the marker file | files |
//! | [`dkron`] | clients for dkron's HTTP, gRPC, Raft and Serf ports | sockets |
//! | `dkron_cli` | runs dkron subcommands such as `raft list-peers` | processes |
//! | [`polling`] | polls the peers and the local dkron | DNS, sockets |
//! | [`notices`] | selects the log messages that become Kubernetes Events | none |
//! | [`http_server`] | serves the wrapper's state, probes and metrics | sockets |
//! | `find` | locates executables | files |
//! | `signals`, `child`, `process_tree` | receive signals; start, signal, reap and identify processes | processes |
//! | `crash` | finds out why dkron has crashed | pipes, files |
//! | `jobs` | counts the jobs that run on an agent | files |
//! | `join_probe` | keeps a new agent's pod unready until the agent has joined | files |
//! | `run_activity` | lists the processes and sockets that could be a run of a job | files |
//! | `threads`, `deadline`, `random` | helpers for threads, socket deadlines and random values | threads, sockets, files |
//! | `exit`, `fatal_error` | exit codes, and the errors that cause them | stderr |
//! | `log`, `report` | log output | clock, stderr |

pub mod agent;
mod child;
pub mod command;
pub mod config;
mod crash;
mod deadline;
pub mod disk;
pub mod dkron;
mod dkron_cli;
mod dkron_start;
mod exit;
mod fatal_error;
mod find;
pub mod http_server;
mod install;
mod invocation;
mod jobs;
mod join_probe;
mod log;
pub mod notices;
pub mod polling;
mod process_tree;
mod random;
mod report;
mod run;
mod run_activity;
mod shim;
mod signals;
pub mod state_machine;
mod threads;
pub mod unmanaged;

use std::ffi::OsString;
use std::io::Write;
use std::process::ExitCode;

use exit::Exit;
use invocation::{HELP, Invocation};

const VERSION: &str = concat!("dkron-ha-init ", env!("CARGO_PKG_VERSION"), "\n");

/// Runs the wrapper. `arguments` starts with the program name. `docs/wrapper.md` lists the exit codes.
pub fn main(arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let exit = match Invocation::parse_with_program(arguments) {
        Ok(Invocation::Install(destination)) => match install::install(&destination) {
            Ok(()) => Exit::Code(0),
            Err(error) => {
                print_error(&format_args!("cannot install to {}: {error}", destination.display()));
                Exit::InstallFailed
            }
        },
        Ok(Invocation::Run { find_dkron, args }) => run::run(find_dkron, args),
        Ok(Invocation::ExecDkron(args)) => shim::exec_dkron(args),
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
