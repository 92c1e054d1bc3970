//! A test harness that drives one state machine with scripted peers, a fake dkron and a fake clock.
//!
//! Servers are identified by their ordinals in the StatefulSet `a` of namespace `n`. Times are in milliseconds.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::common::protocol::desired::{DesiredPod, DesiredState};
use crate::common::protocol::state::{DiskOwner, DiskState, Leader, MemberStatus, RaftServer, SerfMember};
use crate::wrapper::model::{ProcessChange, RequestResult, Restartable};
use crate::wrapper::server::*;

/// The members of a cluster of three.
pub const ALL: [u32; 3] = [0, 1, 2];

const POLL_INTERVAL_MILLIS: u64 = 250;

pub fn ip(ordinal: u32) -> IpAddr {
    IpAddr::from([10, 0, 0, ordinal as u8])
}

pub fn rpc_address(ordinal: u32) -> SocketAddr {
    SocketAddr::new(ip(ordinal), 6868)
}

pub fn name(ordinal: u32) -> Name {
    format!("a-{ordinal}").into()
}

pub fn server(ordinal: u32) -> RaftServer {
    RaftServer { id: name(ordinal), address: rpc_address(ordinal).to_string().into(), voter: true }
}

pub fn servers(ordinals: &[u32]) -> Vec<RaftServer> {
    ordinals.iter().copied().map(server).collect()
}

pub fn leader(ordinal: u32) -> Leader {
    Leader { name: name(ordinal), rpc_addr: server(ordinal).address }
}

fn alive_members(ordinals: &[u32]) -> Vec<SerfMember> {
    ordinals.iter().map(|ordinal| SerfMember::new(name(*ordinal), ip(*ordinal), MemberStatus::Alive)).collect()
}

/// The marker file (`dkron-ha.json`, kept next to the Raft state) of a server whose cluster has these members.
pub fn marker(members: &[u32]) -> Marker {
    let owner = DiskOwner {
        namespace: "n".into(),
        cluster: "a".into(),
        set_uid: Some("set".into()),
        former: Vec::new(),
        cluster_id: Some("id".into()),
    };
    Marker { owner, members: servers(members), ..Marker::default() }
}

/// The state of a peer that is waiting to start dkron with an empty disk.
pub fn empty_peer(ordinal: u32) -> WrapperState {
    let mut machine = Harness::new(ordinal, 3, None).machine;
    machine.step(Now::default(), Input::Tick);
    machine.state(Now::default())
}

/// The state of a peer that is waiting to start dkron with Raft state that lists `members`.
pub fn peer_with_state(ordinal: u32, members: &[u32]) -> WrapperState {
    WrapperState {
        disk: DiskState::HasRaftState,
        formed: true,
        owner: Some(marker(members).owner),
        raft: Some(servers(members)),
        ..empty_peer(ordinal)
    }
}

/// The state of a peer whose dkron is serving, knows the leader `leader_ordinal`, and sees all `members` as alive in
/// Serf.
pub fn healthy_peer(ordinal: u32, leader_ordinal: u32, members: &[u32]) -> WrapperState {
    WrapperState {
        phase: Phase::Serving,
        up: true,
        leads: ordinal == leader_ordinal,
        leader: Some(leader(leader_ordinal)),
        voter_for: Some(1_000),
        log_applied: Some(true),
        members: alive_members(members),
        ..peer_with_state(ordinal, members)
    }
}

/// A run of the job `bill` that has been executing on an agent for a second.
pub fn remote_run() -> DispatchedRun {
    let age = Duration::from_secs(1);
    DispatchedRun {
        job: "bill".into(),
        node: "worker".into(),
        is_local: false,
        state: RunState::Running,
        age,
        since_dispatch: age,
        later_siblings: Vec::new(),
    }
}

/// Server 0, the leader of three, whose dkron reports these runs.
pub fn leader_with_runs(runs: RequestResult<Vec<DispatchedRun>>) -> Harness {
    Harness { runs, ..Harness::in_cluster(0, 0, &ALL) }
}

/// A member of a cluster of three whose leader is server 1, and whose StatefulSet has just been scaled to zero.
pub fn scaled_to_zero(ordinal: u32) -> Harness {
    let mut harness = Harness::in_cluster(ordinal, 1, &ALL);
    harness.set_desired(0, &ALL);
    harness
}

/// Deletes the pod, so that the wrapper gets SIGTERM, and lets `millis` pass.
pub fn after_sigterm(mut harness: Harness, millis: u64) -> Harness {
    let local = name(harness.ordinal);
    for pod in harness.desired.iter_mut().flat_map(|desired| &mut desired.pods) {
        pod.deleting |= pod.name == local;
    }
    after_sigterm_without_deletion(harness, millis)
}

/// Sends SIGTERM to the wrapper, asserts that it requests an immediate poll (`Action::PollNow`) and is no longer ready,
/// and lets `millis` pass.
pub fn after_sigterm_without_deletion(mut harness: Harness, millis: u64) -> Harness {
    harness.send(Input::Stop);
    assert_eq!(harness.take_actions(), [Action::PollNow]);
    assert!(!harness.is_ready());
    harness.advance(millis);
    harness
}

/// The server under test and its environment. Tests change the public fields to script what the server observes.
pub struct Harness {
    pub machine: StateMachine,
    pub now: Now,
    /// The states that the peers' wrappers report, by ordinal. A peer without an entry is unreachable.
    pub peers: BTreeMap<u32, WrapperState>,
    /// What the local dkron reports. `None` if it is not serving.
    pub local_dkron: Option<DkronView>,
    /// The Raft configuration that every server reports.
    pub raft: Vec<RaftServer>,
    /// The contents of `desired.json`, in which the sidecar passes the StatefulSet's state to the wrapper.
    pub desired: Option<DesiredState>,
    /// If set, gRPC requests for the Raft configuration succeed only at this IP. At any other IP they fail as they do
    /// between incompatible dkron versions.
    pub only_compatible_ip: Option<IpAddr>,
    /// Every message that the server has logged.
    pub logged: Vec<Reason>,
    /// The runs that the local dkron has dispatched.
    pub runs: RequestResult<Vec<DispatchedRun>>,
    pub local_jobs: RequestResult<JobTotals>,
    pub leader_jobs: RequestResult<JobTotals>,
    pub probes_time_out: bool,
    pub restartable: Restartable,
    /// Whether a job is running on this server.
    pub has_jobs: bool,
    /// The Raft term of every server.
    pub term: u64,
    /// The index of the last entry in the leader's log.
    pub last_index: u64,
    /// How many entries each server's Raft log is behind the leader's, by ordinal. A server that is not listed is up to
    /// date.
    pub lag: BTreeMap<u32, u64>,
    ordinal: u32,
    /// The actions that the state machine has returned since the last call of [`Self::take_actions`].
    actions: Vec<Action>,
}

impl Harness {
    /// A wrapper that has just started in a StatefulSet with `replicas` pods. `marker` is the `dkron-ha.json` that it
    /// finds next to its Raft state, or `None` for an empty disk.
    pub fn new(ordinal: u32, replicas: u32, marker: Option<Marker>) -> Self {
        let peer_name = |pod: Name| PeerName { host: format!("{pod}.a.n.svc.").into(), pod };
        let local = LocalServer {
            namespace: "n".into(),
            cluster: "a".into(),
            pod: name(ordinal),
            node: name(ordinal),
            ip: Some(ip(ordinal)),
            advertised: None,
            peers: (0..replicas).map(name).map(peer_name).collect(),
            storage: Storage::Persistent,
            dkron_version: DkronVersion::V4,
            grace_period: Duration::from_secs(300),
            rpc_port: 6868,
            http_port: 8080,
            wrapper_port: 8947,
            disk: if marker.is_some() { DiskState::HasRaftState } else { DiskState::Empty },
            marker,
            new_cluster_id: Some("new".into()),
            has_other_containers: false,
        };
        let mut harness = Self {
            machine: StateMachine::new(local),
            now: Now { at: Moment(1_000_000), subsec_millis: 700 },
            peers: BTreeMap::new(),
            local_dkron: None,
            raft: Vec::new(),
            desired: None,
            only_compatible_ip: None,
            logged: Vec::new(),
            runs: Ok(Vec::new()),
            local_jobs: Ok(JobTotals::default()),
            leader_jobs: Ok(JobTotals::default()),
            probes_time_out: false,
            restartable: Restartable::Yes,
            has_jobs: false,
            term: 1,
            last_index: 100,
            lag: BTreeMap::new(),
            ordinal,
            actions: Vec::new(),
        };
        harness.set_desired(replicas, &(0..replicas).collect::<Vec<_>>());
        harness
    }

    /// A wrapper that has just started with Raft state that lists `members`, in a StatefulSet with as many pods.
    pub fn restarted(ordinal: u32, members: &[u32]) -> Self {
        Self::new(ordinal, members.len() as u32, Some(marker(members)))
    }

    /// Makes these peers reachable.
    pub fn with_peers(mut self, peers: impl IntoIterator<Item = WrapperState>) -> Self {
        self.peers.extend(peers.into_iter().map(|peer| (cluster_view::ordinal(&peer.pod).expect("an ordinal"), peer)));
        self
    }

    /// A harness in which the server under test is a serving member of a healthy cluster of `members`.
    pub fn in_cluster(ordinal: u32, leader_ordinal: u32, members: &[u32]) -> Self {
        Self::restarted(ordinal, members).join(leader_ordinal, members)
    }

    /// Lets the server under test start dkron, and become a member of a healthy cluster of `members`.
    pub fn join(self, leader_ordinal: u32, members: &[u32]) -> Self {
        let ordinal = self.ordinal;
        let peers = members.iter().filter(|member| **member != ordinal);
        let mut harness = self.with_peers(peers.map(|peer| healthy_peer(*peer, leader_ordinal, members)));
        harness.raft = servers(members);
        harness.advance(500);
        harness.serve(Some(leader_ordinal), members);
        harness.advance(2_000);
        harness.take_actions();
        harness
    }

    /// Makes the fake local dkron answer polls from now on. It reports `leader_ordinal` as the leader, and the servers
    /// in `alive` as alive in Serf.
    pub fn serve(&mut self, leader_ordinal: Option<u32>, alive: &[u32]) {
        self.local_dkron = Some(DkronView {
            leader: leader_ordinal.map(leader),
            is_leader: leader_ordinal == Some(self.ordinal),
            members: alive_members(alive),
            ..DkronView::default()
        });
    }

    /// Sets the contents of `desired.json`, the sidecar's report on the StatefulSet: the replica count, and the
    /// ordinals of the pods that exist.
    pub fn set_desired(&mut self, replicas: u32, pods: &[u32]) {
        let pod = |ordinal: &u32| DesiredPod {
            name: name(*ordinal),
            uid: name(*ordinal),
            ip: Some(ip(*ordinal)),
            deleting: false,
            formed: false,
        };
        self.desired = Some(DesiredState {
            replicas,
            ordinals_start: 0,
            set_uid: "set".into(),
            set_deleting: false,
            ordered_ready: false,
            backup_off: false,
            grace_seconds: None,
            pods: pods.iter().map(pod).collect(),
        });
    }

    /// Sends one input to the state machine. The harness answers the resulting read-only requests at once; the test has
    /// to answer all other requests.
    pub fn send(&mut self, input: Input) {
        let actions = self.machine.step(self.now, input);
        for action in &actions {
            match action {
                Action::ListRaft(address) => self.send(Input::RaftListed(*address, self.list_raft(*address))),
                Action::ListRuns { .. } => self.send(Input::RunsListed(self.runs.clone())),
                Action::CompareJobs(_) => {
                    self.send(Input::JobsCompared { local: self.local_jobs.clone(), leader: self.leader_jobs.clone() });
                }
                Action::ReadLogPositions(servers) => {
                    self.send(Input::LogPositions(servers.iter().map(|server| self.log_position(*server)).collect()));
                }
                Action::Probe => self.send(Input::Probed { timed_out: self.probes_time_out, has_jobs: self.has_jobs }),
                Action::CheckRestart => self.send(Input::RestartChecked(self.restartable)),
                Action::Log(reason) => self.logged.push(reason.clone()),
                _ => {}
            }
        }
        self.actions.extend(actions);
    }

    /// Lets dkron exit with this code, so that it no longer answers polls.
    pub fn exit_dkron(&mut self, code: u8) {
        self.local_dkron = None;
        self.send(Input::Dkron(ProcessChange::Exited(code)));
    }

    fn list_raft(&self, address: SocketAddr) -> RequestResult<RaftConfiguration> {
        if self.only_compatible_ip.is_some_and(|compatible| compatible != address.ip()) {
            return Err("rpc error: code = Unimplemented desc = unknown service types.v1.Dkron".into());
        }
        Ok(RaftConfiguration { servers: self.raft.clone(), leader: None })
    }

    fn log_position(&self, server: SocketAddr) -> LogPosition {
        let lag = self.lag.iter().find(|(ordinal, _)| ip(**ordinal) == server.ip()).map_or(0, |(_, lag)| *lag);
        LogPosition { server, term: self.term, index: self.last_index - lag }
    }

    /// Advances the fake clock by `millis`. Every 250 ms, the state machine receives the StatefulSet's state
    /// (`desired.json`), the results of polling the peers and the local dkron, and an `Input::Tick`.
    pub fn advance(&mut self, millis: u64) {
        let end = self.now.at.0 + millis;
        while self.now.at.0 < end {
            self.now.at.0 += POLL_INTERVAL_MILLIS;
            if let Some(desired) = self.desired.clone() {
                self.send(Input::Desired(desired, self.now.at));
            }
            for (peer, pod_ip) in self.machine.peers() {
                let state = cluster_view::ordinal(&peer.pod).and_then(|ordinal| self.peers.get(&ordinal)).cloned();
                let poll = |state| AddressPoll { ip: pod_ip.unwrap_or(ip(99)), wrapper: Some(state), dkron: None };
                let polls = state.map(|state| vec![poll(state)]).ok_or("no address".into());
                self.send(Input::PeerPolled { pod: peer.pod, started_at: self.now.at, results: polls });
            }
            self.send(Input::LocalPolled(self.local_dkron.clone()));
            self.send(Input::Tick);
        }
    }

    /// Empties the list of actions that the state machine has requested, and returns them without the log messages and
    /// read-only requests.
    pub fn take_actions(&mut self) -> Vec<Action> {
        let is_read_only = |action: &Action| {
            matches!(
                action,
                Action::Log(_)
                    | Action::ListRaft(_)
                    | Action::ReadLogPositions(_)
                    | Action::ListRuns { .. }
                    | Action::CompareJobs(_)
                    | Action::Probe
                    | Action::ProbeAgent(_)
                    | Action::CheckRestart
                    | Action::LinkConfig
            )
        };
        std::mem::take(&mut self.actions).into_iter().filter(|action| !is_read_only(action)).collect()
    }

    /// Empties the list of actions that the state machine has requested, and returns the last `Marker` that those
    /// actions write to the file `dkron-ha.json`.
    pub fn take_marker(&mut self) -> Option<Marker> {
        let written = |action| if let Action::WriteMarker(marker) = action { Some(marker) } else { None };
        self.take_actions().into_iter().rev().find_map(written)
    }

    /// Empties the list of actions that the state machine has requested, and returns the launch options of the first
    /// action that starts dkron.
    pub fn take_launch(&mut self) -> Option<Launch> {
        let launch = |action| if let Action::Start(launch) = action { Some(launch) } else { None };
        self.take_actions().into_iter().find_map(launch)
    }

    /// Lets `millis` pass, and then calls [`Self::take_actions`].
    pub fn actions_after(&mut self, millis: u64) -> Vec<Action> {
        self.advance(millis);
        self.take_actions()
    }

    /// Lets `millis` pass, and then calls [`Self::take_launch`].
    pub fn launch_after(&mut self, millis: u64) -> Option<Launch> {
        self.advance(millis);
        self.take_launch()
    }

    /// The `Reason` with which the server currently explains its state.
    pub fn reason(&self) -> &Reason {
        &self.machine.current_reason.reason
    }

    pub fn is_ready(&self) -> bool {
        self.machine.health().ready.is_ok()
    }
}
