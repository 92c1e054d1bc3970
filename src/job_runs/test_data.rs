//! Jobs, executions and nodes for the tests of the audit. Times are seconds since a midnight.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::logs::Logs;
use super::report::NodeHistory;
use crate::common::protocol::run_log::{LineKind, LogLine, NO_JOB, RunLog, job_key};
use crate::dkron::types::{Execution, Job, Member, Metadata, Tags};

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
/// nodes `s` and `o` are servers, and every other node has the tag `pool=workers`.
pub fn nodes(reads: &[(i64, &str)]) -> NodeHistory {
    let mut history = NodeHistory::default();
    let tag = |key: &str, value: &str| Tags([(key.into(), value.into())].into());
    let member = |letter: char| Member {
        name: letter.to_lowercase().collect(),
        status: if letter.is_lowercase() { 1 } else { 4 },
        tags: if "sSoO".contains(letter) { tag("server", "true") } else { tag("pool", "workers") },
        addr: None,
    };
    for (second, letters) in reads {
        history.record(&letters.chars().map(member).collect::<Vec<_>>(), at(*second));
    }
    history
}

/// A line about the job `job`, as its second and its kind.
pub type Logged = (i64, LineKind);

pub fn log_line((second, kind): Logged) -> LogLine {
    let is_unnamed = matches!(kind, LineKind::Exited | LineKind::OverlapUnchecked);
    LogLine { at: at(second).as_microsecond() + 9000, kind, job: if is_unnamed { NO_JOB } else { job_key("job") } }
}

/// The logs of these nodes, which are complete until second 100,000. The node `a` receives all runs, and the leader `s`
/// writes all other lines.
pub fn logs(nodes: &str, lines: &[Logged]) -> Logs {
    let now = at(100_000);
    let mut logs = Logs::default();
    logs.leader = "s".into();
    let sent = lines.iter().find(|(_, kind)| *kind == LineKind::Sent);
    for node in nodes.chars() {
        let own = lines.iter().filter(|(_, kind)| node == if *kind == LineKind::Received { 'a' } else { 's' });
        let (until, lines) = (now.as_microsecond(), own.copied().map(log_line).collect());
        let recognized = vec![LineKind::Received, LineKind::SchedulerStarting];
        let recognized = recognized.into_iter().chain(sent.map(|_| LineKind::Sent)).collect();
        logs.add(
            &node.to_string(),
            &RunLog { now: until, since: 1, until, recognized, lines, ..RunLog::default() },
            now,
        );
    }
    let tags = Tags::default();
    logs.finish(at(-100_000), |_| Some(&tags));
    logs
}

/// A job's metadata with this value for `dkron-ha.io/catch-up`.
#[expect(clippy::unnecessary_wraps, reason = "it is the type of the job's field")]
pub fn catch_up(value: &str) -> Option<Box<Metadata>> {
    Some(Box::new(Metadata { catch_up: Some(value.into()), ..Metadata::default() }))
}
