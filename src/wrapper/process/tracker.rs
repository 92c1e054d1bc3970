//! Follows one run of the container's command and its dkron, and decides which of them gets a signal. Does no I/O.
//!
//! The command may be dkron itself, a script, a supervisor, or an application that has started dkron in the background.
//! It gets no signal before the container does. Jobs may need the application, so even then dkron is stopped first.
//!
//! The caller passes a [`Reading`] of the processes to [`Tracker::observe`], and carries out the [`Effect`]s that it
//! returns. [`Tracker::awaited`] then says when the next reading is needed. dkron normally goes through the
//! [`DkronState`]s in their order. It skips `Held` if it does not start through the [shim](super::shim).
//!
//! Only the first dkron and its replacements are followed. A replacement is a dkron that the command starts after the
//! previous one has exited. Any other dkron counts as an application.

use std::ops::Range;
use std::time::Duration;

use super::table::{DkronPid, Process, ProcessId, ProcessTable};
use super::{Pid, Signal};
use crate::common::moment::Moment;
use crate::wrapper::exit::Exit;
use crate::wrapper::model::{ProcessChange, Restartable};

/// The command gets its signal this long before the grace period ends, even if jobs are running. It is a third of the
/// grace period if that is less. A server has stopped waiting by then, so a command that forwards the signal hurries
/// nothing.
const COMMAND_RESERVE: Duration = Duration::from_secs(20);

/// The time for a pipeline to end by itself after dkron has exited.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(5);

/// The time for a script to end, or to start dkron again, after the wrapper has stopped dkron for a restart.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(60);

/// The wrapper learns of dkron's exit within this time. A dkron that is older by then has run beside it.
const EXIT_NOTICE_TIME: Duration = Duration::from_secs(1);

/// The container's first stop signal.
#[derive(Clone, Copy, Debug)]
pub struct StopRequest {
    pub signal: Signal,
    pub at: Moment,
    pub grace_period: Duration,
}

impl StopRequest {
    /// When the command gets the signal even if jobs are running.
    fn deadline(self) -> Moment {
        self.at + self.grace_period.saturating_sub(COMMAND_RESERVE.min(self.grace_period / 3))
    }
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

/// One thing for the caller to do. Effects must be carried out in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    SignalDkron(DkronPid, Signal),
    /// Pass on a signal that the container has received.
    SignalCommand(Pid, Signal),
    /// Suspend a script that only waits for dkron, so that it cannot exit before it has the stop signal.
    SuspendScript(Pid),
    ResumeScript(Pid),
    /// Kill dkron together with its plugins and jobs. The leader takes those runs for ended, and may start the next.
    KillDkron(DkronPid),
    /// Kill a plugin that has lost its dkron, together with its jobs.
    KillPlugin(ProcessId),
    /// Kill what the end of plain dkron's container would have killed. If any of it survives, exit the container.
    KillRemains(Exit),
    /// Tell the server's or the agent's state machine what has become of dkron.
    Report(ProcessChange),
    /// Only a new container can start dkron again, for this reason.
    ExitContainer(Exit, &'static str),
    /// Someone else has asked dkron to exit, so the container ends as it would without the wrapper.
    FollowExit(Exit),
}

/// What has to happen before the next [`Tracker::observe`] can have an effect, apart from a new shim or a signal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Awaited {
    /// The exit of any of these.
    pub exits: Vec<ProcessId>,
    pub deadline: Option<Moment>,
    /// The end of an agent's runs that have no process, which only its connections show.
    pub last_connection: bool,
    /// The start of a dkron that bypasses the shim, which only the process table shows.
    pub new_dkron: bool,
}

/// The state of the dkron that is followed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DkronState {
    /// The command has not executed dkron yet.
    Expected,
    /// The command has executed the shim, which waits until dkron may start.
    Held,
    Running(DkronPid),
    /// The wrapper has sent dkron a signal to exit. `command_only_waits` says that the command was doing nothing but
    /// wait for dkron at that moment, so that it will end or start dkron again.
    Signalled {
        dkron: DkronPid,
        command_only_waits: bool,
    },
    /// dkron has exited, or will not be started because the container is stopping. `command_only_waited` is taken over
    /// from `Signalled`, and is false if the wrapper has not stopped dkron.
    Gone {
        since: Moment,
        command_only_waited: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommandState {
    Running,
    /// The command is a script with a trap, and is suspended until its stop signal is due.
    Suspended,
    /// The command has the container's stop signal, or needs none because it is dkron.
    Signalled,
    Exited(Exit),
}

impl CommandState {
    fn lacks_stop_signal(self) -> bool {
        matches!(self, Self::Running | Self::Suspended)
    }
}

/// The state of one run of the container's command.
#[derive(Debug)]
pub struct Tracker {
    /// The command's own process.
    process: ProcessId,
    command: CommandState,
    dkron: DkronState,
    /// See [`Self::setup`]. A process that started during this time belongs to the command, and not to a job.
    setup: Range<Duration>,
    /// Whether the command has ever started dkron again, which shows that it does so after an exit.
    has_replaced_dkron: bool,
    /// Whether the wrapper has asked the current dkron to exit.
    has_signalled_dkron: bool,
    /// Whether the command has executed the shim, through which any replacement will then come too.
    uses_shim: bool,
    /// The dkrons that have run beside the one that is followed.
    others: Vec<DkronPid>,
}

impl Tracker {
    /// `setup` is given if the process takes the place of a script's dkron.
    pub fn new(process: ProcessId, setup: Option<Range<Duration>>) -> Self {
        Self {
            process,
            setup: setup.unwrap_or(process.started_after_boot..process.started_after_boot),
            command: CommandState::Running,
            dkron: DkronState::Expected,
            has_replaced_dkron: false,
            has_signalled_dkron: false,
            uses_shim: false,
            others: Vec::new(),
        }
    }

    /// From the command's start until it first executed dkron or the shim, in time since the node's boot.
    pub fn setup(&self) -> Range<Duration> {
        self.setup.clone()
    }

    /// The command's process, until it has been reaped.
    pub fn child(&self) -> Option<Pid> {
        (!matches!(self.command, CommandState::Exited(_))).then_some(self.process.pid)
    }

    pub fn state(&self) -> DkronState {
        self.dkron
    }

    pub fn dkron(&self) -> Option<DkronPid> {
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
        let found = reading.table.find_executed(pid);
        self.dkron =
            found.map_or(DkronState::Gone { since: reading.now, command_only_waited: false }, DkronState::Running);
        Vec::from_iter(found.is_none().then_some(Effect::Report(ProcessChange::Gone)))
    }

    /// The dkron that has been followed so far, and never its replacement.
    pub fn find_dkron(&self, table: &ProcessTable) -> Option<DkronPid> {
        if self.dkron == DkronState::Expected { table.find_dkron() } else { table.find_again(self.dkron()?) }
    }

    /// Whether the command would end, or start dkron again, if the wrapper stopped dkron now.
    pub fn restartable(&self, table: &ProcessTable) -> Restartable {
        match self.find_dkron(table).map(|dkron| table.restartable(self.process.pid, dkron, &self.setup)) {
            Some(Restartable::No) if self.has_replaced_dkron => Restartable::IfKilled,
            restartable => restartable.unwrap_or(Restartable::No),
        }
    }

    /// Stops dkron with `signal`, for a restart or for the container's stop.
    pub fn stop_dkron(&mut self, signal: Signal, reading: Reading<'_>) -> Vec<Effect> {
        let dkron = self.find_dkron(reading.table);
        if let Some(dkron) = dkron {
            self.others = reading.table.dkrons().filter(|other| *other != dkron).collect();
            self.has_signalled_dkron = true;
            self.dkron = DkronState::Signalled {
                dkron,
                command_only_waits: self.restartable(reading.table) == Restartable::Yes,
            };
        } else if reading.stop.is_some() && self.dkron().is_none() {
            self.dkron = DkronState::Gone { since: Moment::default(), command_only_waited: false };
        }
        // The command comes first. A script that waits for dkron would otherwise exit with it, before its trap has run.
        let mut effects = self.pass_on_stop(reading);
        if let Some(dkron) = dkron {
            let is_kill = signal == Signal::KILL;
            effects.push(if is_kill { Effect::KillDkron(dkron) } else { Effect::SignalDkron(dkron, signal) });
        }
        effects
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

    /// Updates the state from a new reading of the processes, and returns what is due.
    pub fn observe(&mut self, reading: Reading<'_>) -> Vec<Effect> {
        if let CommandState::Exited(exit) = self.command {
            return self.after_exit(exit, reading);
        }
        let mut effects = Vec::from_iter(self.follow_dkron(reading));
        if let DkronState::Gone { since, command_only_waited } = self.dkron {
            let Reading { table, has_shim, .. } = reading;
            let replacement = self.find_replacement(table);
            if reading.stop.is_some() {
                effects.extend(replacement.map(Effect::KillDkron));
            } else if has_shim || replacement.is_some() {
                effects.extend(self.follow_replacement(replacement, reading));
            } else if command_only_waited && reading.now.since(since) >= SCRIPT_TIMEOUT {
                effects.push(Effect::ExitContainer(Exit::Code(1), "has neither ended nor started dkron again"));
            }
        }
        effects.extend(self.pass_on_stop(reading));
        effects
    }

    /// Follows the dkron that the command has started again: the one that waits in the shim, or else `replacement`.
    fn follow_replacement(&mut self, replacement: Option<DkronPid>, reading: Reading<'_>) -> Vec<Effect> {
        let Reading { table, has_shim, .. } = reading;
        self.dkron = replacement.filter(|_| !has_shim).map_or(DkronState::Held, DkronState::Running);
        self.has_replaced_dkron = true;
        self.has_signalled_dkron = false;
        // Without the wrapper, a job would outlive its dkron here, and it needs its plugin to read its output.
        let idle_plugins = table.orphaned_plugins().filter(|plugin| table.children(plugin.pid).next().is_none());
        let change = if has_shim { ProcessChange::Held } else { ProcessChange::Replaced };
        idle_plugins.map(Effect::KillPlugin).chain([Effect::Report(change)]).collect()
    }

    /// Finds a new dkron that has bypassed the shim.
    fn find_replacement(&self, table: &ProcessTable) -> Option<DkronPid> {
        table.dkrons().find(|dkron| !self.uses_shim && !self.others.contains(dkron))
    }

    /// Returns what the caller must watch for. Call this after each decision, with the same reading.
    pub fn awaited(&self, reading: Reading<'_>) -> Awaited {
        let Reading { table, now, .. } = reading;
        let pending_stop = reading.stop.filter(|_| self.command.lacks_stop_signal());
        let mut exits = Vec::from_iter(self.dkron().map(DkronPid::id));
        let mut deadlines = Vec::from_iter(pending_stop.map(StopRequest::deadline));
        let (mut last_connection, mut new_dkron) = (false, false);
        match self.dkron {
            // dkron is busy for as long as any one job runs, so it is enough to watch the newest.
            DkronState::Signalled { dkron, .. } if pending_stop.is_some() => {
                let job = table.jobs(dkron).max_by_key(|job| job.id.started_after_boot);
                exits.extend(job.map(|job| job.id));
                last_connection = job.is_none() && reading.connected_runs > Some(0);
            }
            DkronState::Gone { since, .. } => {
                exits.extend(table.find_dkron().map(DkronPid::id));
                deadlines.extend([since + PIPELINE_TIMEOUT, since + SCRIPT_TIMEOUT]);
                new_dkron = !self.uses_shim;
            }
            DkronState::Expected => new_dkron = true,
            _ => {}
        }
        let deadline = deadlines.into_iter().filter(|deadline| *deadline > now).min();
        Awaited { exits, deadline, last_connection, new_dkron }
    }

    /// Notices that dkron has started for the first time, or has exited. Returns the report of an exit.
    fn follow_dkron(&mut self, reading: Reading<'_>) -> Option<Effect> {
        match (self.find_dkron(reading.table), &mut self.dkron) {
            // The process changes if the image's `dkron` is a script that has now started the real one.
            (Some(found), DkronState::Running(dkron) | DkronState::Signalled { dkron, .. }) => *dkron = found,
            (None, DkronState::Running(_) | DkronState::Signalled { .. }) => {
                self.dkron = DkronState::Gone { since: reading.now, command_only_waited: self.command_only_waits() };
                // A dkron that ran before this one exited is not its replacement.
                let is_older = |it: &DkronPid| it.id().started_after_boot + EXIT_NOTICE_TIME < reading.since_boot;
                self.others.extend(reading.table.dkrons().filter(is_older));
                return Some(Effect::Report(ProcessChange::Gone));
            }
            (found, DkronState::Expected) if found.is_some() || reading.has_shim => {
                self.dkron = found.filter(|_| !reading.has_shim).map_or(DkronState::Held, DkronState::Running);
                self.setup.end = reading.since_boot;
                self.uses_shim = reading.has_shim;
            }
            _ => {}
        }
        None
    }

    fn command_only_waits(&self) -> bool {
        matches!(
            self.dkron,
            DkronState::Signalled { command_only_waits: true, .. } | DkronState::Gone { command_only_waited: true, .. }
        )
    }

    /// Decides what follows the exit of the command itself: a report to the state machine, which may run the command
    /// again, or the end of the container.
    fn after_exit(&self, exit: Exit, Reading { table, stop, .. }: Reading<'_>) -> Vec<Effect> {
        if stop.is_some() && self.find_dkron(table).is_some() {
            // dkron may still finish its jobs.
            return Vec::new();
        }
        if self.dkron == DkronState::Held || (stop.is_none() && table.has_leftovers(&self.setup)) {
            return vec![Effect::ExitContainer(exit, "has exited, and has left other processes running")];
        }
        // The code of a pipeline is not dkron's, but a dkron that shuts down stops its plugins.
        let has_crashed = match exit.code() {
            0 => table.orphaned_plugins().next().is_some(),
            code => ![Signal::TERM, Signal::INT].iter().any(|signal| Exit::Signal(signal.as_raw()).code() == code),
        };
        let report = Effect::Report(ProcessChange::Exited(exit.code()));
        if self.dkron == DkronState::Expected && !has_crashed {
            vec![report]
        } else if has_crashed {
            vec![Effect::KillRemains(exit), report]
        } else if self.has_signalled_dkron || stop.is_some() {
            table.orphaned_plugins().map(Effect::KillPlugin).chain([report]).collect()
        } else {
            vec![Effect::FollowExit(exit)]
        }
    }

    /// Gives the command the container's stop signal, once, if that is due.
    fn pass_on_stop(&mut self, reading: Reading<'_>) -> Vec<Effect> {
        let (table, command) = (reading.table, self.process.pid);
        let Some(stop) = reading.stop.filter(|_| self.command.lacks_stop_signal()) else { return Vec::new() };
        let Some(receiver) = table.signal_receiver(command) else { return Vec::new() };
        let is_command_dkron = self.dkron().map(DkronPid::id) == Some(receiver.id);
        if is_command_dkron {
            self.command = CommandState::Signalled;
            return Vec::new();
        }
        let is_suspended = self.command == CommandState::Suspended;
        if self.is_stop_due(stop, reading) {
            self.command = CommandState::Signalled;
            let mut effects = vec![Effect::SignalCommand(command, stop.signal)];
            if is_suspended {
                effects.push(Effect::ResumeScript(command));
            }
            return effects;
        }
        // dkron may exit at any moment from now on. A script would exit with it, and its trap would never run.
        if !is_suspended && self.may_suspend(stop.signal, table) {
            self.command = CommandState::Suspended;
            return vec![Effect::SuspendScript(command)];
        }
        Vec::new()
    }

    /// Whether the command is a script with a trap for `signal`, and dkron does not need it in order to exit.
    fn may_suspend(&self, signal: Signal, table: &ProcessTable) -> bool {
        let command = self.process.pid;
        // An init program might pass the signal on only after the script has resumed.
        let is_direct = table.signal_receiver(command).is_some_and(|receiver| receiver.id.pid == command);
        // A script that has redirected dkron's output may be reading it.
        let shares_output = self.dkron().is_some_and(|dkron| table.has_output_of(dkron, command));
        is_direct && shares_output && self.is_waiting_script(table) && table.has_handler(command, signal)
    }

    /// Whether the command is a script that does nothing but wait for a dkron that the wrapper has signalled.
    fn is_waiting_script(&self, table: &ProcessTable) -> bool {
        matches!(self.dkron, DkronState::Signalled { command_only_waits: true, .. })
            && !table.all().any(Process::is_supervisor)
    }

    /// Whether the time has come to signal a command that is not dkron itself.
    fn is_stop_due(&self, stop: StopRequest, reading: Reading<'_>) -> bool {
        let Reading { table, now, .. } = reading;
        let is_out_of_time = now >= stop.deadline();
        let has_handler = table.has_handler(self.process.pid, stop.signal);
        match self.dkron {
            // Without a handler, the signal kills the command. A script that only waited for dkron may have more to do.
            DkronState::Gone { since, command_only_waited } => {
                let is_restarting = reading.has_shim || self.find_replacement(table).is_some();
                let ends_by_itself = command_only_waited && !table.has_log_viewer();
                // Another dkron would have had the whole grace period for its jobs.
                let is_stuck = !ends_by_itself && table.find_dkron().is_none() && now.since(since) >= PIPELINE_TIMEOUT;
                has_handler || is_restarting || is_stuck
            }
            // The run that delays an agent's exit is a connected one, so an idle agent has also left. A server's HTTP
            // jobs cannot be seen, so an application or a supervisor has to wait for its exit.
            DkronState::Signalled { dkron, .. } => {
                let is_script = self.is_waiting_script(table);
                let is_idle =
                    table.jobs(dkron).next().is_none() && reading.connected_runs.map_or(is_script, |runs| runs == 0);
                has_handler && (is_idle || is_out_of_time)
            }
            _ => has_handler && is_out_of_time,
        }
    }
}

#[cfg(test)]
mod tests;
