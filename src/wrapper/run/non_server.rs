//! The main loop for a dkron agent, or for a command that the wrapper does not manage.
//!
//! Both use the agent's state machine. An unmanaged command has no servers to check, so the wrapper only forwards
//! signals to it, and exits when it does.

use std::collections::VecDeque;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use rustix::process::Signal;

use super::agent_requests::AgentRequests;
use super::context::RunContext;
use super::events::{Event, EventQueue};
use super::launcher::Launcher;
use super::mode::Mode;
use super::supervisor::Command;
use crate::common::clock;
use crate::common::names::env;
use crate::wrapper::agent::{Action, Agent, Input, LocalAgent};
use crate::wrapper::dkron::local::LocalDkron;
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::http_server::shared_status::{Counters, Snapshot};
use crate::wrapper::join_probe;
use crate::wrapper::log::{info, warn};
use crate::wrapper::model::{Fault, Health, ProcessChange};
use crate::wrapper::process::dkron_start::Changes;
use crate::wrapper::process::incoming_signals::{self, CaughtSignal};
use crate::wrapper::settings::command::AgentJoin;
use crate::wrapper::settings::config_file;
use crate::wrapper::unmanaged::UnmanagedServer;

/// How often the wrapper checks whether an unmanaged server listens on its HTTP port.
const PORT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

struct NonServerSupervisor<'a> {
    context: &'a RunContext<'a>,
    launcher: Launcher<'a>,
    state_machine: Agent,
    mode: Mode,
    /// The address on which an agent gossips.
    agent_ip: Option<IpAddr>,
    requests: AgentRequests,
    counters: Counters,
    command: Command,
}

/// Supervises the child until it has exited and will not be restarted.
pub fn run<'a>(
    context: &'a RunContext<'a>,
    mode: Mode,
    launcher: Launcher<'a>,
    mut command: Command,
    events: &EventQueue,
) -> Result<Exit, FatalError> {
    let is_agent = mode == Mode::Agent;
    let (mut config, server_hosts) =
        if is_agent { context.agent_config() } else { (LocalAgent::default(), Vec::new()) };
    // A dkron that has bypassed the shim cannot wait for its name.
    config.may_share_name &= command.dkron().is_none();
    let agent_ip = if is_agent { context.agent_ip(&server_hosts) } else { None };
    let ip = agent_ip.unwrap_or(Ipv4Addr::LOCALHOST.into());
    command.agent_port = is_agent.then_some(context.dkron.rpc_port);
    let mut supervisor = NonServerSupervisor {
        context,
        launcher,
        state_machine: Agent::new(config),
        mode,
        agent_ip,
        requests: AgentRequests::new(context, ip, server_hosts, events.sender()),
        counters: Counters::default(),
        command,
    };
    if is_agent {
        let sender = events.sender();
        let deliver = move |announcement| drop(sender.send(Event::AgentInput(Input::Announced(announcement))));
        context.container.status.accept_announcements(Box::new(deliver));
    }
    supervisor.announce();
    supervisor.step(Input::Tick)?;
    while supervisor.command.final_exit.is_none() {
        let timeout = supervisor.poll_if_due();
        supervisor.handle_next_event(events, timeout)?;
    }
    let script_exit = supervisor.command.stop_without_dkron(events);
    Ok(script_exit.or(supervisor.command.final_exit).unwrap_or(Exit::SystemError))
}

impl NonServerSupervisor<'_> {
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

    /// Starts an agent's membership check if one is due. Returns how long the main loop may wait for an event.
    fn poll_if_due(&mut self) -> Duration {
        let now = clock::now().at;
        let agent = &self.state_machine;
        let until_next_check = match self.mode {
            Mode::Agent => self.requests.poll_if_due(agent.poll_interval(now), agent.announced_leader().cloned()),
            Mode::Unmanaged(_) => PORT_CHECK_INTERVAL,
            Mode::Server | Mode::PassThrough => Duration::MAX,
        };
        agent.next_tick(now).since(now).min(until_next_check).min(self.command.poll_interval())
    }

    /// Passes the results of the probes, the counters and the current fault to the HTTP server.
    fn publish_snapshot(&self) {
        let ready = match &self.mode {
            Mode::Agent => self.state_machine.health().ready,
            // If this were ready, a rollout would replace the whole cluster with servers that never find each other.
            Mode::Unmanaged(reason @ UnmanagedServer::BesideApplication { can_form_cluster: false }) => {
                Err(reason.to_string())
            }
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
        let is_dead = self.mode != Mode::Agent && self.state_machine.fault() == Some(&Fault::NotRunning);
        let health = Health { live: if is_dead { ready.clone() } else { Ok("alive".into()) }, ready };
        let counters = Counters { orphans_reaped: self.command.orphans_reaped, ..self.counters };
        let status = &self.context.container.status;
        status.set_snapshot(Snapshot { health, state: None, counters });
        status.update_diagnosis(|it| it.fault = self.state_machine.fault().map(ToString::to_string));
    }

    /// Handles the next event, or a tick if none arrives within `timeout`.
    fn handle_next_event(&mut self, events: &EventQueue, timeout: Duration) -> Result<(), FatalError> {
        let event = events.next(timeout);
        while let Some(change) = self.command.next_change() {
            self.handle_change(change)?;
        }
        match event {
            _ if self.command.final_exit.is_some() => Ok(()),
            Some(Event::Shim(shim)) => {
                self.command.add_shim(shim);
                Ok(())
            }
            None => self.step(Input::Tick),
            Some(Event::AgentInput(Input::Polled(membership))) if membership.has_started => {
                self.step(Input::Polled(membership))?;
                let Some(plugins) = self.command.list_plugins() else { return Ok(()) };
                self.step(Input::PluginsListed(plugins))
            }
            Some(Event::AgentInput(input)) => self.step(input),
            Some(Event::Signal(CaughtSignal::ForDkron(signal @ (Signal::TERM | Signal::INT)))) => {
                self.request_stop(signal)
            }
            Some(Event::Signal(CaughtSignal::ForDkron(signal))) => {
                // dkron reloads its configuration file on SIGHUP. An agent that has not joined yet still has the
                // wrapper's copy, which lacks the user's latest changes.
                if signal == Signal::HUP {
                    config_file::link_to_original(&self.context.settings.run_dir);
                }
                self.command.forward(signal);
                Ok(())
            }
            Some(Event::Signal(CaughtSignal::FromTerminal(signal))) => {
                incoming_signals::suspend_with_group(signal);
                Ok(())
            }
            Some(Event::ServerInput(_) | Event::Signal(CaughtSignal::Child)) => Ok(()),
        }
    }

    /// Handles SIGTERM or SIGINT. An agent's state machine decides when dkron is stopped, an unmanaged server is
    /// stopped at once, and in any other case the signal is only forwarded.
    fn request_stop(&mut self, signal: Signal) -> Result<(), FatalError> {
        match self.mode {
            Mode::Agent => {
                self.command.request_stop(signal, self.context.grace_period());
                return self.step(Input::Stop);
            }
            Mode::Unmanaged(_) if self.command.stop_signal().is_none() => {
                self.command.request_stop(signal, self.context.grace_period());
                self.command.stop_dkron(Signal::TERM);
            }
            _ => _ = self.command.forward(signal),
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
                    Action::EndJoinWait => join_probe::end_wait(&self.context.settings.run_dir),
                    Action::ReportJoined => {
                        config_file::link_to_original(&self.context.settings.run_dir);
                        join_probe::end_wait(&self.context.settings.run_dir);
                    }
                    Action::DelayExit => self.requests.delay_exit(),
                    Action::Terminate => self.command.stop_dkron(Signal::TERM),
                    Action::Kill => self.command.stop_dkron(Signal::KILL),
                    Action::CountJobs => inputs.extend(self.command.count_jobs().map(Input::JobsCounted)),
                    Action::CheckRestart => inputs.push_back(Input::RestartChecked(self.command.restartable())),
                    Action::Log(message) if message.is_warning() => warn(message),
                    Action::Log(message) => info(message),
                    Action::Exit(code) => self.command.exit_with(code),
                }
            }
        }
        self.publish_snapshot();
        Ok(())
    }

    /// Whether `join` depends on the variable in which the kubelet has passed the IP of a Service.
    fn needs_service_variable(&self, join: Option<&AgentJoin>) -> bool {
        let container = self.context.container;
        matches!(join, Some(AgentJoin::ByDefault(_) | AgentJoin::Also(_)))
            && container.domain.is_none()
            && container.start.environment.get(env::KUBERNETES_HOST).is_some()
    }

    fn start_child(&mut self) -> Result<(), FatalError> {
        let changes = if self.mode == Mode::Agent {
            let join = self.state_machine.server_to_join().map(AgentJoin::Instead);
            let join = join.or_else(|| self.context.service_join());
            if self.counters.dkron_starts > 0 && self.needs_service_variable(join.as_ref()) {
                warn("exiting the container: without the cluster's DNS, only a new one learns the servers' address");
                self.command.final_exit = Some(Exit::Code(1));
                return Ok(());
            }
            Changes::Agent { join, pod_ip: self.agent_ip, config_dir: Some(self.context.settings.run_dir.clone()) }
        } else {
            Changes::None
        };
        self.launcher.start(&mut self.command, changes)?;
        self.counters.dkron_starts += 1;
        Ok(())
    }

    fn handle_change(&mut self, change: ProcessChange) -> Result<(), FatalError> {
        let crashes = &self.context.container.crashes;
        let details = match change {
            ProcessChange::Exited(_) => crashes.examine(self.command.last_exit),
            ProcessChange::Held => crashes.examine(None),
            ProcessChange::Gone | ProcessChange::Replaced => return self.step(Input::Dkron(change)),
        };
        self.step(Input::Dkron(change))?;
        if self.command.final_exit.is_some() && self.mode != Mode::PassThrough {
            if let Some(cause) = &details.cause {
                warn(format_args!("dkron has exited: {cause}"));
            }
            crashes.record_final_crash(&details);
        }
        Ok(())
    }
}
