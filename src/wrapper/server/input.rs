//! The inputs of the state machine: its fixed settings, poll results, and the responses to its actions.
//!
//! Poll results are unverified. Pod IPs are reused, so `cluster_view` checks that a response really came from the
//! expected peer before anything relies on it.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::common::moment::Moment;
use crate::common::protocol::desired::DesiredState;
use crate::common::protocol::diagnosis::VolumeFault;
use crate::common::protocol::state::{
    DiskOwner, DiskState, Leader, MemberStatus, Name, RaftServer, SerfMember, WrapperState,
};
use crate::wrapper::model::{ProcessChange, RequestResult, Restartable};

/// This server's identity and settings, and what the wrapper found on its disk at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalServer {
    pub namespace: Name,
    /// The name of the dkron cluster.
    pub cluster: Name,
    pub pod: Name,
    /// dkron's node name, which is both its Serf name and its Raft ID.
    pub node: Name,
    /// The pod IP on which dkron gossips.
    pub ip: Option<IpAddr>,
    /// The RPC address that dkron advertises, which may be a Service's. `None` stands for `ip` and `rpc_port`. This is a
    /// prediction until dkron's own Serf entry shows the IP.
    pub advertised: Option<SocketAddr>,
    /// The servers that the StatefulSet was created with, including this one, in the order of their ordinals.
    pub peers: Vec<PeerName>,
    pub storage: Storage,
    /// The major version of dkron. If it is not known at startup, `Input::DkronVersion` corrects it later.
    pub dkron_version: DkronVersion,
    /// The pod's termination grace period. It applies unless the sidecar reports another value in `desired.json`.
    pub grace_period: Duration,
    /// Whether other containers get SIGTERM together with dkron's. Jobs may need them, so a stopping server takes no new run.
    pub has_other_containers: bool,
    /// The port of dkron's gRPC API and of Raft.
    pub rpc_port: u16,
    /// The port of dkron's HTTP API, on this server and on peers that have no wrapper.
    pub http_port: u16,
    /// The port of the wrappers' HTTP servers.
    pub wrapper_port: u16,
    /// Whether dkron's data directory contained Raft state when the wrapper started.
    pub disk: DiskState,
    /// The marker file, `dkron-ha.json`, as it was at startup.
    pub marker: Option<Marker>,
    /// A unique ID with the wrapper's start time. If this wrapper bootstraps a cluster, the cluster ID is derived from it.
    pub new_cluster_id: Option<Name>,
}

/// The pod name and host name of a server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct PeerName {
    pub pod: Name,
    /// A fully qualified DNS name, or an IP address.
    pub host: Name,
}

/// Whether the data directory outlives the pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Storage {
    Persistent,
    Ephemeral,
}

/// The major version of dkron, which determines how Raft copes with a changed pod IP.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum DkronVersion {
    /// Version 3 or older. Raft keeps dialing the addresses in its configuration.
    V3,
    /// Version 4 or newer, or an unknown version. Raft looks up each server's current address by its node name.
    V4,
}

/// The contents of the marker file, `dkron-ha.json`, in which the wrapper describes the Raft state in dkron's data
/// directory. The file is fsynced whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Marker {
    /// The StatefulSet and cluster that the Raft state belongs to.
    #[serde(flatten)]
    pub owner: DiskOwner,
    /// The last known Raft configuration. Empty while this server is not known to be a member.
    pub members: Vec<RaftServer>,
    /// The pods that had Raft state when this server started dkron with an empty disk. Cleared once `members` is set.
    ///
    /// If those pods are scaled away before this server becomes a member, the cluster's data exists only on their
    /// volumes. This list then prevents the bootstrap of a second cluster.
    #[serde(rename = "elsewhere", default, skip_serializing_if = "Vec::is_empty")]
    pub peers_with_state: Vec<Name>,
    /// A stored key that has no effect.
    #[serde(default)]
    pub complete: bool,
    /// dkron has merged a snapshot from the leader into older state, so the Raft state must be discarded.
    #[serde(rename = "merged", default, skip_serializing_if = "std::ops::Not::not")]
    pub has_merged_snapshot: bool,
}

/// The result of polling a peer at one IP address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressPoll {
    pub ip: IpAddr,
    /// The wrapper's reply to `/v1/state`. `None` if there was no valid one.
    pub wrapper: Option<WrapperState>,
    /// The reply of the peer's dkron API, which is queried only if no wrapper answered with this wrapper's protocol
    /// version.
    pub dkron: Option<DkronView>,
}

/// What the HTTP API of a dkron server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DkronView {
    /// The leader according to `/v1/leader`, without the false answers that dkron can give while servers start.
    pub leader: Option<Leader>,
    /// This dkron reports that it is the leader.
    pub is_leader: bool,
    /// The servers in its Serf member list. Agents are left out.
    pub members: Vec<SerfMember>,
    /// `/health` answers 503.
    pub unhealthy: bool,
    /// The servers and agents that are alive in its Serf member list. A peer's wrapper does not pass these on.
    pub live_nodes: Vec<LiveNode>,
    /// The agents that have failed in that list. They are not passed on either.
    pub failed_agents: Vec<Name>,
}

/// A server or an agent that can be sent runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveNode {
    pub name: Name,
    pub rpc_address: SocketAddr,
    pub is_server: bool,
    /// Whether its dkron is [older than 4.2](crate::common::dkron_release::Release::confirms_forwarded_results).
    pub is_before_4_2: bool,
}

impl DkronView {
    /// The IP that this dkron advertises, given its own node name.
    pub fn own_ip(&self, node: &Name) -> Option<IpAddr> {
        self.members.iter().find(|member| member.name == *node).map(|member| member.ip)
    }

    /// Names this dkron as the leader if it leads. dkron looks for the member that advertises the address on which the
    /// leader listens, so a leader that advertises another one does not find itself.
    pub fn name_itself(&mut self, node: &Name, advertised: SocketAddr) {
        let is_alive = self.members.iter().any(|member| member.name == *node && member.status == MemberStatus::Alive);
        if self.is_leader && is_alive {
            self.leader.get_or_insert_with(|| Leader { name: node.clone(), rpc_addr: advertised.to_string().into() });
        }
    }
}

/// A Raft configuration, as `dkron raft list-peers` prints it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftConfiguration {
    pub servers: Vec<RaftServer>,
    /// The ID of the leader that the queried server's Raft follows, regardless of what Serf knows about it.
    /// `list-peers` only shows a server as the leader if it is still at the address in the Raft configuration.
    pub leader: Option<Name>,
}

/// A job run that this server has dispatched, and that dkron has not finished with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DispatchedRun {
    pub job: Name,
    /// The node on which the run executes.
    pub node: Name,
    /// Whether the run executes on this server.
    pub is_local: bool,
    pub state: RunState,
    /// The time since the run started or, if it has ended, since it ended.
    pub age: Duration,
    /// The time since this server dispatched the run's first attempt.
    pub since_dispatch: Duration,
    /// The other children of the job's parent that dkron starts after this run. They run one after another, and only
    /// this dkron process knows that they are due.
    pub later_siblings: Vec<Name>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RunState {
    Running,
    /// The run has failed, and the leader sleeps before it starts the next attempt.
    AwaitingRetry,
    /// The leader is recording the result, or is busy with the notifications, the retry or the children that follow it.
    Ended,
}

/// A summary of the jobs of one server. It is the same on servers that have applied the same Raft log entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobTotals {
    pub jobs: u64,
    /// The sum of the jobs' success and error counters.
    pub results: u64,
}

/// How far the Raft log of one server reaches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPosition {
    /// The server's Raft address.
    pub server: SocketAddr,
    /// The server's current term.
    pub term: u64,
    /// The index of the server's last log entry, committed or not.
    pub index: u64,
}

/// An event for the state machine to process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed.
    Tick,
    /// The wrapper received SIGTERM or SIGINT.
    Stop,
    /// A poll of a peer has finished.
    PeerPolled {
        pod: Name,
        /// When the poll began.
        started_at: Moment,
        /// One result for each address that was tried, or `Err` if no address was found.
        results: RequestResult<Vec<AddressPoll>>,
    },
    /// The wrapper of this pod, which is in the same namespace, has polled this server.
    PolledBy(Name),
    /// A poll of the local dkron has finished. `None` if its HTTP API did not answer.
    LocalPolled(Option<DkronView>),
    /// The sidecar's report of the StatefulSet's state (`desired.json`), and when it was written. A file from before
    /// the node's last boot is never passed to the state machine.
    Desired(DesiredState, Moment),
    /// The result of `dkron version`.
    DkronVersion(DkronVersion),
    Dkron(ProcessChange),
    /// The response to `Action::CheckRestart`.
    RestartChecked(Restartable),
    /// dkron could not read its Raft state, and reported this error. Its exit is reported next.
    StateCorrupt(Name),
    /// dkron is being started with an operator's `peers.json`, and will turn its log into a snapshot.
    PeersJsonFound,
    /// A new Raft snapshot has appeared in dkron's data directory.
    SnapshotSaved,
    /// The volume of dkron's data directory cannot be written to.
    VolumeUnusable(VolumeFault),
    /// That volume can be written to again.
    VolumeRecovered,
    /// The response to `Action::ListRaft`, with the address that was queried.
    RaftListed(SocketAddr, RequestResult<RaftConfiguration>),
    /// The response to `Action::RemovePeer`, with the Raft ID of the server that was to be removed.
    PeerRemoved(Name, RequestResult<()>),
    /// The response to `Action::ReadLogPositions`, without the servers that did not respond.
    LogPositions(Vec<LogPosition>),
    /// The response to `Action::TransferLeadership`. `Ok` means that the target accepted the request, not that it won.
    TransferRequested(SocketAddr, RequestResult<()>),
    /// The response to `Action::Leave`.
    Left(RequestResult<()>),
    /// The response to `Action::ListRuns`.
    RunsListed(RequestResult<Vec<DispatchedRun>>),
    /// The response to `Action::ProbeAgent`.
    AgentProbed {
        address: SocketAddr,
        is_listening: bool,
    },
    /// The response to `Action::CompareJobs`.
    JobsCompared {
        local: RequestResult<JobTotals>,
        leader: RequestResult<JobTotals>,
    },
    /// The response to `Action::Probe`.
    Probed {
        /// The port is open, but dkron did not respond.
        timed_out: bool,
        /// A shell job is running on this server.
        has_jobs: bool,
    },
}
