//! Parses dkron's log lines, which have the form `time="…" level=info msg="…" key=value`. Does no I/O.

use crate::common::hash::fnv1a;
use crate::common::protocol::run_log::{LineKind, NO_JOB, job_key};

pub const LINE_START: &str = "time=\"";

/// The flag that makes dkron log every line about runs.
pub const RECORDED_LEVEL_FLAG: &str = "--log-level=info";

/// The most failed connections that can wait for the line that names their job.
const MAX_FAILED_DIALS: usize = 1000;

/// The levels that a user who has chosen `level` does not want to see, although the wrapper needs them.
pub fn hidden_levels(level: Option<&str>) -> &'static [&'static str] {
    const LEVELS: [&str; 4] = ["info", "warning", "error", "fatal"];
    let names = ["info", "warn", "error", "fatal", "panic"];
    let level = level.unwrap_or_default().to_ascii_lowercase().replace("warning", "warn");
    &LEVELS[..names.iter().position(|name| *name == level).unwrap_or(0)]
}

/// Returns the value of a field without its quotes, but still escaped. Text within another value never matches.
pub fn field<'a>(line: &'a str, key: &str) -> Option<&'a str> {
    let mut rest = Some(line.trim_end()).filter(|line| line.starts_with(LINE_START))?;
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

/// Splits the text after an opening `"` into the quoted part and the rest.
pub fn split_at_closing_quote(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let closes = |character| {
        let was_escaped = std::mem::replace(&mut is_escaped, false);
        is_escaped = character == '\\' && !was_escaped;
        character == '"' && !was_escaped
    };
    text.split_once(closes).unwrap_or((text, ""))
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunLine {
    pub kind: LineKind,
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

/// Recognizes the lines about job runs of dkron 3.2 to 4.2.
#[derive(Debug, Default)]
pub struct RunLineReader {
    /// The hashed addresses to which dkron could not connect. Only its next line about an address names the job.
    failed_dials: Vec<u64>,
}

impl RunLineReader {
    pub fn read(&mut self, line: ParsedLine<'_>) -> impl Iterator<Item = RunLine> + use<> {
        self.find_failed_dial(line.text).into_iter().chain(line.run)
    }

    fn find_failed_dial(&mut self, line: &str) -> Option<RunLine> {
        let hash_of = |key| field(line, key).map(|address| fnv1a(address.as_bytes()));
        let found = match field(line, "msg")? {
            "grpc: error dialing." if field(line, "method") == Some("AgentRun") => {
                self.failed_dials.truncate(MAX_FAILED_DIALS - 1);
                self.failed_dials.extend(hash_of("server_addr"));
                return None;
            }
            "grpc: Retrying AgentRun after failure" => {
                RunLine { kind: LineKind::Redialing, job: job_key(field(line, "job")?) }
            }
            "agent: Error calling AgentRun" => {
                RunLine { kind: LineKind::Unreachable, job: job_key(field(line, "job_name")?) }
            }
            _ => return None,
        };
        let address = hash_of("node")?;
        let Some(index) = self.failed_dials.iter().position(|failed| *failed == address) else {
            // The attempt that dkron repeats has reached the node.
            return (found.kind == LineKind::Redialing).then_some(RunLine { kind: LineKind::Doubtful, ..found });
        };
        self.failed_dials.swap_remove(index);
        Some(found)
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
            match error.strip_prefix("no target nodes found to run job ") {
                Some(job) => about(LineKind::NoNode, job),
                None => about(LineKind::NotCommitted, error.split_once("error storing job ")?.1.split(' ').next()?),
            }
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
    fn hides_only_the_levels_below_the_chosen_one() {
        let hidden = ["debug", "typo", "WARNING", "warn", "error"].map(|level| hidden_levels(Some(level)).join(" "));
        assert_eq!(hidden, ["", "", "info", "info", "info warning"]);
    }
}
