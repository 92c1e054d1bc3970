//! The subcommands `run` and `dkron`. `run` installs the signal handlers, reads the environment, and enters the main
//! loop that fits the container's role.
//!
//! | module | purpose |
//! | --- | --- |
//! | `context` | the settings, command and configuration, read once at startup |
//! | `events` | the queue on which a main loop waits |
//! | `server` | the main loop for a dkron server |
//! | `requests` | runs a server's slow actions in the background |
//! | `non_server` | the main loop for an agent or any other command |

mod context;
mod events;
mod non_server;
mod requests;
mod server;

use std::convert::Infallible;
use std::ffi::OsString;
use std::fmt::Display;
use std::sync::mpsc::Sender;

use super::child;
use super::command::LAUNCH_ENV_VAR;
use super::exit::Exit;
use super::find;
use super::log::warn;
use super::signals;
use super::state_machine::{DiskPreparation, Launch};

use context::RunContext;
use events::{Event, EventQueue};

/// An error that ends the wrapper with one of its own exit codes.
pub struct FatalError {
    exit: Exit,
    message: String,
}

impl FatalError {
    fn new(exit: Exit, error: &dyn Display) -> Self {
        Self { exit, message: error.to_string() }
    }

    /// Logs the error and returns its exit code.
    fn report(self) -> Exit {
        warn(self.message);
        self.exit
    }
}

impl From<find::FindError> for FatalError {
    fn from(error: find::FindError) -> Self {
        let exit = match error {
            find::FindError::NotExecutable(_) => Exit::NotExecutable,
            find::FindError::NotFound(_) | find::FindError::DkronNotFound(_) => Exit::NotFound,
        };
        Self::new(exit, &error)
    }
}

impl From<child::StartError> for FatalError {
    fn from(error: child::StartError) -> Self {
        Self::new(error.exit(), &error)
    }
}

/// Runs and supervises the command `args`. With `find_dkron`, `args` holds only the arguments for dkron.
pub fn run(find_dkron: bool, args: Vec<OsString>) -> Exit {
    supervise(find_dkron, args).unwrap_or_else(FatalError::report)
}

/// Rewrites the dkron command `args`, and replaces this process with it. Returns only on failure.
///
/// In a command such as `sh -c 'dkron agent $FLAGS'`, the arguments are only known once the shell expands them. So
/// `run` edits the script to start `dkron-ha-init dkron` in dkron's place, which ends up here.
pub fn exec_dkron(args: Vec<OsString>) -> Exit {
    let Err(error) = try_exec_dkron(args);
    error.report()
}

fn try_exec_dkron(args: Vec<OsString>) -> Result<Infallible, FatalError> {
    let context = RunContext::load(false, args)?;
    // For a server, the supervising wrapper passes the values of `--join` and `--bootstrap-expect` in an environment
    // variable.
    let decision = std::env::var(LAUNCH_ENV_VAR).ok().and_then(|json| serde_json::from_str(&json).ok());
    let mut command = match decision {
        Some((join, expect)) => {
            context.server_command(&Launch { join, bootstrap_expect: expect, disk: DiskPreparation::Keep })
        }
        None => context.non_server_command(),
    };
    command.unset_env.push(LAUNCH_ENV_VAR.to_owned());
    Err(child::exec(&context.program, &command).into())
}

fn supervise(find_dkron: bool, args: Vec<OsString>) -> Result<Exit, FatalError> {
    let events = EventQueue::new();
    set_up_init_process(events.sender()).map_err(|error| FatalError::new(Exit::SystemError, &error))?;
    let context = RunContext::load(find_dkron, args)?;
    context.log_service_links();
    if context.is_managed_server() { server::run(&context, events) } else { non_server::run(&context, &events) }
}

/// Takes on the duties of an init process: receiving signals and adopting orphans.
fn set_up_init_process(sender: Sender<Event>) -> std::io::Result<()> {
    // Ignore a failure to queue the signal for the main loop, which only happens while the wrapper is exiting.
    signals::listen(move |caught| drop(sender.send(Event::Signal(caught))))?;
    child::adopt_orphans()
}
