//! The subcommand `run`. It installs the signal handlers, learns how dkron is started, and enters the main loop that fits.
//!
//! | module | purpose |
//! | --- | --- |
//! | `container` | the wrapper's settings, the user's command and the HTTP server |
//! | `observe` | runs a start script until it executes dkron |
//! | `launcher` | starts and restarts dkron, directly or through the script |
//! | `supervisor` | owns the container's command and its dkron, and sends all signals |
//! | `mode` | decides whether dkron is managed as a server, as an agent or not at all |
//! | `context` | derives the configuration of the state machines from dkron's settings |
//! | `events` | the queue on which a main loop waits |
//! | `server` | the main loop for a dkron server |
//! | `addresses` | checks the stored Raft addresses before a server's dkron starts |
//! | `loopback` | forwards connections from the loopback address to dkron |
//! | `proxy_check` | tests whether a proxy blocks a server's gRPC calls |
//! | `requests` | runs a server's slow actions in the background |
//! | `before_leave` | waits for the sidecar before a leader's dkron leaves |
//! | `non_server` | the main loop for an agent, and for a dkron that is not managed |
//! | `agent_requests` | runs an agent's slow actions in the background |

mod addresses;
mod agent_requests;
mod before_leave;
mod container;
mod context;
mod events;
mod launcher;
mod loopback;
mod mode;
mod non_server;
mod observe;
mod proxy_check;
mod requests;
mod server;
mod supervisor;

use std::ffi::OsString;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::mpsc::Sender;

use super::exit::Exit;
use super::fatal_error::FatalError;
use super::process::{child, incoming_signals};

use container::Container;
use context::RunContext;
use events::{Event, EventQueue};
use mode::Mode;
use supervisor::Command;

/// Runs and supervises the command `args`. With `find_dkron`, `args` holds only the arguments for dkron.
pub fn run(find_dkron: bool, args: Vec<OsString>) -> Exit {
    supervise(find_dkron, args).unwrap_or_else(FatalError::report)
}

fn supervise(find_dkron: bool, args: Vec<OsString>) -> Result<Exit, FatalError> {
    let events = EventQueue::new();
    set_up_init_process(events.sender()).map_err(|error| FatalError::new(Exit::SystemError, &error))?;
    let container = Container::load(find_dkron, args)?;
    let mut command = Command::new(events.sender());
    let launcher = match observe::wait_for_dkron(&container, &mut command, &events)? {
        Continue(launcher) => launcher,
        Break(exit) => return Ok(exit),
    };
    let context = RunContext::new(&container, launcher.dkron.config.clone(), launcher.dkron.executable.clone());
    context.publish_settings();
    command.rpc_port = Some(context.dkron.rpc_port);
    match mode::select(&context, &launcher, &command) {
        Mode::Server => server::run(&context, launcher.take_over(&mut command, true)?, command, events),
        Mode::Agent => {
            let needs_changes = context.service_join().is_some_and(|join| launcher.needs_at_start(&join, &command));
            non_server::run(&context, Mode::Agent, launcher.take_over(&mut command, needs_changes)?, command, &events)
        }
        mode => non_server::run(&context, mode, launcher, command, &events),
    }
}

/// Takes on the duties of an init process: receiving signals and adopting orphans.
fn set_up_init_process(sender: Sender<Event>) -> std::io::Result<()> {
    // Ignore a failure to queue the signal for the main loop, which only happens while the wrapper is exiting.
    incoming_signals::listen(move |caught| drop(sender.send(Event::Signal(caught))))?;
    child::adopt_orphans()
}
