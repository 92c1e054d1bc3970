//! The log messages of an agent's wrapper. `docs/wrapper.md` lists them all.

use std::fmt;
use std::time::Duration;

/// A log message about an agent. `Display` gives the text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AgentMessage {
    /// A server with a leader sees this agent as alive. If the agent had been missing, the value says for how long.
    SeenByServers(Option<Duration>),
    /// The polled servers have never heard of this agent, so they may not be the ones that it joins.
    UnknownToServers,
    /// The servers do not see this agent as alive, so dkron is restarted to rejoin the cluster.
    Restarting,
    /// The servers do not see this agent as alive, but dkron is not restarted yet because this many jobs are running.
    RestartPostponed(usize),
    /// The wrapper has received SIGTERM.
    Stopping,
    /// dkron did not exit in time for a restart, and gets SIGKILL.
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
