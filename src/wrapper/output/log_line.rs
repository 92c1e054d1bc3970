//! Parses dkron's log lines, which have the form `time="…" level=info msg="…" key=value`. Does no I/O.
//!
//! [`field`] reads one value from a line. [`RunLineReader`] turns the lines about job runs into [`RunLine`]s, from
//! which the leader's sidecar finds out whether a run has started. Most lines can be understood alone. A failed
//! connection cannot, because dkron logs the address in one line and the job in a later one.

use crate::common::hash::fnv1a;
use crate::common::protocol::run_log::{LineKind, NO_JOB, job_key};

pub const LINE_START: &str = "time=\"";

/// The flag that makes dkron log every line about runs.
pub const RECORDED_LEVEL_FLAG: &str = "--log-level=info";

/// The most failed connections that can wait for the line that names their job.
const MAX_FAILED_DIALS: usize = 1000;

/// Returns the log levels to keep out of the container's log, if the user has configured `level`.
///
/// The wrapper needs dkron's lines of the level `info`. So it runs a quieter dkron at that level, and hides the lines
/// that the user has not asked for. The result spells the levels as dkron's lines do.
pub fn hidden_levels(level: Option<&str>) -> &'static [&'static str] {
    match level.unwrap_or_default().to_ascii_lowercase().as_str() {
        "warn" | "warning" => &["info"],
        "error" => &["info", "warning"],
        "fatal" => &["info", "warning", "error"],
        "panic" => &["info", "warning", "error", "fatal"],
        _ => &[],
    }
}

/// Returns the value of a field without its quotes, but still escaped. Text within another value never matches.
pub fn field<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let mut rest = line.trim_end();
    if !rest.starts_with(LINE_START) {
        return None;
    }
    loop {
        let (name, after) = rest.split_once('=')?;
        let value;
        (value, rest) = match after.strip_prefix('"') {
            Some(quoted) => split_at_closing_quote(quoted),
            None => after.split_once(' ').unwrap_or((after, "")),
        };
        if name.trim_start() == key {
            return Some(value);
        }
    }
}

/// Whether dkron says that it could not run its `provider=k8s` query, as when it has no token or may not list pods.
pub fn is_failed_discovery(line: &str) -> bool {
    const PROVIDER: &str = "discover-k8s";
    // Every line of the log comes here, so most must be ruled out without parsing them.
    line.contains(PROVIDER)
        && field(line, "msg") == Some("agent: Error Joining")
        && field(line, "error").is_some_and(|error| error.contains(PROVIDER))
}

/// Returns the job whose result dkron now sends to another server, because the one that dispatched the run is gone.
pub fn find_redirected_result(line: &str) -> Option<&str> {
    const MESSAGE: &str = "grpc_agent: error sending the final execution";
    let is_redirect = line.contains(MESSAGE) && field(line, "msg")?.starts_with(MESSAGE);
    if is_redirect { field(line, "job") } else { None }
}

/// Splits the text after an opening `"` into the quoted part and the rest. A backslash escapes the character after it.
/// Without a closing quote, the whole text counts as quoted.
pub fn split_at_closing_quote(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    for (index, character) in text.char_indices() {
        if is_escaped {
            is_escaped = false;
        } else if character == '\\' {
            is_escaped = true;
        } else if character == '"' {
            return (&text[..index], &text[index + 1..]);
        }
    }
    (text, "")
}

/// One fact that a log line states about a job's run, or about dkron's scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLine {
    pub kind: LineKind,
    /// The [hash](job_key) of the job's name, or [`NO_JOB`].
    pub job: u64,
}

/// A line, and what it says about a run by itself.
#[derive(Clone, Copy)]
pub struct ParsedLine<'a> {
    pub(super) text: &'a str,
    pub(super) run: Option<RunLine>,
}

impl<'a> ParsedLine<'a> {
    pub fn new(text: &'a str) -> Self {
        Self { text, run: find_run_line(text) }
    }
}

/// Recognizes the lines about job runs of dkron 3.2 to 4.2. It must get the lines of one stream in their order.
///
/// This server cannot connect to the node `a:6868`, tries again, and gives up. The lines are shortened:
///
/// ```text
/// msg="grpc: error dialing." method=AgentRun server_addr="a:6868"        nothing, but the address is remembered
/// msg="grpc: Retrying AgentRun after failure" job=bill node="a:6868"     Redialing
/// msg="grpc: error dialing." method=AgentRun server_addr="a:6868"        nothing, but the address is remembered
/// msg="agent: Error calling AgentRun" job_name=bill node="a:6868"        Unreachable, and then Failed
/// ```
///
/// Without the lines about dialing, the run may have reached the node. The retry is then `Doubtful`, and the last line
/// is only `Failed`.
#[derive(Debug, Default)]
pub struct RunLineReader {
    /// The hashed addresses to which dkron could not connect. Only its next line about an address names the job.
    failed_dials: Vec<u64>,
}

impl RunLineReader {
    /// Returns what `line` says about a run: nothing, one fact, or two. The line with which dkron gives up on a node
    /// that it could not connect to yields `Unreachable` and then `Failed`.
    pub fn read(&mut self, line: ParsedLine<'_>) -> impl Iterator<Item = RunLine> + use<> {
        // A dkron that has died after a failed connection never logs the line that this would have explained.
        if line.run.is_some_and(|run| run.kind == LineKind::Started) {
            self.failed_dials.clear();
        }
        let about_connection = match field(line.text, "msg") {
            Some("grpc: error dialing.") if field(line.text, "method") == Some("AgentRun") => {
                self.remember_failed_dial(line.text);
                None
            }
            Some("grpc: Retrying AgentRun after failure") => self.read_retry(line.text),
            Some("agent: Error calling AgentRun") => self.read_final_failure(line.text),
            _ => None,
        };
        about_connection.into_iter().chain(line.run)
    }

    /// Reads the line with which dkron repeats a dispatch. Unless the connection had failed, the attempt that dkron
    /// repeats has reached the node, and may have started the job.
    fn read_retry(&mut self, line: &str) -> Option<RunLine> {
        let job = job_key(field(line, "job")?);
        let could_not_connect = self.take_failed_dial(field(line, "node")?);
        let kind = if could_not_connect { LineKind::Redialing } else { LineKind::Doubtful };
        Some(RunLine { kind, job })
    }

    /// Reads the line with which dkron gives up on a dispatch. Returns `None` unless the connection had failed.
    fn read_final_failure(&mut self, line: &str) -> Option<RunLine> {
        let job = job_key(field(line, "job_name")?);
        let could_not_connect = self.take_failed_dial(field(line, "node")?);
        could_not_connect.then_some(RunLine { kind: LineKind::Unreachable, job })
    }

    fn remember_failed_dial(&mut self, line: &str) {
        self.failed_dials.truncate(MAX_FAILED_DIALS - 1);
        if let Some(address) = field(line, "server_addr") {
            self.failed_dials.push(fnv1a(address.as_bytes()));
        }
    }

    /// Forgets one failed connection to `address`, because each explains only one later line. Returns whether there
    /// was one.
    fn take_failed_dial(&mut self, address: &str) -> bool {
        let hash = fnv1a(address.as_bytes());
        let Some(index) = self.failed_dials.iter().position(|failed| *failed == hash) else { return false };
        self.failed_dials.swap_remove(index);
        true
    }
}

/// Recognizes a line whose meaning does not depend on an earlier one.
pub(super) fn find_run_line(line: &str) -> Option<RunLine> {
    let about = |kind, job: &str| Some(RunLine { kind, job: job_key(job) });
    let unnamed = |kind| Some(RunLine { kind, job: NO_JOB });
    match field(line, "msg")? {
        "grpc_agent: Starting job" => about(LineKind::Received, field(line, "job")?),
        "agent: Calling AgentRun" => about(LineKind::Sent, field(line, "job_name")?),
        "agent: Error calling AgentRun" => about(LineKind::Failed, field(line, "job_name")?),
        "agent: Dkron agent starting" => unnamed(LineKind::Started),
        "agent: Starting scheduler" => unnamed(LineKind::SchedulerStarting),
        "job: Error running job" => {
            let error = field(line, "error")?;
            if let Some(job) = error.strip_prefix("no target nodes found to run job ") {
                return about(LineKind::NoNode, job);
            }
            let (_, from_job_name) = error.split_once("error storing job ")?;
            about(LineKind::NotCommitted, from_job_name.split(' ').next()?)
        }
        message if message.starts_with("job: Skipping concurrent") => about(LineKind::Skipped, field(line, "job")?),
        // dkron 3 spells it "quering".
        message if message.starts_with("job: Error quer") => unnamed(LineKind::OverlapUnchecked),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_a_job_cannot_imitate_a_line() {
        let find = |rest: &str| find_run_line(&format!("time=\"noon\" level=info {rest}\n"));
        let received = Some(RunLine { kind: LineKind::Received, job: job_key("bücher") });
        assert_eq!(find(r#"msg="grpc_agent: Starting job" error="a \" job=b" job="bücher" node=a"#), received);
        assert_eq!(find(r#"msg=failed error="\" msg=\"grpc_agent: Starting job\" job=a""#), None);
        assert_eq!(find_run_line(r#"msg="grpc_agent: Starting job" job=a"#), None);
    }

    #[test]
    fn a_failure_is_only_put_down_to_the_connection_if_dkron_could_not_dial_that_node() {
        let kinds_after = |method: &str, address: &str| {
            let dial = format!(r#"time="noon" msg="grpc: error dialing." method={method} server_addr="{address}""#);
            let failure = r#"time="noon" msg="agent: Error calling AgentRun" job_name=bill node="a:1""#;
            let mut reader = RunLineReader::default();
            [&dial, failure, failure]
                .into_iter()
                .flat_map(|line| reader.read(ParsedLine::new(line)))
                .map(|line| line.kind)
                .collect::<Vec<_>>()
        };
        assert_eq!(kinds_after("AgentRun", "a:1"), [LineKind::Unreachable, LineKind::Failed, LineKind::Failed]);
        assert_eq!(kinds_after("AgentRun", "b:1"), [LineKind::Failed; 2]);
        assert_eq!(kinds_after("SetExecution", "a:1"), [LineKind::Failed; 2]);
    }

    #[test]
    fn a_failed_connection_explains_nothing_after_a_restart() {
        let lines = [
            r#"time="noon" msg="grpc: error dialing." method=AgentRun server_addr="a:1""#,
            r#"time="noon" msg="agent: Dkron agent starting""#,
            r#"time="noon" msg="agent: Error calling AgentRun" job_name=bill node="a:1""#,
        ];
        let mut reader = RunLineReader::default();
        let read = lines.into_iter().flat_map(|line| reader.read(ParsedLine::new(line)));
        assert_eq!(read.map(|line| line.kind).collect::<Vec<_>>(), [LineKind::Started, LineKind::Failed]);
    }

    #[test]
    fn hides_only_the_levels_below_the_chosen_one() {
        let hidden = ["debug", "typo", "WARNING", "warn", "error"].map(|level| hidden_levels(Some(level)).join(" "));
        assert_eq!(hidden, ["", "", "info", "info", "info warning"]);
    }
}
