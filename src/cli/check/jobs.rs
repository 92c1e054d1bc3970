//! Checks whether a cluster's jobs are running, from the status that the leader's sidecar reports. Does no I/O.

use super::{ApiError, CheckResult, Fault};
use crate::common::diagnostics::{CATCH_UP_INVALID, JOB_BLOCKED, LONG_EVERY_PERIOD, RUNS_NOT_CHECKED};
use crate::common::text::list_names;
use crate::job_runs::status::{AuditStatus, BlockCause, BlockedJob, JobsStatus};

pub fn check_jobs(namespace: &str, cluster: &str, status: Result<JobsStatus, ApiError>) -> CheckResult {
    let result = |findings| {
        let description = format!("{namespace}: no job of {cluster} is blocked");
        CheckResult::new(description, format!("{namespace}: a job of {cluster} is blocked"), findings)
    };
    let status = match status {
        Ok(status) => status,
        Err(error) if error.status != 404 => return result(Err(error)),
        // The sidecar of an earlier release is no fault. It must not change the exit code of a healthy installation.
        Err(error) => {
            let fix = format!("kubectl -n {namespace} rollout restart statefulset/{cluster}");
            let skipped = CheckResult::passed(format!("{namespace}: the jobs of {cluster} are not monitored"));
            return skipped.with_warnings(vec![Fault::new(RUNS_NOT_CHECKED, error.message, fix)]);
        }
    };
    let fault = |job: &BlockedJob| {
        let name = job.job.replace(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter), "?");
        let fix = match job.cause {
            BlockCause::StillDispatched | BlockCause::CloseFailed => format!("dkron-ha explain {JOB_BLOCKED}"),
            _ => format!("dkron-ha jobs unblock -n {namespace} {name} {cluster}"),
        };
        Fault::new(JOB_BLOCKED, format!("{name}: {}", job.detail), fix)
    };
    let findings = match &status.blocked_error {
        Some(error) if status.blocked.is_empty() => Err(ApiError { status: 0, message: error.clone() }),
        _ => Ok(status.blocked.iter().map(fault).collect()),
    };
    let mut warnings = Vec::new();
    if !status.long_periods.is_empty() {
        let names = list_names(status.long_periods.iter().map(String::as_str));
        let problem = format!("every change of leader restarts the @every period of {names}, so runs can be very late");
        warnings.push(Fault::new(
            LONG_EVERY_PERIOD,
            problem,
            "use catch-up, or a cron expression such as \"0 0 3 * * *\"",
        ));
    }
    let AuditStatus { invalid_catch_up, unchecked_jobs, .. } = status.audit.unwrap_or_default();
    if !invalid_catch_up.is_empty() {
        let problem = format!("{} will not be caught up", list_names(invalid_catch_up.iter().map(String::as_str)));
        warnings.push(Fault::new(
            CATCH_UP_INVALID,
            problem,
            "set dkron-ha.io/catch-up to a duration such as 30m, or 0",
        ));
    }
    if !unchecked_jobs.is_empty() {
        let names = list_names(unchecked_jobs.iter().map(String::as_str));
        let problem =
            format!("missed runs of {names} cannot be detected, because dkron-ha cannot evaluate the schedule");
        warnings.push(Fault::new(RUNS_NOT_CHECKED, problem, format!("dkron-ha explain {RUNS_NOT_CHECKED}")));
    }
    if let Some(error) = &status.gap_error {
        let problem = format!("missed runs are not being recorded: {error}");
        warnings.push(Fault::new(RUNS_NOT_CHECKED, problem, format!("dkron-ha explain {RUNS_NOT_CHECKED}")));
    }
    result(findings).with_warnings(warnings)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::cli::check::Outcome;

    fn check(status: serde_json::Value) -> CheckResult {
        check_jobs("billing", "cron", Ok(serde_json::from_value(status).unwrap()))
    }

    #[test]
    fn fails_for_a_blocked_job_and_suggests_a_command_that_is_safe_to_paste() {
        let job =
            json!({"job": "a;b", "node": "n", "startedAt": "2026-06-01T09:00:00Z", "cause": "manual", "detail": ""});
        let result = check(json!({"blocked": [job]}));
        assert_eq!(result.outcome, Outcome::Failed);
        assert!(result.to_string().contains("fix:  dkron-ha jobs unblock -n billing a?b cron\n"), "{result}");
    }

    #[test]
    fn warnings_do_not_change_the_outcome() {
        let long_period = check(json!({"longPeriods": ["nightly"]}));
        let old_sidecar = check_jobs("billing", "cron", Err(ApiError { status: 404, message: "old".into() }));
        let invalid = check(json!({"audit": {"invalidCatchUp": ["bill"]}}));
        let unchecked = check(json!({"audit": {"uncheckedJobs": ["odd"]}}));
        for (result, code) in
            [(long_period, "DKHA-604"), (old_sidecar, "DKHA-605"), (invalid, "DKHA-609"), (unchecked, "DKHA-605")]
        {
            assert_eq!(result.outcome, Outcome::Ok);
            assert!(result.to_string().starts_with("warning") && result.to_string().contains(code), "{result}");
        }
    }

    #[test]
    fn the_outcome_is_unknown_if_the_sidecar_cannot_look() {
        assert_eq!(check(json!({"blockedError": "401"})).outcome, Outcome::Unknown);
    }
}
