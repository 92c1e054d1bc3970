//! The findings about the work of the leader's sidecar itself.

use k8s_openapi::jiff::SignedDuration;

use super::cluster::Cluster;
use super::finding::Severity::{Error, Unknown, Warning};
use super::finding::{Finding, MAX_DETAIL_BYTES, Severity, explain};
use crate::common::diagnostics::{
    API_CHANGED, BACKUP_WITHOUT_CLUSTER, COMMAND_UNFINISHED, JOBS_LOST_WITHOUT_BACKUP, LEADER_SERVICE_WRONG,
    RESTORE_AWAITS_NODE, RESTORE_HELD, RUNS_NOT_CHECKED, TOKEN_NOT_RENEWED,
};
use crate::common::job_error::JobError;
use crate::common::k8s::leader_service;
use crate::common::names::{annotation, object};
use crate::common::text::{count_of, excerpt, list_names};
use crate::job_runs::overview::response::{JobsStatus, MAX_AUDIT_DELAY, OtherBackup, TokenProblem};

/// The leader Service follows a new leader within this time.
const SERVICE_DELAY: SignedDuration = SignedDuration::from_secs(15);

/// Reports problems with the sidecar's token, its checks of the jobs, the leader Service and the backup.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let Some(status) = cluster.jobs_status() else { return Vec::new() };
    let mut findings = Vec::from_iter(status.token_problem.map(describe_token_problem));
    findings.extend(check_monitor(cluster, status));
    findings.extend(check_leader_service(cluster, status));
    findings.extend(status.backup_problems().map(|error| describe_backup_problem(cluster, error)));
    if status.count == Some(0) {
        findings.extend(status.orphaned_backups.iter().map(|backup| describe_orphaned(cluster, backup)));
    }
    findings
}

fn describe(severity: Severity, consequence: &str, JobError { code, detail }: &JobError) -> Finding {
    Finding::new(severity, *code, format!("{consequence}: {}", excerpt(detail, MAX_DETAIL_BYTES)), explain(*code))
}

fn describe_token_problem(problem: TokenProblem) -> Finding {
    let (severity, state) = match problem {
        TokenProblem::Missing => (Error, format!("has no token from the Secret {}", object::TOKEN_SECRET)),
        TokenProblem::NotRenewed { expires_at } => {
            (Warning, format!("has a token that is only valid until {expires_at}"))
        }
    };
    let text =
        format!("the sidecar {state}; without one, it cannot label the leader, back up jobs or report missed runs");
    Finding::new(severity, TOKEN_NOT_RENEWED, text, explain(TOKEN_NOT_RENEWED))
}

/// A problem of the backup is a warning, except for those that are listed here.
fn describe_backup_problem(Cluster { namespace, name, .. }: &Cluster, error: &JobError) -> Finding {
    let finding = describe(Warning, error.code.title(), error);
    let fix = match error.code {
        RESTORE_HELD => format!(
            "check them with `dkron-ha jobs list -n {namespace} {name}`, then run `dkron-ha jobs restore -n {namespace} \
             {name} --enable`, or the same with --discard; see `{}`",
            explain(RESTORE_HELD)
        ),
        JOBS_LOST_WITHOUT_BACKUP => format!(
            "create the jobs again; if you want none, run `kubectl -n {namespace} annotate lease {} {}{name}-`",
            object::SCHEDULER_LEASE,
            annotation::OUTDATED_BACKUP_PREFIX
        ),
        RESTORE_AWAITS_NODE | COMMAND_UNFINISHED => explain(error.code),
        _ => return finding,
    };
    Finding { severity: Error, fix, ..finding }
}

/// Reports that the sidecar cannot check the jobs, or that its audit of runs has failed or stalled.
fn check_monitor(cluster: &Cluster, status: &JobsStatus) -> Vec<Finding> {
    const NO_AUDIT: &str = "missed runs may be neither reported nor caught up";
    let mut findings = Vec::new();
    if let Some(error) = &status.blocked_error {
        // Any other error may be that of a single request.
        let severity = if error.code == API_CHANGED { Error } else { Unknown };
        findings.push(describe(severity, "the jobs cannot be checked", error));
    }
    // A new scheduler's audit continues where the previous one stopped, which may be long ago.
    let advanced_at =
        status.running_since.map(|since| status.audit.as_ref().map_or(since, |audit| audit.checked_until.max(since)));
    if let Some(error) = &status.gap_error {
        findings.push(describe(Error, NO_AUDIT, error));
    } else if let Some(time) = advanced_at.filter(|time| cluster.has_lasted(*time, MAX_AUDIT_DELAY)) {
        let error = JobError::new(RUNS_NOT_CHECKED, format!("the audit has not advanced since {time:.0}"));
        findings.push(describe(Error, NO_AUDIT, &error));
    }
    findings
}

/// Reports that the leader Service may not route to the leader, once it has had the time to follow that.
fn check_leader_service(cluster: &Cluster, status: &JobsStatus) -> Option<Finding> {
    let leading_since = status.running_since.or(status.waiting_since).or(status.last_gap.map(|gap| gap.end))?;
    if !cluster.has_lasted(leading_since, SERVICE_DELAY) {
        return None;
    }
    let error = status.label_error.clone().or_else(|| describe_wrong_endpoints(cluster))?;
    let consequence =
        format!("clients of the Service {} may not reach the leader", leader_service::name(&cluster.name));
    Some(describe(Error, &consequence, &error))
}

fn describe_wrong_endpoints(cluster: &Cluster) -> Option<JobError> {
    let pods = list_names(cluster.wrong_endpoints()?.iter().map(String::as_str));
    let detail =
        if pods.is_empty() { "it has no endpoint, or does not exist".into() } else { format!("it routes to {pods}") };
    Some(JobError::new(LEADER_SERVICE_WRONG, detail))
}

fn describe_orphaned(Cluster { namespace, name, .. }: &Cluster, backup: &OtherBackup) -> Finding {
    let OtherBackup { cluster: old, at, jobs } = backup;
    let jobs = count_of(*jobs, "job");
    let problem =
        format!("{name} has no jobs, but the backup has {jobs} from {at:.0} of the cluster {old}, which is gone");
    let fix = format!(
        "if {old} was renamed to {name}, run `dkron-ha jobs export -n {namespace} {old} --copy | \
         dkron-ha jobs restore -n {namespace} {name} -f -`; otherwise see `{}`",
        explain(BACKUP_WITHOUT_CLUSTER)
    );
    Finding::new(Error, BACKUP_WITHOUT_CLUSTER, problem, fix)
}
