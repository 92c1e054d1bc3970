//! Records that a job has run since its miss. dkron's own record of that run is erased whenever the job is recreated.
//!
//! A job is *open* while one of its misses is left to a person. For each new job list, this module looks for a later
//! start of each open job: first in the nodes' logs, and then, if there is a sign of a run, in its executions. If the
//! job's history was erased while a run could have gone unseen, its lost runs become unknown.

use std::collections::{HashMap, HashSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::task::coop::consume_budget;

use super::read_logs::Scope;
use super::starts::Current;
use super::{Auditor, Environment};
use crate::common::protocol::run_log::LineKind;
use crate::dkron::DkronError;
use crate::dkron::types::Job;
use crate::job_runs::Jobs;
use crate::job_runs::catch_up::find_start;
use crate::job_runs::history::History;
use crate::job_runs::report::{JobStamp, Miss, MissState, Transition};
use crate::job_runs::trace::{Trace, Tracer};

/// The number of jobs whose executions are read for each job list. A run that a node has logged needs no read.
const MAX_READS: usize = 20;

#[derive(Default)]
pub(super) struct LaterRuns {
    /// When the last job list was read that has been followed up.
    pub until: Option<Timestamp>,
    /// The last result of each job whose executions have shown that it belongs to an earlier run.
    explained: HashMap<String, Option<Timestamp>>,
    /// The jobs that may have run, and whose executions have not been read yet.
    unread: HashSet<String>,
}

/// A job that is left to a person.
struct OpenJob {
    name: String,
    /// A run that starts from this time on is not one of those that were missed or are in doubt.
    since: Timestamp,
    stamp: Option<JobStamp>,
}

impl OpenJob {
    fn of(misses: &[Miss], dispatch_limit: SignedDuration) -> Option<Self> {
        let since = |miss: &Miss| match miss.state() {
            MissState::InDoubt => miss.lost_at().unwrap_or(miss.last_due + dispatch_limit),
            _ => miss.last_due,
        };
        let latest = misses.iter().filter(|miss| miss.state().needs_a_person()).max_by_key(|miss| miss.last_due)?;
        Some(Self { name: latest.job.clone(), since: since(latest), stamp: latest.stamp })
    }
}

impl Auditor {
    /// Records for each open job that it has run, that its history was erased, or else how many results it has now.
    /// Does nothing if this job list has been followed up already.
    pub(super) async fn follow_later_runs(
        &mut self,
        env: &impl Environment,
        jobs: &Jobs,
        dispatch_limit: SignedDuration,
    ) -> Result<(), DkronError> {
        if self.later_runs.until >= Some(jobs.read_at) {
            return Ok(());
        }
        let open: Vec<_> = self.report.by_job().filter_map(|misses| OpenJob::of(misses, dispatch_limit)).collect();
        if open.iter().any(|open| self.was_just_sent(&open.name)) {
            self.read_logs(env, dispatch_limit, Scope::AllNodes).await;
        }
        let mut reads = 0;
        for open in open {
            consume_budget().await;
            let (name, job) = (&open.name, jobs.get(&open.name));
            let was_watched = self.has_watched(name, jobs.read_at);
            let logged = self.trace(&open, &History::default(), dispatch_limit, env.now());
            let last_result = job.and_then(Job::last_result);
            let has_new_result =
                last_result >= Some(open.since) && self.later_runs.explained.get(name) != Some(&last_result);
            let mut start = logged.received_at;
            let may_have_run = has_new_result || (logged.sent_at.is_some() && !logged.has_failed());
            if start.is_none() && may_have_run {
                self.later_runs.unread.insert(name.clone());
                reads += 1;
                if reads <= MAX_READS
                    && let Some(Current { job, history }) = self.tolerate(Current::read(env, name).await)?
                {
                    let logged = self.trace(&open, &history, dispatch_limit, env.now());
                    start = find_start(job.as_ref(), &history, &logged, open.since);
                    // The history may have been erased since the job list was read.
                    if start.is_none() && job.and_then(|job| job.last_result()) == last_result {
                        self.later_runs.unread.remove(name);
                        self.later_runs.explained.insert(name.clone(), last_result);
                    }
                }
            }
            let transition = match start {
                Some(at) => {
                    self.later_runs.unread.remove(name);
                    Transition::RanAt(at)
                }
                None if !was_watched && open.stamp.is_some_and(|stamp| stamp.is_erased_from(job)) => Transition::Erased,
                None => Transition::Recount(job.map_or(0, Job::results)),
            };
            self.change(name, &transition, env.now());
        }
        self.later_runs.until = Some(jobs.read_at);
        Ok(())
    }

    fn trace(&self, open: &OpenJob, history: &History, dispatch_limit: SignedDuration, now: Timestamp) -> Trace {
        Tracer { logs: &self.logs, dispatch_limit, scheduler_start: self.scheduler_start(), now }
            .since(&open.name, open.since, history)
    }

    /// Whether a server has sent a run of the job since the previous job list.
    fn was_just_sent(&self, job: &str) -> bool {
        self.logs.about(job).iter().any(|line| line.kind == LineKind::Sent && Some(line.at) > self.later_runs.until)
    }

    /// Whether this leader's log shows that the job has not been started since the previous job list.
    fn has_watched(&self, job: &str, until: Timestamp) -> bool {
        let is_covered = |since| self.logs.would_show(&self.logs.leader, LineKind::Sent, job, since..until);
        self.later_runs.until.is_some_and(is_covered)
            && !self.was_just_sent(job)
            && !self.later_runs.unread.contains(job)
    }
}
