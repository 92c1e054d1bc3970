//! The findings about the scheduler and the jobs, from the status that the leader's sidecar reports.

use k8s_openapi::jiff::SignedDuration;

use super::cluster::{Cluster, JobsReport};
use super::finding::Severity::{Error, Unknown, Warning};
use super::finding::{Finding, MAX_DETAIL_BYTES, explain};
use crate::common::diagnostics::{
    CATCH_UP_INVALID, CHILD_DECLARED_TWICE, EXPECTED_DURATION_INVALID, JOB_BLOCKED, JOB_NEVER_RUNS, JOBS_FAILING,
    JOBS_WITHOUT_NODE, LONG_EVERY_PERIOD, NO_ACTIVE_JOB, NO_SCHEDULER, PAUSE_OVERDUE, PLUGIN_EXITED, RESTART_NEEDED,
    RUN_TOO_LONG, RUNS_MISSED, RUNS_NOT_CHECKED, RUNS_OVERLAPPED,
};
use crate::common::text::{Names, as_argument, count_of, excerpt, list_names};
use crate::job_runs::long_runs::LongRun;
use crate::job_runs::overview::response::{AuditStatus, BlockCause, BlockedJob, JobsStatus, OverlappedRun};
use crate::job_runs::overview::summary::{FailingJob, Survey, TagGroup};
use crate::job_runs::report::NeverRuns;
use crate::job_runs::requests::{hours_covering, since_flag};

/// A new leader with many jobs or a long Raft log can take this long to start its scheduler.
const SCHEDULER_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// The number of blocked jobs, of long runs, and of overlaps that get a finding of their own.
const MAX_EXPLAINED_JOBS: usize = 5;

/// Returns the findings about the jobs. There are none without a leader, which `servers` reports.
pub(super) fn check(cluster: &Cluster) -> Vec<Finding> {
    let namespace = &cluster.namespace;
    let status = match &cluster.jobs {
        JobsReport::NoLeader => return Vec::new(),
        JobsReport::Failed(error) => {
            return vec![Finding::new(Unknown, RUNS_NOT_CHECKED, error, explain(RUNS_NOT_CHECKED))];
        }
        JobsReport::Received(status) => status,
    };
    let mut findings = check_blocked(cluster, &status.blocked);
    findings.extend(check_long_runs(cluster, &status.long_runs));
    findings.extend(check_overlaps(&status.overlaps));
    if let Some(since) = status.waiting_since.filter(|since| cluster.has_lasted(*since, SCHEDULER_TIMEOUT)) {
        let problem = format!("the leader has been without a scheduler since {since:.0}, so no job starts");
        let fix = cluster.leaders().next().map_or_else(
            || explain(NO_SCHEDULER),
            |leader| format!("read the leader's log: kubectl -n {namespace} logs {}", leader.pod.name),
        );
        findings.push(Finding::new(Error, NO_SCHEDULER, problem, fix));
    }
    if let Some(survey) = &status.survey {
        findings.extend(check_survey(cluster, survey, status.count));
    }
    findings.extend(check_audit(cluster, status));
    findings
}

/// Reports the jobs that have no node, are failing, are paused for too long, or run twice, and a cluster whose jobs are
/// all inactive.
fn check_survey(cluster: &Cluster, survey: &Survey, job_count: Option<usize>) -> Vec<Finding> {
    let Cluster { namespace, name, .. } = cluster;
    // A single survey may have been taken just while an agent was being replaced.
    let lasting = survey.without_node.iter().filter(|group| group.since < survey.at);
    let mut findings: Vec<_> = lasting.map(|group| describe_missing_node(group, survey)).collect();
    findings.extend(check_failing(cluster, survey));
    for paused in survey.pauses.iter().filter(|paused| paused.pause.until < cluster.now) {
        let place = format!("-n {namespace} --set {name}");
        let fix = format!("dkron-ha jobs resume --all {place}, or repeat `dkron-ha jobs pause` with a new --for");
        let problem = format!("still paused: {paused}");
        findings.push(Finding::new(Error, PAUSE_OVERDUE, problem, fix).about(paused.jobs.clone()));
    }
    if survey.repeated_children.count > 0 {
        let children = survey.repeated_children.clone();
        let problem = format!("the parent's dependent_jobs lists {children} more than once, so dkron repeats each run");
        let fix = "delete the child, and create it again with only parent_job";
        findings.push(Finding::new(Warning, CHILD_DECLARED_TWICE, problem, fix).about(children));
    }
    let inactive: usize = survey.inactive.values().map(|jobs| jobs.count).sum();
    if inactive > 0 && Some(inactive) == job_count {
        let problem = "every job is disabled or expired, or is not due again";
        let fix = format!("dkron-ha jobs list -n {namespace} {name}");
        findings.push(Finding::new(Warning, NO_ACTIVE_JOB, problem, fix));
    }
    findings
}

fn check_blocked(cluster: &Cluster, blocked: &[BlockedJob]) -> Vec<Finding> {
    let Cluster { namespace, name, .. } = cluster;
    let describe = |job: &BlockedJob| {
        let job_name = as_argument(&job.job);
        let fix = match job.cause {
            BlockCause::StillDispatched | BlockCause::NotificationStuck | BlockCause::CloseFailed => {
                explain(JOB_BLOCKED)
            }
            _ => format!("dkron-ha jobs unblock -n {namespace} {job_name} {name}"),
        };
        let detail = excerpt(&job.detail, MAX_DETAIL_BYTES);
        let problem = format!("{job_name} is blocked by its run from {:.0}: {detail}", job.started_at);
        Finding::new(Error, JOB_BLOCKED, problem, fix).about(Names::from_iter([&*job.job]))
    };
    let mut findings: Vec<_> = blocked.iter().take(MAX_EXPLAINED_JOBS).map(describe).collect();
    let others: Names = blocked.iter().skip(MAX_EXPLAINED_JOBS).map(|job| &*job.job).collect();
    if others.count > 0 {
        let fix = format!("for the causes: dkron-ha status -n {namespace} {name} -o json");
        findings.push(Finding::new(Error, JOB_BLOCKED, format!("also blocked: {others}"), fix).about(others));
    }
    findings
}

fn check_long_runs(cluster: &Cluster, runs: &[LongRun]) -> Vec<Finding> {
    let describe = |LongRun { job, node, started_at, has_caused_skip }: &LongRun| {
        let (subject, node) = (Names::from_iter([&**job]), list_names([&**node]));
        let age = SignedDuration::from_secs(cluster.now.duration_since(*started_at).as_secs());
        let effect = if *has_caused_skip { ", so dkron skips the job" } else { "" };
        let problem = format!("the run of {subject} on {node} has not finished after {age:#}{effect}");
        let fix = format!(
            "to end it: `dkron-ha jobs stop -n {} {} {}`; if it is healthy, waits for a child job or no longer exists, see \
             `{}`",
            cluster.namespace,
            as_argument(job),
            cluster.name,
            explain(RUN_TOO_LONG)
        );
        Finding::new(Warning, RUN_TOO_LONG, problem, fix).about(subject)
    };
    let mut findings: Vec<_> = runs.iter().take(MAX_EXPLAINED_JOBS).map(describe).collect();
    let others: Names = runs.iter().skip(MAX_EXPLAINED_JOBS).map(|run| &*run.job).collect();
    if others.count > 0 {
        let fix = format!("for the nodes: dkron-ha status -n {} {} -o json", cluster.namespace, cluster.name);
        findings
            .push(Finding::new(Warning, RUN_TOO_LONG, format!("also running too long: {others}"), fix).about(others));
    }
    findings
}

fn check_overlaps(overlaps: &[OverlappedRun]) -> Vec<Finding> {
    let fix = "check what both runs did; a job that must never overlap needs a lock of its own";
    let describe = |OverlappedRun { job, node, started_at, next_started_at, is_certain }: &OverlappedRun| {
        let (subject, node) = (Names::from_iter([&**job]), list_names([&**node]));
        let state = if *is_certain { "was still running" } else { "may still have been running" };
        let problem = format!(
            "dkron started {subject} at {next_started_at:.0}, although its run from {started_at:.0} {state} on {node}"
        );
        Finding::new(Warning, RUNS_OVERLAPPED, problem, fix).about(subject)
    };
    let mut findings: Vec<_> = overlaps.iter().take(MAX_EXPLAINED_JOBS).map(describe).collect();
    let others: Names = overlaps.iter().skip(MAX_EXPLAINED_JOBS).map(|overlap| &*overlap.job).collect();
    if others.count > 0 {
        findings.push(Finding::new(Warning, RUNS_OVERLAPPED, format!("also overlapped: {others}"), fix).about(others));
    }
    findings
}

fn describe_missing_node(TagGroup { tags, jobs, hint, .. }: &TagGroup, survey: &Survey) -> Finding {
    let fix = match hint {
        Some(_) => "correct the job's tags, or the agent's flags",
        None => {
            "correct the job's tags, or start an agent that has them; \
                 if all servers were replaced, restart the agents that are not injected"
        }
    };
    let hint = hint.as_ref().map(|hint| format!("; {hint}")).unwrap_or_default();
    let agents = if survey.members.iter().all(|member| member.is_server) { "; no agent has joined" } else { "" };
    let problem = format!(
        "{jobs} cannot run, because no live node has the tags {tags}{hint}{agents}; the live nodes have {}",
        survey.node_tags
    );
    Finding::new(Error, JOBS_WITHOUT_NODE, problem, fix).about(jobs.clone())
}

fn check_failing(cluster: &Cluster, survey: &Survey) -> Vec<Finding> {
    let faults = cluster.faults().filter(|(_, fault)| [PLUGIN_EXITED, RESTART_NEEDED].contains(&fault.code));
    let faulty: Names = faults.map(|(pod, _)| &*pod.name).collect();
    let fix = |job: &str| match faulty.count {
        0 => format!("dkron-ha jobs logs --failed -n {} {} {}", cluster.namespace, as_argument(job), cluster.name),
        _ => format!("first check whether it runs on {faulty}, where dkron needs a restart"),
    };
    let describe = |FailingJob { job, failures, last_success }: &FailingJob| {
        let failures = count_of((*failures).try_into().unwrap_or(usize::MAX), "time");
        let history = match last_success {
            Some(time) => format!("its last success was at {time:.0}"),
            None => format!("it has failed {failures} and never succeeded"),
        };
        let output = cluster.last_errors.get(job).map(|output| excerpt(output, MAX_DETAIL_BYTES));
        let output = output.map(|output| format!("; its last output ends with: {output}")).unwrap_or_default();
        let subject = Names::from_iter([&**job]);
        let problem = format!("{subject} is failing: {history}{output}");
        Finding::new(Warning, JOBS_FAILING, problem, fix(job)).about(subject)
    };
    let mut findings: Vec<_> = survey.failing.iter().map(describe).collect();
    if let count @ 1.. = survey.failing_count.saturating_sub(findings.len()) {
        let fix = format!("dkron-ha jobs list -n {} {}", cluster.namespace, cluster.name);
        let problem = format!("also failing: {}", count_of(count, "more job"));
        findings.push(Finding::new(Warning, JOBS_FAILING, problem, fix).about(Names { count, first: Vec::new() }));
    }
    findings
}

fn describe_never_run(Cluster { namespace, name, .. }: &Cluster, reason: NeverRuns, jobs: &[String]) -> Finding {
    let first = as_argument(jobs.first().map_or("", String::as_str));
    let run_or_delete = format!("delete the job, or start it as in `dkron-ha jobs run -n {namespace} {first} {name}`");
    let jobs: Names = jobs.iter().map(String::as_str).collect();
    let (cause, fix) = match reason {
        NeverRuns::CreatedTooLate => ("the time in @at had passed when the job was saved or enabled", &*run_or_delete),
        NeverRuns::SavedTooOften => (
            "the job is saved again within each @every period, which restarts that period",
            "save the job only when it has changed, or use a cron expression",
        ),
        NeverRuns::NotListed => {
            ("the parent's dependent_jobs does not list the job", "delete the child, and create it again")
        }
        NeverRuns::Other => ("of a cause that this version does not know", "upgrade dkron-ha"),
    };
    Finding::new(Warning, JOB_NEVER_RUNS, format!("dkron does not start {jobs}, because {cause}"), fix).about(jobs)
}

/// Reports how many jobs have lost a run, and how many may have.
fn check_missed_runs(cluster: &Cluster, audit: &AuditStatus) -> Vec<Finding> {
    let Cluster { namespace, name, .. } = cluster;
    // An unknown run is no problem if the job's owner has changed it at about that time.
    let unexplained = audit.unknown_jobs.saturating_sub(audit.edited_jobs);
    let hours = hours_covering(audit.oldest_open_run, cluster.now);
    let since = since_flag(audit.oldest_open_run, cluster.now);
    let list = format!("list the runs with `dkron-ha jobs missed -n {namespace} {name}`");
    let start =
        format!("{list}, then start their jobs with `dkron-ha jobs run --missed --set {name} -n {namespace}{since}`");
    let mut findings = Vec::new();
    for (count, what, fix) in [(audit.lost_jobs, "lost", start), (unexplained, "may have lost", list)] {
        if count > 0 {
            let problem = format!("{} {what} a run in the last {hours}h", count_of(count, "job"));
            findings.push(Finding::new(Warning, RUNS_MISSED, problem, fix).about(Names { count, first: Vec::new() }));
        }
    }
    findings
}

/// Reports the missed runs, and the jobs whose runs cannot be checked or made up as their owner expects.
fn check_audit(cluster: &Cluster, status: &JobsStatus) -> Vec<Finding> {
    let audit = status.audit.clone().unwrap_or_default();
    let mut findings = check_missed_runs(cluster, &audit);
    findings.extend(audit.never_run.iter().map(|(reason, jobs)| describe_never_run(cluster, *reason, jobs)));
    let mut warn_about = |jobs: &[String], code, describe: fn(&Names) -> String, fix: &str| {
        let jobs: Names = jobs.iter().map(String::as_str).collect();
        if jobs.count > 0 {
            findings.push(Finding::new(Warning, code, describe(&jobs), fix).about(jobs));
        }
    };
    warn_about(
        &status.long_periods,
        LONG_EVERY_PERIOD,
        |jobs| format!("every change of leader restarts the @every period of {jobs}, so runs can be very late"),
        "use catch-up, or a cron expression such as \"0 0 3 * * *\"",
    );
    warn_about(
        &audit.invalid_catch_up,
        CATCH_UP_INVALID,
        |jobs| format!("{jobs} will not be caught up"),
        "set dkron-ha.io/catch-up to a duration such as 30m, or 0",
    );
    warn_about(
        &status.invalid_expected_duration,
        EXPECTED_DURATION_INVALID,
        |jobs| format!("the expected duration of {jobs} is ignored"),
        "set dkron-ha.io/expected-duration to a duration such as 90s or 6h, or 0",
    );
    warn_about(
        &audit.unchecked_jobs,
        RUNS_NOT_CHECKED,
        |jobs| format!("missed runs of {jobs} cannot be detected, because dkron-ha cannot evaluate the schedule"),
        &explain(RUNS_NOT_CHECKED),
    );
    warn_about(
        &audit.unrecognized_logs,
        RUNS_NOT_CHECKED,
        |nodes| {
            format!(
                "the wrapper of {nodes} does not find dkron's log lines about runs, or gets them through another process, so more runs will be unknown"
            )
        },
        &explain(RUNS_NOT_CHECKED),
    );
    findings
}
