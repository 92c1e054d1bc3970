//! The log messages of an agent's wrapper. `docs/wrapper.md` lists them all.

use std::fmt;
use std::time::Duration;

/// A log message about an agent. `Display` gives the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentMessage {
    /// A server that knows a leader lists this agent as an alive Serf member. If the agent had been missing from the
    /// cluster, the value says for how long.
    SeenByServers(Option<Duration>),
    /// dkron is not restarted, because the servers that the wrapper polls have never heard of this agent, and may
    /// therefore belong to a different cluster than the one that the agent joins.
    UnknownToServers,
    /// The servers do not see this agent as alive, so dkron is restarted to rejoin the cluster.
    Restarting,
    /// The servers do not see this agent as alive, but dkron is not restarted yet because this many jobs are running.
    RestartPostponed(usize),
    /// The wrapper has received SIGTERM.
    Stopping,
    /// dkron was sent SIGTERM for a restart but did not exit in time, so it is sent SIGKILL.
    Killing,
}

impl fmt::Display for AgentMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SeenByServers(None) => f.write_str("the servers see this agent"),
            Self::SeenByServers(Some(missing_for)) => {
                write!(f, "the servers see this agent again, after {} s", missing_for.as_secs())
            }
            Self::UnknownToServers => f.write_str(
                "the servers have never heard of this agent: not restarting dkron; \
                 check that it joins the right cluster",
            ),
            Self::Restarting => {
                f.write_str("the servers do not see this agent and no job is running: restarting dkron to rejoin")
            }
            Self::RestartPostponed(jobs) => write!(
                f,
                "the servers do not see this agent: dkron will be restarted when its jobs have finished \
                 ({jobs} running)"
            ),
            Self::Stopping => f.write_str("stopping"),
            Self::Killing => f.write_str("dkron has not exited after SIGTERM and no job is running: killing it"),
        }
    }
}
