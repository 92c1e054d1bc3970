//! Why a server does what it does, or waits: one value for the log, the readiness probe, `/v1/state` and Events.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use crate::common::diagnostics;

use super::known::Peer;
use super::times;
use crate::common::protocol::state::{Disk, Name, Server};

/// A reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It has only just begun.
    Looking,
    /// Nothing is here, and any of these may lead, or hold the cluster.
    Servers(Vec<Name>),
    /// The cluster is here, nobody leads it, and these are members too.
    Members(Vec<Name>),
    /// This one starts first.
    Turn(Name),
    /// Its own name is taken at this address.
    NameTaken(IpAddr),
    /// The own disk holds another cluster than this.
    DiskOfAnother(Name),
    /// There is raft state, and nobody has led for a minute: these may help.
    NoLeader(Vec<Name>),
    /// dkron is started.
    Starting(Why),
    /// dkron's API answers, this long after its start.
    Serves(Duration),
    /// This one leads, and lists this server.
    Follows(Name),
    /// This one leads, and does not list this server.
    Unlisted(Name),
    /// This one leads, and the own dkron does not follow it.
    Apart(Name),
    /// Nobody leads.
    Unled,
    /// dkron ended without being asked to; it is started again after this pause.
    Died(u8, Duration),
    /// dkron did so too often.
    DiesAlways(u8),
    /// dkron is restarted.
    Cured(Cure),
    /// The leader takes out a server that nobody wants any more.
    Surplus(Name),
    /// TERM came.
    Stopping,
    /// So many would stay, and so many have to.
    Holding(usize, usize),
    /// The grace period is nearly over.
    GraceOver,
    /// Nobody stays to whom anything could be handed.
    NobodyStays,
    /// dkron does not serve, so that it cannot leave.
    Silent,
    /// The server there is asked to lead.
    HandingOver(SocketAddr),
    /// No follower took over, so this server leaves as the leader.
    TransferFailed,
    /// This many runs that the server dispatched have not ended yet.
    WaitingForRuns(usize),
    /// No server will remain, and the leader is waiting for its runs.
    FinishingRuns,
    /// dkron leaves the cluster.
    Leaving,
    /// The leader took this server up again while it left.
    TakenUpAgain,
    /// dkron's API has answered before, but does not now.
    Unreachable,
    /// dkron has failed its liveness probes.
    Hung,
    /// dkron is still running at the end of the grace period.
    Killing,
    /// Something was asked of dkron, and failed.
    Failed(&'static str, Name),
}

/// Why dkron is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Why {
    /// This one leads.
    Join(Name),
    /// Nobody holds anything, and this server is the lowest.
    Bootstrap,
    /// The own disk holds a cluster that nobody leads.
    Elect,
    /// Those who hold the cluster are too few to elect.
    Vote,
    /// Raft would never find a majority: it gets these servers for its configuration.
    Recover(Vec<Server>),
}

/// What a restart of dkron mends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cure {
    /// Nobody leads, and its raft has nothing.
    Empty,
    /// Nobody leads, and raft would never find a majority.
    Stranded,
    /// The others do not see this server.
    Unseen,
    /// A plugin has exited.
    Unhealthy,
}

impl Reason {
    /// While it lasts it is told again after this time.
    pub fn repeats(&self) -> Option<Duration> {
        match self {
            Self::Servers(_) | Self::Members(_) | Self::Turn(_) | Self::NameTaken(_) => Some(times::START),
            Self::DiskOfAnother(_) | Self::NoLeader(_) => Some(times::UNLED),
            _ => None,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Looking => f.write_str("looking for the other servers"),
            Self::Servers(sights) => {
                write!(f, "waiting for a leader, or until all servers are there and empty: {}", sights.join(", "))
            }
            Self::Members(sights) => write!(f, "waiting for those who have the cluster too: {}", sights.join(", ")),
            Self::Turn(first) => write!(f, "waiting for {first}, which starts first"),
            Self::NameTaken(ip) => {
                write!(f, "the others still see this server at {ip}: waiting until its name is free")
            }
            Self::DiskOfAnother(whose) => coded(f, diagnostics::DISK_OF_ANOTHER, whose),
            Self::NoLeader(sights) => coded(f, diagnostics::NO_LEADER, &sights.join(", ")),
            Self::Starting(why) => why.fmt(f),
            Self::Serves(after) => write!(f, "dkron serves after {:.2} s", after.as_secs_f32()),
            Self::Follows(leader) => write!(f, "leader: {leader}"),
            Self::Unlisted(leader) => write!(f, "{leader} leads, and does not list this server yet"),
            Self::Apart(leader) => write!(f, "{leader} leads, and dkron does not follow it"),
            Self::Unled => f.write_str("dkron knows no leader"),
            Self::Died(code, pause) if pause.is_zero() => write!(f, "dkron died with code {code}: starting it again"),
            Self::Died(code, pause) => {
                write!(f, "dkron died with code {code}: starting it again in {} s", pause.as_secs())
            }
            Self::DiesAlways(code) => write!(f, "dkron died with code {code}, too often within a minute: giving up"),
            Self::Cured(cure) => cure.fmt(f),
            Self::Surplus(server) => {
                write!(f, "{server} is no longer wanted and its pod is gone: removing it from raft")
            }
            Self::Stopping => f.write_str("stopping"),
            Self::Holding(stay, need) => {
                let (code, title) = (diagnostics::HOLDING, diagnostics::HOLDING.title());
                write!(f, "{code}: {title}: {stay} would stay, {need} are needed; serving on")
            }
            Self::GraceOver => f.write_str("the grace period is used up: ending dkron without a leave"),
            Self::NobodyStays => f.write_str("no server remains: stopping dkron, which stays a Raft voter"),
            Self::Silent => f.write_str("dkron does not serve: ending it without a leave"),
            Self::HandingOver(to) => write!(f, "asking {to} to lead"),
            Self::TransferFailed => {
                f.write_str("leadership transfer failed: no job starts until the other servers elect a leader")
            }
            Self::WaitingForRuns(count) => write!(f, "waiting for job runs that this server dispatched: {count} left"),
            Self::FinishingRuns => f.write_str("all servers are stopping: waiting for the running jobs to finish"),
            Self::Unreachable => f.write_str("dkron's API has stopped answering"),
            Self::Hung => {
                f.write_str("dkron has not responded for 30 s: killing it; check the pod's CPU and memory limits")
            }
            Self::Leaving => f.write_str("dkron leaves the cluster"),
            Self::TakenUpAgain => f.write_str(
                "the leader took this server up again before it had left: starting dkron once more to leave",
            ),
            Self::Killing => f.write_str(
                "the grace period is over: killing dkron; if a job was running, raise terminationGracePeriodSeconds",
            ),
            Self::Failed(what, why) => write!(f, "{what} failed: {why}"),
        }
    }
}

impl fmt::Display for Why {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Join(leader) => write!(f, "{leader} leads: starting dkron to join it"),
            Self::Bootstrap => f.write_str("all servers are there and empty: starting dkron to bootstrap the cluster"),
            Self::Elect => f.write_str("there is raft state and no leader: starting dkron, the voters elect"),
            Self::Vote => {
                write!(
                    f,
                    "{}: {}: starting dkron to vote",
                    diagnostics::EMPTY_DISK_VOTES,
                    diagnostics::EMPTY_DISK_VOTES.title()
                )
            }
            Self::Recover(servers) => {
                let names: Vec<_> = servers.iter().map(|server| &*server.id).collect();
                write!(f, "raft would find no majority: starting dkron with {} as its servers", names.join(", "))
            }
        }
    }
}

impl fmt::Display for Cure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Empty => "nobody leads, and raft has nothing here: restarting dkron to wait with the others",
            Self::Stranded => {
                "nobody leads, and raft would find no majority: restarting dkron with the servers that stay"
            }
            Self::Unseen => "the others do not see this server: restarting dkron",
            Self::Unhealthy => "dkron has lost a plugin: restarting it",
        })
    }
}

fn coded(f: &mut fmt::Formatter<'_>, code: diagnostics::Code, about: &str) -> fmt::Result {
    write!(f, "{code}: {}: {about}; see {}", code.title(), code.anchor())
}

/// What is seen of one peer, whose dkron would answer at this port.
pub fn sight(peer: &Peer, http_port: u16) -> Name {
    let pod = &peer.name.pod;
    let seen = match peer.state() {
        Some(state) if state.disk == Disk::Empty => format!("{pod} (empty)"),
        Some(_) => format!("{pod} (with raft state)"),
        None if peer.seen.is_some() => format!("{pod} (without a wrapper that is understood)"),
        None => format!("{pod} (no answer of a wrapper, nor of dkron at port {http_port})"),
    };
    seen.into()
}

/// The same of one that leads others, and whom the own dkron does not follow.
pub fn elsewhere(leader: &Name) -> Name {
    format!("{leader} (leads others, and dkron does not follow it)").into()
}

/// The same of one that nobody wants any more.
pub fn gone(pod: &Name) -> Name {
    format!("{pod} (no longer wanted)").into()
}
