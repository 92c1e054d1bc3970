//! One round of the audit: checks every enabled job, and reads the executions of those that were due.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::task::coop::consume_budget;

use super::{Auditor, Environment, Observed};
use crate::dkron::types::{Execution, Job};
use crate::dkron::{Dkron, DkronError, if_found};
use crate::job_runs::audit::{Audit, Backlog, Finding, History, JobAudit, Need};
use crate::job_runs::budget::Budget;
use crate::job_runs::report::{Cause, Gap, JobMark, Miss, Outcome, Report};
use crate::job_runs::{Jobs, catch_up};

/// A result is in the job list at most this long after the end of its run, even if the node's clock is a little slow.
const RESULT_DELAY: SignedDuration = SignedDuration::from_secs(5);

/// The number of descendants whose executions are read for a `forbid` job.
const MAX_DESCENDANTS: usize = 20;

/// What the rounds of one scheduler remember.
pub(super) struct Rounds {
    budget: Budget,
    /// When the job list of the last round was read.
    pub last_list: Timestamp,
    /// The earliest due time that has not been decided.
    pub next_due: Option<Timestamp>,
    /// See [`Finding::last_start`].
    last_starts: HashMap<Box<str>, Timestamp>,
    /// See [`Audit::dispatched_before`].
    dispatched: Vec<Execution>,
    backlog: Backlog,
    /// Whether a round has been completed.
    has_begun: bool,
    pub unchecked_jobs: Vec<String>,
    pub invalid_catch_up: Vec<String>,
}

impl Rounds {
    pub fn new(budget: Budget, started_by: Timestamp) -> Self {
        Self {
            budget,
            last_list: started_by,
            next_due: None,
            last_starts: HashMap::new(),
            dispatched: Vec::new(),
            backlog: Backlog::default(),
            has_begun: false,
            unchecked_jobs: Vec::new(),
            invalid_catch_up: Vec::new(),
        }
    }
}

/// A job whose executions should be read.
struct DueJob<'a> {
    need: Need,
    mark: JobMark,
    job: &'a Job,
}

/// The results of a round. They enter the report together, so that a failed round changes nothing.
#[derive(Default)]
struct Findings {
    marks: BTreeMap<String, JobMark>,
    misses: Vec<Miss>,
    last_starts: HashMap<Box<str>, Timestamp>,
    next_due: Option<Timestamp>,
    unchecked_jobs: Vec<String>,
}

impl Findings {
    fn add(&mut self, job: &Job, Finding { mark, misses, last_start }: Finding) {
        self.expect_run(mark.checked_until);
        self.marks.extend((mark != JobMark::default()).then(|| (job.name.to_string(), mark)));
        self.last_starts.extend(last_start.map(|start| (job.name.clone(), start)));
        self.misses.extend(misses);
    }

    fn expect_run(&mut self, due: Option<Timestamp>) {
        self.next_due = self.next_due.into_iter().chain(due).min();
    }
}

impl Auditor {
    pub(super) async fn check_jobs(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
    ) -> Result<(), DkronError> {
        let mut findings = Findings::default();
        let due_jobs = self.find_due_jobs(jobs, &self.facts(jobs, observed, env.now()), &mut findings).await;
        if !due_jobs.is_empty() {
            self.check_due_jobs(env, jobs, observed, due_jobs, &mut findings).await?;
        }
        self.apply(findings, jobs, observed, env.now());
        Ok(())
    }

    fn facts<'a>(&'a self, jobs: &'a Jobs, observed: &'a Observed<'_>, now: Timestamp) -> Audit<'a> {
        Audit {
            jobs,
            checked_since: self.report.checked_since,
            checked_until: self.report.checked_until,
            until: examined_until(&self.report, jobs),
            now,
            gaps: &self.report.gaps,
            nodes: &self.nodes,
            dispatched: &[],
            dispatched_before: &self.rounds.dispatched,
            unfinished: &observed.unfinished,
            backlog: self.rounds.backlog,
            zone: observed.zone,
        }
    }

    /// Returns the jobs whose executions matter, the most urgent first, and checks all others.
    async fn find_due_jobs<'a>(&self, jobs: &'a Jobs, audit: &Audit<'_>, findings: &mut Findings) -> Vec<DueJob<'a>> {
        let mut due_jobs = Vec::new();
        for job in jobs.all().iter().filter(|job| !job.disabled) {
            consume_budget().await;
            let mark = mark_of(&self.report, job, audit.now);
            match JobAudit::new(audit, job, mark, self.rounds.last_starts.get(&job.name).copied()) {
                Ok(job_audit) => {
                    findings.expect_run(job_audit.next_due());
                    match job_audit.need() {
                        Some(need) => due_jobs.push(DueJob { need, mark, job }),
                        None => findings.add(job, job_audit.check(None)),
                    }
                }
                Err(reason) => {
                    findings.unchecked_jobs.push(job.name.to_string());
                    let gap = audit.gaps.last().filter(|gap| !self.rounds.has_begun && gap.end > audit.checked_until);
                    let miss = gap.map(|gap| Miss::new(&job.name, gap.end, Cause::NoScheduler));
                    findings.misses.extend(miss.map(|miss| Miss {
                        runs: 0,
                        outcome: Outcome::Unknown { reason },
                        ..miss
                    }));
                }
            }
        }
        due_jobs.sort_by_key(|due| (due.need, due.mark.checked_until.unwrap_or(audit.checked_until)));
        due_jobs
    }

    async fn check_due_jobs(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
        due_jobs: Vec<DueJob<'_>>,
        findings: &mut Findings,
    ) -> Result<(), DkronError> {
        self.read_nodes(env).await?;
        let now = env.now();
        // Read `/v1/busy` first. A run that ends in between then shows as finished in its job's executions.
        let dispatched = Dkron(env).dispatched_executions().await?;
        self.rounds.backlog.update(due_jobs.iter().filter(|due| due.need == Need::Required).count(), now);
        for DueJob { need, mark, job } in due_jobs {
            consume_budget().await;
            let budget = &mut self.rounds.budget;
            let started = env.now();
            let mut history = None;
            let can_read =
                if need == Need::Required { budget.is_available(started) } else { budget.has_spare(started) };
            if can_read {
                history = read_history(env, jobs, job).await?;
                budget.charge(env.now().duration_since(started));
                if history.is_none() {
                    continue;
                }
            }
            let audit = Audit { dispatched: &dispatched, ..self.facts(jobs, observed, now) };
            if let Ok(job_audit) = JobAudit::new(&audit, job, mark, self.rounds.last_starts.get(&job.name).copied()) {
                findings.add(job, job_audit.check(history.as_ref()));
            }
        }
        self.rounds.dispatched = dispatched;
        Ok(())
    }

    fn apply(&mut self, findings: Findings, jobs: &Jobs, observed: &Observed<'_>, now: Timestamp) {
        let Findings { marks, mut misses, last_starts, next_due, unchecked_jobs } = findings;
        let enabled = || jobs.all().iter().filter(|job| !job.disabled);
        let mut known_jobs: Vec<_> = enabled().map(Job::fingerprint).collect();
        known_jobs.sort_unstable();
        let known_jobs = Some(known_jobs);
        self.is_changed |= !misses.is_empty() || marks != self.report.marks || known_jobs != self.report.known_jobs;

        for miss in misses.iter_mut().filter(|miss| !miss.is_unknown()) {
            if let Some(job) = jobs.get(&miss.job) {
                miss.set_outcome(catch_up::first_outcome(job, observed.default_window, miss.last_due, now), now);
            }
        }
        let is_transfer = self.report.gaps.last().is_some_and(Gap::is_transfer);
        self.report.add(misses, now, |miss, is_new| {
            // A job whose schedule cannot be evaluated is unknown at every transfer of leadership.
            if miss.runs > 0 || !is_transfer {
                self.news.add_miss(miss, is_new, now);
            }
        });
        self.report.checked_until = examined_until(&self.report, jobs);
        self.report.marks = marks;
        self.report.known_jobs = known_jobs;

        let has_invalid_window = |job: &&Job| catch_up::window_of(job, None).is_err();
        self.rounds.invalid_catch_up = enabled().filter(has_invalid_window).map(|job| job.name.to_string()).collect();
        self.rounds.unchecked_jobs = unchecked_jobs;
        self.rounds.last_starts = last_starts;
        self.rounds.next_due = next_due;
        self.rounds.last_list = jobs.read_at;
        self.rounds.has_begun = true;
    }
}

fn examined_until(report: &Report, jobs: &Jobs) -> Timestamp {
    report.checked_until.max(jobs.read_at - RESULT_DELAY)
}

/// Returns a job's mark. A job that has been created, enabled or rescheduled since the last round gets a new one.
fn mark_of(report: &Report, job: &Job, now: Timestamp) -> JobMark {
    if report.known_jobs.as_ref().is_some_and(|known| known.binary_search(&job.fingerprint()).is_err()) {
        return JobMark { checked_until: None, known_since: Some(now), period_start: Some(now) };
    }
    report.marks.get(&*job.name).copied().unwrap_or_default()
}

/// Returns `None` if the job has been deleted.
async fn read_history(env: &impl Environment, jobs: &Jobs, job: &Job) -> Result<Option<History>, DkronError> {
    let mut history = History::default();
    // Read the parent first, so that every run of it that has made the job due is older than the job's executions.
    if !job.parent_job.is_empty() {
        history.parent = read_executions(env, &job.parent_job).await?.unwrap_or_default();
    }
    let Some(own) = read_executions(env, &job.name).await? else { return Ok(None) };
    history.own = own;
    if job.forbids_overlap() {
        for descendant in jobs.descendants(&job.name, MAX_DESCENDANTS) {
            history.descendants.extend(read_executions(env, &descendant.name).await?.unwrap_or_default());
        }
    }
    Ok(Some(history))
}

/// Returns `None` if the job has been deleted.
pub(super) async fn read_executions(env: &impl Environment, job: &str) -> Result<Option<Vec<Execution>>, DkronError> {
    if_found(Dkron(env).executions(job).await)
}
