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
use crate::wrapper::process::{child, process_tree, signals};

/// Short enough to kill a new dkron before it has loaded its plugins, which it does before it joins.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The command gets its signal this long before the grace period ends, even if jobs are running. It is a third of the grace
/// period if that is less. A server has stopped waiting by then, so a command that forwards the signal hurries nothing.
const COMMAND_RESERVE: Duration = Duration::from_secs(20);

/// The time for a script to run its remaining lines after dkron has exited.
const SCRIPT_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, Default)]
struct Observed {
    /// As PID 1, a command without a handler would have ignored the signal. Now it would be killed by it.
    has_handler: bool,
    /// dkron takes no more runs, and has none left.
    is_dkron_idle: bool,
    dkron_gone_for: Option<Duration>,
    /// The command has started another dkron.
    is_restarting: bool,
    is_out_of_time: bool,
}

impl Observed {
    fn is_signal_due(self) -> bool {
        if self.has_handler {
            self.is_dkron_idle || self.dkron_gone_for.is_some() || self.is_out_of_time
        } else {
            self.is_restarting || self.dkron_gone_for >= Some(SCRIPT_TIMEOUT)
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
    request: Option<Request>,
    /// The dkron to wait for. It is looked up when it or the command is signalled.
    dkron: Option<Pid>,
    is_terminated: bool,
    dkron_gone: ConditionTimer,
    /// Whether the command has the signal, or needs none because it is dkron.
    is_signalled: bool,
    command_exit: Option<Exit>,
}

/// Whether `signal` asks the container to stop. Images such as nginx's choose SIGQUIT, which would crash dkron.
pub fn is_stop_signal(signal: Signal, child: Option<Pid>) -> bool {
    matches!(signal, Signal::TERM | Signal::INT)
        || (signal == Signal::QUIT && child.is_some_and(|child| process_tree::command_handles(child, signal)))
}

impl CommandStop {
    /// Records the container's first stop signal.
    pub fn request(&mut self, signal: Signal) {
        self.request.get_or_insert(Request { signal, at: clock::now().at });
    }

    pub fn signal(&self) -> Option<Signal> {
        self.request.map(|request| request.signal)
    }

    /// Forgets the previous processes, because the wrapper runs the command again.
    pub fn record_start(&mut self) {
        *self = Self { request: self.request, ..Self::default() };
    }

    /// The longest time until the next call of [`Self::advance`].
    pub fn poll_interval(&self) -> Duration {
        if self.request.is_some() { POLL_INTERVAL } else { Duration::MAX }
    }

    /// Sends SIGTERM to dkron, for a restart or for the container's stop.
    pub fn terminate_dkron(&mut self, child: Option<Pid>, grace_period: Duration, has_jobs: impl Fn(Pid) -> bool) {
        let Some(child) = child else { return };
        self.is_terminated = true;
        self.dkron = self.dkron.or_else(|| process_tree::locate_dkron(child));
        if let Some(dkron) = self.dkron {
            // A script that waits for dkron would exit with it, before its trap has run.
            self.advance(Some(child), grace_period, has_jobs);
            child::send_signal(dkron, Signal::TERM);
        } else if !std::mem::replace(&mut self.is_signalled, true) {
            // dkron has crashed, or the command is a dkron that was not recognised.
            child::send_signal(child, self.signal().filter(|signal| *signal == Signal::QUIT).unwrap_or(Signal::TERM));
        }
    }

    /// Signals the command if that is due, and kills a dkron that it has started again.
    pub fn advance(&mut self, child: Option<Pid>, grace_period: Duration, has_jobs: impl Fn(Pid) -> bool) {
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
        let has_handler = !self.is_signalled && process_tree::command_handles(child, signal);
        let observed = Observed {
            has_handler,
            is_dkron_idle: has_handler && self.is_terminated && self.dkron.is_some_and(|dkron| !has_jobs(dkron)),
            dkron_gone_for,
            is_restarting: new_dkron.is_some(),
            is_out_of_time,
        };
        if !self.is_signalled && observed.is_signal_due() {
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
            self.advance(Some(command), Duration::ZERO, |_| false);
            events.next(POLL_INTERVAL);
            if let Some(exit) = child::reap(&mut Some(command), &mut 0) {
                return Some(exit);
            }
        }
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
        let busy = Observed { has_handler: true, ..Observed::default() };
        assert!(!busy.is_signal_due());
        assert!(Observed { is_dkron_idle: true, ..busy }.is_signal_due());
        assert!(Observed { dkron_gone_for: Some(Duration::ZERO), ..busy }.is_signal_due());
        assert!(Observed { is_out_of_time: true, ..busy }.is_signal_due());
    }

    #[test]
    fn a_script_without_a_trap_gets_time_to_end_by_itself() {
        let waiting = Observed { is_dkron_idle: true, is_out_of_time: true, ..Observed::default() };
        assert!(!waiting.is_signal_due());
        assert!(!Observed { dkron_gone_for: Some(SCRIPT_TIMEOUT / 2), ..waiting }.is_signal_due());
        assert!(Observed { dkron_gone_for: Some(SCRIPT_TIMEOUT), ..waiting }.is_signal_due());
        assert!(Observed { is_restarting: true, ..waiting }.is_signal_due());
    }
}
