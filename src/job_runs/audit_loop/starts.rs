//! Starts the jobs that are waiting for catch-up, or that a person has asked for.
//!
//! A *claim* is a note in the stored report that a sidecar is about to start a job. Each call of [`Auditor::catch_up`]
//! first looks for the executions of earlier claims. It then selects the next jobs, claims them, stores the report,
//! and asks dkron to run them.
//!
//! A job is started only after its claim has been stored, and only by the sidecar that stored it. The claim is given up
//! only if dkron has answered, and its log or those of the nodes prove that the run did not arrive. In any other case,
//! a second start could repeat the run.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::sync::oneshot;

use super::{AuditError, Auditor, Environment, Observed};
use crate::common::text::list_names;
use crate::dkron::types::Job;
use crate::dkron::{Dkron, DkronError, if_found};
use crate::job_runs::Jobs;
use crate::job_runs::activity::Activity;
use crate::job_runs::catch_up::{CatchUp, Claim, Confirmation, Decision, RunAnswer};
use crate::job_runs::history::History;
use crate::job_runs::report::{Miss, MissState, Outcome, Transition};
use crate::job_runs::requests::Answer;
use crate::job_runs::trace::would_receivers_have_logged;

/// The number of jobs that one step examines closely for catch-up, and so at most starts.
const BATCH_SIZE: usize = 10;

/// No more jobs are started while this many claims have no execution. A crash of the leader leaves them to a person.
const MAX_OPEN_CLAIMS: usize = 50;

/// The same for the jobs of requests, which wait for their turn with an open claim.
const MAX_REQUESTED_CLAIMS: usize = 25;

/// How long to wait before a job is examined again that could not be started.
const RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);

/// A request starts a job once the previous one has ended, or has had this long to start. That keeps their order, and
/// gives dkron no burst. Catch-up does not wait, because a claim that has not reached dkron when the leader stops is
/// left to a person.
const HEAD_START: Duration = Duration::from_millis(50);

/// The alert fires once dkron has failed this often to deliver a catch-up.
const ALARMING_FAILURES: u32 = 2;

#[derive(Default)]
pub(super) struct Starts {
    /// This sidecar's requests to dkron that have not led to an execution yet, by job.
    requests: HashMap<String, RunCall>,
    /// When each job may be examined again.
    postponed: HashMap<String, Timestamp>,
    /// How often dkron has failed to deliver each unfinished catch-up.
    failures: BTreeMap<String, u32>,
    /// What has become of the claims that have been resolved since that was last logged.
    resolved: Vec<String>,
    /// Whether the last step has started jobs, or has left some unexamined, so that the next should follow soon.
    pub has_backlog: bool,
}

impl Starts {
    pub fn undelivered(&self) -> impl Iterator<Item = &str> {
        self.failures.iter().filter(|(_, count)| **count >= ALARMING_FAILURES).map(|(job, _)| job.as_str())
    }
}

/// This sidecar's request to dkron to run one job.
struct RunCall {
    receiver: oneshot::Receiver<RunAnswer>,
    answer: Option<RunAnswer>,
    /// When the answer was first seen.
    answered_by: Option<Timestamp>,
    /// The [checksum of the tags](Job::tags_checksum) with which the job was started.
    tags: u32,
}

impl RunCall {
    /// Returns dkron's answer if it has arrived, and remembers when that was first seen.
    fn poll_answer(&mut self, now: Timestamp) -> Option<RunAnswer> {
        self.answer = self.answer.or(self.receiver.try_recv().ok());
        self.answered_by = self.answered_by.or(self.answer.map(|_| now));
        self.answer
    }
}

/// The latest miss of a job whose catch-up is not finished.
pub(super) struct Pending {
    pub miss: Miss,
    pub deadline: Timestamp,
    pub claimed_at: Option<Timestamp>,
}

/// A job and its executions, read just before a start. The job list can be a minute old, and the job may have been
/// disabled since.
pub(super) struct Current {
    pub job: Option<Job>,
    pub history: History,
}

impl Current {
    pub async fn read(env: &impl Environment, name: &str) -> Result<Self, DkronError> {
        let job = if_found(Dkron(env).job(name).await)?;
        let own = Dkron(env).executions_or_empty(name).await?;
        Ok(Self { job, history: History { own, ..History::default() } })
    }
}

/// A job to start for a request.
pub(super) struct Wanted {
    pub job: Job,
    pub claim: Transition,
}

impl Auditor {
    /// Resolves the earlier claims, and claims and starts the next batch of jobs. Requests only get their turn in a
    /// step in which no catch-up is started.
    pub(super) async fn catch_up(&mut self, env: &impl Environment, observed: &Observed<'_>) -> Result<(), AuditError> {
        self.starts.has_backlog = false;
        self.starts.postponed.retain(|_, until| *until > env.now());
        self.starts.failures.retain(|job, _| self.report.listed(job).any(|miss| miss.outcome().deadline().is_some()));
        let (claimed, waiting): (Vec<_>, Vec<_>) = self.pending().partition(|pending| pending.claimed_at.is_some());
        if claimed.is_empty() && waiting.is_empty() && observed.requests.is_empty() {
            return Ok(());
        }
        let open_claims = self.resolve_claims(env, &claimed, observed.dispatch_limit).await?;
        let (mut batch, mut wanted) = (Vec::new(), Vec::new());
        if let Some(jobs) = observed.jobs.filter(|_| open_claims < MAX_OPEN_CLAIMS && !observed.is_terminating) {
            batch = self.select(env, jobs, observed, waiting).await?;
            if batch.is_empty() && self.rounds.has_begun {
                wanted = self
                    .select_requested(env, jobs, observed, MAX_REQUESTED_CLAIMS.saturating_sub(open_claims))
                    .await?;
            }
        }

        let at = env.now();
        let head_start = if wanted.is_empty() { Duration::ZERO } else { HEAD_START };
        // Claim each job. One whose misses do not accept the claim drops out of the batch.
        batch.retain(|job| self.change(&job.name, &Transition::Claim, at));
        for Wanted { job, claim } in wanted {
            batch.extend(self.change(&job.name, &claim, at).then_some(job));
        }
        if let Err(error) = self.store(env).await {
            // Nothing has been started. If the claims were stored after all, the next write withdraws them.
            for job in &batch {
                self.change(&job.name, &Transition::Release, at);
            }
            return Err(error);
        }
        if !batch.is_empty() {
            self.starts.has_backlog = true;
            // One line for each batch, so that a large outage does not flood the log.
            let jobs: Vec<_> = batch.iter().filter_map(|job| self.describe_claim(&job.name)).collect();
            tracing::info!(jobs = jobs.join("; "), "claimed missed runs, and asked dkron to start their jobs");
        }
        for job in batch {
            let request = RunCall {
                receiver: env.request_run(&job.name, head_start),
                answer: None,
                answered_by: None,
                tags: job.tags_checksum(),
            };
            self.starts.requests.insert(job.name.into(), request);
        }
        Ok(())
    }

    /// Looks for the execution of each claim. Returns the number of claims that are still open.
    async fn resolve_claims(
        &mut self,
        env: &impl Environment,
        claimed: &[Pending],
        dispatch_limit: SignedDuration,
    ) -> Result<usize, DkronError> {
        let mut open_claims = 0;
        for claim in claimed {
            let is_resolved = self.confirm(env, claim, dispatch_limit).await;
            open_claims += usize::from(self.tolerate(is_resolved)? != Some(true));
        }
        let resolved = std::mem::take(&mut self.starts.resolved);
        if !resolved.is_empty() {
            tracing::info!(jobs = resolved.join("; "), "resolved the claims of missed runs");
        }
        Ok(open_claims)
    }

    fn describe_claim(&self, job: &str) -> Option<String> {
        let miss = self.report.listed(job).rfind(|miss| miss.state() == MissState::Starting)?;
        let asker = miss.request().map_or("catch-up".into(), |request| format!("request {request}"));
        let proof = miss.proof.map_or("not recorded".into(), |proof| format!("{proof:?}"));
        Some(format!("{}: due {:.0}, proof {proof}, for {asker}", list_names([job]), miss.last_due))
    }

    /// Lists each job with an unfinished catch-up once. A claim comes before any miss that was found after it.
    fn pending(&self) -> impl Iterator<Item = Pending> {
        self.report.by_job().filter_map(|misses| {
            let unfinished = misses.iter().filter_map(|miss| Some((miss, miss.outcome().deadline()?)));
            let claimed_at =
                |outcome: &Outcome| if let Outcome::Claimed { at, .. } = outcome { Some(*at) } else { None };
            let (miss, deadline) = unfinished.max_by_key(|(miss, _)| (claimed_at(miss.outcome()), miss.last_due))?;
            Some(Pending { miss: miss.clone(), deadline, claimed_at: claimed_at(miss.outcome()) })
        })
    }

    /// Looks for the execution of a claim. Returns whether the claim has been resolved.
    async fn confirm(
        &mut self,
        env: &impl Environment,
        claim: &Pending,
        dispatch_limit: SignedDuration,
    ) -> Result<bool, DkronError> {
        let Pending { miss: Miss { job, .. }, claimed_at: Some(at), .. } = claim else { return Ok(true) };
        let now = env.now();
        let answer = self.starts.requests.get_mut(job).and_then(|request| request.poll_answer(now));
        let history = History { own: Dkron(env).executions_or_empty(job).await?, ..History::default() };
        let has_execution = history.own.iter().any(|run| run.has_started() && run.dispatched_at() >= *at);
        let current = if has_execution { None } else { if_found(Dkron(env).job(job).await)? };
        let (name, logs) = (job, &self.logs);
        // With other tags, the run may have gone to a node whose log is not examined.
        let has_same_tags = |request: &&RunCall| current.as_ref().map(Job::tags_checksum) == Some(request.tags);
        let answered_by = self.starts.requests.get(job).filter(has_same_tags).and_then(|request| request.answered_by);
        let are_logs_complete = current
            .as_ref()
            .zip(answered_by)
            .is_some_and(|(job, end)| would_receivers_have_logged(logs, &self.report.nodes, job, *at..end));
        let observed = Claim {
            name,
            at: *at,
            answer,
            job: current.as_ref(),
            history: &history,
            logs,
            are_logs_complete,
            dispatch_limit,
            now,
        };
        let outcome = match observed.confirm() {
            Confirmation::Open => return Ok(false),
            Confirmation::Withdraw => return self.withdraw(env, job).await.map(|()| true),
            Confirmation::Finish(outcome) => outcome,
        };
        self.starts.requests.remove(job);
        self.change(job, &Transition::Confirm(outcome.clone()), now);
        if let (&Outcome::CaughtUp { at }, Some(request)) = (&outcome, claim.miss.request()) {
            self.change(job, &Transition::StartedByHand { request, at }, now);
        }
        self.starts.resolved.push(format!("{}: {}", list_names([&**job]), outcome.text()));
        self.news.add_outcome(&claim.miss, &outcome);
        Ok(true)
    }

    /// Lets a job wait again that dkron has failed to start.
    async fn withdraw(&mut self, env: &impl Environment, job: &str) -> Result<(), DkronError> {
        // Only the leader is sure to have every execution.
        env.confirm_leadership().await?;
        self.starts.requests.remove(job);
        for repair in
            self.report.listed(job).filter(|miss| miss.outcome().deadline().is_some()).filter_map(Miss::repair)
        {
            self.examined.entry(repair.request).or_default().insert(job.to_owned(), Answer::Failed);
        }
        self.starts.resolved.push(format!("{}: withdrawn, because dkron did not deliver the run", list_names([job])));
        self.starts.postponed.insert(job.to_owned(), env.now() + RETRY_DELAY);
        self.change(job, &Transition::Release, env.now());
        let failures = self.starts.failures.entry(job.to_owned()).or_default();
        *failures += 1;
        if *failures == ALARMING_FAILURES {
            self.news.add_undelivered(job);
        }
        if *failures >= ALARMING_FAILURES {
            self.change(job, &Transition::Undelivered, env.now());
        }
        Ok(())
    }

    /// Returns the jobs to start now, and finishes the catch-ups that will never start.
    async fn select(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
        mut waiting: Vec<Pending>,
    ) -> Result<Vec<Job>, DkronError> {
        waiting.retain(|pending| !self.starts.postponed.contains_key(&pending.miss.job));
        if waiting.is_empty() {
            return Ok(Vec::new());
        }
        waiting.sort_by_key(|pending| pending.deadline);
        let dispatched = self.tolerate(Dkron(env).dispatched_executions().await)?;
        let activity = Activity { dispatched: dispatched.as_deref(), unfinished: &observed.unfinished };
        let mut batch = Vec::new();
        let mut examined = 0;
        for pending in waiting {
            let facts = Facts { observed, jobs, activity, now: env.now() };
            let mut decision = self.describe(&pending, jobs.get(&pending.miss.job), &facts).decide_without_history();
            let mut job = None;
            // The job list can only rule a start out. Any other job is read again, with its executions.
            if decision.is_none() && examined < BATCH_SIZE {
                examined += 1;
                let current = self.tolerate(Current::read(env, &pending.miss.job).await)?;
                let decide = |it: &Current| self.describe(&pending, it.job.as_ref(), &facts).decide(&it.history);
                decision = Some(current.as_ref().map_or(Decision::Wait, decide));
                job = current.and_then(|current| current.job);
                if decision == Some(Decision::Wait) {
                    self.starts.postponed.insert(pending.miss.job.clone(), facts.now + RETRY_DELAY);
                }
            }
            if let Some(decision) = decision.as_ref().filter(|decision| **decision != Decision::Wait) {
                tracing::debug!(job = pending.miss.job, ?decision, "decided about a catch-up");
            }
            match decision {
                None => self.starts.has_backlog = true,
                Some(Decision::Wait) => {}
                Some(Decision::Extend(deadline)) => {
                    self.change(&pending.miss.job, &Transition::Decide(Outcome::Waiting { deadline }), facts.now);
                }
                Some(Decision::Start) => batch.extend(job),
                Some(Decision::Finish(outcome)) => {
                    self.change(&pending.miss.job, &Transition::Decide(outcome.clone()), facts.now);
                    self.news.add_outcome(&pending.miss, &outcome);
                }
            }
        }
        Ok(batch)
    }

    /// Puts together the input of the decision about one catch-up.
    pub(super) fn describe<'a>(&'a self, pending: &'a Pending, job: Option<&'a Job>, facts: &Facts<'a>) -> CatchUp<'a> {
        CatchUp {
            job,
            miss: &pending.miss,
            deadline: pending.deadline,
            default_window: facts.observed.default_window,
            is_requested: false,
            activity: facts.activity,
            dkron: &self.dkron,
            nodes: &self.report.nodes,
            logs: &self.logs,
            dispatch_limit: facts.observed.dispatch_limit,
            scheduler_start: self.scheduler_start(),
            zones: &facts.jobs.zones,
            now: facts.now,
        }
    }

    /// When this leader's scheduler started, according to its log, or else to the end of the last gap.
    pub(super) fn scheduler_start(&self) -> Option<Timestamp> {
        let logged = self.logs.node(&self.logs.leader).and_then(|log| log.scheduler_started_at);
        logged.or(self.report.gaps.last().map(|gap| gap.end))
    }
}

/// What one step knows about the cluster.
pub(super) struct Facts<'a> {
    pub observed: &'a Observed<'a>,
    pub jobs: &'a Jobs,
    pub activity: Activity<'a>,
    pub now: Timestamp,
}
