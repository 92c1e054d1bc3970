//! The owner of the container's command and its dkron. It starts, reaps and signals them, as its [`Tracker`] decides.
//!
//! The *command* is what the pod's container specifies: dkron itself, or a script or another program that starts dkron.
//! Most decisions go through [`Command::decide`], which reads the process table, asks the tracker, and carries out
//! the tracker's [`Effect`]s. A main loop calls [`Command::next_change`] after each event, to learn whether dkron has
//! exited or has been started again.
//!
//! A script may execute the [shim](crate::wrapper::process::shim) in place of dkron. [`Command::add_shim`] keeps that
//! waiting until the state machine has decided to start dkron, and [`Command::allow_start`] releases it.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::ops::Range;
use std::path::Path;
use std::sync::mpsc::Sender;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};

use super::events::{Event, EventQueue};
use crate::common::clock;
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;
use crate::wrapper::exit::Exit;
use crate::wrapper::log::{info, warn};
use crate::wrapper::model::{ProcessChange, Restartable};
use crate::wrapper::process::child::{self, StartError, Streams};
use crate::wrapper::process::incoming_signals::{self, CaughtSignal};
use crate::wrapper::process::shim::{Instruction, WaitingShim};
use crate::wrapper::process::table::{DkronPid, ProcessId, ProcessTable};
use crate::wrapper::process::tracker::{Awaited, DkronState, Effect, Reading, StopRequest, Tracker};
use crate::wrapper::process::{exit_watch, jobs, kill, proc_fs};
use crate::wrapper::settings::command::ChildCommand;

/// Short enough to kill a new dkron before it has loaded its plugins, which it does before it joins.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How often the wrapper otherwise looks for what it cannot wait for.
const SEARCH_INTERVAL: Duration = Duration::from_millis(250);

/// A running plugin of dkron.
struct Plugin {
    id: ProcessId,
    name: Name,
}

/// The container's command, across all of its runs.
pub struct Command {
    events: Sender<Event>,
    /// `None` while the command is not running.
    tracker: Option<Tracker>,
    stop: Option<StopRequest>,
    /// The [setup](Tracker::setup) of the script whose dkron the wrapper has taken over.
    script_setup: Option<Range<Duration>>,
    /// The shim that waits for the permission to execute dkron.
    shim: Option<WaitingShim>,
    /// The RPC port of the first dkron. No other that runs beside it can have the same.
    pub rpc_port: Option<u16>,
    /// How the current dkron was told to start. `None` while the next one may not start yet.
    instruction: Option<Instruction>,
    /// The last result of [`Self::list_plugins`].
    plugins: Vec<Plugin>,
    /// What [`Self::next_change`] has yet to return.
    changes: VecDeque<ProcessChange>,
    /// What has to happen before the process table is worth reading again.
    awaited: Awaited,
    /// The processes whose exit wakes the main loop.
    watched: Vec<ProcessId>,
    /// When the wrapper last looked for [what sends no event](Self::search_interval).
    searched_at: Moment,
    /// The gRPC port of an agent, whose connections show its runs.
    pub agent_port: Option<u16>,
    /// How the command last exited.
    pub last_exit: Option<Exit>,
    /// Set when the wrapper should exit.
    pub final_exit: Option<Exit>,
    pub orphans_reaped: u64,
}

impl Command {
    pub fn new(events: Sender<Event>) -> Self {
        Self {
            events,
            tracker: None,
            stop: None,
            script_setup: None,
            shim: None,
            rpc_port: None,
            instruction: None,
            plugins: Vec::new(),
            changes: VecDeque::new(),
            awaited: Awaited::default(),
            watched: Vec::new(),
            searched_at: Moment::default(),
            agent_port: None,
            last_exit: None,
            final_exit: None,
            orphans_reaped: 0,
        }
    }

    /// Runs the command. `is_dkron` says that it is `dkron agent` itself.
    pub fn spawn(
        &mut self,
        program: &Path,
        prepared: &ChildCommand,
        variables: &[(OsString, OsString)],
        streams: Option<Streams>,
        is_dkron: bool,
    ) -> Result<(), StartError> {
        let pid = child::start(program, prepared, variables, streams)?;
        let exited = ProcessId { pid, started_after_boot: clock::since_boot() };
        let id = proc_fs::read_process(pid).map_or(exited, |process| process.id);
        self.tracker = Some(Tracker::new(id, self.script_setup.clone()));
        self.decide(|tracker, reading| if is_dkron { tracker.record_execution(pid, reading) } else { Vec::new() });
        Ok(())
    }

    pub fn is_running(&self) -> bool {
        self.tracker.is_some()
    }

    pub fn dkron(&self) -> Option<DkronPid> {
        self.tracker.as_ref()?.dkron()
    }

    /// Lets the shim execute dkron, now or when the command reaches it.
    pub fn allow_start(&mut self, instruction: Instruction) {
        self.instruction = Some(instruction);
        self.answer_shim();
    }

    /// Holds the first dkron or its replacement. Any other starts at once, and as the command has written it.
    pub fn add_shim(&mut self, shim: WaitingShim) {
        // A supervisor may have stopped an earlier shim.
        self.shim.take_if(|earlier| proc_fs::read_process(earlier.pid).is_none());
        let port = shim.report.config.rpc_port;
        let is_running = self.dkron().is_some_and(|dkron| proc_fs::is_running(dkron.id()));
        let is_additional_dkron = is_running || self.shim.is_some() || self.rpc_port.is_some_and(|own| own != port);
        if is_additional_dkron {
            return shim.release(&Instruction::UNCHANGED);
        }
        self.shim = Some(shim);
        self.reap();
        self.observe();
    }

    /// Lets a waiting shim execute dkron, if the start has been allowed.
    fn answer_shim(&mut self) {
        let Some(instruction) = self.instruction.clone() else { return };
        let is_held = self.tracker.as_ref().is_some_and(|tracker| tracker.state() == DkronState::Held);
        // If the tracker does not hold this start, the container is stopping. The shim is then dropped, and exits.
        if let Some(shim) = self.shim.take().filter(|_| is_held) {
            self.decide(|tracker, reading| tracker.record_execution(shim.pid, reading));
            shim.release(&instruction);
        }
    }

    /// How often to look for what sends no event: a dkron that bypasses the shim, the end of an agent's last
    /// connection, or the exit of a process that could not be watched. Returns `None` if nothing of that is awaited.
    fn search_interval(&self) -> Option<Duration> {
        let Awaited { exits, last_connection, new_dkron, .. } = &self.awaited;
        if *last_connection || (*new_dkron && self.stop.is_some()) {
            return Some(STOP_POLL_INTERVAL);
        }
        (*new_dkron || exits.iter().any(|id| !self.watched.contains(id))).then_some(SEARCH_INTERVAL)
    }

    /// The longest time until the next call of [`Self::next_change`].
    pub fn poll_interval(&self) -> Duration {
        if !self.changes.is_empty() {
            return Duration::ZERO;
        }
        let next_search = self.search_interval().map(|interval| self.searched_at + interval);
        let due = [next_search, self.awaited.deadline].into_iter().flatten().min();
        due.map_or(Duration::MAX, |due| due.since(clock::now().at))
    }

    /// Reaps processes, sends the signals that are due, and returns what the state machine has yet to learn. It reads
    /// the process table only after something that the tracker awaits.
    pub fn next_change(&mut self) -> Option<ProcessChange> {
        let now = clock::now().at;
        let is_search_due = self.search_interval().is_some_and(|interval| now.since(self.searched_at) >= interval);
        if is_search_due {
            self.searched_at = now;
        }
        let has_exited = self.reap();
        let Awaited { exits, deadline, last_connection, new_dkron } = &self.awaited;
        let is_idle = || *last_connection && self.agent_port.map(jobs::count_connected) == Some(0);
        if has_exited
            || exits.iter().any(|id| !proc_fs::is_running(*id))
            || deadline.is_some_and(|deadline| now >= deadline)
            || (is_search_due && (*new_dkron || is_idle()))
        {
            self.observe();
        }
        self.changes.pop_front()
    }

    /// Returns whether the command has just exited.
    fn reap(&mut self) -> bool {
        let exit = child::reap(self.child(), &mut self.orphans_reaped);
        let Some((tracker, exit)) = self.tracker.as_mut().zip(exit) else { return false };
        tracker.record_exit(exit);
        self.last_exit = Some(exit);
        true
    }

    /// Reads the process table now, and does whatever is due.
    pub fn observe(&mut self) {
        self.decide(Tracker::observe);
        self.answer_shim();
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
        let stop = self.stop.unwrap_or(StopRequest { signal, at: clock::now().at, grace_period });
        let previous = self.stop.replace(StopRequest { grace_period, ..stop });
        let has_changed = previous.is_none_or(|previous| previous.grace_period != grace_period);
        if has_changed {
            // This deadline has passed, so `next_change` asks the tracker at once.
            self.awaited.deadline = Some(stop.at);
        }
    }

    pub fn stop_signal(&self) -> Option<Signal> {
        self.stop.map(|request| request.signal)
    }

    /// Stops a command whose dkron is not running. Returns its exit status, unless it has no use for the stop signal.
    pub fn stop_without_dkron(&mut self, events: &EventQueue) -> Option<Exit> {
        let child = self.child()?;
        let signal = self.stop_signal()?;
        if !read_table().has_handler(child, signal) {
            return None;
        }
        // Without a dkron, this only passes the stop signal to the command.
        self.stop_dkron(Signal::TERM);
        self.shim = None;
        while !self.reap() {
            events.next(Duration::MAX);
        }
        self.last_exit
    }

    /// Kills the command and all that it has started, so that it can be run again.
    pub fn kill_all(&mut self) {
        kill::trees(|_, _| true, None);
        self.forget_run();
    }

    /// Kills the dkron that the command has become, and leaves everything else that it has started.
    pub fn kill_dkron(&mut self) {
        // An init program would otherwise see dkron exit, and some then signal their whole process group.
        let init = self.child().filter(|child| self.dkron().is_some_and(|dkron| dkron.id().pid != *child));
        if let Some(init) = init {
            _ = kill_process(init, Signal::KILL);
        }
        self.stop_dkron(Signal::KILL);
        self.forget_run();
    }

    fn child(&self) -> Option<Pid> {
        self.tracker.as_ref()?.child()
    }

    /// Forgets a command that has been killed, so that its exit is not reported as a crash.
    fn forget_run(&mut self) {
        self.reap();
        self.tracker = None;
        self.last_exit = None;
        self.shim = None;
        self.awaited = Awaited::default();
    }

    /// Notes that the script will not be run again, so that what it has started stays an application beside every
    /// dkron.
    pub fn keep_script(&mut self) {
        self.script_setup = self.tracker.as_ref().map(Tracker::setup);
    }

    /// Whether the command, or the child of its init program, has replaced itself with dkron.
    pub fn has_become_dkron(&self) -> bool {
        let receiver = self.child().and_then(|child| Some(read_table().signal_receiver(child)?.id));
        self.dkron().is_some_and(|dkron| Some(dkron.id()) == receiver)
    }

    /// Whether a command that has only just started dkron can be killed without killing an application.
    pub fn is_only_dkron(&self) -> bool {
        self.tracker.as_ref().is_some_and(|it| it.restartable(&read_table().without_waiting()) == Restartable::Yes)
    }

    /// Whether the wrapper may stop dkron, and something would then start it again.
    pub fn restartable(&self) -> Restartable {
        let may_signal = self.dkron().is_none_or(|dkron| child::may_signal(dkron.id().pid));
        self.tracker.as_ref().filter(|_| may_signal).map_or(Restartable::No, |it| it.restartable(&read_table()))
    }

    /// Counts dkron's jobs. One job can be both a process and a connection, so those are not added.
    pub fn count_jobs(&self) -> Option<usize> {
        let table = read_table();
        let processes = table.jobs(self.tracker.as_ref()?.find_dkron(&table)?).count();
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

    /// Passes a new reading of the processes to the tracker's method `decide`, and carries out the effects. Does
    /// nothing while the command is not running.
    fn decide(&mut self, decide: impl FnOnce(&mut Tracker, Reading<'_>) -> Vec<Effect>) {
        let Some(tracker) = &mut self.tracker else { return };
        let runs_beside_command = tracker.dkron().is_some_and(|dkron| Some(dkron.id().pid) != tracker.child());
        // The connections only matter for the moment at which a stopping agent's command gets its signal.
        let needs_connections = runs_beside_command && self.stop.is_some();
        let reading = Reading {
            table: &read_table(),
            now: clock::now().at,
            since_boot: clock::since_boot(),
            stop: self.stop,
            has_shim: self.shim.is_some(),
            connected_runs: self.agent_port.filter(|_| needs_connections).map(jobs::count_connected),
        };
        let effects = decide(tracker, reading);
        self.awaited = tracker.awaited(reading);
        self.watch_exits();
        for effect in effects {
            self.apply(effect);
        }
        if self.tracker.is_none() {
            self.awaited = Awaited::default();
        }
    }

    /// Makes the exit of each awaited process wake the main loop. The wrapper's own child does that with SIGCHLD.
    fn watch_exits(&mut self) {
        let child = self.child();
        self.watched.retain(|id| proc_fs::is_running(*id));
        for &id in &self.awaited.exits {
            let events = self.events.clone();
            let wake = move || drop(events.send(Event::Signal(CaughtSignal::Child)));
            if !self.watched.contains(&id) && (Some(id.pid) == child || exit_watch::start(id, wake).is_ok()) {
                self.watched.push(id);
            }
        }
    }

    fn apply(&mut self, effect: Effect) {
        // Only one process gets the signal, because its group also has the plugins and jobs. It may have just exited.
        let send = |pid: Pid, signal| _ = kill_process(pid, signal);
        match effect {
            Effect::SignalDkron(dkron, signal) => send(dkron.id().pid, signal),
            Effect::KillDkron(dkron) => {
                kill::trees(|table, process| table.is_plugin_of(dkron, process), Some(dkron.id()));
            }
            Effect::KillPlugin(plugin) => _ = kill::trees(|_, process| process.id == plugin, None),
            Effect::KillRemains(exit) => {
                if !kill::trees(|_, process| !process.is_log_filter(), None) {
                    warn("exiting the container, because dkron has left processes that the wrapper cannot kill");
                    self.final_exit = Some(exit);
                }
            }
            Effect::SignalCommand(command, signal) => {
                if self.stop_signal() == Some(signal) {
                    info(format_args!("passing {} to the container's command", incoming_signals::name(signal)));
                }
                send(command, signal);
            }
            Effect::SuspendScript(script) => send(script, Signal::STOP),
            Effect::ResumeScript(script) => send(script, Signal::CONT),
            Effect::Report(change) => {
                if matches!(change, ProcessChange::Exited(_)) {
                    self.tracker = None;
                }
                // The new dkron has to wait for an instruction of its own.
                if change == ProcessChange::Held {
                    self.instruction = None;
                }
                self.plugins.clear();
                self.changes.push_back(change);
            }
            Effect::ExitContainer(exit, reason) => {
                warn(format_args!("exiting the container, because its command {reason}"));
                self.tracker = None;
                self.final_exit = Some(exit);
            }
            Effect::FollowExit(exit) => {
                self.tracker = None;
                self.exit_with(exit.code());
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
        self.final_exit = if exit.is_some() {
            exit
        } else if let Some(signal) = self.stop_signal() {
            info(format_args!("exiting on {} while dkron is not running", incoming_signals::name(signal)));
            Some(Exit::Signal(signal.as_raw()))
        } else {
            Some(Exit::Code(code))
        };
    }
}

/// Without `/proc` the table is empty, so no process counts as dkron.
fn read_table() -> ProcessTable {
    proc_fs::read_table().unwrap_or_else(|| ProcessTable::new(getpid(), std::iter::empty(), std::convert::identity))
}
