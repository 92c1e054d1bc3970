//! Parses dkron's log lines, which have the form `time="…" level=info msg="…" key=value`. Does no I/O.

use crate::common::protocol::run_log::{LineKind, NO_JOB, job_key};

pub const LINE_START: &str = "time=\"";

/// The flag that makes dkron log every line about runs.
pub const RECORDED_LEVEL_FLAG: &str = "--log-level=info";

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

/// Recognizes the lines about job runs of dkron 3.2 to 4.1.
pub fn find_run_line(line: &str) -> Option<RunLine> {
    let about = |kind, job: &str| Some(RunLine { kind, job: job_key(job) });
    let unnamed = |kind| Some(RunLine { kind, job: NO_JOB });
    match field(line, "msg")? {
        "grpc_agent: Starting job" => about(LineKind::Received, field(line, "job")?),
        "agent: Calling AgentRun" => about(LineKind::Sent, field(line, "job_name")?),
        "agent: Error calling AgentRun" => about(LineKind::Failed, field(line, "job_name")?),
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
    fn hides_only_the_levels_below_the_chosen_one() {
        let hidden = ["debug", "typo", "WARNING", "warn", "error"].map(|level| hidden_levels(Some(level)).join(" "));
        assert_eq!(hidden, ["", "", "info", "info", "info warning"]);
    }
}
