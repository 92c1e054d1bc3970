//! The log messages of an agent's wrapper.

use std::fmt;
use std::mem::discriminant;
use std::net::SocketAddr;
use std::time::Duration;

use crate::common::diagnostics;
use crate::common::protocol::state::Name;
use crate::wrapper::model::{Fault, write_with_code};

/// A log message about an agent. `Display` gives the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentMessage {
    /// A server that knows a leader lists this agent as an alive Serf member. If the agent had been missing from the
    /// cluster, the value says for how long.
    SeenByServers(Option<Duration>),
    /// The wrapper has introduced this agent to the server at this address.
    Introduced(SocketAddr),
    /// DKHA-312: the agent has been missing from the cluster for a while, and the wrapper cannot help.
    Disconnected(Obstacle),
    /// The agent is missing from the cluster, so dkron is restarted to join again.
    Restarting,
    /// dkron has not found the servers by itself, so it is restarted to join this one.
    RestartingToJoin(SocketAddr),
    Fault(Fault),
    /// dkron is restarted to get a plugin back.
    RestartingForPlugin,
    /// The wrapper has received SIGTERM.
    Stopping,
    /// DKHA-313: the run that delays dkron's exit could not be started, because of this error.
    ExitNotDelayed(Name),
    /// dkron was sent SIGTERM for a restart but did not exit in time, so it is sent SIGKILL.
    Killing,
}

/// Why the wrapper cannot get an agent back into its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// The agent knows no server, and asking the servers failed with this error.
    NoServerAnswers(Name),
    /// The servers have never heard of this agent, and its join settings may lead to another cluster.
    UnknownToServers,
    /// The agent could not be introduced to a server, because of this error.
    IntroductionFailed(Name),
    /// dkron has to be restarted, but this many jobs are running.
    JobsRunning(usize),
}

impl AgentMessage {
    /// Whether the two messages differ at most in their details.
    pub(super) fn is_same_kind(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Disconnected(one), Self::Disconnected(other)) => discriminant(one) == discriminant(other),
            _ => discriminant(self) == discriminant(other),
        }
    }

    pub fn is_warning(&self) -> bool {
        matches!(self, Self::Disconnected(_) | Self::ExitNotDelayed(_) | Self::Fault(_))
    }
}

impl fmt::Display for AgentMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeenByServers(None) => f.write_str("the servers see this agent"),
            Self::SeenByServers(Some(missing_for)) => {
                write!(f, "the servers see this agent again, after {} s", missing_for.as_secs())
            }
            Self::Introduced(server) => write!(f, "introduced this agent to the server at {server}"),
            Self::Disconnected(obstacle) => write_with_code(f, diagnostics::AGENT_DISCONNECTED, &obstacle.to_string()),
            Self::Restarting => {
                f.write_str("the servers do not see this agent and no job is running: restarting dkron to rejoin")
            }
            Self::RestartingToJoin(server) => {
                write!(f, "dkron does not reach the servers with its join setting: restarting it to join {server}")
            }
            Self::Fault(fault) => fault.fmt(f),
            Self::RestartingForPlugin => f.write_str("no job is running: restarting dkron to get its plugin back"),
            Self::Stopping => f.write_str("stopping"),
            Self::ExitNotDelayed(error) => write_with_code(
                f,
                diagnostics::AGENT_EXIT_NOT_DELAYED,
                &format!("the run that delays its exit did not start: {error}"),
            ),
            Self::Killing => f.write_str("dkron has not exited after SIGTERM and no job is running: killing it"),
        }
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoServerAnswers(error) => write!(
                f,
                "dkron knows no server, and the wrapper finds no leader ({error}); \
                 check the servers, and dkron's join settings"
            ),
            Self::UnknownToServers => {
                f.write_str("the servers have never heard of this agent; check that it joins the right cluster")
            }
            Self::IntroductionFailed(error) => {
                write!(f, "introducing it to a server failed: {error}; check port 8946 between the pods")
            }
            Self::JobsRunning(jobs) => {
                write!(f, "dkron will be restarted when its jobs have finished ({jobs} running)")
            }
        }
    }
}
