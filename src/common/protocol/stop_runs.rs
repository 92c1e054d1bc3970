//! What `dkron-ha jobs stop` and `dkron-ha-init stop-runs` tell each other, as one line of JSON each. The request goes
//! to the standard input of an `exec`, so it needs that right in Kubernetes, and stays out of the API server's audit
//! log.
//!
//! dkron would retry a killed run, so `stop-runs` can first give the leader a failure as the run's result. The
//! *recorded end* of that failure lies in the future, because dkron 4.2 then ignores the run's own result, which ends
//! earlier.

use std::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub const SUBCOMMAND: &str = "stop-runs";

/// The time between SIGTERM and SIGKILL.
pub const GRACE_PERIOD: Duration = Duration::from_secs(10);

/// How far after the stop the recorded end of a run lies. The run's own result has to end before that.
pub const END_DELAY: Duration = Duration::from_secs(13);

/// A recorded end is the last nanosecond of a period of this length. By that mark, a reader can tell it from a real
/// end, even in a job's `last_error`, which is only a time.
const MARK_PERIOD_NANOS: i32 = 100_000_000;

/// Rounds the fraction of a second up to the next mark. For example, 0.123 s becomes 0.199999999 s.
pub fn mark_as_stopped(nanos: i32) -> i32 {
    nanos - nanos % MARK_PERIOD_NANOS + MARK_PERIOD_NANOS - 1
}

/// The record of a run has to fit into one HTTP/2 frame.
pub const MAX_OUTPUT_BYTES: usize = 8 * 1024;

/// The runs of one job on one node. All times are Unix nanoseconds on that node's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopRequest {
    pub job: String,
    pub node: String,
    /// The job's `retries`.
    pub retries: u32,
    pub runs: Vec<RunToStop>,
    /// The job's other runs on this node. Their processes are left alone.
    pub other_runs: Vec<OtherRun>,
    /// The leader's gRPC address, if its dkron ignores a second result for an execution.
    pub leader: Option<SocketAddr>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RunToStop {
    pub started_at: i64,
    pub group: i64,
    pub attempt: u32,
    /// Whether dkron would start another attempt after a failure.
    pub would_be_retried: bool,
    /// What the run has written last.
    pub last_output: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct OtherRun {
    pub started_at: i64,
    pub ended_at: Option<i64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopReport {
    /// The `started_at` of each run that had a process. The others were not touched.
    pub signalled: Vec<i64>,
    /// Whether a process had to be killed with SIGKILL.
    pub has_killed: bool,
    /// The processes that have outlasted SIGKILL.
    pub survivors: Vec<i32>,
    /// The detached processes that name the job, but may be from another of its runs.
    pub spared: Vec<i32>,
}
