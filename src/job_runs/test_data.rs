//! Jobs, executions and nodes for the tests of the audit. Times are seconds since a midnight.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::report::NodeHistory;
use crate::dkron::types::{Execution, Job, Member, Tags};

pub const MIDNIGHT: i64 = 20_000 * 86_400;

pub fn at(second: i64) -> Timestamp {
    Timestamp::from_second(MIDNIGHT + second).unwrap()
}

pub fn job(schedule: &str) -> Job {
    Job { name: "job".into(), schedule: schedule.into(), ..Job::default() }
}

/// An unfinished execution on the node `a`, which was dispatched 3 ms after `second`.
pub fn running(second: i64) -> Execution {
    Execution {
        job_name: "job".into(),
        node_name: "a".into(),
        group: (MIDNIGHT + second) * 1_000_000_000 + 3_000_000,
        started_at: at(second),
        attempt: 1,
        ..Execution::default()
    }
}

/// An execution that succeeded after `duration` seconds.
pub fn finished(second: i64, duration: i64) -> Execution {
    let finished_at = Some(at(second + duration) + SignedDuration::from_millis(50));
    Execution { finished_at, success: true, ..running(second) }
}

/// Each read lists its nodes by one letter each: lower case if it is alive, and upper case if it has failed. The
/// node `s` is a server, and every other node has the tag `pool=workers`.
pub fn nodes(reads: &[(i64, &str)]) -> NodeHistory {
    let mut history = NodeHistory::default();
    let tag = |key: &str, value: &str| Tags([(key.into(), value.into())].into());
    let member = |letter: char| Member {
        name: letter.to_lowercase().collect(),
        status: if letter.is_lowercase() { 1 } else { 4 },
        tags: if letter.eq_ignore_ascii_case(&'s') { tag("server", "true") } else { tag("pool", "workers") },
        addr: None,
    };
    for (second, letters) in reads {
        history.record(&letters.chars().map(member).collect::<Vec<_>>(), at(*second));
    }
    history
}
