//! Adapts the state machine of dkron-ha's first release to the current inputs and actions.
//!
//! Wrapper states, marker files and `desired.json` are converted through JSON, as they are between real wrappers. Only
//! `tests/simulation/run` compiles this module. The names under `old::` are those of the first release.

use std::cell::Cell;
use std::net::IpAddr;

use dkron_ha::common::moment::{Moment, Now};
use dkron_ha::common::protocol::state::{Name, RaftServer, WrapperState};
use dkron_ha::wrapper::state_machine::{
    Action, AddressPoll, DiskPreparation, DkronVersion, DkronView, Health, Input, Launch, LocalServer, PeerName,
    PollIntervals, ProcessChange, RaftConfiguration, Reason, Reply, Storage,
};
use released::init::procedure as old;
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The state machine of dkron-ha's first release, behind the same interface as the current one.
#[derive(Debug)]
pub struct Released {
    machine: old::Procedure,
    /// The time at which the state machine last handled an input. It is kept because the methods `peers` and `health`
    /// of dkron-ha's first release take the time as an argument, unlike the current ones.
    now: Cell<old::Now>,
    /// Whether the state machine has just started dkron, and has not yet received `old::Input::Started`. The state
    /// machine of dkron-ha's first release expects that input as confirmation.
    start_unconfirmed: bool,
    /// The last log message with a `DKHA-` error code. It is kept here because the wrapper of dkron-ha's first release
    /// only logs such messages, and does not include them in its state.
    last_coded_message: Option<Name>,
    /// The file `peers.json` that the latest start has written.
    pub peers_json: Option<Vec<RaftServer>>,
}

/// Converts between a type of dkron-ha's first release and its current counterpart, in either direction, by serializing
/// `value` to JSON and parsing the result.
fn via_json<A: Serialize, B: DeserializeOwned>(value: &A) -> B {
    let json = serde_json::to_vec(value).expect("protocol types serialize to JSON");
    serde_json::from_slice(&json).expect("each release can parse the JSON of the other")
}

fn to_old_time(now: Now) -> old::Now {
    old::Now { at: old::Moment(now.at.0), in_second: now.subsec_millis }
}

fn to_old_reply<A, B>(reply: Reply<A>, convert: impl FnOnce(A) -> B) -> old::Told<B> {
    match reply {
        Reply::Answer(answer) => old::Told::Answer(convert(answer)),
        Reply::Unreadable => old::Told::Unreadable,
        Reply::Refused => old::Told::Nobody,
        Reply::NoResponse => old::Told::Silence,
    }
}

fn to_old_view(view: DkronView) -> old::DkronView {
    old::DkronView { leader: via_json(&view.leader), leads: view.is_leader, members: via_json(&view.members) }
}

/// Converts a peer's state to the format of dkron-ha's first release. If the peer runs that release itself, its
/// original state is read from the field `version`, where [`Released::state`] has stored it as JSON.
fn to_old_state(state: &WrapperState) -> old::State {
    serde_json::from_str(&state.version).unwrap_or_else(|_| via_json(state))
}

fn to_old_poll_result(result: AddressPoll) -> old::Look {
    let wrapper = to_old_reply(result.wrapper, |state| old::State { protocol: state.protocol, ..to_old_state(&state) });
    old::Look { ip: result.ip, by_name: result.from_dns, wrapper, dkron: to_old_reply(result.dkron, to_old_view) }
}

fn to_old_version(version: DkronVersion) -> old::Generation {
    if version == DkronVersion::V3 { old::Generation::Three } else { old::Generation::Four }
}

fn to_old_input(input: Input) -> old::Input {
    match input {
        // dkron-ha's first release gets a tick in place of the inputs that it does not have.
        Input::Tick
        | Input::PolledBy(_)
        | Input::Probed { .. }
        | Input::LogPositions(_)
        | Input::StateCorrupt(_)
        | Input::JobsCompared { .. }
        | Input::PeersJsonFound
        | Input::RestartChecked(_)
        | Input::Dkron(ProcessChange::Gone | ProcessChange::Held | ProcessChange::Replaced)
        | Input::SnapshotSaved
        | Input::VolumeUnusable(_)
        | Input::VolumeRecovered => old::Input::Tick,
        Input::Stop => old::Input::Stop,
        Input::PeerPolled { pod, started_at, results } => {
            let results = results.map(|results| results.into_iter().map(to_old_poll_result).collect());
            old::Input::Looked { pod, asked: old::Moment(started_at.0), looks: results }
        }
        Input::LocalPolled(view) => old::Input::Own(view.map(to_old_view)),
        Input::Desired(desired, written_at) => old::Input::Desired(via_json(&desired), old::Moment(written_at.0)),
        Input::DkronVersion(version) => old::Input::Generation(to_old_version(version)),
        Input::Dkron(ProcessChange::Exited(code)) => old::Input::Ended(code),
        Input::RaftListed(address, outcome) => {
            let convert =
                |RaftConfiguration { servers, leader }| old::Configuration { servers: via_json(&servers), leader };
            old::Input::Raft(address, outcome.map(convert))
        }
        Input::PeerRemoved(id, outcome) => old::Input::Removed(id, outcome),
        Input::TransferRequested(target, outcome) => old::Input::HandedOver(target, outcome),
        Input::Left(outcome) => old::Input::Left(outcome),
        Input::RunsListed(outcome) => old::Input::Busy(outcome.map(|runs| runs.len())),
    }
}

fn from_old_action(action: old::Action, peers_json: &mut Option<Vec<RaftServer>>) -> Action {
    match action {
        old::Action::Start(launch) => {
            let disk = match &launch.disk {
                old::Prepare::Keep => DiskPreparation::Keep,
                old::Prepare::MoveAside => DiskPreparation::MoveAside,
                old::Prepare::Recover(servers) => {
                    *peers_json = Some(via_json(servers));
                    DiskPreparation::Keep
                }
            };
            Action::Start(Launch { join: launch.join, bootstrap_expect: launch.expect, disk })
        }
        old::Action::Term => Action::Terminate,
        old::Action::Kill => Action::Kill,
        // The simulation ignores both.
        old::Action::EndPlugins => Action::LinkConfig,
        old::Action::ListRaft(address) => Action::ListRaft(address),
        old::Action::RemovePeer { at, id } => Action::RemovePeer { leader: at, id },
        old::Action::HandOver(target) => Action::TransferLeadership(target),
        old::Action::Leave => Action::Leave,
        old::Action::AskBusy => Action::ListRuns { led_until: Moment::default() },
        old::Action::Mark(marker) => Action::WriteMarker(via_json(&marker)),
        old::Action::Look => Action::PollNow,
        old::Action::Say(message) => {
            Action::Log(Reason::RequestFailed { operation: "released", error: message.to_string().into() })
        }
        old::Action::Exit(code) => Action::Exit(code),
    }
}

impl Released {
    pub fn new(local: LocalServer) -> Self {
        let size = u32::try_from(local.peers.len()).ok();
        let old_local = old::Me {
            namespace: local.namespace,
            cluster: local.cluster,
            pod: local.pod,
            node: local.node,
            ip: local.ip,
            peers: local.peers.into_iter().map(|PeerName { pod, host }| old::PeerName { pod, host }).collect(),
            size,
            users_size: size,
            storage: match local.storage {
                Storage::Persistent => old::Storage::Persistent,
                Storage::Ephemeral => old::Storage::Ephemeral,
            },
            generation: to_old_version(local.dkron_version),
            grace: local.grace_period,
            rpc_port: local.rpc_port,
            disk: via_json(&local.disk),
            marker: local.marker.map(|marker| via_json(&marker)),
            founding: local.new_cluster_id,
        };
        let machine = old::Procedure::new(old_local);
        Self { machine, now: Cell::default(), start_unconfirmed: false, last_coded_message: None, peers_json: None }
    }

    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        let now = to_old_time(now);
        self.now.set(now);
        let mut old_actions = Vec::new();
        if self.start_unconfirmed {
            old_actions.extend(self.machine.step(now, old::Input::Started));
        }
        old_actions.extend(self.machine.step(now, to_old_input(input)));
        let actions: Vec<_> =
            old_actions.into_iter().map(|action| from_old_action(action, &mut self.peers_json)).collect();
        self.start_unconfirmed = actions.iter().any(|action| matches!(action, Action::Start(_)));
        for action in &actions {
            if let Action::Log(reason) = action {
                let message = reason.to_string();
                if message.contains("DKHA-") {
                    self.last_coded_message = Some(message.into());
                }
            }
        }
        actions
    }

    pub fn next_tick(&self, now: Now) -> Moment {
        Moment(self.machine.next(to_old_time(now)).0)
    }

    pub fn poll_intervals(&self) -> PollIntervals {
        let intervals = self.machine.pace();
        PollIntervals { peers: intervals.peers, local: intervals.own }
    }

    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        let peers = self.machine.peers(self.now.get()).into_iter();
        peers.map(|(old::PeerName { pod, host }, ip)| (PeerName { pod, host }, ip)).collect()
    }

    /// Returns the state of this first-release wrapper in the current format. The old format has fields that the
    /// current one lacks, so the whole old state is also stored as JSON in the field `version`. Peers that run
    /// dkron-ha's first release read it from there.
    pub fn state(&self, now: Now) -> WrapperState {
        let state = self.machine.state(to_old_time(now));
        let original_json = serde_json::to_string(&state).expect("protocol types serialize to JSON").into();
        WrapperState { version: original_json, reason: self.last_coded_message.clone(), ..via_json(&state) }
    }

    pub fn health(&self) -> Health {
        let health = self.machine.health(self.now.get());
        Health { live: health.live, ready: health.ready }
    }
}
