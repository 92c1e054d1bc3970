//! The main loop for a dkron agent, or for a command that the wrapper cannot manage as a server or an agent.
//!
//! Both use the agent's state machine. An unmanaged command has no servers to check, so the wrapper only forwards
//! signals to it, and exits when it does.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::context::RunContext;
use super::events::{Event, EventQueue};
use super::{FatalError, server};
use crate::common::clock;
use crate::wrapper::agent::{Action, Agent, Input, LocalAgent};
use crate::wrapper::child;
use crate::wrapper::exit::Exit;
use crate::wrapper::http_server::shared_status::{Counters, SharedStatus, Snapshot};
use crate::wrapper::jobs;
use crate::wrapper::log::info;
use crate::wrapper::polling::PollSchedule;
use crate::wrapper::polling::membership::MembershipChecker;
use crate::wrapper::process_tree;
use crate::wrapper::report;
use crate::wrapper::signals::{self, CaughtSignal};
use crate::wrapper::state_machine::Health;

struct Supervisor<'a> {
    context: &'a RunContext,
    state_machine: Agent,
    is_agent: bool,
    status: Arc<SharedStatus>,
    counters: Counters,
    child: Option<Pid>,
    /// How the most recent child exited.
    last_child_exit: Option<Exit>,
    /// Set when the wrapper should exit.
    final_exit: Option<Exit>,
}

/// Supervises the child until it has exited and will not be restarted.
pub fn run(context: &RunContext, events: &EventQueue) -> Result<Exit, FatalError> {
    let is_agent = context.is_agent();
    let (config, server_hosts) = if is_agent { context.agent_config() } else { (LocalAgent::default(), Vec::new()) };
    if is_agent && !config.has_servers {
        info(
            "cannot check whether the servers see this agent, because their addresses or its node name are unknown; \
             dkron will not be restarted if it loses contact with them",
        );
    }
    let checker =
        config.has_servers.then(|| Arc::new(MembershipChecker::new(server_hosts, context.ports(), &config.node)));
    let mut check_schedule = PollSchedule::default();
    let state_machine = Agent::new(config);
    let counters = Counters::default();
    let snapshot = Snapshot { health: health(is_agent, &state_machine), state: None, counters };
    let status = Arc::new(SharedStatus::new(snapshot).with_run_observer(context.run_observer()));
    if context.needs_probe_server() || (is_agent && context.settings.reports_runs) {
        server::start_http_server(context, Arc::clone(&status));
    }
    info(if is_agent { "starting dkron as an agent" } else { "starting the command unchanged" });
    let mut supervisor = Supervisor {
        context,
        state_machine,
        is_agent,
        status,
        counters,
        child: None,
        last_child_exit: None,
        final_exit: None,
    };
    supervisor.step(Input::Tick)?;
    while supervisor.final_exit.is_none() {
        let now = clock::now().at;
        let mut timeout = supervisor.state_machine.next_tick(now).since(now);
        if let Some(checker) = &checker {
            let checker = Arc::clone(checker);
            let sender = events.sender();
            let on_result = move |result| drop(sender.send(Event::AgentInput(Input::ServersPolled(result))));
            let interval = supervisor.state_machine.poll_interval(now);
            timeout = timeout.min(check_schedule.start_if_due(interval, move || checker.check(), on_result));
        }
        supervisor.handle_next_event(events, timeout)?;
    }
    Ok(supervisor.final_exit.unwrap_or(Exit::SystemError))
}

fn health(is_agent: bool, state_machine: &Agent) -> Health {
    if is_agent {
        return state_machine.health();
    }
    let reason = "the wrapper does not manage this command: its dkron role or its peers are unknown";
    Health { live: Ok("alive".into()), ready: Err(reason.into()) }
}

impl Supervisor<'_> {
    /// Handles the next event, or a tick if none arrives within `timeout`.
    fn handle_next_event(&mut self, events: &EventQueue, timeout: Duration) -> Result<(), FatalError> {
        match events.next(timeout) {
            None => self.step(Input::Tick),
            Some(Event::AgentInput(input)) => self.step(input),
            Some(Event::Signal(CaughtSignal::Child)) => self.reap(),
            Some(Event::Signal(CaughtSignal::ForDkron(Signal::TERM | Signal::INT))) if self.is_agent => {
                self.step(Input::Stop)
            }
            Some(Event::Signal(CaughtSignal::ForDkron(signal))) => {
                process_tree::signal_dkron(self.child, signal);
                Ok(())
            }
            Some(Event::Signal(CaughtSignal::FromTerminal(signal))) => {
                signals::suspend_with_group(signal);
                Ok(())
            }
            Some(Event::ServerInput(_)) => Ok(()),
        }
    }

    /// Feeds `input` to the state machine, carries out its actions, and publishes the new status.
    fn step(&mut self, input: Input) -> Result<(), FatalError> {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for action in self.state_machine.step(clock::now().at, input) {
                match action {
                    Action::Start => self.start_child()?,
                    Action::Terminate => process_tree::signal_dkron(self.child, Signal::TERM),
                    Action::Kill => process_tree::signal_dkron(self.child, Signal::KILL),
                    Action::CountJobs => inputs.push_back(Input::JobsCounted(self.count_jobs())),
                    Action::Log(message) => info(message),
                    Action::Exit(code) => {
                        // Exit with the child's own exit status if it matches the code that the state machine chose.
                        // Unlike the bare code, that status also tells whether a signal killed the child.
                        let exit = self.last_child_exit.filter(|exit| exit.code() == code).unwrap_or(Exit::Code(code));
                        report::log_dkron_exit(exit, self.counters.orphans_reaped);
                        self.final_exit = Some(exit);
                    }
                }
            }
        }
        let health = health(self.is_agent, &self.state_machine);
        self.status.set_snapshot(Snapshot { health, state: None, counters: self.counters });
        Ok(())
    }

    fn count_jobs(&self) -> usize {
        let Some(child) = self.child else { return 0 };
        jobs::count_running(process_tree::find_dkron(child), self.context.rpc_port())
    }

    fn start_child(&mut self) -> Result<(), FatalError> {
        let is_restart = self.last_child_exit.is_some();
        if is_restart {
            process_tree::kill_orphaned_plugins();
        }
        self.status.runs.record_dkron_start();
        self.child = Some(child::start(&self.context.program, &self.context.non_server_command(), None)?);
        self.counters.dkron_starts += 1;
        Ok(())
    }

    fn reap(&mut self) -> Result<(), FatalError> {
        let Some(exit) = child::reap(&mut self.child, &mut self.counters.orphans_reaped) else { return Ok(()) };
        self.last_child_exit = Some(exit);
        self.step(Input::DkronExited(exit.code()))
    }
}
