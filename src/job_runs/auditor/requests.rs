//! Carries out the [requests](crate::job_runs::repair) of `dkron-ha jobs run`, with the decision and the claim of catch-up.

use std::collections::HashMap;

use k8s_openapi::jiff::Timestamp;

use super::starts::{BATCH_SIZE, Current, Facts, Pending, Wanted};
use super::{Auditor, Environment, Observed};
use crate::dkron::{Dkron, DkronError};
use crate::job_runs::Jobs;
use crate::job_runs::catch_up::{CatchUp, Decision};
use crate::job_runs::repair::{Action, Answer, JobAnswer, LIFETIME, Losses, Reply, Request};
use crate::job_runs::report::{Miss, Outcome, Repair};

/// The number of jobs whose executions one step reads for a request.
const MAX_EXAMINED: usize = 50;

/// The answers for the jobs that each request has examined. A request examines a job only once.
pub(super) type Examined = HashMap<u32, HashMap<String, Answer>>;

impl Auditor {
    /// Records the starts that commands have made themselves or have left to dkron, and forgets the requests that have ended.
    pub(super) fn accept_requests(&mut self, Observed { requests, jobs, .. }: &Observed<'_>, now: Timestamp) {
        self.is_changed |= jobs.is_some_and(|jobs| self.report.close_awaited(|job| jobs.get(job)?.last_result(), now));
        self.examined.retain(|id, _| requests.iter().any(|request| request.id == *id));
        for request in requests {
            if let Action::Record { job } = &request.action {
                self.is_changed |=
                    self.report.record_start(job, request.until, Repair { request: request.id, at: now });
            }
        }
    }

    /// Examines the next jobs of each request. Returns those to start now, in the order of their due times.
    pub(super) async fn select_requested(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        observed: &Observed<'_>,
    ) -> Result<Vec<Wanted>, DkronError> {
        let mut wanted = Vec::<Wanted>::new();
        for request in &observed.requests {
            let reply = self.reply(request);
            if reply.jobs.is_empty() {
                continue;
            }
            let dispatched = Dkron(env).dispatched_executions().await?;
            let facts = Facts { observed, jobs, dispatched: &dispatched, now: env.now() };
            let mut examined = 0;
            for JobAnswer { job: name, answer, .. } in &reply.jobs {
                if *answer == Answer::RanSince {
                    self.set_aside(request, name, &Outcome::Superseded { at: facts.now }, facts.now);
                }
                if *answer == Answer::InDoubt {
                    self.settle_doubt(request, name, &facts);
                }
                let has_room = examined < MAX_EXAMINED && wanted.len() < BATCH_SIZE;
                if *answer != Answer::Pending || !has_room || wanted.iter().any(|other| *other.job.name == **name) {
                    continue;
                }
                let Some(miss) = self.report.listed(name).max_by_key(|miss| miss.last_due).cloned() else { continue };
                let Some(is_left_to_parent) = self.will_parent_start(&miss, &reply, &facts) else { continue };
                examined += 1;
                wanted.extend(self.examine(env, request, miss, is_left_to_parent, &facts).await?);
            }
        }
        Ok(wanted)
    }

    /// A job in doubt is never started. But nothing is left to decide if it is gone, or has run since the alert.
    fn settle_doubt(&mut self, request: &Request, name: &str, facts: &Facts<'_>) {
        let reported = self.report.listed(name).map(|miss| miss.lost_at.unwrap_or(miss.last_due)).max();
        let (answer, outcome) = match facts.jobs.get(name) {
            None => (Answer::Deleted, Outcome::Cancelled),
            Some(job) if job.disabled => (Answer::Disabled, Outcome::Cancelled),
            Some(job) if job.last_result() > reported => (Answer::RanSince, Outcome::Superseded { at: facts.now }),
            Some(_) => return,
        };
        self.set_aside(request, name, &outcome, facts.now);
        if request.is_repair() {
            self.is_changed |= self.report.close_doubts(name, Repair { request: request.id, at: facts.now });
        }
        self.examined.entry(request.id).or_default().insert(name.to_owned(), answer);
    }

    /// Whether an ancestor's run is going to start the job, if it succeeds. `None` until that can be told.
    fn will_parent_start(&self, miss: &Miss, reply: &Reply, facts: &Facts<'_>) -> Option<bool> {
        let starters = facts.jobs.starters_of(&miss.job);
        if starters.is_empty() {
            return Some(false);
        }
        let is_ancestor = |other: &str| starters.contains(&other);
        let ancestors = || reply.jobs.iter().filter(|other| is_ancestor(&other.job));
        // After a change of leader, a run that is still going is not among the dispatched ones.
        let may_be_running = |other: &Miss| match other.outcome {
            Outcome::CaughtUp { at } | Outcome::Unconfirmed { at } if at > miss.last_due && is_ancestor(&other.job) => {
                facts.jobs.get(&other.job).is_some_and(|ancestor| ancestor.last_result() < Some(at))
            }
            _ => false,
        };
        ancestors().all(|other| other.answer.is_final()).then(|| {
            ancestors().any(|other| matches!(other.answer, Answer::WouldStart | Answer::LeftToCatchUp))
                || self.report.misses.iter().any(may_be_running)
                || facts.dispatched.iter().any(|run| is_ancestor(&run.job_name))
        })
    }

    /// Returns the job if it is to be started, and otherwise remembers why not.
    async fn examine(
        &mut self,
        env: &impl Environment,
        request: &Request,
        miss: Miss,
        is_left_to_parent: bool,
        facts: &Facts<'_>,
    ) -> Result<Option<Wanted>, DkronError> {
        let Current { job, history } = Current::read(env, &miss.job).await?;
        let deadline = request.until + LIFETIME;
        let is_verifiable = miss.stamp.is_some() || miss.outcome == Outcome::Cancelled;
        let pending = Pending { miss, deadline, claimed_at: None };
        let decision = CatchUp { is_requested: true, ..self.describe(&pending, job.as_ref(), facts) }.decide(&history);
        let may_overlap = job.as_ref().is_some_and(|job| !job.forbids_overlap());
        let answer = match (&decision, job) {
            (_, None) => Answer::Deleted,
            (Decision::Finish(Outcome::Superseded { .. }), _) => Answer::RanSince,
            (Decision::Finish(Outcome::Cancelled), Some(job)) if job.disabled => Answer::Disabled,
            // Without a stamp, a due time that is not in the schedule does not prove that the schedule has changed.
            (Decision::Finish(Outcome::Cancelled), _) if is_verifiable => Answer::Rescheduled,
            (Decision::Finish(Outcome::Expired), _) => return Ok(None),
            (Decision::Finish(_), _) => Answer::InDoubt,
            _ if is_left_to_parent => Answer::LeftToParent,
            (Decision::Start, _) if !request.is_repair() => Answer::WouldStart,
            (Decision::Start, Some(job)) => {
                return Ok(Some(Wanted { job, due: pending.miss.last_due, request: request.id, deadline }));
            }
            (_, Some(job)) if !self.report.nodes.has_node_for(&job) => Answer::NoNode,
            _ => Answer::Busy,
        };
        // The next result of a busy `forbid` job may be that of a run from before the miss.
        let is_about_to_run = answer == Answer::LeftToParent || (answer == Answer::Busy && may_overlap);
        let name = pending.miss.job;
        match decision {
            Decision::Finish(outcome) if answer != Answer::InDoubt => {
                self.set_aside(request, &name, &outcome, facts.now);
            }
            _ if is_about_to_run && request.is_repair() => {
                self.report.await_run(&name, Repair { request: request.id, at: facts.now });
                self.is_changed = true;
            }
            _ => {}
        }
        self.examined.entry(request.id).or_default().insert(name, answer);
        Ok(None)
    }

    /// Records that a person has been told why the job's lost runs need no start.
    fn set_aside(&mut self, request: &Request, job: &str, outcome: &Outcome, now: Timestamp) {
        if request.is_repair() {
            self.is_changed |= self.report.set_aside(job, outcome, Repair { request: request.id, at: now });
        }
    }

    pub(super) fn reply(&self, request: &Request) -> Reply {
        let (Action::RunMissed { since } | Action::Plan { since }) = request.action else {
            return Reply { id: request.id, jobs: Vec::new() };
        };
        let answer = |losses: Losses<'_>| {
            let Miss { job, last_due, .. } = losses.latest;
            let examined = self.examined.get(&request.id).and_then(|examined| examined.get(job)).copied();
            let answer = match losses.answer(&self.report, request.id).or(examined) {
                None => Answer::Pending,
                Some(Answer::RanSince) if examined.is_none() && losses.has_open_doubt() => Answer::InDoubt,
                Some(Answer::InDoubt) => examined.unwrap_or(Answer::InDoubt),
                Some(answer) => answer,
            };
            JobAnswer { job: job.clone(), due: *last_due, answer }
        };
        Reply {
            id: request.id,
            jobs: Losses::list(&self.report, since, request.until).into_iter().map(answer).collect(),
        }
    }
}
