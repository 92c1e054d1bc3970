//! The main loop for a dkron server. It feeds events to the state machine, and carries out the resulting actions.
//!
//! The state machine in [`server`](crate::wrapper::server) makes the decisions, and does no I/O. Here,
//! [`Supervisor::run_iteration`] waits for an event, [`Supervisor::step`] passes it on as an input, and
//! [`Supervisor::execute`] carries out each action. A slow action runs on a worker thread, and its result comes back as
//! another event.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use rustix::process::Signal;
use time::OffsetDateTime;

use super::context::RunContext;
use super::events::{Event, EventQueue};
use super::launcher::Launcher;
use super::proxy_check::{ProxyCheck, ProxyState};
use super::requests::Requests;
use super::supervisor::Command;
use super::{addresses, loopback};
use crate::common::clock;
use crate::common::diagnostics::VOLUME_UNUSABLE;
use crate::common::names::path;
use crate::common::protocol::desired_file::DesiredFile;
use crate::common::protocol::diagnosis::Crash;
use crate::common::protocol::notices::{AsEvent, NoticeKind, Notices};
use crate::common::protocol::state::{DiskState, Name};
use crate::wrapper::crash::ExitDetails;
use crate::wrapper::disk::{self, DataDir};
use crate::wrapper::dkron::gossip::{Exchange, Gossip};
use crate::wrapper::dkron::local::LocalDkron;
use crate::wrapper::exit::Exit;
use crate::wrapper::fatal_error::FatalError;
use crate::wrapper::http_server::shared_status::{Counters, SharedStatus, Snapshot};
use crate::wrapper::log::{info, warn};
use crate::wrapper::model::ProcessChange;
use crate::wrapper::polling::Poller;
use crate::wrapper::process::dkron_start::Changes;
use crate::wrapper::process::incoming_signals::{self, CaughtSignal};
use crate::wrapper::server::{
    Action, DiskPreparation, EVENT_RESERVE, Input, Launch, Reason, RestartCause, StateMachine,
};
use crate::wrapper::settings::command::ServerStart;
use crate::wrapper::settings::config_file;
use crate::wrapper::sys::threads;

/// Supervises a dkron server until it has exited and will not be restarted.
pub fn run<'a>(
    context: &'a RunContext<'a>,
    launcher: Launcher<'a>,
    command: Command,
    events: EventQueue,
) -> Result<Exit, FatalError> {
    let mut supervisor = Supervisor::new(context, launcher, command, events);
    if let Some(files) = supervisor.launcher.dkron.unwritable.take() {
        supervisor.refuse_start(&Reason::FilesUnwritable(files.into()));
    }
    supervisor.read_desired_file()?;
    supervisor.step(Input::Tick)?;
    while supervisor.command.final_exit.is_none() {
        supervisor.run_iteration()?;
    }
    let script_exit = supervisor.command.stop_without_dkron(&supervisor.events);
    // A container that fails at once exits before the sidecar's first poll.
    let has_failed =
        supervisor.command.stop_signal().is_none() && supervisor.notices.all().iter().any(|notice| notice.warning);
    supervisor.status.wait_until_notices_are_read(has_failed, EVENT_RESERVE);
    Ok(script_exit.or(supervisor.command.final_exit).unwrap_or(Exit::SystemError))
}

/// A message about a crash, with its cause.
struct CrashMessage<'a> {
    reason: &'a Reason,
    cause: Option<&'a str>,
}

impl fmt::Display for CrashMessage<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Some(cause) => write!(f, "{}; the cause is: {cause}", self.reason),
            None => write!(f, "{}; see dkron's log for the cause", self.reason),
        }
    }
}

impl AsEvent for CrashMessage<'_> {
    fn as_event(&self) -> Option<NoticeKind> {
        self.reason.as_event()
    }
}

/// The state machine, and everything that gathers its inputs or carries out its actions.
struct Supervisor<'a> {
    context: &'a RunContext<'a>,
    launcher: Launcher<'a>,
    /// The address on which dkron gossips.
    pod_ip: Option<IpAddr>,
    events: EventQueue,
    state_machine: StateMachine,
    data_dir: Option<DataDir>,
    desired_file: Option<DesiredFile>,
    status: Arc<SharedStatus>,
    counters: Counters,
    notices: Notices,
    poller: Poller,
    requests: Requests,
    proxy_check: ProxyCheck,
    /// The latest result of that check.
    proxy: ProxyState,
    command: Command,
    /// Whether `dkron version` has yet to be run. It is slow, and a server with an empty disk starts dkron in the same
    /// way for every version, so on such a server it runs only after dkron has been started.
    needs_version_check: bool,
    /// Why dkron last exited. It is kept until the state machine reports that exit as a crash.
    last_exit_details: ExitDetails,
}

impl<'a> Supervisor<'a> {
    /// Creates the supervisor, and starts the HTTP server.
    fn new(context: &'a RunContext<'a>, launcher: Launcher<'a>, command: Command, events: EventQueue) -> Self {
        let data_dir = context.data_dir();
        let state_machine = StateMachine::new(context.server_config(data_dir.as_ref()));
        let state = state_machine.state(clock::now());
        let needs_version_check = state.disk == DiskState::Empty;
        let node = Name::clone(&state.node);
        let counters = Counters::default();
        let pod_ip = state.ip;
        let notices = context.new_notices();
        let snapshot = Snapshot { health: state_machine.health(), state: Some(state), counters };
        let status = Arc::clone(&context.container.status);
        status.set_snapshot(snapshot);
        status.set_notices(&notices);
        status.set_gossip_address(pod_ip.map(|ip| context.dkron.serf_address(ip)));
        // Start the HTTP server before polling any peer, because all servers may start and poll each other at the same
        // moment.
        context.container.start_http_server();

        let dkron = LocalDkron::new(context.http_port(), context.settings.pod_ip, context.api_proxy());
        let dkron = Arc::new(dkron.with_node(Name::clone(&node)));
        let send_input = events.input_sender();
        let poller = Poller::new(context.ports(), Arc::clone(&dkron), Arc::clone(&status), Arc::clone(&send_input));
        if let Some(data_dir) = &data_dir
            && let Err(error) = disk::watch::start(data_dir.clone(), Arc::clone(&status), Arc::clone(&send_input))
        {
            warn(format_args!("cannot watch the data directory: {error}; check the pod's PID limit"));
        }
        Self {
            context,
            launcher,
            pod_ip,
            state_machine,
            data_dir,
            desired_file: context.container.desired_file(),
            status,
            counters,
            notices,
            poller,
            requests: Requests::new(dkron, node, pod_ip.map(|ip| context.dkron.rpc_address(ip)), send_input),
            events,
            command,
            proxy_check: ProxyCheck::start(context),
            proxy: ProxyState::Unchecked,
            needs_version_check,
            last_exit_details: ExitDetails::default(),
        }
    }

    /// Starts the polls that are due and handles one event or tick. Also tells the state machine what has become of
    /// dkron, and if another server has polled this one or the sidecar has written a new `desired.json`.
    fn run_iteration(&mut self) -> Result<(), FatalError> {
        let now = clock::now();
        let until_next_poll = self.poller.poll_due(self.state_machine.peers(), self.state_machine.poll_intervals());
        let until_next_tick = self.state_machine.next_tick(now).since(now.at);
        let event = self.events.next(until_next_poll.min(until_next_tick).min(self.command.poll_interval()));
        if let Some(signal) = self.command.stop_signal() {
            self.command.request_stop(signal, self.state_machine.grace_period());
        }
        while let Some(change) = self.command.next_change() {
            self.handle_change(change)?;
        }
        match event {
            Some(Event::Shim(shim)) => self.command.add_shim(shim),
            None => self.step(Input::Tick)?,
            Some(Event::ServerInput(input)) => self.step(input)?,
            Some(Event::Signal(caught)) => self.handle_signal(caught)?,
            Some(Event::AgentInput(_)) => {}
        }
        if let Some(pod) = self.status.take_caller() {
            self.step(Input::PolledBy(pod))?;
        }
        self.read_desired_file()
    }

    /// Feeds `input` to the state machine and carries out its actions.
    fn step(&mut self, input: Input) -> Result<(), FatalError> {
        if self.command.final_exit.is_some() {
            return Ok(());
        }
        self.count_request_result(&input);
        let actions = self.state_machine.step(clock::now(), input);
        // Publish the new state at `/v1/state` before carrying out the actions. This ensures that, if two servers make
        // a decision at the same time and then poll each other, at least one of them sees the other's decision.
        self.publish_snapshot();
        actions.into_iter().try_for_each(|action| self.execute(action))
    }

    /// Passes the state machine's state and health to the HTTP server, together with the result of the proxy check.
    fn publish_snapshot(&mut self) {
        let mut health = self.state_machine.health();
        let mut state = self.state_machine.state(clock::now());
        let mut fault = self.state_machine.fault().map(ToString::to_string);
        let previous = std::mem::replace(&mut self.proxy, self.proxy_check.state());
        // A server that is not ready stops a rollout before the fault reaches the leader.
        match self.proxy.clone() {
            ProxyState::Unchecked if state.leader.is_some() => {
                health.ready = health.ready.and(Err("checking whether dkron's proxy lets it reach the leader".into()));
            }
            ProxyState::Blocks(blocked) => {
                health.ready = Err(fault.get_or_insert(blocked.to_string()).clone());
                state.can_dispatch = Some(false);
                if previous != self.proxy {
                    self.report(&Reason::Fault(blocked));
                }
            }
            _ => {}
        }
        let counters = Counters { orphans_reaped: self.command.orphans_reaped, ..self.counters };
        self.status.set_snapshot(Snapshot { health, state: Some(state), counters });
        self.status.update_diagnosis(|it| it.fault = fault);
    }

    fn read_desired_file(&mut self) -> Result<(), FatalError> {
        let Some(file) = &mut self.desired_file else { return Ok(()) };
        match file.poll(clock::now().at) {
            Ok(None) => Ok(()),
            Ok(Some((desired, written_at))) => self.step(Input::Desired(desired, written_at)),
            Err(error) => {
                warn(format_args!("{} {error}", self.context.settings.desired_file.display()));
                Ok(())
            }
        }
    }

    fn execute(&mut self, action: Action) -> Result<(), FatalError> {
        match action {
            Action::Start(launch) => return self.start_dkron(&launch),
            Action::ReleaseName { node, previous_ip, peers } => {
                addresses::release_name(&self.context.dkron, &node, previous_ip, &peers);
            }
            Action::Introduce(peer) => self.exchange_gossip(peer, "joining", Gossip::introduce),
            Action::RefuseRuns(leader) => self.exchange_gossip(leader, "refusing runs from", Gossip::mark_as_leaving),
            Action::Terminate => self.command.stop_dkron(Signal::TERM),
            Action::Kill => self.command.stop_dkron(Signal::KILL),
            Action::CheckRestart => return self.step(Input::RestartChecked(self.command.restartable())),
            Action::LinkConfig => {
                config_file::link_to_original(&self.context.settings.run_dir);
                loopback::forward(&self.context.dkron, self.pod_ip);
            }
            Action::ListRaft(server) => self.requests.list_peers(self.context.dkron_executable.clone(), server),
            Action::RemovePeer { leader, id } => {
                // Before a start, a successful removal allows the Raft state to be discarded, so it must be certain.
                let must_be_committed = self.command.dkron().is_none();
                self.requests.remove_peer(self.context.dkron_executable.clone(), leader, id, must_be_committed);
            }
            Action::ReadLogPositions(servers) => self.requests.read_log_positions(servers),
            Action::TransferLeadership(target) => self.requests.transfer_leadership(target),
            Action::Leave => {
                let socket = self.context.settings.desired_file.with_file_name(path::LAST_BACKUP_SOCKET_NAME);
                self.requests.leave(socket, self.state_machine.leave_request());
            }
            Action::ListRuns { led_until } => self.requests.list_runs(led_until),
            Action::ProbeAgent(address) => self.requests.probe_agent(address),
            Action::CompareJobs(leader) => self.requests.compare_jobs(leader),
            Action::Probe => self.requests.probe(self.command.count_jobs() > Some(0)),
            Action::WriteMarker(marker) => {
                if let Some(data_dir) = &self.data_dir
                    && let Err(error) = data_dir.write_marker(&marker)
                {
                    warn(format_args!(
                        "cannot write the marker file: {error}; check whether the data volume is full or read-only"
                    ));
                }
            }
            Action::PollNow => {
                // Sleep for one millisecond, the resolution of timestamps, because the polls must have a later
                // timestamp than the decision that requested them.
                std::thread::sleep(Duration::from_millis(1));
                self.poller.poll_all_now(self.state_machine.peers());
            }
            Action::Log(reason) => self.report_reason(&reason),
            Action::Exit(code) => self.command.exit_with(code),
        }
        Ok(())
    }

    /// Logs `reason`, counts it in the metrics, and queues it for the sidecar if it should become a Kubernetes Event.
    fn report_reason(&mut self, reason: &Reason) {
        match reason {
            Reason::Restarting(RestartCause::EmptyRaft) => self.counters.stall_restarts += 1,
            Reason::Restarting(cause) if cause.is_cut_off() => self.counters.zombie_restarts += 1,
            Reason::Crashed { code, .. } | Reason::CrashLooping(code) | Reason::StartFailed(code) => {
                return self.report_crash(reason, Some(*code));
            }
            Reason::CrashedUnderCommand => return self.report_crash(reason, None),
            _ => {}
        }
        self.report(reason);
    }

    fn report_crash(&mut self, reason: &Reason, exit_code: Option<u8>) {
        self.counters.unexpected_exits += 1;
        let details = std::mem::take(&mut self.last_exit_details);
        self.report(&CrashMessage { reason, cause: details.cause.as_deref() });
        if matches!(reason, Reason::CrashLooping(_) | Reason::StartFailed(_)) {
            self.context.container.crashes.record_final_crash(&details);
        }
        let Some(exit_code) = exit_code else { return };
        let at = OffsetDateTime::now_utc().unix_timestamp();
        self.status
            .update_diagnosis(|diagnosis| diagnosis.last_crash = Some(Crash { at, exit_code, cause: details.cause }));
    }

    fn report(&mut self, message: &impl AsEvent) {
        if self.notices.record(message, clock::now().at) {
            self.status.set_notices(&self.notices);
        }
        if message.as_event().is_some_and(|kind| kind.is_warning) { warn(message) } else { info(message) }
    }

    /// Updates the metrics if `input` is the result of a leadership transfer request or of `/v1/leave`.
    fn count_request_result(&mut self, input: &Input) {
        match input {
            Input::TransferRequested(_, Ok(())) => self.counters.transfers_accepted += 1,
            Input::TransferRequested(_, Err(_)) => self.counters.transfers_failed += 1,
            Input::Left(Ok(())) => self.counters.leaves += 1,
            _ => {}
        }
    }

    /// Prepares the Raft directory as the state machine has decided, corrects its addresses, and starts dkron.
    fn start_dkron(&mut self, launch: &Launch) -> Result<(), FatalError> {
        let prepared = match (&self.data_dir, &launch.disk) {
            (None, _) | (_, DiskPreparation::Keep) => Ok(()),
            (Some(data_dir), DiskPreparation::MoveAside) => data_dir.move_raft_state_aside(),
            (Some(data_dir), DiskPreparation::Quarantine) => data_dir.quarantine_raft_state(),
        };
        if let Err(error) = prepared {
            warn(format_args!(
                "cannot prepare the Raft directory: {error}; check whether the data volume is full or read-only"
            ));
        }
        match self.data_dir.as_ref().and_then(|dir| addresses::replace(dir, &self.state_machine, &self.poller)) {
            Some(obstacle @ Reason::AddressTaken { .. }) => {
                self.refuse_start(&obstacle);
                return Ok(());
            }
            Some(reason) => self.report(&reason),
            None => {}
        }
        let start =
            ServerStart { join: launch.join.clone(), bootstrap_expect: launch.bootstrap_expect, pod_ip: self.pod_ip };
        let has_peers_json = self.data_dir.as_ref().is_some_and(DataDir::has_peers_json);
        let changes = Changes::Server { start, config_dir: Some(self.context.settings.run_dir.clone()) };
        self.launcher.start(&mut self.command, changes)?;
        self.counters.dkron_starts += 1;
        self.poller.poll_local_now();
        if std::mem::take(&mut self.needs_version_check) {
            self.requests.detect_version(self.context.dkron_executable.clone());
        }
        if has_peers_json { self.step(Input::PeersJsonFound) } else { Ok(()) }
    }

    /// Exits the container as a dkron that cannot start would, so that the kubelet tries again with its back-off.
    fn refuse_start(&mut self, obstacle: &Reason) {
        self.report(obstacle);
        let details = ExitDetails { cause: Some(obstacle.to_string()), ..ExitDetails::default() };
        self.context.container.crashes.record_final_crash(&details);
        self.command.final_exit = Some(Exit::Code(1));
    }

    /// Runs an exchange between the Serf of the local dkron and that of `peer`, in the background.
    fn exchange_gossip(&self, peer: IpAddr, purpose: &'static str, exchange: Exchange) {
        let dkron = &self.context.dkron;
        let Some(local) = self.pod_ip.map(|ip| dkron.serf_address(ip)) else { return };
        let (gossip, node) = (Gossip::new(dkron.gossip_key.as_deref()), self.state_machine.state(clock::now()).node);
        let address = (peer, dkron.serf_port).into();
        drop(threads::run_task(Box::new(move || match exchange(&gossip, &node, local, address) {
            Ok(()) => info(format_args!("{purpose} {peer}")),
            Err(error) => warn(format_args!("{purpose} {peer} failed: {error}")),
        })));
    }

    fn handle_signal(&mut self, caught: CaughtSignal) -> Result<(), FatalError> {
        // SIGCHLD needs no handling here, because `run_iteration` reaps processes at every event.
        let (CaughtSignal::ForDkron(signal) | CaughtSignal::FromTerminal(signal)) = caught else { return Ok(()) };
        if matches!(signal, Signal::TERM | Signal::INT) {
            self.command.request_stop(signal, self.state_machine.grace_period());
            return self.step(Input::Stop);
        }
        let is_delivered = if caught == CaughtSignal::FromTerminal(signal) {
            incoming_signals::suspend_with_group(signal);
            self.command.is_running()
        } else {
            self.command.forward(signal)
        };
        if signal == Signal::QUIT && !is_delivered {
            self.command.final_exit = Some(Exit::Signal(signal.as_raw()));
        }
        Ok(())
    }

    /// Tells the state machine what has become of dkron. After an exit, first looks for its cause.
    fn handle_change(&mut self, change: ProcessChange) -> Result<(), FatalError> {
        let exit = match change {
            ProcessChange::Exited(_) => self.command.last_exit,
            ProcessChange::Held => None,
            ProcessChange::Gone | ProcessChange::Replaced => return self.step(Input::Dkron(change)),
        };
        self.last_exit_details = self.context.container.crashes.examine(exit);
        if self.command.final_exit.is_some() {
            self.context.container.crashes.record_final_crash(&self.last_exit_details);
        }
        let ExitDetails { is_fatal_error, storage_error, .. } = self.last_exit_details;
        if is_fatal_error {
            self.report_disk_fault(storage_error)?;
        }
        self.step(Input::Dkron(change))
    }

    /// Tells the state machine if the volume or the Raft state explains dkron's fatal error.
    fn report_disk_fault(&mut self, storage_error: Option<&'static str>) -> Result<(), FatalError> {
        // A faulty volume explains a storage error too, and an empty Raft directory would not fix it.
        if let Some(fault) = self.data_dir.as_ref().and_then(|data_dir| data_dir.volume()?.fault) {
            // Once the container has exited, only the cause of the crash can still name the volume.
            let error = self.last_exit_details.cause.take().map(|error| format!("; {error}")).unwrap_or_default();
            self.last_exit_details.cause =
                Some(format!("its data volume is {} ({VOLUME_UNUSABLE}){error}", fault.text()));
            self.step(Input::VolumeUnusable(fault))
        } else if let Some(error) = storage_error {
            self.step(Input::StateCorrupt(error.into()))
        } else {
            Ok(())
        }
    }
}
