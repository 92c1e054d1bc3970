//! Runs the user's command until it executes dkron, to learn dkron's real settings.
//!
//! A start script finds the [shim] on its `PATH` under the name `dkron`, and the shim reports the arguments and variables
//! that it was given. A script that names dkron by its path bypasses the shim, so the wrapper also polls `/proc`.

use std::ffi::{OsStr, OsString};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::container::{Container, WAITING_FOR_DKRON};
use super::context::RunContext;
use super::events::{Event, EventQueue};
use super::launcher::{Launcher, ShimSetup, spawn_with_shim};
use super::supervisor::Command;
use crate::common::clock;
use crate::common::dkron_args::DKRON_BINARY;
use crate::common::protocol::state::{DiskState, WrapperState};
use crate::wrapper::disk;
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::http_server::shared_status::{Counters, Snapshot};
use crate::wrapper::log::{info, warn};
use crate::wrapper::model::Health;
use crate::wrapper::process::find;
use crate::wrapper::process::incoming_signals::{self, CaughtSignal};
use crate::wrapper::process::proc_fs::RunningDkron;
use crate::wrapper::process::shim::{self, DkronLaunch};
use crate::wrapper::server::StateMachine;

/// How often the wrapper looks for dkron. A dkron that bypasses the shim needs much longer than this to join a cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// After this time the command may not be a start script at all, and the wrapper looks less often.
const FAST_POLL_DURATION: Duration = Duration::from_secs(60);
const SLOW_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A script that runs for this long may be waiting for another server, which in turn waits for this server's state.
const SLOW_SCRIPT_DELAY: Duration = Duration::from_secs(2);

/// Returns as soon as dkron's settings are known, or with the command's exit status if it never executes dkron.
pub fn wait_for_dkron<'a>(
    container: &'a Container,
    command: &mut Command,
    events: &EventQueue,
) -> Result<ControlFlow<Exit, Launcher<'a>>, FatalError> {
    if !container.settings.is_injected() || container.start.command().is_dkron_agent() {
        return Ok(Continue(Launcher::direct(container)));
    }
    container.start_http_server_if_configured();
    let sender = events.sender();
    let on_report = move |shim| drop(sender.send(Event::Shim(shim)));
    let address = shim::listen(on_report).inspect_err(warn_no_shim).ok();
    let setup = ShimSetup { address, search_path: link_shim(container) };
    info("starting the command, and waiting for it to execute dkron");
    container.status.runs.record_dkron_start();
    let pipes = spawn_with_shim(container, command, &setup)?;
    let (arrival, stop_signal) = watch_command(container, command, events);
    let launcher = match arrival {
        Arrival::ThroughShim(report) => Some(Launcher::through_shim(container, setup, *report)),
        Arrival::WithoutShim(dkron) => Some(Launcher::without_shim(container, command, *dkron, &pipes)),
        Arrival::Never => None,
    };
    let Some(launcher) = launcher.filter(|_| command.is_running()) else {
        // The command has ended, either without dkron or right after starting it.
        let exit = command.last_exit.unwrap_or(Exit::SystemError);
        command.exit_with(exit.code());
        return Ok(Break(exit));
    };
    if launcher.dkron.log.as_ref().is_none_or(|log| !pipes.contains(log)) {
        container.status.output.runs.mark_log_as_indirect();
    }
    // The main loop has to stop dkron, or keep it from starting.
    if let Some(signal) = stop_signal {
        _ = events.sender().send(Event::Signal(CaughtSignal::ForDkron(signal)));
    }
    Ok(Continue(launcher))
}

/// How the command has executed dkron.
enum Arrival {
    ThroughShim(Box<DkronLaunch>),
    WithoutShim(Box<RunningDkron>),
    /// The command has exited.
    Never,
}

/// Waits until the command executes dkron or exits. Meanwhile, it forwards signals, and keeps the probes up to date.
/// Also returns the first request to stop, which the script may have survived.
fn watch_command(container: &Container, command: &mut Command, events: &EventQueue) -> (Arrival, Option<Signal>) {
    let mut waiting = Waiting { container, state: None };
    let mut stop_signal = None;
    let started = Instant::now();
    let mut next_poll = started;
    loop {
        match events.next(next_poll.saturating_duration_since(Instant::now())) {
            Some(Event::Shim(shim)) => {
                let report = shim.report.clone();
                command.add_shim(shim);
                return (Arrival::ThroughShim(report), stop_signal);
            }
            Some(Event::Signal(CaughtSignal::ForDkron(signal))) => {
                if stop_signal.is_none() && matches!(signal, Signal::TERM | Signal::INT) {
                    stop_signal = Some(signal);
                }
                command.forward(signal);
            }
            Some(Event::Signal(CaughtSignal::FromTerminal(signal))) => incoming_signals::suspend_with_group(signal),
            _ => {}
        }
        if Instant::now() >= next_poll {
            command.observe();
            waiting.publish(started.elapsed() >= SLOW_SCRIPT_DELAY, command.orphans_reaped);
            let interval = if started.elapsed() < FAST_POLL_DURATION { POLL_INTERVAL } else { SLOW_POLL_INTERVAL };
            next_poll = Instant::now() + interval;
        }
        // Only the command's latest state matters here, and not each change.
        while command.next_change().is_some() {}
        if let Some(dkron) = command.dkron().and_then(RunningDkron::read) {
            return (Arrival::WithoutShim(Box::new(dkron)), stop_signal);
        }
        if !command.is_running() {
            return (Arrival::Never, stop_signal);
        }
    }
}

/// Returns the script's `PATH`, which starts with the shim. Returns `None` if dkron is not on `PATH`, because the shim
/// would then mislead a script that tests for it.
fn link_shim(container: &Container) -> Option<OsString> {
    let search_path = std::env::var_os("PATH")?;
    find::program(OsStr::new(DKRON_BINARY), Some(&search_path)).ok()?;
    shim::search_path_with_shim(&container.settings.run_dir, &search_path).inspect_err(warn_no_shim).ok()
}

fn warn_no_shim(error: &std::io::Error) {
    warn(format_args!("cannot set up the dkron shim: {error}; the script will start dkron by itself"));
}

/// What the HTTP server reports until the script has executed dkron.
struct Waiting<'a> {
    container: &'a Container,
    /// What this server tells its peers while the script is slow.
    state: Option<WrapperState>,
}

impl Waiting<'_> {
    fn publish(&mut self, is_slow: bool, orphans_reaped: u64) {
        if is_slow && self.state.is_none() && self.container.knows_peers() {
            self.state = Some(self.assumed_state());
        }
        // As in the state machine, the servers of a new cluster are ready. The script may be waiting for their DNS names.
        let is_new = self.state.as_ref().is_some_and(|state| state.disk == DiskState::Empty)
            && self.container.desired_state().is_none_or(|desired| desired.pods.iter().all(|pod| !pod.formed));
        let ready = if is_new { Ok(WAITING_FOR_DKRON.into()) } else { Err(WAITING_FOR_DKRON.into()) };
        let health = Health { live: Ok("alive".into()), ready };
        let counters = Counters { orphans_reaped, ..Counters::default() };
        self.container.status.set_snapshot(Snapshot { health, state: self.state.clone(), counters });
    }

    /// The state of a server that waits to start. The script may choose any data directory, so the disk only counts as
    /// empty if no volume has Raft state.
    fn assumed_state(&self) -> WrapperState {
        let context = RunContext::new(self.container, self.container.start.effective_config(), None);
        let mut local = context.server_config(context.data_dir().as_ref());
        if local.disk == DiskState::Empty && disk::search::any_volume_has_raft_state() {
            local.disk = DiskState::Unknown;
        }
        WrapperState { reason: Some(WAITING_FOR_DKRON.into()), ..StateMachine::new(local).state(clock::now()) }
    }
}
