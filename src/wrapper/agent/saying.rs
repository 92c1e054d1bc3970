//! What people read of an agent: every line, in one place. `docs/wrapper.md` explains each.

use std::fmt;
use std::time::Duration;

/// A line for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Saying {
    /// A server that knows a leader sees this agent; after this time, if it was missed.
    Seen(Option<Duration>),
    /// The servers have never heard of this agent, and may be others than its own.
    Unknown,
    /// They have lost it: dkron is restarted.
    Lost,
    /// They have lost it, and so many jobs run.
    HeldUp(usize),
    /// TERM came.
    Stopping,
    /// dkron does not end: KILL.
    Killing,
}

impl fmt::Display for Saying {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Seen(None) => f.write_str("the servers see this agent"),
            Self::Seen(Some(after)) => write!(f, "the servers see this agent again, after {} s", after.as_secs()),
            Self::Unknown => f.write_str("the servers have never heard of this agent: leaving its joining to dkron"),
            Self::Lost => f.write_str("the servers do not see this agent, and no job runs: restarting dkron"),
            Self::HeldUp(jobs) => {
                write!(f, "the servers do not see this agent: not restarting it while {jobs} jobs run")
            }
            Self::Stopping => f.write_str("stopping"),
            Self::Killing => f.write_str("dkron does not end: killing it"),
        }
    }
}
