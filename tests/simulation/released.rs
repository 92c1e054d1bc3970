//! Adapts the state machine of dkron-ha's previous release to the current inputs and actions.
//!
//! Wrapper states, marker files and `desired.json` are converted through JSON, as they are between real wrappers. Only
//! `tests/simulation/run` compiles this module. The names under `old::` are those of the previous release.

use std::net::IpAddr;

use dkron_ha::common::moment::{Moment, Now};
use dkron_ha::common::protocol::state::{RaftServer, WrapperState};
use dkron_ha::wrapper::model::{Health, ProcessChange, Restartable};
use dkron_ha::wrapper::server::{
    Action, AddressPoll, DiskPreparation, DispatchedRun, DkronVersion, DkronView, Input, JobTotals, Launch,
    LocalServer, LogPosition, PeerName, PollIntervals, RaftConfiguration, Reason, RunState, Storage,
};
use released::common::moment as old_time;
use released::wrapper::{model as old_model, server as old};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The state machine of the previous release, behind the same interface as the current one.
#[derive(Debug)]
pub struct Released(old::StateMachine);

/// Converts between a type of the previous release and its current counterpart, in either direction.
fn via_json<A: Serialize, B: DeserializeOwned>(value: &A) -> B {
    let json = serde_json::to_vec(value).expect("protocol types serialize to JSON");
    serde_json::from_slice(&json).expect("each release can parse the JSON of the other")
}

fn to_old_time(now: Now) -> old_time::Now {
    old_time::Now { at: old_time::Moment(now.at.0), subsec_millis: now.subsec_millis }
}

fn to_old_view(DkronView { leader, is_leader, members, unhealthy, .. }: DkronView) -> old::DkronView {
    old::DkronView { leader: via_json(&leader), is_leader, members: via_json(&members), unhealthy }
}

fn to_old_poll(AddressPoll { ip, wrapper, dkron }: AddressPoll) -> old::AddressPoll {
    old::AddressPoll { ip, wrapper: via_json(&wrapper), dkron: dkron.map(to_old_view) }
}

fn to_old_version(version: DkronVersion) -> old::DkronVersion {
    if version == DkronVersion::V3 { old::DkronVersion::V3 } else { old::DkronVersion::V4 }
}

fn to_old_run(
    DispatchedRun { job, is_local, state, age, since_dispatch, later_siblings, .. }: DispatchedRun,
) -> old::DispatchedRun {
    let state = match state {
        RunState::Running => old::RunState::Running,
        RunState::AwaitingRetry => old::RunState::AwaitingRetry,
        RunState::Ended => old::RunState::Ended,
    };
    old::DispatchedRun { job, is_local, state, age, since_dispatch, later_siblings }
}

fn to_old_input(input: Input) -> old::Input {
    match input {
        Input::Tick => old::Input::Tick,
        Input::RestartChecked(restartable) => old::Input::RestartChecked(match restartable {
            Restartable::Yes => old_model::Restartable::Yes,
            Restartable::IfKilled => old_model::Restartable::IfKilled,
            Restartable::No => old_model::Restartable::No,
        }),
        Input::Stop => old::Input::Stop,
        Input::PeerPolled { pod, started_at, results } => {
            let results = results.map(|results| results.into_iter().map(to_old_poll).collect());
            old::Input::PeerPolled { pod, started_at: old_time::Moment(started_at.0), results }
        }
        Input::PolledBy(pod) => old::Input::PolledBy(pod),
        Input::LocalPolled(view) => old::Input::LocalPolled(view.map(to_old_view)),
        Input::Desired(desired, written_at) => old::Input::Desired(via_json(&desired), old_time::Moment(written_at.0)),
        Input::DkronVersion(version) => old::Input::DkronVersion(to_old_version(version)),
        Input::Dkron(change) => old::Input::Dkron(match change {
            ProcessChange::Exited(code) => old_model::ProcessChange::Exited(code),
            ProcessChange::Gone => old_model::ProcessChange::Gone,
            ProcessChange::Held => old_model::ProcessChange::Held,
            ProcessChange::Replaced => old_model::ProcessChange::Replaced,
        }),
        Input::StateCorrupt(error) => old::Input::StateCorrupt(error),
        Input::PeersJsonFound => old::Input::PeersJsonFound,
        Input::SnapshotSaved => old::Input::SnapshotSaved,
        Input::VolumeUnusable(fault) => old::Input::VolumeUnusable(via_json(&fault)),
        Input::VolumeRecovered => old::Input::VolumeRecovered,
        Input::RaftListed(address, outcome) => {
            let convert =
                |RaftConfiguration { servers, leader }| old::RaftConfiguration { servers: via_json(&servers), leader };
            old::Input::RaftListed(address, outcome.map(convert))
        }
        Input::PeerRemoved(id, outcome) => old::Input::PeerRemoved(id, outcome),
        Input::LogPositions(logs) => {
            let convert = |LogPosition { server, term, index }| old::LogPosition { server, term, index };
            old::Input::LogPositions(logs.into_iter().map(convert).collect())
        }
        Input::TransferRequested(target, outcome) => old::Input::TransferRequested(target, outcome),
        Input::Left(outcome) => old::Input::Left(outcome),
        Input::RunsListed(outcome) => {
            old::Input::RunsListed(outcome.map(|runs| runs.into_iter().map(to_old_run).collect()))
        }
        Input::AgentProbed { .. } => unreachable!("the previous release probes no agent"),
        Input::JobsCompared { local, leader } => {
            let convert = |JobTotals { jobs, results }| old::JobTotals { jobs, results };
            old::Input::JobsCompared { local: local.map(convert), leader: leader.map(convert) }
        }
        Input::Probed { timed_out, has_jobs } => old::Input::Probed { timed_out, has_jobs },
    }
}

fn from_old_action(action: old::Action) -> Action {
    match action {
        old::Action::Start(old::Launch { join, bootstrap_expect, disk }) => {
            let disk = match disk {
                old::DiskPreparation::Keep => DiskPreparation::Keep,
                old::DiskPreparation::MoveAside => DiskPreparation::MoveAside,
                old::DiskPreparation::Quarantine => DiskPreparation::Quarantine,
            };
            Action::Start(Launch { join, bootstrap_expect, disk })
        }
        old::Action::Terminate => Action::Terminate,
        old::Action::Kill => Action::Kill,
        old::Action::ReleaseName { node, previous_ip, peers } => Action::ReleaseName { node, previous_ip, peers },
        old::Action::Introduce(peer) => Action::Introduce(peer),
        old::Action::RefuseRuns(leader) => Action::RefuseRuns(leader),
        old::Action::CheckRestart => Action::CheckRestart,
        old::Action::LinkConfig => Action::LinkConfig,
        old::Action::ListRaft(address) => Action::ListRaft(address),
        old::Action::RemovePeer { leader, id } => Action::RemovePeer { leader, id },
        old::Action::ReadLogPositions(servers) => Action::ReadLogPositions(servers),
        old::Action::TransferLeadership(target) => Action::TransferLeadership(target),
        old::Action::Leave => Action::Leave,
        old::Action::ListRuns { led_until } => Action::ListRuns { led_until: Moment(led_until.0) },
        old::Action::CompareJobs(leader) => Action::CompareJobs(leader),
        old::Action::Probe => Action::Probe,
        old::Action::WriteMarker(marker) => Action::WriteMarker(via_json(&marker)),
        old::Action::PollNow => Action::PollNow,
        old::Action::Log(reason) => {
            Action::Log(Reason::RequestFailed { operation: "released", error: reason.to_string().into() })
        }
        old::Action::Exit(code) => Action::Exit(code),
    }
}

impl Released {
    pub fn new(local: LocalServer) -> Self {
        Self(old::StateMachine::new(old::LocalServer {
            namespace: local.namespace,
            cluster: local.cluster,
            pod: local.pod,
            node: local.node,
            ip: local.ip,
            advertised: local.advertised,
            peers: local.peers.into_iter().map(|PeerName { pod, host }| old::PeerName { pod, host }).collect(),
            storage: match local.storage {
                Storage::Persistent => old::Storage::Persistent,
                Storage::Ephemeral => old::Storage::Ephemeral,
            },
            dkron_version: to_old_version(local.dkron_version),
            grace_period: local.grace_period,
            has_other_containers: local.has_other_containers,
            rpc_port: local.rpc_port,
            http_port: local.http_port,
            wrapper_port: local.wrapper_port,
            disk: via_json(&local.disk),
            marker: via_json(&local.marker),
            new_cluster_id: local.new_cluster_id,
        }))
    }

    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        self.0.step(to_old_time(now), to_old_input(input)).into_iter().map(from_old_action).collect()
    }

    pub fn must_check_addresses(&self) -> bool {
        self.0.must_check_addresses()
    }

    pub fn with_trusted_addresses(&self, members: &[RaftServer]) -> Vec<RaftServer> {
        via_json(&self.0.with_trusted_addresses(&via_json::<_, Vec<_>>(&members)))
    }

    pub fn next_tick(&self, now: Now) -> Moment {
        Moment(self.0.next_tick(to_old_time(now)).0)
    }

    pub fn poll_intervals(&self) -> PollIntervals {
        let old::PollIntervals { peers, local } = self.0.poll_intervals();
        PollIntervals { peers, local }
    }

    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        self.0.peers().into_iter().map(|(old::PeerName { pod, host }, ip)| (PeerName { pod, host }, ip)).collect()
    }

    pub fn state(&self, now: Now) -> WrapperState {
        via_json(&self.0.state(to_old_time(now)))
    }

    pub fn health(&self) -> Health {
        let old_model::Health { live, ready } = self.0.health();
        Health { live, ready }
    }
}
