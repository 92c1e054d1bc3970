//! Tells dkron's own, current log lines from copies. A job's output reaches the same streams, for example through the
//! `log` processor, and can contain an old log or that of another node. Does no I/O.
//!
//! A line counts as dkron's own if its time is current, and if it has the stream and the node name of the line with
//! which dkron started.

use std::sync::OnceLock;
use std::time::Duration;

use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::log_line::{LINE_START, ParsedLine, RunLine, field, find_run_line};
use crate::common::protocol::run_log::LineKind;

/// dkron's times are in whole seconds, and a busy dkron writes its lines a little out of order.
const TOLERANCE: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamName {
    Stdout,
    Stderr,
}

/// Where dkron logs, and under which name. It shows both when it starts, before any job can run.
#[derive(Debug)]
pub struct Logger {
    stream: StreamName,
    node: Option<String>,
}

/// Examines the lines of one stream.
pub struct Origin<'a> {
    stream: StreamName,
    logger: &'a OnceLock<Logger>,
    /// The time up to which the stream has been read. It falls behind while the reader of the container's log stalls.
    read_until: OffsetDateTime,
}

impl<'a> Origin<'a> {
    pub fn new(stream: StreamName, logger: &'a OnceLock<Logger>, now: OffsetDateTime) -> Self {
        Self { stream, logger, read_until: now }
    }

    /// Takes note that the stream has been empty for this long.
    pub fn add_idle_time(&mut self, idle: Duration) {
        self.read_until += idle;
    }

    /// Returns whether dkron has just written this line itself. If so, learns from the line how far the stream has been
    /// read, and from dkron's first line where dkron logs.
    pub fn accept(&mut self, ParsedLine { text: line, run }: ParsedLine<'_>, now: OffsetDateTime) -> bool {
        let Some(time) = field(line, "time").and_then(|time| OffsetDateTime::parse(time, &Rfc3339).ok()) else {
            return false;
        };
        // The clock may have been set back.
        self.read_until = self.read_until.min(now);
        let kind = run.map(|found| found.kind);
        let is_current = (self.read_until - TOLERANCE..now + TOLERANCE).contains(&time);
        if !is_current || !self.matches_logger(line, kind) {
            return false;
        }
        if kind == Some(LineKind::Started) {
            self.logger.get_or_init(|| Logger { stream: self.stream, node: field(line, "node").map(str::to_owned) });
        }
        self.read_until = self.read_until.max(time);
        true
    }

    /// Looks in a line that was not accepted for a run that dkron may have logged after all. dkron may have been frozen
    /// just before it wrote the line, or may have written it into the middle of a job's output.
    pub fn find_doubtful_run(&self, line: &str) -> Option<RunLine> {
        let tail = &line[line.rfind(LINE_START)?..];
        let RunLine { kind, job } = find_run_line(tail)?;
        let may_be_own = matches!(kind, LineKind::Received | LineKind::Sent) && self.matches_logger(tail, Some(kind));
        may_be_own.then_some(RunLine { kind: LineKind::Doubtful, job })
    }

    /// Whether the line has the stream and the node name with which dkron started. Before that, every line matches.
    fn matches_logger(&self, line: &str, kind: Option<LineKind>) -> bool {
        // In these lines, the field `node` can be about another node.
        let may_name_another = matches!(kind, None | Some(LineKind::Sent | LineKind::Failed | LineKind::Skipped));
        self.logger.get().is_none_or(|logger| {
            logger.stream == self.stream && (may_name_another || logger.node.as_deref() == field(line, "node"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(second: u64) -> OffsetDateTime {
        OffsetDateTime::UNIX_EPOCH + Duration::from_secs(second)
    }

    fn received(second: u64) -> String {
        format!(r#"time="1970-01-01T05:45:{second:02}+05:45" level=info msg="grpc_agent: Starting job" job=a node=a"#)
    }

    #[test]
    fn a_line_is_only_old_if_the_stream_had_been_read_past_its_time() {
        let logger = OnceLock::new();
        let mut origin = Origin::new(StreamName::Stderr, &logger, at(0));
        assert!(origin.accept(ParsedLine::new(&received(20)), at(50)), "the line has waited for a stalled reader");
        assert!(!origin.accept(ParsedLine::new(&received(10)), at(50)));
        origin.add_idle_time(Duration::from_secs(30));
        assert!(!origin.accept(ParsedLine::new(&received(20)), at(50)));
        assert!(!origin.accept(ParsedLine::new(&received(59)), at(50)));
        assert!(origin.accept(ParsedLine::new(&received(10)), at(10)), "the clock was set back");
    }

    #[test]
    fn a_line_in_the_middle_of_other_output_is_doubtful() {
        let logger = OnceLock::new();
        let mut origin = Origin::new(StreamName::Stderr, &logger, at(0));
        let line = format!("exporting...{}", received(0));
        assert!(!origin.accept(ParsedLine::new(&line), at(0)));
        assert_eq!(origin.find_doubtful_run(&line).map(|found| found.kind), Some(LineKind::Doubtful));
    }
}
