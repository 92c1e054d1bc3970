//! Carries out the [requests](crate::job_runs::requests) of `dkron-ha jobs run` and `jobs dismiss`.
//!
//! A request takes several steps of the audit. Each step derives a [`Reply`] from the report, with one answer for each
//! job. A job whose answer is `Pending` is then *examined*: it is read again with its executions, and the rules of
//! catch-up decide about it. It either gets a final answer, or goes to `starts`, which claims and starts it like a
//! catch-up. A *plan* is a request that only says what it would do.

use std::collections::HashMap;

use futures_util::{StreamExt as _, stream};
use k8s_openapi::jiff::Timestamp;
use tracing::error_span;

use super::starts::{Current, Facts, Pending, Wanted};
use super::{Auditor, Environment, Observed};
use crate::dkron::{Dkron, DkronError, parse_listed_job};
use crate::job_runs::Jobs;
use crate::job_runs::activity::Activity;
use crate::job_runs::catch_up::CatchUp;
use crate::job_runs::history::History;
use crate::job_runs::report::{Miss, Transition};
use crate::job_runs::requests::decide::{self, Examination, JobMisses, Ruling};
use crate::job_runs::requests::{Action, Answer, JobAnswer, LIFETIME, Reply, Request};

/// The number of jobs whose executions one step reads for a request.
const MAX_READS: usize = 50;

const CONCURRENT_READS: usize = 4;

/// The answers for the jobs that each request has examined. A request examines a job only once.
pub(super) type Examined = HashMap<u32, HashMap<String, Answer>>;

/// When this leader first saw each request.
pub(super) type Arrivals = HashMap<u32, Timestamp>;

/// A job that a request has yet to examine.
struct Candidate {
    miss: Miss,
    is_left_to_parent: bool,
}

impl Auditor {
    /// Records dismissals and the starts that commands have made themselves, and forgets the requests that have ended.
    pub(super) fn accept_requests(&mut self, requests: &[Request], now: Timestamp) {
        self.examined.retain(|id, _| requests.iter().any(|request| request.id == *id));
        self.arrivals.retain(|id, _| requests.iter().any(|request| request.id == *id));
        for &Request { id: request, until, ref action } in requests {
            self.arrivals.entry(request).or_insert(now);
            match action {
                Action::Record { job } => _ = self.change(job, &Transition::StartedByHand { request, at: until }, now),
                Action::Dismiss { jobs } => {
                    for miss in self.report.misses.iter_mut().filter(|miss| jobs.includes(&miss.job)) {
                        self.is_changed |= miss.apply(&Transition::Dismiss { request, until }, now);
                    }
                }
                Action::RunMissed { .. } | Action::Plan { .. } | Action::Named { .. } => {}
            }
        }
    }

    /// Examines the next jobs of each request. Returns up to `room` to start now, in the order of their due times.
    pub(super) async fn select_requested(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
        room: usize,
    ) -> Result<Vec<Wanted>, DkronError> {
        let mut wanted = Vec::<Wanted>::new();
        for request in observed.requests.iter().filter(|request| !matches!(request.action, Action::Dismiss { .. })) {
            let reply = self.reply(request, observed, env.now());
            if reply.jobs.is_empty() {
                continue;
            }
            let dispatched = self.tolerate(Dkron(env).dispatched_executions().await)?;
            let activity = Activity { dispatched: dispatched.as_deref(), unfinished: &observed.unfinished };
            let facts = Facts { observed, jobs, activity, now: env.now() };
            // A plan starts nothing, so it needs no room.
            let limit = if request.is_repair() { room - wanted.len() } else { usize::MAX };
            let mut candidates = Vec::new();
            for JobAnswer { job: name, answer, .. } in &reply.jobs {
                if self.examined(request, name).is_some() {
                    continue;
                }
                if let Some(ruling) = decide::settle(*answer, jobs.get(name), request.id, facts.now) {
                    self.carry_out(request, name, ruling, facts.now);
                }
                // A job is examined once no earlier request wants it, and its ancestors have their answers.
                if *answer == Answer::Pending
                    && candidates.len() < limit
                    && wanted.iter().all(|other| *other.job.name != **name)
                    && let Some(miss) = self.report.listed(name).max_by_key(|miss| miss.last_due).cloned()
                    && let Some(is_left_to_parent) =
                        decide::will_parent_start(&miss, &reply, &self.report, jobs, activity, facts.now)
                {
                    candidates.push(Candidate { miss, is_left_to_parent });
                }
            }
            let reads = read_candidates(env, &candidates).await?;
            for (candidate, read) in candidates.into_iter().zip(reads) {
                let _span = error_span!("request", id = request.id).entered();
                if let Some(current) = self.tolerate(read)? {
                    wanted.extend(self.examine(request, candidate, current, &facts));
                }
            }
        }
        Ok(wanted)
    }

    /// Returns the job if it is to be started, and otherwise remembers why not.
    fn examine(
        &mut self,
        request: &Request,
        Candidate { miss, is_left_to_parent }: Candidate,
        Current { job, history }: Current,
        facts: &Facts<'_>,
    ) -> Option<Wanted> {
        let deadline = request.until + LIFETIME;
        let pending = Pending { miss, deadline, claimed_at: None };
        let decision = CatchUp { is_requested: true, ..self.describe(&pending, job.as_ref(), facts) }.decide(&history);
        let has_node = job.as_ref().is_some_and(|job| self.report.nodes.has_node_for(job));
        let (miss, knows_runs) = (&pending.miss, facts.activity.dispatched.is_some());
        tracing::debug!(job = miss.job, ?decision, is_left_to_parent, has_node, "examined a job for a command");
        let examination = Examination { miss, job: job.as_ref(), decision, is_left_to_parent, has_node, knows_runs };
        match examination.rule(request.id) {
            Some(Ruling { answer: Answer::WouldStart, .. }) if request.is_repair() => {
                let claim = Transition::ClaimFor { request: request.id, due: miss.last_due, deadline };
                return job.map(|job| Wanted { job, claim });
            }
            Some(ruling) => self.carry_out(request, &miss.job, ruling, facts.now),
            None => {}
        }
        None
    }

    /// Remembers the answer for a job. Unless the request is a plan, it also changes the job's misses.
    fn carry_out(&mut self, request: &Request, job: &str, Ruling { answer, transition }: Ruling, now: Timestamp) {
        if let Some(transition) = transition.filter(|_| request.is_repair()) {
            self.change(job, &transition, now);
        }
        self.examined.entry(request.id).or_default().insert(job.to_owned(), answer);
    }

    fn examined(&self, request: &Request, job: &str) -> Option<Answer> {
        self.examined.get(&request.id)?.get(job).copied()
    }

    /// The reply that the command gets to see.
    ///
    /// A person acts on a doubt, so that answer waits for a job list which shows what they have done before the
    /// request.
    pub(super) fn public_reply(&self, request: &Request, observed: &Observed<'_>, now: Timestamp) -> Reply {
        let mut reply = self.reply(request, observed, now);
        if self.later_runs.until < self.arrivals.get(&request.id).copied() {
            for job in reply.jobs.iter_mut().filter(|job| job.answer == Answer::InDoubt) {
                job.answer = Answer::Pending;
            }
        }
        reply
    }

    /// The current answer for each job that the request covers, from the report and from what has been examined so far.
    fn reply(&self, request: &Request, observed: &Observed<'_>, now: Timestamp) -> Reply {
        let describe = |miss: &Miss, answer| {
            let job = observed.jobs.and_then(|jobs| jobs.get(&miss.job)).filter(|_| answer == Answer::WouldStart);
            let caution = job.and_then(|job| decide::find_caution(job, observed.default_window, miss.last_due, now));
            JobAnswer { job: miss.job.clone(), due: miss.last_due, answer, caution }
        };
        let jobs = match &request.action {
            Action::Record { .. } => Vec::new(),
            action @ (Action::RunMissed { since } | Action::Plan { since } | Action::Named { since, .. }) => {
                let answer = |job_misses: JobMisses<'_>| {
                    if matches!(action, Action::Named { jobs, .. } if !jobs.contains(&job_misses.latest.job)) {
                        return None;
                    }
                    let examined = self.examined(request, &job_misses.latest.job);
                    Some(describe(job_misses.latest, job_misses.answer(&self.report, request.id, examined)?))
                };
                JobMisses::list(&self.report, *since, request.until).into_iter().filter_map(answer).collect()
            }
            Action::Dismiss { jobs } => {
                let answer = |misses: &[Miss]| {
                    let latest = misses.last().filter(|miss| jobs.includes(&miss.job))?;
                    let answer = decide::answer_dismissal(misses, request.id, request.until);
                    Some(describe(latest, answer.or(jobs.names(&latest.job).then_some(Answer::AlreadyClosed))?))
                };
                // A run that was due may not be listed yet, and must not be started after the command has reported
                // success.
                let undecided = self.report.marks.iter().filter_map(|(job, mark)| {
                    let due = mark.checked_until.filter(|time| *time < request.until && jobs.includes(job))?;
                    Some(JobAnswer { job: job.clone(), due, answer: Answer::Pending, caution: None })
                });
                self.report.by_job().filter_map(answer).chain(undecided).collect()
            }
        };
        Reply { id: request.id, jobs }
    }
}

/// Reads each job with its executions. Only a plan can have more than [`MAX_READS`] candidates. It starts nothing, so
/// it then makes do with one new job list: dkron would scan its whole store for the executions of each job.
async fn read_candidates(
    env: &impl Environment,
    candidates: &[Candidate],
) -> Result<Vec<Result<Current, DkronError>>, DkronError> {
    let names = || candidates.iter().map(|candidate| &*candidate.miss.job);
    if candidates.len() <= MAX_READS {
        let reads: Vec<_> = names().map(|name| Current::read(env, name)).collect();
        return Ok(stream::iter(reads).buffered(CONCURRENT_READS).collect().await);
    }
    let mut listed: HashMap<_, _> = names().map(|name| (name, None)).collect();
    let dkron = Dkron(env);
    let read = dkron.for_each_job(|json| {
        let job = parse_listed_job(json)?;
        if let Some(slot) = listed.get_mut(&*job.name) {
            *slot = Some(job);
        }
        Ok(())
    });
    read.await.or_else(|error| if error == DkronError::JobTooLarge { Ok(()) } else { Err(error) })?;
    Ok(names().map(|name| Ok(Current { job: listed.remove(name).flatten(), history: History::default() })).collect())
}
