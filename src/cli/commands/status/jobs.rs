//! The part of `dkron-ha status` that says whether jobs are running. Does no I/O.
//!
//! It formats what the leader's sidecar reports, as lines such as `Scheduler:`, `Missed:` and `Backup:`. The audit is
//! the sidecar's search for missed runs, and a gap is a time in which the cluster had no scheduler.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use crate::cli::terminal::text_wrap::wrap;
use crate::common::text::{count_of, list_names};
use crate::dkron::types::Execution;
use crate::job_runs::overview::response::{AuditStatus, BackupStatus, JobsStatus, MAX_AUDIT_DELAY, SchedulerState};
use crate::job_runs::report::GapSummary;
use crate::job_runs::requests::hours_covering;

/// Formats the status of the jobs, or the reason why it is unknown. `arguments` select the cluster in the
/// commands that the text suggests.
pub fn format_jobs(
    status: Result<&JobsStatus, &str>,
    dispatched: &[Execution],
    arguments: &str,
    now: Timestamp,
) -> String {
    let status = match status {
        Ok(status) => status,
        Err(reason) => return wrap(&format!("Scheduler: unknown ({reason})"), ""),
    };
    let jobs = status.count.map(|count| format!(", {}", count_of(count, "job"))).unwrap_or_default();
    let scheduler = match status.scheduler {
        SchedulerState::Running => format!("running{jobs}"),
        SchedulerState::Unknown => format!("unknown (dkron does not report it){jobs}"),
        SchedulerState::Stopped => "NOT RUNNING, so no jobs start; the leader is starting or stopping".into(),
    };
    let mut text = wrap(&format!("Scheduler: {scheduler}"), "");
    if status.scheduler != SchedulerState::Stopped {
        text += &format_running(status, dispatched, now);
        if !status.awaited_runs.is_empty() {
            let names = list_names(status.awaited_runs.iter().map(|run| &*run.job));
            text += &wrap(&format!("Waiting: {names}, until an earlier run has ended"), "");
        }
        let pauses = status.survey.iter().flat_map(|survey| &survey.pauses);
        text.extend(pauses.map(|paused| wrap(&format!("Paused: {paused}"), "")));
        text += &format_inactive(status, arguments);
        if let Some(audit) = &status.audit {
            text += &wrap(&format!("Missed: {}", describe_audit(audit, status, arguments, now)), "");
        }
        text += &format_gaps(status, arguments, now);
    }
    text + &wrap(&format!("Backup: {}", describe_backup(&status.backup, now)), "")
}

/// Names the oldest run, because one that hangs keeps a `forbid` job from running again.
fn format_running(status: &JobsStatus, dispatched: &[Execution], now: Timestamp) -> String {
    let is_blocked = |run: &Execution| status.blocked.iter().any(|blocked| blocked.job == run.job_name);
    let unfinished = || dispatched.iter().filter(|run| run.ended_at().is_none() && !is_blocked(run));
    let mut parts = Vec::new();
    if let Some(Execution { job_name, node_name, started_at, .. }) = unfinished().min_by_key(|run| run.started_at) {
        let [job, node] = [job_name, node_name].map(|name| list_names([&**name]));
        let runs = count_of(unfinished().count(), "run");
        parts.push(format!("{runs}; the oldest is of {job}, on {node}, for {}", age(*started_at, now)));
    }
    if !status.running.is_empty() {
        let names = list_names(status.running.iter().map(String::as_str));
        parts.push(format!("{names}, which dkron no longer tracks"));
    }
    if parts.is_empty() { String::new() } else { wrap(&format!("Running: {}", parts.join("; also ")), "") }
}

fn format_inactive(status: &JobsStatus, arguments: &str) -> String {
    let inactive = status.survey.iter().flat_map(|survey| &survey.inactive);
    let groups: Vec<_> = inactive.map(|(state, jobs)| format!("{jobs} ({})", state.text())).collect();
    let line = format!("Inactive: {}; see `dkron-ha jobs list {arguments}`", groups.join("; "));
    if groups.is_empty() { String::new() } else { wrap(&line, "") }
}

fn describe_audit(audit: &AuditStatus, status: &JobsStatus, arguments: &str, now: Timestamp) -> String {
    let hours = hours_covering(audit.oldest_open_run, now);
    let findings = [
        (audit.lost_jobs, format!("LOST a run in the last {hours}h")),
        (audit.unknown_jobs, format!("may have lost a run in the last {hours}h")),
        (audit.waiting_jobs, "waiting for catch-up".into()),
    ];
    let findings = findings.iter().filter(|(jobs, _)| *jobs > 0);
    let findings: Vec<_> = findings.map(|(jobs, finding)| format!("{} {finding}", count_of(*jobs, "job"))).collect();
    if !findings.is_empty() {
        return format!("{}; see `dkron-ha jobs missed {arguments}`", findings.join(", "));
    }
    let is_behind = now.duration_since(audit.checked_until) > MAX_AUDIT_DELAY;
    if is_behind || status.gap_error.is_some() || status.blocked_error.is_some() || !audit.unchecked_jobs.is_empty() {
        "none found, but not all runs have been checked".into()
    } else if audit.undecided_jobs > 0 {
        format!("none so far; {} with a run that has not started yet", count_of(audit.undecided_jobs, "job"))
    } else if let Some(at) = audit.repaired_at.filter(|at| now.duration_since(*at) < SignedDuration::from_hours(24)) {
        format!("none is left; the last lost run was dealt with {} ago", age(at, now))
    } else {
        let since = audit.checked_since.max(now - SignedDuration::from_hours(24));
        format!("no run was lost in the last {}", age(since, now))
    }
}

fn format_gaps(status: &JobsStatus, arguments: &str, now: Timestamp) -> String {
    let Some(last) = status.last_gap else { return String::new() };
    let mut text = wrap(&format!("Last gap: {}", describe_gap(last, arguments, now)), "");
    if let Some(gap) = status.last_gap_with_missed_runs.filter(|gap| Some(*gap) != status.last_gap) {
        text += &wrap(&format!("earlier: {}", describe_gap(gap, arguments, now)), "  ");
    }
    text
}

fn describe_gap(gap: GapSummary, arguments: &str, now: Timestamp) -> String {
    let GapSummary { start, end, missed_runs, missed_jobs, unknown_jobs } = gap;
    let mut findings = match missed_runs {
        0 => "no run is known to be missed".to_owned(),
        _ => format!("{} of {} MISSED", count_of(missed_runs, "run"), count_of(missed_jobs, "job")),
    };
    if unknown_jobs > 0 {
        findings = format!("{findings}, {} unknown", count_of(unknown_jobs, "job"));
    }
    let hint = if missed_jobs + unknown_jobs > 0 {
        format!("; see `dkron-ha jobs missed {arguments}`")
    } else {
        String::new()
    };
    format!("at most {}, ended {} ago; {findings}{hint}", age(start, end), age(end, now))
}

fn describe_backup(backup: &BackupStatus, now: Timestamp) -> String {
    match backup {
        BackupStatus::Saved { at, jobs, current } => {
            let changes = if *current { "unchanged since" } else { "the jobs have changed since" };
            format!("{}, saved {} ago; {changes}", count_of(*jobs, "job"), age(*at, now))
        }
        BackupStatus::Empty => "none, because the cluster has no jobs".into(),
        BackupStatus::Disabled => "none, because it is off; set the annotation dkron-ha.io/jobs-copy: secret".into(),
        BackupStatus::Failed { .. } => "FAILING; see below".into(),
        BackupStatus::Pending => "not checked yet, or being restored".into(),
    }
}

fn age(from: Timestamp, to: Timestamp) -> String {
    format_age(to.duration_since(from).as_millis().try_into().unwrap_or(0))
}

/// Formats a duration in the largest unit of which it has at least two, such as `90s`, `5m`, `2h` or `3d`.
pub fn format_age(milliseconds: u64) -> String {
    match milliseconds / 1000 {
        seconds @ ..120 => format!("{seconds}s"),
        seconds @ 120..7_200 => format!("{}m", seconds / 60),
        seconds @ 7_200..172_800 => format!("{}h", seconds / 3600),
        seconds => format!("{}d", seconds / 86_400),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn format(status: serde_json::Value) -> String {
        let started_at = "2026-06-01T09:00:00Z".parse().unwrap();
        let dispatched =
            [Execution { job_name: "sync\u{1b}".into(), node_name: "a".into(), started_at, ..Execution::default() }];
        format_jobs(
            Ok(&serde_json::from_value(status).unwrap()),
            &dispatched,
            "-n billing cron",
            "2026-06-01T12:00:00Z".parse().unwrap(),
        )
    }

    #[test]
    fn a_clean_restart_does_not_hide_the_runs_that_were_missed_before_it() {
        let gap = |start: &str, end: &str, runs: usize| {
            let [start, end] = [start, end].map(|time| format!("2026-06-01T{time}Z"));
            json!({"start": start, "end": end, "missedRuns": runs, "missedJobs": runs.min(1), "unknownJobs": 0})
        };
        let survey = json!({"inactive": {"disabled": {"count": 1, "first": ["bill"]}}});
        let text = format(json!({
            "scheduler": "running", "count": 12, "survey": survey, "audit": {"lostJobs": 1, "waitingJobs": 2},
            "lastGap": gap("11:59:00", "11:59:03", 0), "lastGapWithMissedRuns": gap("08:00:00", "09:00:00", 3),
            "backup": {"state": "saved", "at": "2026-05-29T12:00:00Z", "jobs": 12, "current": true},
        }));
        let expected = "\
Scheduler: running, 12 jobs
Running: 1 run; the oldest is of sync, on a, for 3h
Inactive: bill (disabled); see `dkron-ha jobs list -n billing cron`
Missed: 1 job LOST a run in the last 24h, 2 jobs waiting for catch-up; see
`dkron-ha jobs missed -n billing cron`
Last gap: at most 3s, ended 57s ago; no run is known to be missed
  earlier: at most 60m, ended 3h ago; 3 runs of 1 job MISSED; see
  `dkron-ha jobs missed -n billing cron`
Backup: 12 jobs, saved 3d ago; unchanged since
";
        assert_eq!(text, expected);
    }

    #[test]
    fn says_that_no_run_was_lost_only_for_the_time_that_has_been_checked() {
        let missed = |until: &str, undecided: u8| {
            let audit = json!({"checkedSince": "2026-06-01T09:00:00Z", "checkedUntil": format!("2026-06-01T{until}Z"), "undecidedJobs": undecided});
            format(json!({"scheduler": "running", "audit": audit}))
        };
        assert!(missed("11:59:50", 0).contains("Missed: no run was lost in the last 3h\n"));
        let repaired = json!({"checkedUntil": "2026-06-01T11:59:50Z", "repairedAt": "2026-06-01T09:00:00Z"});
        let text = format(json!({"scheduler": "running", "audit": repaired}));
        assert!(text.contains("Missed: none is left; the last lost run was dealt with 3h ago\n"), "{text}");
        assert!([missed("11:00:00", 0), missed("11:59:50", 1)].iter().all(|text| !text.contains("no run was lost")));
    }

    #[test]
    fn a_leader_without_a_scheduler_does_not_claim_that_nothing_was_missed() {
        let text = format(json!({"scheduler": "stopped", "audit": {}}));
        assert!(text.starts_with("Scheduler: NOT RUNNING") && !text.contains("Missed"), "{text}");
    }
}
