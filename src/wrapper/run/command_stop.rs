//! Passes the container's stop signal to the user's command, if that is more than dkron.
//!
//! Without the wrapper, the command would be PID 1 and get the signal at once. It may be a supervisor, or an application
//! that has started dkron in the background. Jobs may need that application, so dkron and its jobs are stopped first.

use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::events::EventQueue;
use crate::common::clock;
use crate::common::moment::{ConditionTimer, Moment};
use crate::wrapper::exit::Exit;
use crate::wrapper::log::info;
use crate::wrapper::process::{child, jobs, process_tree, signals};

/// Short enough to kill a new dkron before it has loaded its plugins, which it does before it joins.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The command gets its signal this long before the grace period ends, even if jobs are running. It is a third of the grace
/// period if that is less. A server has stopped waiting by then, so a command that forwards the signal hurries nothing.
const COMMAND_RESERVE: Duration = Duration::from_secs(20);

/// The time for a pipeline to end by itself after dkron has exited.
const PIPELINE_TIMEOUT: Duration = Duration::from_secs(5);

/// What a stop signal does to the command. As PID 1, one without a handler would have ignored it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Effect {
    #[default]
    Handled,
    /// It kills a script that was only waiting for dkron, and may have further lines to run.
    KillsScript,
    /// It kills a program that would keep the container running, such as `sleep infinity`.
    KillsProgram,
}

#[derive(Clone, Copy, Debug, Default)]
struct Observed {
    effect: Effect,
    /// dkron takes no more runs, and has none left.
    is_dkron_idle: bool,
    dkron_gone_for: Option<Duration>,
    /// The command has started another dkron.
    is_restarting: bool,
    is_out_of_time: bool,
}

impl Observed {
    fn is_signal_due(self) -> bool {
        match self.effect {
            Effect::Handled => self.is_dkron_idle || self.dkron_gone_for.is_some() || self.is_out_of_time,
            Effect::KillsScript => self.is_restarting,
            Effect::KillsProgram => self.is_restarting || self.dkron_gone_for >= Some(PIPELINE_TIMEOUT),
        }
    }
}

#[derive(Clone, Copy)]
struct Request {
    signal: Signal,
    at: Moment,
}

#[derive(Default)]
pub struct CommandStop {
    /// The gRPC port of an agent, whose connections show its runs.
    agent_port: Option<u16>,
    request: Option<Request>,
    /// The dkron to wait for. It is looked up when it or the command is signalled.
    dkron: Option<Pid>,
    /// Whether the command was doing nothing but wait for dkron when that got SIGTERM.
    is_awaited: bool,
    is_terminated: bool,
    dkron_gone: ConditionTimer,
    /// Whether the command has the signal, or needs none because it is dkron.
    is_signalled: bool,
    command_exit: Option<Exit>,
}

impl CommandStop {
    pub fn new(agent_port: Option<u16>) -> Self {
        Self { agent_port, ..Self::default() }
    }

    /// Records the container's first stop signal.
    pub fn request(&mut self, signal: Signal) {
        self.request.get_or_insert(Request { signal, at: clock::now().at });
    }

    pub fn signal(&self) -> Option<Signal> {
        self.request.map(|request| request.signal)
    }

    /// Forgets the previous processes, because the wrapper runs the command again.
    pub fn record_start(&mut self) {
        *self = Self { request: self.request, ..Self::new(self.agent_port) };
    }

    /// Returns whether the command has itself replaced a dkron that the wrapper has stopped for a restart. The new one
    /// then counts as the wrapper's.
    pub fn accept_replacement(&mut self, child: Option<Pid>) -> bool {
        let is_gone = self.request.is_none() && self.is_terminated && !self.is_dkron_running();
        let is_replaced = is_gone && self.dkron.and(child).and_then(process_tree::locate_dkron).is_some();
        if is_replaced {
            self.record_start();
        }
        is_replaced
    }

    /// The longest time until the next call of [`Self::advance`].
    pub fn poll_interval(&self) -> Duration {
        if self.request.is_some() { POLL_INTERVAL } else { Duration::MAX }
    }

    /// Sends SIGTERM to dkron, for a restart or for the container's stop.
    pub fn terminate_dkron(&mut self, child: Option<Pid>, grace_period: Duration) {
        let Some(child) = child else { return };
        self.is_terminated = true;
        self.is_awaited = process_tree::count_plugins(child).can_restart;
        self.dkron = self.dkron.filter(|_| self.is_dkron_running()).or_else(|| process_tree::locate_dkron(child));
        if let Some(dkron) = self.dkron {
            // A script that waits for dkron would exit with it, before its trap has run.
            self.advance(Some(child), grace_period);
            child::send_signal(dkron, Signal::TERM);
        } else if !std::mem::replace(&mut self.is_signalled, true) {
            // dkron has crashed, or the command is a dkron that was not recognised.
            child::send_signal(child, Signal::TERM);
        }
    }

    /// Signals the command if that is due, and kills a dkron that it has started again.
    pub fn advance(&mut self, child: Option<Pid>, grace_period: Duration) {
        let Some((Request { signal, at }, child)) = self.request.zip(child) else { return };
        let now = clock::now().at;
        let is_out_of_time = now.since(at) + COMMAND_RESERVE.min(grace_period / 3) >= grace_period;
        if !self.is_terminated && !is_out_of_time {
            return;
        }
        let dkron_gone_for = self.dkron_gone.track(self.is_terminated && !self.is_dkron_running(), now);
        let new_dkron = dkron_gone_for.and_then(|_| process_tree::find_running_dkron());
        if let Some(new_dkron) = &new_dkron {
            child::send_signal(new_dkron.pid, Signal::KILL);
        }
        if self.is_signalled {
            return;
        }
        self.dkron = self.dkron.or_else(|| process_tree::locate_dkron(child).filter(|_| !self.is_terminated));
        self.is_signalled = self.dkron == Some(process_tree::skip_init_programs(child));
        if self.is_signalled {
            return;
        }
        let effect = match process_tree::command_handles(child, signal) {
            true => Effect::Handled,
            false if self.is_awaited => Effect::KillsScript,
            false => Effect::KillsProgram,
        };
        let (is_dkron_idle, is_restarting) = (self.is_dkron_idle(), new_dkron.is_some());
        if (Observed { effect, is_dkron_idle, dkron_gone_for, is_restarting, is_out_of_time }).is_signal_due() {
            info(format_args!("passing {} to the container's command", signals::name(signal)));
            child::send_signal(child, signal);
            self.is_signalled = true;
        }
    }

    /// Like [`child::reap`], but holds back the exit of a command that has been stopped until dkron has exited too. dkron
    /// then takes the place of `child`.
    pub fn reap(&mut self, child: &mut Option<Pid>, orphans_reaped: &mut u64) -> Option<Exit> {
        self.command_exit = self.command_exit.or(child::reap(child, orphans_reaped));
        let exit = self.command_exit?;
        *child = self.dkron.filter(|_| self.request.is_some() && self.is_dkron_running());
        self.command_exit = child.map(|_| exit);
        child.is_none().then_some(exit)
    }

    /// Stops a command whose dkron was never started. Returns its exit status, unless it has no use for the signal.
    pub fn stop_without_dkron(&mut self, command: Pid, events: &EventQueue) -> Option<Exit> {
        self.signal().filter(|signal| process_tree::command_handles(command, *signal))?;
        self.is_terminated = true;
        loop {
            self.advance(Some(command), Duration::ZERO);
            events.next(POLL_INTERVAL);
            if let Some(exit) = child::reap(&mut Some(command), &mut 0) {
                return Some(exit);
            }
        }
    }

    fn is_dkron_idle(&self) -> bool {
        self.dkron.filter(|_| self.is_terminated).is_some_and(|dkron| match self.agent_port {
            // The run that delays an agent's exit counts too, so the agent has also left.
            Some(port) => jobs::count_running(dkron, port) == 0,
            // A server's HTTP jobs cannot be seen, so an application has to wait for its exit.
            None => self.is_awaited && process_tree::count_job_processes(dkron) == 0,
        })
    }

    fn is_dkron_running(&self) -> bool {
        self.dkron.is_some_and(process_tree::is_running)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_application_is_signalled_when_the_jobs_have_ended_or_the_time_is_up() {
        let busy = Observed::default();
        assert!(!busy.is_signal_due());
        assert!(Observed { is_dkron_idle: true, ..busy }.is_signal_due());
        assert!(Observed { dkron_gone_for: Some(Duration::ZERO), ..busy }.is_signal_due());
        assert!(Observed { is_out_of_time: true, ..busy }.is_signal_due());
    }

    #[test]
    fn a_command_without_a_handler_is_only_killed_if_it_would_not_end() {
        let gone_for =
            |effect, time| Observed { effect, dkron_gone_for: Some(time), is_dkron_idle: true, ..Observed::default() };
        assert!(!gone_for(Effect::KillsProgram, PIPELINE_TIMEOUT / 2).is_signal_due());
        assert!(gone_for(Effect::KillsProgram, PIPELINE_TIMEOUT).is_signal_due());
        let script = gone_for(Effect::KillsScript, PIPELINE_TIMEOUT * 10);
        assert!(!script.is_signal_due());
        assert!(Observed { is_restarting: true, ..script }.is_signal_due());
    }
}
