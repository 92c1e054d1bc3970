//! The owner of the container's command and its dkron. It starts, reaps and signals them, as its [`Tracker`] decides.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};

use super::events::{Event, EventQueue};
use crate::common::clock;
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;
use crate::wrapper::command::ChildCommand;
use crate::wrapper::exit::Exit;
use crate::wrapper::log::{info, warn};
use crate::wrapper::process::child::{self, StartError, Streams};
use crate::wrapper::process::signals::{self, CaughtSignal};
use crate::wrapper::process::table::{Dkron, ProcessId, ProcessTable};
use crate::wrapper::process::tracker::{DkronState, Effect, Reading, StopRequest, Tracker};
use crate::wrapper::process::{jobs, proc_fs};
use crate::wrapper::shim::{Instruction, WaitingShim};
use crate::wrapper::state_machine::{ProcessChange, Restartable};

/// Short enough to kill a new dkron before it has loaded its plugins, which it does before it joins.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often the wrapper looks for dkron while that is exiting or gone.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

struct Plugin {
    id: ProcessId,
    name: Name,
}

#[derive(Default)]
pub struct Command {
    /// `None` while the command is not running.
    tracker: Option<Tracker>,
    stop: Option<StopRequest>,
    shims: VecDeque<WaitingShim>,
    /// How the current dkron was told to start. `None` while the next one may not start yet.
    instruction: Option<Instruction>,
    plugins: Vec<Plugin>,
    changes: VecDeque<ProcessChange>,
    observed_at: Moment,
    /// The gRPC port of an agent, whose connections show its runs.
    pub agent_port: Option<u16>,
    /// How the command last exited.
    pub last_exit: Option<Exit>,
    /// Set when the wrapper should exit.
    pub final_exit: Option<Exit>,
    pub orphans_reaped: u64,
}

impl Command {
    /// Runs the command. `is_dkron` says that it is `dkron agent` itself.
    pub fn spawn(
        &mut self,
        program: &Path,
        prepared: &ChildCommand,
        streams: Option<Streams>,
        is_dkron: bool,
    ) -> Result<(), StartError> {
        let pid = child::start(program, prepared, streams)?;
        let exited = ProcessId { pid, started_after_boot: clock::since_boot() };
        self.tracker = Some(Tracker::new(proc_fs::read_process(pid).map_or(exited, |process| process.id)));
        if is_dkron {
            self.decide(|tracker, reading| tracker.record_execution(pid, reading));
        }
        Ok(())
    }

    pub fn is_running(&self) -> bool {
        self.tracker.is_some()
    }

    pub fn dkron(&self) -> Option<Dkron> {
        self.tracker.as_ref()?.dkron()
    }

    /// Lets the shim execute dkron, now or when the command reaches it.
    pub fn allow_start(&mut self, instruction: Instruction) {
        self.instruction = Some(instruction);
        self.answer_shims();
    }

    pub fn add_shim(&mut self, shim: WaitingShim) {
        // A supervisor may have stopped an earlier shim.
        self.shims.retain(|earlier| proc_fs::read_process(earlier.pid).is_some());
        self.shims.push_back(shim);
        self.reap();
        self.observe();
    }

    fn answer_shims(&mut self) {
        while let Some(instruction) = self.instruction.clone()
            && let Some(shim) = self.shims.pop_front()
        {
            match self.tracker.as_ref().map(Tracker::state) {
                Some(DkronState::Held) => {
                    self.decide(|tracker, reading| tracker.record_execution(shim.pid, reading));
                    shim.release(&instruction);
                }
                // A second dkron beside the first is not supervised.
                Some(DkronState::Running(_) | DkronState::Signalled { .. }) => {
                    shim.release(&Instruction { node_name: None, data_dir: None, ..instruction });
                }
                _ => drop(shim),
            }
        }
    }

    /// The longest time until the next call of [`Self::next_change`].
    pub fn poll_interval(&self) -> Duration {
        match self.tracker.as_ref().map(Tracker::state) {
            _ if self.stop.is_some() || !self.changes.is_empty() => STOP_POLL_INTERVAL,
            Some(DkronState::Signalled { .. } | DkronState::Gone { .. }) => SEARCH_INTERVAL,
            _ => Duration::MAX,
        }
    }

    /// Reaps processes, sends the signals that are due, and returns what the state machine has yet to learn. It does not
    /// read the process table while dkron just keeps running.
    pub fn next_change(&mut self) -> Option<ProcessChange> {
        let has_exited = self.reap();
        let is_due = clock::now().at.since(self.observed_at) >= self.poll_interval().min(SEARCH_INTERVAL);
        let is_unchanged = |tracker: &Tracker| match tracker.dkron().map(Dkron::id) {
            Some(id) => Some(id.pid) == tracker.child() || proc_fs::is_running(id),
            None => tracker.state() == DkronState::Held,
        };
        if has_exited || (is_due && (self.stop.is_some() || !self.tracker.as_ref().is_none_or(is_unchanged))) {
            self.observe();
        }
        self.changes.pop_front()
    }

    /// Returns whether the command has just exited.
    fn reap(&mut self) -> bool {
        let exit = child::reap(self.tracker.as_ref().and_then(Tracker::child), &mut self.orphans_reaped);
        let Some((tracker, exit)) = self.tracker.as_mut().zip(exit) else { return false };
        tracker.record_exit(exit);
        self.last_exit = Some(exit);
        true
    }

    pub fn observe(&mut self) {
        self.observed_at = clock::now().at;
        self.decide(Tracker::observe);
        self.answer_shims();
    }

    pub fn stop_dkron(&mut self, signal: Signal) {
        self.decide(|tracker, reading| tracker.stop_dkron(signal, reading));
    }

    /// Passes on a signal that the container has received. Returns false if no process has a use for it.
    pub fn forward(&mut self, signal: Signal) -> bool {
        let effect = self.tracker.as_ref().and_then(|tracker| tracker.forward(signal, &read_table()));
        effect.map(|effect| self.apply(effect)).is_some()
    }

    /// Records the container's first stop signal. Later calls only correct the grace period.
    pub fn request_stop(&mut self, signal: Signal, grace_period: Duration) {
        self.stop.get_or_insert(StopRequest { signal, at: clock::now().at, grace_period }).grace_period = grace_period;
    }

    pub fn stop_signal(&self) -> Option<Signal> {
        self.stop.map(|request| request.signal)
    }

    /// Stops a command whose dkron is not running. Returns its exit status, unless it has no use for the stop signal.
    pub fn stop_without_dkron(&mut self, events: &EventQueue) -> Option<Exit> {
        let child = self.tracker.as_ref()?.child()?;
        self.stop_signal().filter(|signal| read_table().has_handler(child, *signal))?;
        self.stop_dkron(Signal::TERM);
        self.shims.clear();
        while !self.reap() {
            events.next(STOP_POLL_INTERVAL);
        }
        self.last_exit
    }

    /// Kills the command, and all that it has started. Returns an exit status if the wrapper is told to stop meanwhile.
    pub fn kill_all(&mut self, events: &EventQueue) -> Option<Exit> {
        while read_table().all().filter(|process| kill_process(process.id.pid, Signal::KILL).is_ok()).count() > 0 {
            if let Some(Event::Signal(CaughtSignal::ForDkron(signal @ (Signal::TERM | Signal::INT)))) =
                events.next(STOP_POLL_INTERVAL)
            {
                return Some(Exit::Signal(signal.as_raw()));
            }
        }
        self.reap();
        *self = Self::default();
        None
    }

    pub fn restartable(&self) -> Restartable {
        let may_signal = self.dkron().is_none_or(|dkron| child::may_signal(dkron.id().pid));
        self.tracker.as_ref().filter(|_| may_signal).map_or(Restartable::No, |it| it.restartable(&read_table()))
    }

    /// Counts dkron's jobs. One job can be both a process and a connection, so those are not added.
    pub fn count_jobs(&self) -> Option<usize> {
        let table = read_table();
        let processes = table.count_jobs(self.tracker.as_ref()?.find_dkron(&table)?);
        Some(processes.max(self.agent_port.map_or(0, jobs::count_connected)))
    }

    /// The names of the running plugins of a dkron that has finished starting.
    pub fn list_plugins(&mut self) -> Option<Vec<Name>> {
        if self.plugins.is_empty() || !self.plugins.iter().all(|plugin| proc_fs::is_running(plugin.id)) {
            let table = read_table();
            let children = table.children(self.tracker.as_ref()?.find_dkron(&table)?.id().pid);
            self.plugins =
                children.filter_map(|it| Some(Plugin { id: it.id, name: table.plugin_name(it)?.into() })).collect();
        }
        Some(self.plugins.iter().map(|plugin| plugin.name.clone()).collect())
    }

    fn decide(&mut self, decide: impl FnOnce(&mut Tracker, Reading<'_>) -> Vec<Effect>) {
        let Some(tracker) = &mut self.tracker else { return };
        let is_beside = tracker.dkron().is_some_and(|dkron| Some(dkron.id().pid) != tracker.child());
        let reading = Reading {
            table: &read_table(),
            now: clock::now().at,
            since_boot: clock::since_boot(),
            stop: self.stop,
            has_shim: !self.shims.is_empty(),
            connected_runs: self.agent_port.filter(|_| is_beside && self.stop.is_some()).map(jobs::count_connected),
        };
        for effect in decide(tracker, reading) {
            self.apply(effect);
        }
    }

    fn apply(&mut self, effect: Effect) {
        // Only one process gets the signal, because its group also has the plugins and jobs. It may have just exited.
        let send = |pid: Pid, signal| _ = kill_process(pid, signal);
        match effect {
            Effect::SignalDkron(dkron, signal) => send(dkron.id().pid, signal),
            Effect::KillOrphanedPlugin(plugin) => send(plugin, Signal::KILL),
            Effect::SignalCommand(command, signal) => {
                if self.stop_signal() == Some(signal) {
                    info(format_args!("passing {} to the container's command", signals::name(signal)));
                }
                send(command, signal);
            }
            Effect::Report(change) => {
                self.tracker.take_if(|_| matches!(change, ProcessChange::Exited(_)));
                self.instruction.take_if(|_| change == ProcessChange::Held);
                self.plugins.clear();
                self.changes.push_back(change);
            }
            Effect::ExitContainer(exit, reason) => {
                warn(format_args!("exiting the container, because its command {reason}"));
                self.tracker = None;
                self.final_exit = Some(exit);
            }
        }
    }

    /// Makes the wrapper exit with this code. The command's own status also tells whether a signal has killed it.
    pub fn exit_with(&mut self, code: u8) {
        let exit = self.last_exit.filter(|exit| exit.code() == code);
        let orphans = self.orphans_reaped;
        match exit {
            Some(Exit::Signal(signal)) => {
                info(format_args!("dkron was terminated by signal {signal}; orphans reaped: {orphans}"));
            }
            Some(_) => info(format_args!("dkron exited with code {code}; orphans reaped: {orphans}")),
            None => {}
        }
        let stopped = || {
            let signal = self.stop_signal()?;
            info(format_args!("exiting on {} while dkron is not running", signals::name(signal)));
            Some(Exit::Signal(signal.as_raw()))
        };
        self.final_exit = exit.or_else(stopped).or(Some(Exit::Code(code)));
    }
}

/// Without `/proc` the table is empty, so no process counts as dkron.
fn read_table() -> ProcessTable {
    proc_fs::read_table().unwrap_or_else(|| ProcessTable::new(getpid(), std::iter::empty(), std::convert::identity))
}
