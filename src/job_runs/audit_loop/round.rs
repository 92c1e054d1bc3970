//! One round of the audit: checks every enabled job, and reads the executions of those that were due.
//!
//! [`Auditor::check_jobs`] has three steps:
//!
//! 1. `find_due_jobs` checks the jobs for which the job list is enough, and lists the others.
//! 2. `check_due_jobs` reads the executions of those, as far as the read budget allows, and checks them.
//! 3. `apply` puts the misses and the new *marks*, which say how far each job is checked, into the report.
//!
//! The decisions themselves are in [`crate::job_runs::audit`].

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::task::coop::consume_budget;

use super::read_logs::Scope;
use super::{Auditor, Environment, Observed};
use crate::common::protocol::run_log::LineKind;
use crate::dkron::types::{Execution, GIVEN_UP_BYTES, Job};
use crate::dkron::{Dkron, DkronError, if_found};
use crate::job_runs::audit::{Audit, CheckedJob, JobAudit, Need, Previous};
use crate::job_runs::history::History;
use crate::job_runs::logs::Line;
use crate::job_runs::report::{
    Cause, Change, DISPATCH_DELAY, Doubt, Gap, JobMark, JobStamp, KnownJobs, Miss, Outcome, RETENTION, Report,
    Transition, Trigger,
};
use crate::job_runs::schedule::is_one_off;
use crate::job_runs::{Jobs, catch_up};

/// How far behind the mark a new leader looks for a result that its predecessor has not seen.
const MAX_RESULT_DELAY: SignedDuration = SignedDuration::from_mins(2);

/// The number of descendants whose executions are read for a `forbid` job, or that are listed with a lost result.
const MAX_DESCENDANTS: usize = 20;

/// What the rounds of one scheduler remember.
#[derive(Default)]
pub(super) struct Rounds {
    /// When the job list of the last round was read.
    pub last_list: Timestamp,
    /// The earliest due time that has not been decided.
    pub next_due: Option<Timestamp>,
    /// See [`crate::job_runs::report::Progress::latest_result`]. Until the first round, it is the previous leader's.
    pub latest_result: Option<JobStamp>,
    /// The sorted fingerprints of the jobs that were disabled in the last round.
    disabled: Vec<u32>,
    /// See [`Audit::dispatched_before`].
    dispatched: Vec<Execution>,
    /// Whether a round has been completed.
    pub has_begun: bool,
    pub unchecked_jobs: Vec<String>,
    pub invalid_catch_up: Vec<String>,
}

impl Rounds {
    pub fn new(started_by: Timestamp, latest_result: Option<JobStamp>) -> Self {
        Self { last_list: started_by, latest_result, ..Self::default() }
    }
}

#[derive(PartialEq, Eq)]
enum Round {
    Complete,
    /// An execution has shown a scheduler where the round had assumed none.
    Disproved,
}

/// A job whose executions should be read.
struct DueJob<'a> {
    need: Need,
    checked_until: Timestamp,
    job: &'a Job,
}

/// The results of a round. They enter the report together, so that a failed round changes nothing.
#[derive(Default)]
struct Findings {
    marks: BTreeMap<String, Box<JobMark>>,
    misses: Vec<Miss>,
    next_due: Option<Timestamp>,
    unchecked_jobs: Vec<String>,
}

impl Findings {
    fn add(&mut self, job: &Job, CheckedJob { mark, misses, judgements }: CheckedJob) {
        for judgement in judgements {
            tracing::debug!(job = &*job.name, %judgement, "found a run that did not start, or may not have");
        }
        self.expect_run(mark.checked_until);
        self.marks.extend((mark != JobMark::default()).then(|| (job.name.to_string(), Box::new(mark))));
        self.misses.extend(misses);
    }

    fn expect_run(&mut self, due: Option<Timestamp>) {
        self.next_due = self.next_due.into_iter().chain(due).min();
    }
}

impl Auditor {
    /// Runs one round for a new job list. `has_read_logs` is whether this step has already read the logs of all nodes.
    pub(super) async fn check_jobs(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
        has_read_logs: bool,
    ) -> Result<(), DkronError> {
        if !self.rounds.has_begun {
            self.notice_older_disks(jobs);
        }
        // A sign of a scheduler disproves what the round has found so far. Each gap can have only one such surprise.
        loop {
            let mut findings = Findings::default();
            let due_jobs = self.find_due_jobs(jobs, &self.facts(jobs, observed, env.now()), &mut findings).await;
            if !due_jobs.is_empty() {
                if !has_read_logs {
                    self.read_logs(env, observed.dispatch_limit, Scope::AllNodes).await;
                }
                self.notice_logged_dispatches(jobs, env.now());
                if self.check_due_jobs(env, jobs, observed, due_jobs, &mut findings).await? == Round::Disproved {
                    continue;
                }
            }
            self.apply(findings, jobs, observed, env.now());
            return Ok(());
        }
    }

    /// Returns whether a dispatch at one of these `times` shows a scheduler in a gap that was thought to have none.
    ///
    /// See [`Report::notice_dispatch`]. A leader goes on starting children and retries after its scheduler has stopped,
    /// so only the first attempts of other jobs count.
    fn notice_dispatches(&mut self, job: &Job, times: impl Iterator<Item = Timestamp>, now: Timestamp) -> bool {
        let mut is_news = false;
        for time in times {
            is_news |= job.parent_job.is_empty() && self.report.notice_dispatch(time, now);
        }
        self.is_changed |= is_news;
        is_news
    }

    /// A line does not say which attempt it is about, so those of jobs with retries are left out.
    fn notice_logged_dispatches(&mut self, jobs: &Jobs, now: Timestamp) {
        let is_dispatch = |line: &&Line| matches!(line.kind, LineKind::Sent | LineKind::Received);
        for job in jobs.all().iter().filter(|job| job.retries == 0) {
            let times: Vec<_> = self.logs.about(&job.name).iter().filter(is_dispatch).map(|line| line.at).collect();
            self.notice_dispatches(job, times.into_iter(), now);
        }
    }

    /// A leader that lacks the latest result of the previous one may lack later executions too.
    fn notice_older_disks(&mut self, jobs: &Jobs) {
        let Some(latest) = self.rounds.latest_result else { return };
        let has_result = |job: &Job| job.results() >= latest.results && job.fingerprint() == latest.fingerprint;
        if let Some(gap) = self.report.gaps.last_mut().filter(|_| !jobs.all().iter().any(has_result)) {
            gap.is_history_lost = true;
            self.is_changed = true;
        }
    }

    /// Whether a restore has held the job, or has disabled it as a one-off job that may have run, and its runs in the
    /// outage have yet to be decided.
    fn is_held(&self, job: &Job, jobs: &Jobs) -> bool {
        let may_be_held = job.ephemeral || job.is_held();
        let follows_restore = self.report.gaps.last().is_some_and(|gap| gap.is_history_lost);
        if !(may_be_held && follows_restore) {
            return false;
        }
        let Previous { mark, change, .. } = self.previous(job, jobs);
        change != Some(Change::New) && (!self.rounds.has_begun || mark.checked_until.is_some())
    }

    /// When the job's own failed attempt, or else its parent's success, has ended, if that result is new in this job
    /// list. See [`Previous::new_result`].
    fn find_new_result(&self, job: &Job, jobs: &Jobs) -> Option<Timestamp> {
        // The stored counters are lower bounds, so the first round takes any recent result that nothing has followed.
        let may_be_unseen = |end: Timestamp| {
            self.report.checked_until.duration_since(end) < MAX_RESULT_DELAY
                && job.last_result() <= Some(end)
                && self.report.listed(&job.name).all(|miss| miss.last_due < end)
        };
        let if_new = |owner: &Job, end: Option<Timestamp>| {
            let has_gained = || self.report.known_jobs.find_change(owner) == Some(Change::GainedResults);
            end.filter(|time| {
                end == owner.last_result() && has_gained() && (self.rounds.has_begun || may_be_unseen(*time))
            })
        };
        let success_of_parent = || jobs.get(&job.parent_job).and_then(|parent| if_new(parent, parent.last_success));
        if_new(job, job.last_error.filter(|_| job.retries > 0)).or_else(success_of_parent)
    }

    fn previous(&self, job: &Job, jobs: &Jobs) -> Previous {
        let change = self.report.known_jobs.find_change(job);
        Previous {
            mark: self.report.marks.get(&*job.name).map(|mark| **mark).unwrap_or_default(),
            change,
            was_disabled: change.is_some() && self.rounds.disabled.binary_search(&job.fingerprint()).is_ok(),
            new_result: self.find_new_result(job, jobs),
            is_first_round: !self.rounds.has_begun,
            had_other_tags: self.report.known_jobs.had_other_tags(job),
            tried_until: self.report.listed(&job.name).filter_map(Miss::tried_until).max(),
        }
    }

    /// What the round knows before it has read `/v1/busy` or any executions.
    fn facts<'a>(&'a self, jobs: &'a Jobs, observed: &'a Observed<'_>, now: Timestamp) -> Audit<'a> {
        Audit {
            jobs,
            restored_at: self.report.restored_at,
            checked_until: self.report.checked_until,
            until: examined_until(&self.report, jobs),
            now,
            gaps: &self.report.gaps,
            nodes: &self.report.nodes,
            dispatched: Some(&[]),
            has_read_failed: false,
            dispatched_before: &self.rounds.dispatched,
            unfinished: &observed.unfinished,
            logs: &self.logs,
            dispatch_limit: observed.dispatch_limit,
        }
    }

    /// Returns the jobs whose executions matter, the most urgent first, and checks all others.
    async fn find_due_jobs<'a>(&self, jobs: &'a Jobs, audit: &Audit<'_>, findings: &mut Findings) -> Vec<DueJob<'a>> {
        let mut due_jobs = Vec::new();
        for job in jobs.all().iter().filter(|job| !job.is_switched_off() || self.is_held(job, jobs)) {
            consume_budget().await;
            match JobAudit::new(audit, job, &self.previous(job, jobs)) {
                Ok(job_audit) => {
                    findings.expect_run(job_audit.next_due());
                    match job_audit.need() {
                        Some(need) => {
                            let checked_until = job_audit.checked_until();
                            due_jobs.push(DueJob { need, checked_until, job });
                        }
                        None => findings.add(job, job_audit.check(None)),
                    }
                }
                Err(reason) => {
                    // The schedule cannot be evaluated, so an unknown number of runs may have been due in a new gap.
                    findings.unchecked_jobs.push(job.name.to_string());
                    let gap = audit.gaps.last().filter(|gap| !self.rounds.has_begun && gap.end > audit.checked_until);
                    if let Some(gap) = gap {
                        let mut miss = Miss::new(&job.name, gap.end, Cause::NoScheduler);
                        miss.runs = 0;
                        findings.misses.push(miss.with_outcome(Outcome::unknown(reason)));
                    }
                }
            }
        }
        due_jobs.sort_by_key(|due| (due.need, due.checked_until));
        due_jobs
    }

    /// Reads the executions of each job, and checks it. If the budget is used up, a job is checked without them.
    async fn check_due_jobs(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
        due_jobs: Vec<DueJob<'_>>,
        findings: &mut Findings,
    ) -> Result<Round, DkronError> {
        let now = env.now();
        // Read `/v1/busy` first. A run that ends in between then shows as finished in its job's executions.
        let dispatched = self.tolerate(Dkron(env).dispatched_executions().await)?;
        for DueJob { need, job, .. } in due_jobs {
            consume_budget().await;
            let budget = &mut self.budget;
            let started = env.now();
            let can_read =
                if need == Need::Required { budget.is_available(started) } else { budget.has_spare(started) };
            let mut history = None;
            if can_read {
                let read = read_history(env, jobs, job, self.dkron.release().retries_broken_streams()).await;
                budget.charge(env.now().duration_since(started));
                if matches!(read, Ok(None)) {
                    // The job has just been deleted. The next round settles its mark.
                    let mark = self.report.marks.get(&*job.name);
                    findings.marks.extend(mark.map(|mark| (job.name.to_string(), mark.clone())));
                    continue;
                }
                history = self.tolerate(read)?.flatten();
            }
            let own = || history.iter().flat_map(|history| &history.own);
            if self.notice_dispatches(job, own().map(Execution::dispatched_at), now) {
                return Ok(Round::Disproved);
            }
            for execution in own() {
                let is_own = self.report.gaps.last().is_none_or(|gap| gap.end < execution.dispatched_at());
                self.logs.expect_lines_of(execution, is_own);
            }
            let has_read_failed = can_read && history.is_none();
            let audit = Audit { dispatched: dispatched.as_deref(), has_read_failed, ..self.facts(jobs, observed, now) };
            if let Ok(job_audit) = JobAudit::new(&audit, job, &self.previous(job, jobs)) {
                findings.add(job, job_audit.check(history.as_ref()));
            }
        }
        if let Some(dispatched) = dispatched {
            self.rounds.dispatched = dispatched;
        }
        Ok(Round::Complete)
    }

    /// Reports the runs whose result was lost, unless this leader or an earlier one has done so.
    pub(super) fn report_lost_results(&mut self, observed: &Observed<'_>, now: Timestamp) {
        let Some(jobs) = observed.jobs else { return };
        let mut misses = Vec::new();
        for (job, times) in &observed.unfinished.lost {
            if let Some(job) = jobs.get(job) {
                self.notice_dispatches(job, times.keys().copied(), now);
            }
            for (&at, node) in times.iter().filter(|(at, _)| now.duration_since(**at) < RETENTION) {
                let lists_it = |miss: &Miss| {
                    let has_doubt = matches!(miss.outcome(), Outcome::Unknown { doubt: Doubt::ResultLost, .. });
                    (has_doubt || miss.repair().is_some()) && (miss.first_due..=miss.last_due).contains(&at)
                };
                if !self.report.listed(job).any(lists_it) {
                    let mut miss = Miss::new(job, at, Cause::Unknown).with_outcome(Doubt::ResultLost.into());
                    miss.node = Some(node.as_str().into());
                    misses.push(miss);
                }
            }
        }
        self.add_misses(misses, jobs, now);
    }

    /// Adds misses to the report and to the next Event, together with the descendants of each run whose result was
    /// lost.
    fn add_misses(&mut self, mut misses: Vec<Miss>, jobs: &Jobs, now: Timestamp) {
        // dkron starts no children without their parent's result. Neither does catch-up, because the parent may have
        // failed.
        let result_lost = Outcome::from(Doubt::ResultLost);
        let children = misses.iter().filter(|miss| *miss.outcome() == result_lost).flat_map(|parent| {
            let enabled = jobs.descendants(&parent.job, MAX_DESCENDANTS).into_iter().filter(|child| !child.disabled);
            enabled.map(|child| {
                let mut miss = parent.clone();
                (miss.job, miss.trigger, miss.node) = (child.name.to_string(), Trigger::Parent, None);
                miss
            })
        });
        misses.extend(children.collect::<Vec<_>>());
        if misses.is_empty() {
            return;
        }
        // A job whose schedule cannot be evaluated is unknown at every transfer of leadership.
        let is_transfer = self.report.gaps.last().is_some_and(Gap::is_transfer);
        let is_notable = |miss: &Miss| (miss.runs > 0 || !is_transfer) && miss.cause != Cause::Paused;
        let alert = |miss: Miss| if miss.is_unknown() && is_notable(&miss) { miss.found_at(now) } else { miss };
        let misses = misses.into_iter().map(alert).collect();
        self.report.add(misses, now, |miss, is_new| {
            if is_notable(miss) {
                self.news.add_miss(miss, is_new, now);
            }
        });
        self.is_changed = true;
    }

    /// A one-off job that was due in its pause never runs, unless dkron has started it within its `@after` period.
    fn alert_for_paused_one_offs(&mut self, jobs: &Jobs, now: Timestamp) {
        let is_stranded = |job: &Job| {
            !job.disabled && is_one_off(&job.schedule) && job.results() == 0 && self.logs.about(&job.name).is_empty()
        };
        for miss in self.report.misses.iter_mut().filter(|miss| miss.cause == Cause::Paused && miss.lost_at().is_none())
        {
            if jobs.get(&miss.job).is_some_and(is_stranded) && miss.apply(&Transition::Strand, now) {
                self.news.add_miss(miss, true, now);
                self.is_changed = true;
            }
        }
    }

    /// The runs that were held back for the jobs that have since been deleted, disabled or rescheduled.
    fn left_undecided(&self, jobs: &Jobs, now: Timestamp) -> impl Iterator<Item = Miss> {
        let is_unchanged = |job: &Job| {
            (!job.is_switched_off() || self.is_held(job, jobs)) && self.previous(job, jobs).change != Some(Change::New)
        };
        let held_back = self.report.marks.iter().filter_map(|(job, mark)| Some((job, mark.held_back?)));
        let changed = held_back.filter(move |(job, _)| !jobs.get(job).is_some_and(is_unchanged));
        changed.flat_map(move |(job, held)| held.into_misses(job, now))
    }

    /// Puts the findings of a complete round into the report, and remembers what the next round needs.
    fn apply(&mut self, findings: Findings, jobs: &Jobs, observed: &Observed<'_>, now: Timestamp) {
        let Findings { marks, mut misses, next_due, unchecked_jobs } = findings;
        let known_jobs =
            KnownJobs::new(jobs.all().iter().filter(|job| !job.is_switched_off() || marks.contains_key(&*job.name)));
        self.is_changed |= marks != self.report.marks || self.report.known_jobs.is_outdated_by(&known_jobs);

        // A proven miss waits for catch-up if it has a stamp, and its job asks for that. Otherwise it alerts.
        for miss in misses.iter_mut().filter(|miss| !miss.is_unknown() && miss.cause != Cause::Paused) {
            if let Some(job) = jobs.get(&miss.job) {
                let outcome =
                    miss.stamp.map(|_| catch_up::first_outcome(job, observed.default_window, miss.last_due, now));
                *miss = miss.clone().with_outcome(outcome.unwrap_or(Outcome::Lost)).found_at(now);
            }
        }
        misses.extend(self.left_undecided(jobs, now));
        // The old marks are freed first, because adding the misses of an outage is when the sidecar needs most memory.
        self.report.marks = marks;
        self.add_misses(misses, jobs, now);
        self.alert_for_paused_one_offs(jobs, now);
        self.report.checked_until = examined_until(&self.report, jobs);
        self.report.known_jobs = known_jobs;
        self.remember_round(jobs, next_due, unchecked_jobs);
    }

    fn remember_round(&mut self, jobs: &Jobs, next_due: Option<Timestamp>, unchecked_jobs: Vec<String>) {
        let enabled = || jobs.all().iter().filter(|job| !job.disabled);
        let has_invalid_window = |job: &&Job| catch_up::window_of(job, None).is_err();
        self.rounds.invalid_catch_up = enabled().filter(has_invalid_window).map(|job| job.name.to_string()).collect();
        self.rounds.unchecked_jobs = unchecked_jobs;
        self.rounds.disabled = jobs.all().iter().filter(|job| job.is_switched_off()).map(Job::fingerprint).collect();
        self.rounds.disabled.sort_unstable();
        let latest = jobs.all().iter().filter(|job| job.last_result().is_some()).max_by_key(|job| job.last_result());
        self.rounds.latest_result = latest.map(JobStamp::of);
        self.rounds.next_due = next_due;
        self.rounds.last_list = jobs.read_at;
        self.rounds.has_begun = true;
    }
}

/// The end of the time that a round examines.
///
/// Leaves out the runs that dkron is just sending, because each undecided run costs a write of the report.
fn examined_until(report: &Report, jobs: &Jobs) -> Timestamp {
    report.checked_until.max(jobs.read_at - DISPATCH_DELAY)
}

/// Reads the executions of the job, of its parent, and of its descendants if it is a `forbid` job. Returns `None` if
/// the job has been deleted.
async fn read_history(
    env: &impl Environment,
    jobs: &Jobs,
    job: &Job,
    retries_broken_streams: bool,
) -> Result<Option<History>, DkronError> {
    let mut history = History::default();
    // Read the parent first, so that every run of it that has made the job due is older than the job's executions.
    if !job.parent_job.is_empty() {
        history.parent = Dkron(env).executions_or_empty(&job.parent_job).await?;
    }
    let may_lack_retry = !retries_broken_streams && job.retries > 0 && job.last_error.is_some();
    let own = Dkron(env).executions_with_output(&job.name, if may_lack_retry { GIVEN_UP_BYTES } else { 0 }).await;
    let Some(own) = if_found(own)? else { return Ok(None) };
    history.own = own;
    if job.forbids_overlap() {
        for descendant in jobs.descendants(&job.name, MAX_DESCENDANTS) {
            history.descendants.extend(Dkron(env).executions_or_empty(&descendant.name).await?);
        }
    }
    Ok(Some(history))
}
