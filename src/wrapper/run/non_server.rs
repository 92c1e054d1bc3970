//! The main loop for a dkron agent, or for a command that the wrapper does not manage.
//!
//! Both use the agent's state machine. An unmanaged command has no servers to check, so the wrapper only forwards
//! signals to it, and exits when it does.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use rustix::process::{Pid, Signal};

use super::agent_requests::AgentRequests;
use super::command_stop::CommandStop;
use super::context::RunContext;
use super::events::{Event, EventQueue};
use super::launcher::Launcher;
use super::mode::Mode;
use crate::common::clock;
use crate::wrapper::agent::{Action, Agent, Input, LocalAgent};
use crate::wrapper::dkron::local::LocalDkron;
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::http_server::shared_status::{Counters, Snapshot};
use crate::wrapper::log::{info, warn};
use crate::wrapper::process::dkron_start::Changes;
use crate::wrapper::process::signals::{self, CaughtSignal};
use crate::wrapper::process::{jobs, process_tree};
use crate::wrapper::run::report;
use crate::wrapper::state_machine::Health;
use crate::wrapper::{config, join_probe};

/// How often the wrapper checks whether an unmanaged server listens on its HTTP port.
const PORT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct Supervisor<'a> {
    context: &'a RunContext<'a>,
    launcher: Launcher<'a>,
    state_machine: Agent,
    mode: Mode,
    /// The address on which an agent gossips.
    agent_ip: Option<IpAddr>,
    requests: AgentRequests,
    counters: Counters,
    child: Option<Pid>,
    stop: CommandStop,
    /// How the most recent child exited.
    last_child_exit: Option<Exit>,
    /// Set when the wrapper should exit.
    final_exit: Option<Exit>,
}

/// Supervises the child until it has exited and will not be restarted.
pub fn run<'a>(
    context: &'a RunContext<'a>,
    mode: Mode,
    launcher: Launcher<'a>,
    events: &EventQueue,
) -> Result<Exit, FatalError> {
    let is_agent = mode == Mode::Agent;
    let (config, server_hosts) = if is_agent { context.agent_config() } else { (LocalAgent::default(), Vec::new()) };
    let agent_ip = if is_agent { context.agent_ip(&server_hosts) } else { None };
    let ip = agent_ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
    let mut supervisor = Supervisor {
        context,
        launcher,
        state_machine: Agent::new(config),
        mode,
        agent_ip,
        requests: AgentRequests::new(context, ip, server_hosts, events.sender()),
        counters: Counters::default(),
        child: None,
        stop: CommandStop::new(is_agent.then_some(context.dkron.rpc_port)),
        last_child_exit: None,
        final_exit: None,
    };
    if is_agent {
        let sender = events.sender();
        let deliver = move |announcement| drop(sender.send(Event::AgentInput(Input::Announced(announcement))));
        context.container.status.accept_announcements(Box::new(deliver));
    }
    supervisor.announce();
    supervisor.step(Input::Tick)?;
    while supervisor.final_exit.is_none() {
        let now = clock::now().at;
        let agent = &supervisor.state_machine;
        let until_next_check = match supervisor.mode {
            Mode::Agent => supervisor.requests.poll_if_due(agent.poll_interval(now), agent.announced_leader().cloned()),
            Mode::Unmanaged(_) => PORT_CHECK_INTERVAL,
            Mode::Server | Mode::PassThrough => Duration::MAX,
        };
        let timeout = agent.next_tick(now).since(now).min(until_next_check).min(supervisor.stop.poll_interval());
        supervisor.handle_next_event(events, timeout)?;
        if supervisor.stop.signal().is_some() {
            supervisor.stop.advance(supervisor.child, context.grace_period());
            supervisor.reap()?;
        }
    }
    Ok(supervisor.final_exit.unwrap_or(Exit::SystemError))
}

impl Supervisor<'_> {
    /// Starts the HTTP server, and reports the mode.
    fn announce(&self) {
        let container = self.context.container;
        self.publish_snapshot();
        container.start_http_server_if_configured();
        if self.context.dkron.is_server == Some(true) && self.mode == Mode::PassThrough {
            container.start_http_server();
        }
        if self.mode != Mode::Agent {
            join_probe::end_wait(&self.context.settings.run_dir);
        }
        match &self.mode {
            Mode::Agent => info("starting dkron as an agent"),
            Mode::Unmanaged(reason) => {
                warn(reason);
                container.status.update_diagnosis(|diagnosis| diagnosis.unmanaged = Some(reason.to_string()));
                let mut notices = self.context.new_notices();
                notices.record(reason, clock::now().at);
                container.status.set_notices(&notices);
            }
            Mode::Server | Mode::PassThrough => info("starting the command unchanged"),
        }
    }

    fn publish_snapshot(&self) {
        let ready = match &self.mode {
            Mode::Agent => self.state_machine.health().ready,
            // The user's probe of dkron's HTTP port may have been redirected to the wrapper, which now stands in for it.
            Mode::Unmanaged(reason) => {
                let dkron = LocalDkron::new(self.context.http_port(), self.context.settings.pod_ip, None);
                if dkron.is_listening() {
                    Ok(reason.to_string())
                } else {
                    Err(format!("dkron's API is not up; {reason}"))
                }
            }
            Mode::Server | Mode::PassThrough => {
                Err("the wrapper does not manage this command: its dkron role or its peers are unknown".into())
            }
        };
        let health = Health { live: Ok("alive".into()), ready };
        self.context.container.status.set_snapshot(Snapshot { health, state: None, counters: self.counters });
    }

    /// Handles the next event, or a tick if none arrives within `timeout`.
    fn handle_next_event(&mut self, events: &EventQueue, timeout: Duration) -> Result<(), FatalError> {
        let event = events.next(timeout);
        if self.stop.accept_replacement(self.child) {
            self.step(Input::DkronReplaced)?;
        }
        match event {
            None => self.step(Input::Tick),
            Some(Event::AgentInput(Input::Polled(membership))) if membership.has_started => {
                self.step(Input::Polled(membership))?;
                let Some(child) = self.child else { return Ok(()) };
                self.step(Input::PluginsCounted(process_tree::count_plugins(child)))
            }
            Some(Event::AgentInput(input)) => self.step(input),
            Some(Event::Signal(CaughtSignal::Child)) => self.reap(),
            Some(Event::Signal(CaughtSignal::ForDkron(signal @ (Signal::TERM | Signal::INT)))) => {
                self.request_stop(signal)
            }
            Some(Event::Signal(CaughtSignal::ForDkron(signal))) => {
                // An agent that has not joined yet still has the copy.
                if signal == Signal::HUP {
                    config::link_to_original(&self.context.settings.run_dir);
                }
                process_tree::forward_signal(self.child, signal);
                Ok(())
            }
            Some(Event::Signal(CaughtSignal::FromTerminal(signal))) => {
                signals::suspend_with_group(signal);
                Ok(())
            }
            Some(Event::ServerInput(_)) => Ok(()),
        }
    }

    fn request_stop(&mut self, signal: Signal) -> Result<(), FatalError> {
        match self.mode {
            Mode::Agent => {
                self.stop.request(signal);
                return self.step(Input::Stop);
            }
            Mode::Unmanaged(_) if self.stop.signal().is_none() => {
                self.stop.request(signal);
                self.terminate_dkron();
            }
            _ => process_tree::forward_signal(self.child, signal),
        }
        Ok(())
    }

    /// Feeds `input` to the state machine, carries out its actions, and publishes the new status.
    fn step(&mut self, input: Input) -> Result<(), FatalError> {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            for action in self.state_machine.step(clock::now().at, input) {
                match action {
                    Action::Start => self.start_child()?,
                    Action::PollNow => self.requests.poll_now(),
                    Action::Introduce(server) => self.requests.introduce(server),
                    Action::ReportJoined => {
                        config::link_to_original(&self.context.settings.run_dir);
                        join_probe::end_wait(&self.context.settings.run_dir);
                    }
                    Action::DelayExit => self.requests.delay_exit(),
                    Action::Terminate => self.terminate_dkron(),
                    Action::Kill => process_tree::signal_dkron(self.child, Signal::KILL),
                    Action::CountJobs => inputs.push_back(Input::JobsCounted(self.count_jobs())),
                    Action::Log(message) if message.is_warning() => warn(message),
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
        self.publish_snapshot();
        Ok(())
    }

    fn terminate_dkron(&mut self) {
        self.stop.terminate_dkron(self.child, self.context.grace_period());
    }

    fn count_jobs(&self) -> usize {
        let Some(child) = self.child else { return 0 };
        jobs::count_running(process_tree::find_dkron(child), self.context.dkron.rpc_port)
    }

    fn start_child(&mut self) -> Result<(), FatalError> {
        let is_restart = self.last_child_exit.is_some();
        if is_restart {
            process_tree::kill_orphaned_plugins();
        }
        let changes = if self.mode == Mode::Agent {
            let default_join = self.context.settings.default_join.clone();
            Changes::Agent {
                default_join,
                pod_ip: self.agent_ip,
                config_dir: Some(self.context.settings.run_dir.clone()),
            }
        } else {
            Changes::None
        };
        self.child = Some(self.launcher.start(changes)?);
        self.stop.record_start();
        self.counters.dkron_starts += 1;
        Ok(())
    }

    fn reap(&mut self) -> Result<(), FatalError> {
        let Some(exit) = self.stop.reap(&mut self.child, &mut self.counters.orphans_reaped) else { return Ok(()) };
        self.last_child_exit = Some(exit);
        let crashes = &self.context.container.crashes;
        let details = crashes.examine(exit);
        self.step(Input::DkronExited(exit.code()))?;
        if self.final_exit.is_some() && self.mode != Mode::PassThrough {
            if let Some(cause) = &details.cause {
                warn(format_args!("dkron has exited: {cause}"));
            }
            crashes.record_final_crash(&details);
        }
        Ok(())
    }
}
