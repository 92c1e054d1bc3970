//! The response of `GET /v1/run-log`, in which a wrapper lists what its dkron has logged about job runs. The leader's
//! sidecar uses it to find out whether a run has started.
//!
//! Times are Unix microseconds on the container's clock.

use serde::{Deserialize, Serialize};

use super::state::Name;
use crate::common::hash::fnv1a;

/// The most lines in one response.
pub const PAGE_SIZE: usize = 1000;

/// The [key](job_key) of a line that names no job.
pub const NO_JOB: u64 = 0;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct RunLog {
    pub namespace: Name,
    /// dkron's node name, if the wrapper knows it.
    pub node: Option<Name>,
    pub now: i64,
    /// `lines` has every line after `since`, up to and including `until`.
    pub since: i64,
    pub until: i64,
    /// When dkron last began to start its scheduler.
    pub scheduler_started_at: Option<i64>,
    /// The kinds of lines that the wrapper has ever recognized. Empty unless dkron writes straight to the wrapper, so that
    /// no reader takes a missing line for a proof.
    pub recognized: Vec<LineKind>,
    pub lines: Vec<LogLine>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub at: i64,
    pub kind: LineKind,
    /// See [`job_key`].
    pub job: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum LineKind {
    /// This node has received a run. The command starts next, unless the dispatching server has just died.
    Received,
    /// This server has begun to send a run to a node. It may never arrive.
    Sent,
    /// A dispatch has ended with an error. That includes an error after the run, such as a failed notification.
    Failed,
    /// This server could not connect to a run's node, and will try again.
    Redialing,
    /// This server could not connect to a run's node, and has given up. `Failed` follows.
    Unreachable,
    /// No live node had the job's tags, so nothing was sent.
    NoNode,
    /// Raft did not commit the job's next run time, so nothing was sent.
    NotCommitted,
    /// A `forbid` job was skipped because of an unfinished run.
    Skipped,
    /// A `forbid` job was skipped because a server did not list its runs. dkron does not say which job.
    OverlapUnchecked,
    SchedulerStarting,
    /// dkron has started, and its lines of the level `info` reach the wrapper.
    Started,
    /// The line shows no start, but the log can no longer prove that there was none. Either dkron repeats a dispatch that
    /// had reached its node, or a `Received` or `Sent` is old or mixed with other output, as when a job prints a copy.
    Doubtful,
    /// dkron has exited, or the container has just started. No earlier dispatch is in progress.
    Exited,
    #[serde(other)]
    Other,
}

/// The FNV-1a hash of a job's name. It keeps a line small however long the name is.
pub fn job_key(name: &str) -> u64 {
    fnv1a(name.as_bytes())
}

/// Selects the lines after the time `after` that are at most `max_age` seconds old.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLogQuery {
    pub after: i64,
    pub max_age: i64,
}

impl RunLogQuery {
    /// A parameter that is missing or invalid sets no limit.
    pub fn parse(query: &str) -> Self {
        let value = |name| query.split('&').find_map(|pair| pair.strip_prefix(name)?.parse().ok());
        Self { after: value("after=").unwrap_or(0), max_age: value("maxAge=").unwrap_or(i64::MAX) }
    }

    pub fn to_query(self) -> String {
        format!("after={}&maxAge={}", self.after, self.max_age)
    }
}
