//! The outputs of the state machine. The caller carries them out, and reports their results as inputs.

use std::net::{IpAddr, SocketAddr};

use super::input::Marker;
use super::reason::Reason;
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;

/// One thing for the caller to do. Actions must be carried out in the order in which they are returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Start dkron. Its exit is reported as `Input::Dkron`.
    Start(Launch),
    /// Tell the Serf of these peers that this server, `node`, is no longer at its previous IP. Finish before the next action.
    ReleaseName { node: Name, previous_ip: IpAddr, peers: Vec<IpAddr> },
    /// Make the running dkron a member of this peer's Serf cluster, as `--join` would have at its start.
    Introduce(IpAddr),
    /// Make the leader at this address list this server as leaving, so that it sends no more runs here.
    RefuseRuns(IpAddr),
    /// Send SIGTERM to dkron.
    Terminate,
    /// Send SIGKILL to dkron.
    Kill,
    /// Find out whether something would start dkron again. The result arrives as `Input::RestartChecked`.
    CheckRestart,
    /// Replace the copy of the configuration file, which dkron has read by now, with a link to the original.
    LinkConfig,
    /// Run `dkron raft list-peers` against this address. The result arrives as `Input::RaftListed`.
    ListRaft(SocketAddr),
    /// Run `dkron raft remove-peer`. The result arrives as `Input::PeerRemoved`.
    RemovePeer {
        /// The leader's gRPC address.
        leader: SocketAddr,
        /// The Raft ID of the server to remove.
        id: Name,
    },
    /// Read the Raft term and last log index of these servers, in this order. The result arrives as
    /// `Input::LogPositions`.
    ReadLogPositions(Vec<SocketAddr>),
    /// Send Raft's `TimeoutNow` to the server at this address, which makes it start an election. The result arrives as
    /// `Input::TransferRequested`.
    TransferLeadership(SocketAddr),
    /// Call `POST /v1/leave` on the local dkron. The result arrives as `Input::Left`.
    Leave,
    /// List the job runs that the local dkron has dispatched. The result arrives as `Input::RunsListed`.
    ListRuns {
        /// The last moment at which this server was the leader. If dkron can only list the runs of all servers, those
        /// that were dispatched up to then count as this server's.
        led_until: Moment,
    },
    /// Check whether the agent at this gRPC address accepts connections. The result arrives as `Input::AgentProbed`.
    ProbeAgent(SocketAddr),
    /// Sum up the jobs of the local dkron, and then those of the leader at this HTTP address. The result arrives as
    /// `Input::JobsCompared`.
    CompareJobs(SocketAddr),
    /// Check whether dkron's HTTP port responds at all, bypassing the sidecar's API proxy. The result arrives as
    /// `Input::Probed`.
    Probe,
    /// Write the marker file, `dkron-ha.json`, to dkron's data directory.
    WriteMarker(Marker),
    /// Poll all peers and the local dkron immediately.
    PollNow,
    /// Log this message. Some messages are also published as Kubernetes Events.
    Log(Reason),
    /// Exit the wrapper with this code.
    Exit(u8),
}

/// The parameters of one start of dkron.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The values of `--join`: the IP addresses of the peers whose dkron API answers. Empty if there are none.
    pub join: Vec<Name>,
    /// The value of `--bootstrap-expect`. With `None` the flag is removed, even if the user has set it.
    pub bootstrap_expect: Option<u32>,
    pub disk: DiskPreparation,
}

/// What to do to the Raft directory before dkron starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DiskPreparation {
    /// Leave the directory as it is.
    Keep,
    /// Rename the directory, so that this server joins with an empty log.
    MoveAside,
    /// Like `MoveAside`, but to a name that is never cleaned up, so that the damaged files can be examined.
    Quarantine,
}
