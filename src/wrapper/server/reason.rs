//! The messages that explain what a server is doing or waiting for.
//!
//! The same text appears in the log, the readiness probe, `/v1/state` and Events. `wrapper::notices` chooses the
//! messages that become Events. Only the texts leave the process, never the names of the variants.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use super::cluster_view::Peer;
use super::input::LocalServer;
use super::times;
use crate::common::diagnostics;
use crate::common::protocol::desired::ScaleUp;
use crate::common::protocol::diagnosis::VolumeFault;
use crate::common::protocol::state::{DiskState, Name};
use crate::common::text::list_names;
use crate::wrapper::model::{Fault, write_with_code};

/// What a server is doing or waiting for. `Display` gives the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The wrapper has just started, and is polling its peers.
    DiscoveringPeers,
    /// A wait for this has become unusually long.
    StillWaiting(&'static str),
    /// The local disk is empty, and this server cannot bootstrap a cluster because of the peers that these texts
    /// describe.
    WaitingForServers(Vec<Name>),
    /// The local disk has Raft state and there is no leader. dkron is not started yet, because this server waits for
    /// the Raft members that these texts describe.
    WaitingForMembers(Vec<Name>),
    /// This server waits for the named pod, which has to start its dkron first.
    WaitingForFirstServer(Name),
    /// Serf still reserves this server's node name for this IP, which is not the pod's current one, so dkron is not
    /// started yet.
    NameConflict(IpAddr),
    /// Serf or Raft still lists this other server at this pod's IP, so dkron is not started yet.
    AddressConflict(Name),
    /// DKHA-301: the local Raft state belongs to another cluster. The text describes the mismatch.
    ForeignRaftState(Name),
    /// DKHA-302: a cluster exists, but this server has had no leader for a minute. The texts describe the servers that
    /// an operator should check.
    NoLeader(Vec<Name>),
    /// DKHA-302: there is no leader, because a scale-down has left too few voters for a quorum.
    ScaledBelowQuorum(ScaleUp),
    /// dkron is being started.
    Starting(StartMode),
    /// The untrusted addresses in the stored Raft configuration have been replaced.
    AddressesReplaced,
    /// dkron's API answered for the first time, this long after the start.
    ApiUp(Duration),
    /// The normal state: this server is a voter under this leader, which may be the server itself.
    ActiveVoter(Name),
    /// This server is a voter, but its jobs do not match the leader's yet.
    ApplyingLog,
    /// DKHA-311: the jobs still do not match, and the server no longer waits for that.
    LogReplayTimedOut,
    /// dkron knows this leader, but the leader's Raft configuration does not list this server.
    NotInRaft(Name),
    /// Peers report this leader, but the local dkron knows none.
    NotFollowingLeader(Name),
    /// DKHA-314: the same, after a restart or a minute.
    StillNotFollowing(Name),
    /// Neither the local dkron nor any peer knows a leader.
    WaitingForElection,
    /// dkron exited unexpectedly with `code`, and is restarted after `backoff`.
    Crashed {
        code: u8,
        backoff: Duration,
    },
    /// dkron has exited unexpectedly, and the container's command starts it again.
    CrashedUnderCommand,
    /// The command has restarted dkron without the shim, so the wrapper could not prepare that start.
    ReplacedUnprepared,
    Fault(Fault),
    /// dkron has crashed too often, most recently with this code, and the wrapper exits.
    CrashLooping(u8),
    /// dkron has exited with this code before it had finished starting, and the wrapper exits.
    StartFailed(u8),
    /// DKHA-316: dkron is not started, because it may not write the files that this text describes.
    FilesUnwritable(Name),
    /// DKHA-317: another server has this stored address, and `error` has kept the wrapper from replacing it.
    AddressTaken {
        ip: IpAddr,
        error: Name,
    },
    /// DKHA-317: this error has kept the wrapper from replacing addresses that no other server is known to have.
    AddressesKept(Name),
    /// DKHA-305: dkron exited with this error about its Raft state.
    StateCorrupt(Name),
    /// DKHA-306: dkron has merged a snapshot from the leader into its older state.
    SnapshotMerged,
    /// The Raft state is moved aside because of this fault.
    StateReset(StateFault),
    /// DKHA-307: dkron cannot write to its data directory.
    VolumeUnusable(VolumeFault),
    /// The wrapper has begun to restart dkron to fix this fault.
    Restarting(RestartCause),
    /// The leader has removed this server from Raft, because a restart alone has not made it follow.
    RemovedToRejoin,
    /// This server is the leader, and is removing the named server from the Raft configuration because a scale-down has
    /// deleted its pod.
    RemovingSurplus(Name),
    /// The wrapper has received SIGTERM.
    Stopping,
    /// DKHA-304: the shutdown is delayed to preserve quorum.
    WaitingForQuorum {
        remaining: usize,
        required: usize,
    },
    /// The server can wait no longer, so dkron is stopped without leaving the cluster.
    StopForced,
    /// No server will keep running, so dkron is stopped without removing this server from the Raft configuration.
    NoServerRemains,
    /// dkron's API does not answer, so dkron is stopped without leaving the cluster.
    CannotLeave,
    /// This server stays the leader, because every follower that could take over is still applying its log.
    WaitingForSuccessor,
    /// The server at this address has been asked to take over leadership.
    TransferringLeadership(SocketAddr),
    /// No follower took over leadership, so this server leaves the cluster while it is still the leader.
    TransferFailed,
    /// This server waits for this many of the job runs that it dispatched.
    WaitingForRuns(usize),
    /// This agent has left the cluster and is finishing its runs. It knows no other server that remains.
    WaitingForAgent(Name),
    /// DKHA-607: this server can wait no longer, and these child jobs or retries will not be started.
    RunsAbandoned(Vec<Name>),
    /// No server will keep running, and the shutdown waits for the leader's job runs to end.
    FinishingRuns,
    /// dkron has been asked to leave the cluster.
    Leaving,
    /// The leader re-added this server to Raft while it was leaving, so the shutdown is repeated.
    ReaddedWhileLeaving,
    /// dkron's API has answered before, but does not now.
    ApiUnreachable,
    /// dkron has failed its liveness probes.
    Hung,
    /// dkron is still running at the end of the grace period.
    Killing,
    /// A request to dkron failed.
    RequestFailed {
        operation: &'static str,
        error: Name,
    },
}

/// The purpose for which dkron is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StartMode {
    /// Join the named server, which is the leader or is bootstrapping the cluster.
    Join(Name),
    /// Create a new cluster, with this server as its only voter.
    Bootstrap,
    /// Take part in an election with the local Raft state.
    Elect,
    /// DKHA-303: vote with an empty log, because the servers with Raft state are too few for a quorum.
    Vote,
}

/// The fault that the wrapper tries to fix by restarting dkron.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RestartCause {
    /// There is no leader, and the local Raft configuration is empty.
    EmptyRaft,
    /// There is no leader, and dkron dials a member at an address that it no longer has.
    OutdatedAddress,
    /// The peers do not see this server as alive in Serf.
    UnseenByPeers,
    /// The peers see this server, but have a leader that it does not follow.
    NotFollowing,
    /// `/health` fails, which since dkron 4.1 means that a plugin has exited.
    Unhealthy,
    /// dkron has merged a snapshot, so its Raft state must be discarded.
    MergedSnapshot,
}

impl RestartCause {
    /// The fault alone, without the remedy that `Display` adds.
    pub fn fault(self) -> &'static str {
        match self {
            Self::EmptyRaft => "there is no leader and the local Raft configuration is empty",
            Self::OutdatedAddress => {
                "there is no leader, and a member no longer has the address at which dkron dials it"
            }
            Self::UnseenByPeers => "the other servers do not see this server as alive",
            Self::NotFollowing => "the other servers have a leader that this server does not follow",
            Self::Unhealthy => "dkron's health check fails because a plugin has exited",
            Self::MergedSnapshot => "this server may have kept jobs that were deleted while it was away",
        }
    }

    /// Whether the fault is that this server is cut off from a working cluster (see the module `rejoin`).
    pub fn is_cut_off(self) -> bool {
        matches!(self, Self::UnseenByPeers | Self::NotFollowing)
    }
}

/// Why the local Raft state must be discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateFault {
    Corrupt,
    MergedSnapshot,
}

impl Reason {
    /// The number of replicas without which the cluster cannot elect a leader, if it has fewer.
    pub fn required_replicas(&self) -> Option<u32> {
        if let Self::ScaledBelowQuorum(scale_up) = self { Some(scale_up.required) } else { None }
    }

    /// How often the message is logged again while the reason lasts. `None` if it is logged only once.
    pub fn repeat_interval(&self) -> Option<Duration> {
        match self {
            Self::WaitingForServers(_)
            | Self::WaitingForMembers(_)
            | Self::WaitingForFirstServer(_)
            | Self::AddressConflict(_)
            | Self::NameConflict(_) => Some(times::WAIT_LOG_INTERVAL),
            Self::ForeignRaftState(_) | Self::NoLeader(_) | Self::ScaledBelowQuorum(_) | Self::StillNotFollowing(_) => {
                Some(times::PROBLEM_LOG_INTERVAL)
            }
            _ => None,
        }
    }
}

impl fmt::Display for Reason {
    #[allow(clippy::too_many_lines, reason = "one exhaustive match keeps every message in one place")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiscoveringPeers => f.write_str("looking for the other servers"),
            Self::StillWaiting(awaited) => write!(f, "still waiting for {awaited}"),
            Self::WaitingForServers(peers) => write!(
                f,
                "waiting for a leader, or for all servers to be up with empty disks so that the cluster can \
                 bootstrap: {}",
                peers.join(", ")
            ),
            Self::WaitingForMembers(peers) if peers.is_empty() => f.write_str("waiting for the other members to elect a leader"),
            Self::WaitingForMembers(peers) => {
                write!(f, "waiting for other members with existing Raft state: {}", peers.join(", "))
            }
            Self::WaitingForFirstServer(pod) => write!(f, "waiting for {pod}, which starts first"),
            Self::NameConflict(ip) => write!(
                f,
                "the other servers still see this node name at {ip}: waiting for Serf to release it; \
                 if this takes much longer than a minute, check whether the pod is running twice"
            ),
            Self::AddressConflict(server) => {
                write!(f, "the other servers still see {server} at this pod's IP: waiting for them to notice that it is gone")
            }
            Self::ForeignRaftState(mismatch) => write_with_code(f, diagnostics::DISK_FROM_OTHER_CLUSTER, mismatch),
            Self::NoLeader(peers) if peers.is_empty() => write_with_code(f, diagnostics::NO_LEADER, "no other server answers"),
            Self::NoLeader(peers) => write_with_code(f, diagnostics::NO_LEADER, &peers.join(", ")),
            Self::Starting(mode) => mode.fmt(f),
            Self::ScaledBelowQuorum(scale_up) => {
                write_with_code(f, diagnostics::NO_LEADER, &format!("{}; {scale_up}", ScaleUp::CAUSE))
            }
            Self::AddressesReplaced => {
                f.write_str("replaced the outdated addresses in the stored Raft configuration; the voters stay the same")
            }
            Self::ApiUp(elapsed) => write!(f, "dkron's API is up after {:.2} s", elapsed.as_secs_f32()),
            Self::ActiveVoter(leader) => write!(f, "leader: {leader}"),
            Self::ApplyingLog => f.write_str("applying the Raft log: this server's jobs are still behind the leader's"),
            Self::LogReplayTimedOut => write_with_code(
                f,
                diagnostics::LOG_REPLAY_TIMED_OUT,
                "it now counts as ready, but may start no job for a while if it becomes the leader",
            ),
            Self::NotInRaft(leader) => write!(f, "{leader} is the leader, but has not added this server to Raft yet"),
            Self::NotFollowingLeader(leader) => write!(
                f,
                "{leader} is the leader, but the local dkron does not follow it; \
                 if this lasts, check that both have the same --encrypt and --region, and the network between the pods"
            ),
            Self::StillNotFollowing(leader) => write_with_code(
                f,
                diagnostics::NOT_FOLLOWING,
                &format!("check that it has the same --encrypt and --region as {leader}, and ports 8946 and 6868 between them"),
            ),
            Self::WaitingForElection => f.write_str("dkron knows no leader: waiting for an election"),
            Self::Crashed { code, backoff } if backoff.is_zero() => {
                write!(f, "dkron exited unexpectedly with code {code}: restarting it")
            }
            Self::Crashed { code, backoff } => write!(
                f,
                "dkron exited unexpectedly with code {code}: restarting it in {} s",
                backoff.as_secs()
            ),
            Self::CrashedUnderCommand => f.write_str("dkron exited unexpectedly: the container's command starts it again"),
            Self::ReplacedUnprepared => f.write_str(
                "the command has restarted dkron without the shim, and so with outdated settings: exiting the container",
            ),
            Self::Fault(fault) => fault.fmt(f),
            Self::CrashLooping(code) => write!(
                f,
                "dkron exited unexpectedly with code {code}, its fifth crash within a minute: exiting the container"
            ),
            Self::StartFailed(code) => {
                write!(f, "dkron exited unexpectedly with code {code} while it was starting: exiting the container")
            }
            Self::FilesUnwritable(files) => write_with_code(
                f,
                diagnostics::RAFT_FILES_UNWRITABLE,
                &format!("{files}; chown the volume, or restore the previous runAsUser"),
            ),
            Self::AddressTaken { ip, error } => write_with_code(
                f,
                diagnostics::RAFT_EDIT_FAILED,
                &format!(
                    "{error}; not starting dkron, because another server now has a member's stored address {ip}; \
                     if the cluster has no leader in two minutes, delete the pod that has this address"
                ),
            ),
            Self::AddressesKept(error) => write_with_code(
                f,
                diagnostics::RAFT_EDIT_FAILED,
                &format!("{error}; starting dkron with the stored addresses"),
            ),
            Self::StateCorrupt(error) => write_with_code(
                f,
                diagnostics::RAFT_STATE_CORRUPT,
                &format!("{error}; this server will rejoin with an empty disk if the other servers have a quorum"),
            ),
            Self::SnapshotMerged => write_with_code(
                f,
                diagnostics::SNAPSHOT_MERGED,
                "dkron merged the leader's snapshot into its old state; \
                 this server will rejoin with an empty disk once the other servers have a quorum without it",
            ),
            Self::StateReset(StateFault::Corrupt) => f.write_str(
                "moving the corrupt Raft state to raft.corrupt-N in the data directory, and rejoining with an empty disk",
            ),
            Self::StateReset(StateFault::MergedSnapshot) => f.write_str(
                "moving the outdated Raft state to raft.removed-N in the data directory, and rejoining with an empty disk",
            ),
            Self::VolumeUnusable(VolumeFault::Full) => {
                write_with_code(f, diagnostics::VOLUME_UNUSABLE, "it is full; enlarge the volume, or free space on it")
            }
            Self::VolumeUnusable(VolumeFault::ReadOnly) => write_with_code(
                f,
                diagnostics::VOLUME_UNUSABLE,
                "it is read-only; mount a writable volume at dkron's data directory, or check the node for disk errors",
            ),
            Self::Restarting(cause) => cause.fmt(f),
            Self::RemovedToRejoin => f.write_str("a restart has not helped: the leader has removed this server from Raft, and will add it again"),
            Self::RemovingSurplus(server) => {
                write!(f, "{server} was scaled away and its pod is gone: removing it from the Raft configuration")
            }
            Self::Stopping => f.write_str("stopping"),
            Self::WaitingForQuorum { remaining, required } => write_with_code(
                f,
                diagnostics::SHUTDOWN_DELAYED,
                &format!("{remaining} of the {required} required servers would remain, so dkron keeps running"),
            ),
            Self::StopForced => f.write_str(
                "no time is left: stopping dkron without leaving the cluster, which may lose quorum; \
                 check the other servers with dkron-ha status",
            ),
            Self::NoServerRemains => f.write_str("no server remains: stopping dkron, which stays a Raft voter"),
            Self::CannotLeave => {
                f.write_str("dkron's API is not answering: stopping dkron without leaving the cluster")
            }
            Self::WaitingForSuccessor => {
                f.write_str("waiting for another server to apply its Raft log, so that it can take over leadership")
            }
            Self::TransferringLeadership(target) => write!(f, "transferring leadership to {target}"),
            Self::TransferFailed => {
                f.write_str("leadership transfer failed: no job starts until the other servers elect a leader")
            }
            Self::WaitingForRuns(count) => write!(f, "waiting for job runs that this server dispatched: {count} left"),
            Self::WaitingForAgent(agent) => {
                let agent = list_names([&**agent]);
                write!(f, "waiting for the stopping agent {agent}, which can deliver its results to no other server")
            }
            Self::RunsAbandoned(jobs) => {
                let names = list_names(jobs.iter().map(|job| &**job));
                let details = format!("{names}; start them with dkron-ha jobs run if they are still needed");
                write_with_code(f, diagnostics::RUNS_ABANDONED, &details)
            }
            Self::FinishingRuns => f.write_str("all servers are stopping: waiting for the running jobs to finish"),
            Self::Leaving => f.write_str("leaving the cluster"),
            Self::ReaddedWhileLeaving => f.write_str(
                "the leader re-added this server to Raft while it was leaving: restarting dkron to leave again",
            ),
            Self::ApiUnreachable => f.write_str("dkron's API has stopped answering; if this lasts, check dkron's log"),
            Self::Hung => {
                f.write_str("dkron has not responded for 30 s: killing it; check the pod's CPU and memory limits")
            }
            Self::Killing => f.write_str(
                "the grace period is over: killing dkron; if a job was running, raise terminationGracePeriodSeconds",
            ),
            Self::RequestFailed { operation, error } => write!(f, "{operation} failed: {error}"),
        }
    }
}

impl fmt::Display for StartMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(leader) => write!(f, "starting dkron to join the cluster led by {leader}"),
            Self::Bootstrap => {
                f.write_str("all servers are up with empty disks: starting dkron to bootstrap a new cluster")
            }
            Self::Elect => f.write_str("found Raft state but no leader: starting dkron to take part in the election"),
            Self::Vote => write_with_code(
                f,
                diagnostics::EMPTY_DISK_VOTES,
                "starting dkron; the new leader may lack recent changes, so check your jobs afterwards",
            ),
        }
    }
}

impl fmt::Display for RestartCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = match self {
            Self::EmptyRaft => "stopping dkron until it can join or bootstrap a cluster",
            Self::OutdatedAddress => "restarting dkron to replace the stored address",
            Self::UnseenByPeers => {
                "restarting dkron; \
                 if this repeats, check that all have the same --encrypt, and ports 8946 and 6868 between the pods"
            }
            Self::NotFollowing => {
                "restarting dkron; if this repeats, check that all have the same --region, and port 6868 between the pods"
            }
            Self::Unhealthy => "restarting dkron; see dkron's log for the cause",
            Self::MergedSnapshot => "restarting dkron to discard them",
        };
        write!(f, "{}: {remedy}", self.fault())
    }
}

/// Describes a peer that this server is waiting for. `http_port` is the port at which its dkron was polled.
pub fn describe_peer(peer: &Peer, local: &LocalServer) -> Name {
    let pod = &peer.name.pod;
    let description = match peer.state() {
        Some(state) if state.disk == DiskState::Empty => format!("{pod} (empty disk)"),
        Some(_) => format!("{pod} (has Raft state)"),
        None if peer.is_reachable() => format!("{pod} (not injected, or its wrapper is incompatible)"),
        None => format!(
            "{pod} (unreachable on the wrapper's port {} and dkron's port {}; check the pod and any NetworkPolicy)",
            local.wrapper_port, local.http_port
        ),
    };
    description.into()
}

/// Describes a server that this one is waiting for, but that is no longer part of the StatefulSet.
pub fn describe_scaled_away(pod: &Name) -> Name {
    format!("{pod} (scaled away)").into()
}
