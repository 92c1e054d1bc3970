//! The state machine that starts, supervises and stops one dkron server.
//!
//! [`Input`]s and the current time go in, and [`Action`]s come out. Nothing here uses a socket, a process, a clock or a
//! random source, so `tests/simulation` can drive the same code through thousands of failures. Run that simulation
//! after changing any rule.
//!
//! The rules follow five principles, which `docs/internals/lifecycle.md` explains:
//!
//! 1. One server bootstraps the cluster alone, and all others join it.
//! 2. Joining never blocks: dkron starts even if the addresses that it joins do not answer.
//! 3. A server leaves the cluster through dkron's `/v1/leave`. Only where necessary does it first ask the leader to
//!    remove it from Raft.
//! 4. Information from Kubernetes improves decisions, but may be missing at any time.
//! 5. Failures caused by disk loss require manual recovery, unless a specific rule covers them.
//!
//! | module | contents |
//! | --- | --- |
//! | `input`, `action` | the inputs and outputs |
//! | `cluster_view` | what this server has observed, and queries on that data |
//! | `start`, `wait` | when and how dkron is started |
//! | `supervise` | what happens while dkron runs, including recovery restarts |
//! | `rejoin` | the escalating restarts of a server that is cut off from a working cluster |
//! | `replay` | when a server that has started has applied its Raft log |
//! | `stop` | the graceful shutdown after SIGTERM |
//! | `transfer`, `drain`, `full_stop` | how a shutdown protects job runs, with and without remaining servers |
//! | `stopping_agents` | the agents that have left Serf, and still have results to deliver |
//! | `liveness` | what is known about dkron's process, and when it is killed |
//! | `quorum` | whether the cluster can spare this server, or needs its vote or more replicas |
//! | `raft` | reading the Raft configuration, saving it in the marker file, and removing servers from it |
//! | `addresses` | which of the stored Raft addresses can be trusted |
//! | `reset` | discarding Raft state that is corrupt, or that may contain deleted jobs |
//! | `reason` | the messages for logs and Events |
//! | `times` | the timeouts and intervals, and the reasons for their values |
//!
//! # Terms
//!
//! - A **peer** is another server of the same StatefulSet. An **uninjected** peer runs dkron without a wrapper.
//! - A server is **desired** while its ordinal is within the StatefulSet's replicas.
//! - A server is **serving** while the HTTP API of its dkron answers, with or without a leader.
//! - Serf and Raft know a server by its **advertised** address. The wrapper sends its own requests to the pod's address.
//! - The **marker file** is `dkron-ha.json` in the data directory. It records the last known Raft configuration.
//! - A disk **has Raft state** unless it is known to be **empty**. `ClusterView::new` decides this at startup.

mod action;
mod addresses;
mod cluster_view;
mod drain;
mod full_stop;
mod input;
mod liveness;
mod quorum;
mod raft;
mod reason;
mod rejoin;
mod replay;
mod reset;
mod start;
mod stop;
mod stopping_agents;
mod supervise;
mod times;
mod transfer;
mod wait;

use std::mem;
use std::net::IpAddr;
use std::time::Duration;

pub use action::{Action, DiskPreparation, Launch};
pub use input::{
    AddressPoll, DispatchedRun, DkronVersion, DkronView, Input, JobTotals, LiveNode, LocalServer, LogPosition, Marker,
    PeerName, RaftConfiguration, RunState, Storage,
};
pub use reason::{Reason, RestartCause, StartMode, StateFault};
pub use times::{EVENT_RESERVE, JOB_LIST_TIMEOUT, PROBE_TIMEOUT};

use crate::common::moment::{ConditionTimer, Moment, Now, millis};
use crate::common::protocol::state::{Name, PROTOCOL_VERSION, Phase, WrapperState};
use crate::wrapper::model::{Fault, Health};
use cluster_view::{ClusterView, Peer};
use liveness::Life;
use stop::Shutdown;
use supervise::DkronProcess;
use wait::StartupWait;

/// How often the caller should poll, in addition to the polls that `Action::PollNow` requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PollIntervals {
    /// The interval between two polls of each peer.
    pub peers: Duration,
    /// The interval between two polls of the local dkron.
    pub local: Duration,
}

/// The top-level state. A server moves between `Waiting` and `Running` until it receives SIGTERM.
#[derive(Debug)]
enum Stage {
    /// dkron is not running, and the wrapper is waiting until it can be started.
    Waiting(StartupWait),
    /// dkron has been started, and cannot be started again yet.
    Running,
    /// The wrapper has received SIGTERM, and dkron has not exited yet.
    Stopping(Shutdown),
    /// [`Action::Exit`] has been emitted.
    Exited,
}

/// The message that explains what this server is doing or waiting for, as the readiness probe and `/v1/state` currently
/// show it.
#[derive(Debug)]
struct CurrentReason {
    reason: Reason,
    /// The text of `reason`, cached so that it is formatted only once.
    text: Name,
    logged_at: Moment,
}

impl CurrentReason {
    fn new(reason: Reason, logged_at: Moment) -> Self {
        let text = reason.to_string().into();
        Self { reason, text, logged_at }
    }
}

/// The state machine of one dkron server.
///
/// Call [`step`](Self::step) for each input, and carry out the returned actions in order. If no other input arrives,
/// send [`Input::Tick`] by the time that `next_tick` returns.
#[derive(Debug)]
pub struct StateMachine {
    view: ClusterView,
    stage: Stage,
    /// The current or most recent dkron process. Replaced at every start.
    dkron: DkronProcess,
    current_reason: CurrentReason,
    restarts: rejoin::Restarts,
    /// The times of dkron's recent crashes, which are exits without a SIGTERM or SIGKILL from the wrapper.
    crashes: Vec<Moment>,
    /// No Raft configuration is requested before this moment, because a request is in flight or has just failed.
    next_raft_read: Option<Moment>,
    /// When this server, as the leader, requested the removal from Raft of a server whose pod a scale-down has deleted.
    /// Cleared when the response arrives.
    surplus_removal_requested: Option<Moment>,
    /// The contents of the marker file (`dkron-ha.json`) as this wrapper last wrote it.
    written_marker: Option<Marker>,
    /// Since when this server has been a voter that knows its leader.
    active_voter: ConditionTimer,
    /// The actions that the current step will return.
    actions: Vec<Action>,
}

impl StateMachine {
    /// Creates the state machine for a wrapper that has just started.
    pub fn new(local: LocalServer) -> Self {
        Self {
            view: ClusterView::new(local),
            stage: Stage::Waiting(StartupWait::default()),
            dkron: DkronProcess::default(),
            current_reason: CurrentReason::new(Reason::DiscoveringPeers, Moment::default()),
            restarts: rejoin::Restarts::default(),
            crashes: Vec::new(),
            next_raft_read: None,
            surplus_removal_requested: None,
            written_marker: None,
            active_voter: ConditionTimer::default(),
            actions: vec![Action::Log(Reason::DiscoveringPeers)],
        }
    }

    /// Processes one input, re-evaluates the rules of the current stage, and returns the actions to carry out.
    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        // A long gap between two inputs means that the whole pod was frozen.
        if now.at.since(self.view.now.at) >= times::CONTACT_LOSS_TIME {
            self.dkron.catch_up.observe(true, now.at);
        }
        self.view.now = now;
        self.view.wrapper_started.get_or_insert(now.at);
        self.handle_input(input);
        self.check_liveness();
        if matches!(self.stage, Stage::Waiting(_) | Stage::Running) {
            self.query_uninjected_peers();
        }
        match &self.stage {
            Stage::Waiting(_) => self.advance_startup(),
            Stage::Running if self.dkron.life == Life::Running => self.supervise(),
            Stage::Stopping(_) => self.advance_shutdown(),
            Stage::Running | Stage::Exited => {}
        }
        self.active_voter.track(self.view.is_active_voter(), now.at);
        mem::take(&mut self.actions)
    }

    fn handle_input(&mut self, input: Input) {
        match input {
            Input::Tick | Input::TransferRequested(_, Ok(())) => {}
            Input::Stop => self.begin_shutdown(),
            Input::PeerPolled { pod, started_at, results } => self.view.record_peer_poll(&pod, started_at, results),
            Input::PolledBy(pod) => self.view.record_polled_by(&pod),
            Input::LocalPolled(dkron) => self.on_local_poll(dkron),
            Input::Desired(desired, written_at) => self.view.record_desired(desired, written_at),
            Input::DkronVersion(major_version) => self.view.local.dkron_version = major_version,
            Input::Dkron(change) => self.on_process_change(change),
            Input::RestartChecked(restartable) => self.dkron.restartable = Some(restartable),
            Input::StateCorrupt(error) => self.on_state_corrupt(error),
            Input::PeersJsonFound => self.dkron.catch_up.is_first_snapshot_harmless = true,
            Input::SnapshotSaved => self.on_snapshot_saved(),
            Input::VolumeUnusable(fault) => self.log(Reason::VolumeUnusable(fault)),
            Input::VolumeRecovered => self.dkron.catch_up.observe(true, self.view.now.at),
            Input::RaftListed(_, response) if self.is_verifying_removal() => self.finish_removal_check(&response),
            Input::RaftListed(source, response) => self.on_raft_listed(source, response),
            Input::PeerRemoved(id, outcome) => self.on_peer_removed(&id, outcome),
            Input::LogPositions(logs) => self.dkron.transfer.record_logs(logs, self.view.now.at),
            Input::TransferRequested(_, Err(error)) => self.on_transfer_rejected(error),
            Input::Left(outcome) => self.on_leave_returned(outcome.is_ok()),
            Input::RunsListed(runs) => self.on_runs_listed(runs),
            Input::AgentProbed { address, is_listening } => {
                self.dkron.agents.record_probe(address, is_listening, self.view.now.at);
            }
            Input::JobsCompared { local, leader } => self.dkron.replay.record(&local, &leader, self.view.now.at),
            Input::Probed { timed_out, has_jobs } => self.dkron.liveness.record_probe(timed_out, has_jobs),
        }
    }

    fn on_local_poll(&mut self, mut dkron: Option<DkronView>) {
        if let Some(dkron) = &mut dkron {
            let local = &mut self.view.local;
            if let Some((advertised, ip)) = local.advertised.as_mut().zip(dkron.own_ip(&local.node)) {
                advertised.set_ip(ip);
                dkron.name_itself(&local.node, *advertised);
            }
            self.dkron.dispatches.observe(dkron, self.view.now.at);
            self.dkron.agents.observe(dkron, self.view.now.at);
            self.actions.extend(self.dkron.agents.begin_probes(self.view.now.at).into_iter().map(Action::ProbeAgent));
        }
        // Once dkron has been sent SIGTERM or SIGKILL and knows no leader, treat its API as if it did not answer. While
        // dkron waits for its last jobs, the API still shows the Serf members as they were when dkron left the cluster,
        // and peers must not rely on that outdated list.
        let up_to_date = dkron.filter(|dkron| self.dkron.life == Life::Running || dkron.leader.is_some());
        self.view.record_local_poll(up_to_date);
    }

    /// The latest moment at which the next [`Input::Tick`] must be sent.
    pub fn next_tick(&self, now: Now) -> Moment {
        let interval = match &self.stage {
            Stage::Stopping(_) => times::SHUTDOWN_POLL_INTERVAL,
            Stage::Running if self.phase() == Phase::AboutToRestart => times::SHUTDOWN_POLL_INTERVAL,
            Stage::Waiting(_) => times::FAST_POLL_INTERVAL,
            Stage::Running | Stage::Exited => times::SLOW_POLL_INTERVAL,
        };
        now.at + interval
    }

    /// How often the peers and the local dkron should be polled in the current state.
    pub fn poll_intervals(&self) -> PollIntervals {
        let is_steady = self.active_voter.started_at().is_some() && self.dkron.cut_off.started_at().is_none();
        match &self.stage {
            // Poll quickly when all servers stop, because the followers must exit within Raft's election timeout after
            // the leader has left.
            Stage::Stopping(shutdown) if shutdown.full_stop.is_some() => {
                PollIntervals { peers: times::LOCAL_POLL_INTERVAL, local: times::LOCAL_POLL_INTERVAL }
            }
            Stage::Running if is_steady && self.phase() == Phase::Serving && self.view.is_settled() => {
                PollIntervals { peers: times::SETTLED_POLL_INTERVAL, local: times::SLOW_POLL_INTERVAL }
            }
            // Before a restart, poll quickly, to notice a peer that announces one too.
            Stage::Running if is_steady && self.phase() != Phase::AboutToRestart => {
                PollIntervals { peers: times::SLOW_POLL_INTERVAL, local: times::SLOW_POLL_INTERVAL }
            }
            Stage::Waiting(_) => PollIntervals { peers: times::FAST_POLL_INTERVAL, local: times::SLOW_POLL_INTERVAL },
            _ => PollIntervals { peers: times::FAST_POLL_INTERVAL, local: times::LOCAL_POLL_INTERVAL },
        }
    }

    /// The peers to poll, each with its pod IP if Kubernetes has reported one.
    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        self.view.peers().map(|peer| (peer.name.clone(), self.view.pod_ip(&peer.name.pod))).collect()
    }

    /// The state that this wrapper publishes at `/v1/state`, where the other wrappers read it.
    pub fn state(&self, now: Now) -> WrapperState {
        let view = &self.view;
        let local = &view.local;
        let local_dkron = view.local_dkron.as_ref();
        let has_raft_state = view.has_raft_state();
        let marker_members = Some(&view.marker.members).filter(|members| !members.is_empty());
        WrapperState {
            protocol: PROTOCOL_VERSION,
            version: env!("CARGO_PKG_VERSION").into(),
            namespace: local.namespace.clone(),
            cluster: local.cluster.clone(),
            set_uid: view.marker.owner.set_uid.clone(),
            pod: local.pod.clone(),
            node: local.node.clone(),
            ip: local.ip,
            ports: Some(view.ports_of(&local.node)),
            advertised: local.advertised.filter(|address| Some(*address) != view.local_address()),
            phase: self.phase(),
            disk: view.disk,
            owner: has_raft_state.then(|| view.marker.owner.clone()),
            formed: has_raft_state || self.dkron.has_known_leader,
            expecting: self.dkron.is_bootstrapping() && !matches!(self.stage, Stage::Waiting(_)),
            required_replicas: self.current_reason.reason.required_replicas(),
            reason: Some(self.current_reason.text.clone()),
            up: local_dkron.is_some(),
            leads: view.is_leader(),
            leader: local_dkron.and_then(|dkron| dkron.leader.clone()),
            voter_for: self.active_voter.elapsed(now.at).map(millis),
            log_applied: self.dkron.replay.is_applied(),
            can_dispatch: None,
            raft: view.raft.as_ref().map(|raft| &raft.servers).or(marker_members).cloned(),
            members: view.serf_members(now.at),
        }
    }

    fn phase(&self) -> Phase {
        match &self.stage {
            Stage::Waiting(_) => Phase::Waiting,
            Stage::Running if matches!(self.dkron.life, Life::Gone { .. }) => Phase::Waiting,
            Stage::Running if self.dkron.restart_announced.started_at().is_some() => Phase::AboutToRestart,
            Stage::Running if self.view.local_dkron.is_some() && self.dkron.life == Life::Running => Phase::Serving,
            Stage::Running => Phase::Starting,
            Stage::Stopping(shutdown) if shutdown.is_still_participating() => Phase::Holding,
            Stage::Stopping(_) | Stage::Exited => Phase::Leaving,
        }
    }

    /// The fault that this wrapper cannot fix, if there is one.
    pub fn fault(&self) -> Option<&Fault> {
        if let Reason::Fault(fault) = &self.current_reason.reason { Some(fault) } else { None }
    }

    /// The results of the container's probes. The liveness probe replaces the team's own probe of dkron, and so fails
    /// only if dkron's `/health` would, and the wrapper cannot restart dkron.
    pub fn health(&self) -> Health {
        let reason = self.current_reason.text.to_string();
        let is_dead = match self.fault() {
            Some(Fault::NeedsRestart(_)) => self.view.local_dkron.as_ref().is_some_and(|dkron| dkron.unhealthy),
            fault => matches!(fault, Some(Fault::NotRunning | Fault::Hung)),
        };
        let live = if is_dead { Err(reason.clone()) } else { Ok("alive".into()) };
        Health { live, ready: if self.is_ready() { Ok(reason) } else { Err(reason) } }
    }

    /// Whether the readiness probe succeeds.
    ///
    /// If there is a leader, a server is ready while it is a voter that follows this leader and has applied its log.
    /// Without a leader it is ready only if no server has ever known one, or if an `OrderedReady` StatefulSet would
    /// otherwise never create the next pod.
    fn is_ready(&self) -> bool {
        let view = &self.view;
        if self.phase().is_stopping() || matches!(self.fault(), Some(Fault::NameTaken(_))) {
            return false;
        }
        if view.leader().is_some() {
            return view.is_active_voter() && !self.dkron.replay.is_waiting();
        }
        if !view.has_raft_state() && view.peers().all(Peer::has_never_known_leader) {
            return true;
        }
        // Do not become ready without a leader while a peer has a pod IP but does not answer, because that peer might
        // be the leader.
        let answers_or_has_no_ip = |peer: &Peer| peer.is_reachable() || view.pod_ip(&peer.name.pod).is_none();
        view.is_blocking_next_pod() && view.peers().all(answers_or_has_no_ip)
    }

    /// Sets the explanation that the readiness probe and `/v1/state` show. It is logged when it changes, and again
    /// after its [`Reason::repeat_interval`].
    fn set_reason(&mut self, reason: Reason) {
        let now = self.view.now.at;
        let current = &self.current_reason;
        let is_repeat_due = reason.repeat_interval().is_some_and(|interval| now.since(current.logged_at) >= interval);
        if current.reason != reason || is_repeat_due {
            self.current_reason = CurrentReason::new(reason.clone(), now);
            self.actions.push(Action::Log(reason));
        }
    }

    /// Says what a wait is for that is normally too short to mention, once it has lasted. A more specific message stays.
    fn explain_wait(&mut self, awaited: &'static str) {
        let CurrentReason { reason, logged_at, .. } = &self.current_reason;
        let since = self.view.wrapper_started.unwrap_or_default().max(*logged_at);
        let is_vague = matches!(reason, Reason::DiscoveringPeers | Reason::Stopping | Reason::StillWaiting(_));
        if is_vague && self.view.now.at.since(since) >= times::SILENT_WAIT_LIMIT {
            self.set_reason(Reason::StillWaiting(awaited));
        }
    }

    /// Logs a message without changing the explanation that the readiness probe and `/v1/state` show.
    fn log(&mut self, reason: Reason) {
        self.actions.push(Action::Log(reason));
    }

    fn exit(&mut self, code: u8) {
        self.stage = Stage::Exited;
        self.actions.push(Action::Exit(code));
    }
}

#[cfg(test)]
mod tests;
