//! Follows one run of the container's command and its dkron, and decides which of them gets a signal. Does no I/O.
//!
//! The command may be dkron itself, a script, a supervisor, or an application that has started dkron in the background.
//! It gets no signal before the container does. Jobs may need the application, so even then dkron is stopped first.

use std::ops::Range;
use std::time::Duration;

use super::table::{Dkron, Process, ProcessId, ProcessTable};
use super::{Pid, Signal};
use crate::common::moment::Moment;
use crate::wrapper::exit::Exit;
use crate::wrapper::state_machine::{ProcessChange, Restartable};

/// The command gets its signal this long before the grace period ends, even if jobs are running. It is a third of the grace
/// period if that is less. A server has stopped waiting by then, so a command that forwards the signal hurries nothing.
const COMMAND_RESERVE: Duration = Duration::from_secs(20);

/// The time for a pipeline to end by itself after dkron has exited.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for a script to end, or to start dkron again, after the wrapper has stopped dkron for a restart.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);

/// The container's first stop signal.
#[derive(Clone, Copy, Debug)]
pub struct StopRequest {
    pub signal: Signal,
    pub at: Moment,
    pub grace_period: Duration,
}

/// Everything that one decision is based on.
#[derive(Clone, Copy)]
pub struct Reading<'a> {
    pub table: &'a ProcessTable,
    pub now: Moment,
    pub since_boot: Duration,
    pub stop: Option<StopRequest>,
    /// Whether a shim waits for the permission to execute dkron.
    pub has_shim: bool,
    /// The runs that the gRPC connections of a stopping agent show. A server's connections do not show its runs.
    pub connected_runs: Option<usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    SignalDkron(Dkron, Signal),
    /// Pass on a signal that the container has received.
    SignalCommand(Pid, Signal),
    KillOrphanedPlugin(Pid),
    Report(ProcessChange),
    /// Only a new container can start dkron again, for this reason.
    ExitContainer(Exit, &'static str),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DkronState {
    /// The command has not executed dkron yet.
    Expected,
    /// The command has executed the shim, which waits until dkron may start.
    Held,
    Running(Dkron),
    /// `is_awaited` says that the command was doing nothing but wait for dkron when that got its signal.
    Signalled {
        dkron: Dkron,
        is_awaited: bool,
    },
    Gone {
        since: Moment,
        was_awaited: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandState {
    Running,
    /// The command has the container's stop signal, or needs none because it is dkron.
    Signalled,
    Exited(Exit),
}

#[derive(Debug)]
pub struct Tracker {
    process: ProcessId,
    command: CommandState,
    dkron: DkronState,
    /// The time since the node's boot at which the command first executed dkron or the shim.
    first_dkron_at: Option<Duration>,
    has_replaced_dkron: bool,
}

impl Tracker {
    pub fn new(process: ProcessId) -> Self {
        let (command, dkron) = (CommandState::Running, DkronState::Expected);
        Self { process, command, dkron, first_dkron_at: None, has_replaced_dkron: false }
    }

    /// The command's process, until it has been reaped.
    pub fn child(&self) -> Option<Pid> {
        (!matches!(self.command, CommandState::Exited(_))).then_some(self.process.pid)
    }

    pub fn state(&self) -> DkronState {
        self.dkron
    }

    pub fn dkron(&self) -> Option<Dkron> {
        match self.dkron {
            DkronState::Running(dkron) | DkronState::Signalled { dkron, .. } => Some(dkron),
            _ => None,
        }
    }

    pub fn record_exit(&mut self, exit: Exit) {
        self.command = CommandState::Exited(exit);
    }

    /// Records that the wrapper or the shim executes `dkron agent` as the process `pid`.
    pub fn record_execution(&mut self, pid: Pid, reading: Reading<'_>) -> Vec<Effect> {
        self.first_dkron_at.get_or_insert(self.process.started_after_boot);
        let found = reading.table.find_executed(pid);
        self.dkron = found.map_or(DkronState::Gone { since: reading.now, was_awaited: false }, DkronState::Running);
        Vec::from_iter(found.is_none().then_some(Effect::Report(ProcessChange::Gone)))
    }

    fn setup(&self) -> Range<Duration> {
        self.process.started_after_boot..self.first_dkron_at.unwrap_or_default()
    }

    /// The dkron that has been followed so far, and never its replacement.
    pub fn find_dkron(&self, table: &ProcessTable) -> Option<Dkron> {
        if self.dkron == DkronState::Expected { table.find_dkron() } else { table.find_again(self.dkron()?) }
    }

    pub fn restartable(&self, table: &ProcessTable) -> Restartable {
        match self.find_dkron(table).map(|dkron| table.restartable(self.process.pid, dkron, &self.setup())) {
            Some(Restartable::No) if self.has_replaced_dkron => Restartable::IfKilled,
            restartable => restartable.unwrap_or(Restartable::No),
        }
    }

    /// Stops dkron with `signal`, for a restart or for the container's stop.
    pub fn stop_dkron(&mut self, signal: Signal, reading: Reading<'_>) -> Vec<Effect> {
        let dkron = self.find_dkron(reading.table);
        if let Some(dkron) = dkron {
            self.dkron =
                DkronState::Signalled { dkron, is_awaited: self.restartable(reading.table) == Restartable::Yes };
        } else if reading.stop.is_some() && self.dkron().is_none() {
            self.dkron = DkronState::Gone { since: Moment::default(), was_awaited: false };
        }
        // The command comes first. A script that waits for dkron would otherwise exit with it, before its trap has run.
        self.pass_on_stop(reading).into_iter().chain(dkron.map(|dkron| Effect::SignalDkron(dkron, signal))).collect()
    }

    /// Passes a signal to the command if that has a handler for it or has yet to execute dkron, and otherwise to dkron.
    pub fn forward(&self, signal: Signal, table: &ProcessTable) -> Option<Effect> {
        let dkron = self.find_dkron(table);
        let is_starting = dkron.is_none() && self.dkron == DkronState::Expected;
        match self.child() {
            Some(child) if is_starting || table.has_handler(child, signal) => {
                Some(Effect::SignalCommand(child, signal))
            }
            _ => Some(Effect::SignalDkron(dkron?, signal)),
        }
    }

    pub fn observe(&mut self, reading: Reading<'_>) -> Vec<Effect> {
        if let CommandState::Exited(exit) = self.command {
            return self.after_exit(exit, reading);
        }
        let mut effects = Vec::from_iter(self.follow_dkron(reading));
        if let DkronState::Gone { since, was_awaited } = self.dkron {
            let Reading { table, has_shim, .. } = reading;
            let replacement = table.find_dkron();
            if reading.stop.is_some() {
                effects.extend(replacement.map(|dkron| Effect::SignalDkron(dkron, Signal::KILL)));
            } else if has_shim || replacement.is_some() {
                self.dkron = replacement.filter(|_| !has_shim).map_or(DkronState::Held, DkronState::Running);
                self.has_replaced_dkron = true;
                // Without the wrapper, a job would outlive its dkron here, and it needs its plugin to read its output.
                let idle = table.orphaned_plugins().filter(|plugin| table.children(*plugin).next().is_none());
                effects.extend(idle.map(Effect::KillOrphanedPlugin));
                effects.push(Effect::Report(if has_shim { ProcessChange::Held } else { ProcessChange::Replaced }));
            } else if was_awaited && reading.now.since(since) >= SCRIPT_TIMEOUT {
                effects.push(Effect::ExitContainer(Exit::Code(1), "has neither ended nor started dkron again"));
            }
        }
        effects.extend(self.pass_on_stop(reading));
        effects
    }

    fn follow_dkron(&mut self, reading: Reading<'_>) -> Option<Effect> {
        match (self.find_dkron(reading.table), &mut self.dkron) {
            (Some(found), DkronState::Running(dkron) | DkronState::Signalled { dkron, .. }) => *dkron = found,
            (None, DkronState::Running(_) | DkronState::Signalled { .. }) => {
                self.dkron = DkronState::Gone { since: reading.now, was_awaited: self.is_awaited() };
                return Some(Effect::Report(ProcessChange::Gone));
            }
            (found, DkronState::Expected) if found.is_some() || reading.has_shim => {
                self.dkron = found.map_or(DkronState::Held, DkronState::Running);
                self.first_dkron_at = Some(reading.since_boot);
            }
            _ => {}
        }
        None
    }

    fn is_awaited(&self) -> bool {
        matches!(
            self.dkron,
            DkronState::Signalled { is_awaited: true, .. } | DkronState::Gone { was_awaited: true, .. }
        )
    }

    fn after_exit(&self, exit: Exit, Reading { table, stop, .. }: Reading<'_>) -> Vec<Effect> {
        if stop.is_some() && self.find_dkron(table).is_some() {
            // dkron may still finish its jobs.
            return Vec::new();
        }
        if self.dkron == DkronState::Held || (stop.is_none() && table.has_leftovers(&self.setup())) {
            return vec![Effect::ExitContainer(exit, "has exited, and has left other processes running")];
        }
        let kills = table.orphaned_plugins().map(Effect::KillOrphanedPlugin);
        kills.chain([Effect::Report(ProcessChange::Exited(exit.code()))]).collect()
    }

    /// Gives the command the container's stop signal, if that is due.
    fn pass_on_stop(&mut self, reading: Reading<'_>) -> Option<Effect> {
        let Reading { table, now, .. } = reading;
        let StopRequest { signal, at, grace_period } =
            reading.stop.filter(|_| self.command == CommandState::Running)?;
        if self.dkron().map(Dkron::id) == Some(table.signal_receiver(self.process.pid)?.id) {
            self.command = CommandState::Signalled;
            return None;
        }
        let is_out_of_time = now.since(at) + COMMAND_RESERVE.min(grace_period / 3) >= grace_period;
        let has_handler = table.has_handler(self.process.pid, signal);
        let is_due = match self.dkron {
            // Without a handler, the signal kills the command. A script that only waited for dkron may have more to do.
            DkronState::Gone { since, was_awaited } => {
                let is_restarting = reading.has_shim || table.find_dkron().is_some();
                let ends_by_itself = was_awaited && !table.has_log_viewer();
                has_handler || is_restarting || (!ends_by_itself && now.since(since) >= PIPELINE_TIMEOUT)
            }
            // The run that delays an agent's exit is a connected one, so an idle agent has also left. A server's HTTP jobs
            // cannot be seen, so an application or a supervisor has to wait for its exit.
            DkronState::Signalled { dkron, is_awaited } => {
                let is_script = is_awaited && !table.all().any(Process::is_supervisor);
                let is_idle =
                    table.count_jobs(dkron) == 0 && reading.connected_runs.map_or(is_script, |runs| runs == 0);
                has_handler && (is_idle || is_out_of_time)
            }
            _ => has_handler && is_out_of_time,
        };
        is_due.then(|| {
            self.command = CommandState::Signalled;
            Effect::SignalCommand(self.process.pid, signal)
        })
    }
}

#[cfg(test)]
mod tests;
