//! Keeps the latest of dkron's log lines about job runs, for `/v1/run-log`.
//!
//! The leader's sidecar takes a missing line as evidence that a run has not started. So each response names the period
//! for which it is complete. That period begins after the last line that was dropped for lack of room, and ends where a
//! [`Backlog`] of unread output begins.
//!
//! Times are Unix microseconds. No two lines have the same time, so a reader asks for the next page by time.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{SystemTime, UNIX_EPOCH};

use super::log_line::RunLine;
use crate::common::mutex::lock;
use crate::common::protocol::run_log::{LineKind, LogLine, NO_JOB, PAGE_SIZE, RunLog, RunLogQuery};

/// Enough for a server that sends 10,000 runs to itself at once. The lines take 720 KB.
const MAX_LINES: usize = 30_000;

const MICROS_PER_SECOND: i64 = 1_000_000;

/// The record of lines, which the relay's threads write and the HTTP server reads.
#[derive(Debug)]
pub struct RunRecorder(Mutex<Record>);

#[derive(Debug, Default)]
struct Record {
    lines: VecDeque<LogLine>,
    /// No line after this time has been dropped.
    since: i64,
    /// The last time that was handed out.
    clock: i64,
    scheduler_started_at: Option<i64>,
    /// Every kind of line that has ever been recorded.
    recognized: Vec<LineKind>,
    /// See [`RunRecorder::mark_log_as_indirect`].
    is_log_indirect: bool,
    /// The times since which a stream may have output that has not been read.
    backlogs: Vec<i64>,
}

/// While this exists, the record does not claim to be complete beyond the time of its creation.
pub struct Backlog<'a> {
    recorder: &'a RunRecorder,
    since: i64,
}

impl Record {
    /// Never returns a time twice, so that a time can serve as a position in the record.
    fn now(&mut self) -> i64 {
        let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.clock = i64::try_from(elapsed.as_micros()).unwrap_or(0).max(self.clock + 1);
        self.clock
    }
}

impl Default for RunRecorder {
    fn default() -> Self {
        // Pages that are never written use no memory, whereas growing would copy the lines.
        let mut record = Record { lines: VecDeque::with_capacity(MAX_LINES), ..Record::default() };
        record.since = record.now();
        let recorder = Self(Mutex::new(record));
        recorder.record_exit();
        recorder
    }
}

impl RunRecorder {
    /// Appends a line with the current time. If the record is full, the oldest line is dropped.
    pub fn record(&self, RunLine { kind, job }: RunLine) {
        let mut record = lock(&self.0);
        let at = record.now();
        if record.lines.len() == MAX_LINES {
            record.since = record.lines.pop_front().map_or(at, |oldest| oldest.at);
        }
        record.lines.push_back(LogLine { at, kind, job });
        if kind == LineKind::SchedulerStarting {
            record.scheduler_started_at = Some(at);
        }
        if !record.recognized.contains(&kind) {
            record.recognized.push(kind);
        }
    }

    /// Takes note that dkron does not write straight to the wrapper. A filter in between can drop lines or hold them
    /// back.
    pub fn mark_log_as_indirect(&self) {
        lock(&self.0).is_log_indirect = true;
    }

    /// Records that dkron is not running, so that no earlier dispatch can still be in progress.
    pub fn record_exit(&self) {
        self.record(RunLine { kind: LineKind::Exited, job: NO_JOB });
    }

    /// Notes that a stream has output that is not recorded yet. Drop the result once the stream has been read empty.
    pub fn begin_backlog(&self) -> Backlog<'_> {
        let mut record = lock(&self.0);
        let since = record.now();
        record.backlogs.push(since);
        Backlog { recorder: self, since }
    }

    pub fn has_backlog(&self) -> bool {
        !lock(&self.0).backlogs.is_empty()
    }

    /// Returns one page, without the names of the namespace and the node.
    pub fn read(&self, RunLogQuery { after, max_age }: RunLogQuery) -> RunLog {
        let mut record = lock(&self.0);
        let now = record.now();
        // A position in the future comes from another container's clock.
        let after = if after < now { after } else { 0 };
        let oldest_wanted = now.saturating_sub(max_age.max(0).saturating_mul(MICROS_PER_SECOND));
        let since = record.since.max(after).max(oldest_wanted);
        let complete_until = record.backlogs.first().map_or(now, |time| since.max(*time));
        let later = record.lines.range(record.lines.partition_point(|line| line.at <= since)..);
        let lines: Vec<_> = later.take_while(|line| line.at <= complete_until).take(PAGE_SIZE).copied().collect();
        // A full page may leave lines out, so it is only complete up to its last one.
        let until = lines.get(PAGE_SIZE - 1).map_or(complete_until, |last| last.at);
        RunLog {
            now,
            since,
            until,
            scheduler_started_at: record.scheduler_started_at,
            recognized: if record.is_log_indirect { Vec::new() } else { record.recognized.clone() },
            lines,
            ..RunLog::default()
        }
    }
}

impl Drop for Backlog<'_> {
    fn drop(&mut self) {
        lock(&self.recorder.0).backlogs.retain(|since| *since != self.since);
    }
}
