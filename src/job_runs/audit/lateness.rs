//! Tells whether dkron may still start a run.

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::due::Due;
use super::{Audit, JobAudit, MAX_AMBIGUITY};
use crate::common::protocol::diagnosis::DispatchRetries;
use crate::dkron::types::{Execution, Job};
use crate::job_runs::report::{CONNECT_TIMEOUT, Cause, Trigger};
use crate::job_runs::schedule::Schedule;

/// How long after its due time a run can still start with dkron's default settings, by which it tries to reach an
/// unresponsive node for 47 s.
const MAX_LATENESS: SignedDuration = SignedDuration::from_secs(55);

/// The same if an earlier scheduler should have dispatched the run, and no node has failed since. It is long enough for Serf
/// to notice such a failure, and for the check of `forbid` to give up on a dead server.
const SHORT_LATENESS: SignedDuration = SignedDuration::from_secs(12);

/// How much each job that is due at the same time can delay a run. With 10,000 jobs, a dispatch takes dkron that long.
const DELAY_PER_DUE_JOB: SignedDuration = SignedDuration::from_millis(30);

/// How long after its due time a run can still start, if dkron has these settings.
pub fn dispatch_limit(settings: &DispatchRetries) -> SignedDuration {
    const MARGIN: SignedDuration = SignedDuration::from_secs(8);
    const LONGEST: SignedDuration = SignedDuration::from_hours(24);
    let interval = |text: &Option<String>, default| {
        let interval = text.as_ref().and_then(|text| text.parse::<SignedDuration>().ok());
        interval.unwrap_or(SignedDuration::from_secs(default)).clamp(SignedDuration::ZERO, LONGEST)
    };
    let max_pause = interval(&settings.max_interval, 30);
    let mut pause = interval(&settings.initial_interval, 1).min(max_pause);
    let mut limit = CONNECT_TIMEOUT + MARGIN;
    for _retry in 0..settings.count.as_ref().and_then(|count| count.parse::<u64>().ok()).unwrap_or(3) {
        limit += pause + CONNECT_TIMEOUT;
        pause = max_pause.min(pause * 2);
        if limit > LONGEST {
            break;
        }
    }
    limit.clamp(MAX_LATENESS, LONGEST)
}

/// How far dkron may be behind with dispatching, because many jobs were due at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct Backlog {
    delay: SignedDuration,
    until: Timestamp,
}

impl Backlog {
    /// Takes note of the number of jobs that are due and have no result. That number falls while dkron works, but the
    /// last run is still as late as the highest number says.
    pub fn update(&mut self, due_jobs: usize, now: Timestamp) {
        let delay = DELAY_PER_DUE_JOB * i32::try_from(due_jobs).unwrap_or(i32::MAX);
        if delay >= self.delay || now > self.until {
            *self = Self { delay, until: now + MAX_LATENESS + delay };
        }
    }
}

impl JobAudit<'_> {
    pub(super) fn may_still_start(&self, due: &Due<'_>) -> bool {
        let Audit { nodes, dispatch_limit, .. } = *self.audit;
        // The job list is part of the evidence, so it has to be newer than any start too.
        let now = self.audit.jobs.read_at;
        let active_at = match due.trigger {
            Trigger::Parent if self.is_waiting_for_relatives(due) => return true,
            // The siblings' results only belong to this run of the parent if it is the latest.
            Trigger::Parent if self.follows_latest_success(due) => {
                let results = self.audit.jobs.children(&self.job.parent_job).filter_map(Job::last_result);
                // A client can set a job's results to any time.
                results.filter(|end| *end <= now + MAX_AMBIGUITY).fold(due.at, Timestamp::max)
            }
            _ => due.at,
        };
        // If the restarted period of an `@every` job ends soon, that run counts as a late one.
        if let Some(restarted_due) = self.restarted_due(due) {
            return restarted_due < due.at + MAX_LATENESS && now < restarted_due + dispatch_limit;
        }
        let has_lost_node = || nodes.explain(self.job, due.at) == Some(Cause::NodeGone);
        let lateness = if self.idle_gap(due).is_some() {
            return false;
        } else if Some(active_at) <= self.scheduler_start() && !has_lost_node() {
            SHORT_LATENESS
        } else {
            // This also holds if no node was seen. dkron may have chosen one that was alive only between two reads.
            dispatch_limit
        };
        now < active_at + due.backoff() + lateness + self.audit.backlog.delay
    }

    /// Whether a child may still be waiting for its turn, or may have started and been credited to a later due time.
    fn is_waiting_for_relatives(&self, due: &Due<'_>) -> bool {
        let Audit { jobs, nodes, dispatched, dispatched_before, now, .. } = *self.audit;
        let parent = &*self.job.parent_job;
        let is_later_chain =
            |run: &Execution| run.ended_at().is_some() && due.after.is_some_and(|after| run.group > after.group);
        let is_ambiguous = now.duration_since(due.at) <= MAX_AMBIGUITY && self.dispatched(parent).any(is_later_chain);
        // The previous round counts too, because no relative is in `/v1/busy` in the moment between two of them.
        let mut relatives = dispatched.iter().chain(dispatched_before);
        let is_relative =
            |run: &Execution| jobs.descends_from(&run.job_name, parent) && !nodes.has_failed(&run.node_name);
        // The parent's own execution is not listed if the server that dispatched it has restarted.
        is_ambiguous || ((self.is_in_progress(due) || self.follows_latest_success(due)) && relatives.any(is_relative))
    }

    fn follows_latest_success(&self, due: &Due<'_>) -> bool {
        self.parent().is_some_and(|parent| parent.last_success <= Some(due.at))
    }

    /// Whether the leader is still working on the parent's result. It keeps that execution in `/v1/busy` until all
    /// children have ended.
    pub(super) fn is_in_progress(&self, due: &Due<'_>) -> bool {
        due.after.is_some_and(|after| self.dispatched(&after.job_name).any(|other| other.group == after.group))
    }

    /// When the current scheduler first starts an `@every` job, if that is after `due`.
    fn restarted_due(&self, due: &Due<'_>) -> Option<Timestamp> {
        let Schedule::Every(period) = self.schedule else { return None };
        let gap = self.audit.gaps.last().filter(|gap| due.trigger == Trigger::Schedule && due.at > gap.end)?;
        gap.idle_at.unwrap_or(gap.end).checked_add(period).ok().filter(|restarted| *restarted > due.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_of_a_dispatch_follows_dkrons_settings() {
        let limit = |count: &str, initial_interval: &str| {
            let [count, initial_interval] = [count, initial_interval].map(|text| Some(text.to_owned()));
            dispatch_limit(&DispatchRetries { count, initial_interval, max_interval: None }).as_secs()
        };
        assert_eq!(dispatch_limit(&DispatchRetries::default()), MAX_LATENESS);
        assert_eq!([limit("0", "1s"), limit("many", "soon"), limit("7", "1s"), limit("3", "1m")], [55, 55, 179, 138]);
        assert_eq!(limit("9223372036854775807", "2000000h"), 86_400);
    }
}
