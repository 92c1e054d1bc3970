//! Whether a job is running. No single source can tell: `/v1/busy` forgets a run when the server that sent it restarts,
//! and a stored execution stays unfinished if its result is lost. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::Timestamp;

use crate::dkron::types::{Execution, Tags};

/// What the [search for unfinished executions](super::unblock) has found out, by job name.
#[derive(Clone, Debug, Default)]
pub struct Unfinished {
    /// The run is active, although no server is waiting for its result.
    pub running: BTreeSet<String>,
    /// The job is a `forbid` job that does not run, because an execution is stuck without a result.
    pub blocked: BTreeSet<String>,
    /// The job is disabled until an earlier run has ended.
    pub waiting: BTreeSet<String>,
    /// When this leader last ended such a wait.
    pub waited_until: BTreeMap<String, Timestamp>,
    /// When the runs were dispatched whose result dkron will not record, as far as anyone can tell, and to which node.
    pub lost: BTreeMap<String, BTreeMap<Timestamp, String>>,
}

impl Unfinished {
    /// Whether the job may have been disabled at `time`, to wait for an earlier run.
    pub fn was_waiting_at(&self, job: &str, time: Timestamp) -> bool {
        self.waiting.contains(job) || self.waited_until.get(job).is_some_and(|end| time <= *end)
    }
}

/// What is known about the runs in progress.
#[derive(Clone, Copy)]
pub struct Activity<'a> {
    /// The executions in dkron's `/v1/busy`, or `None` if that has failed. It does while a server does not answer, and
    /// while the runs in progress have printed over 4 MiB.
    pub dispatched: Option<&'a [Execution]>,
    pub unfinished: &'a Unfinished,
}

/// Why a run of a job may be in progress.
#[derive(Clone, Copy, Debug)]
pub enum Overlap<'a> {
    Dispatched(&'a Execution),
    SeenRunning,
    Blocked,
    WithoutResult(&'a Execution),
    /// dkron does not list its runs.
    Unknown,
}

impl<'a> Activity<'a> {
    /// Whether the job's own command is running.
    pub fn is_running(self, job: &str) -> bool {
        self.unfinished.running.contains(job) || self.dispatched_of(job).any(|run| run.ended_at().is_none())
    }

    /// Whether the job is running, or dkron is still busy with the retries, notifications or children of a run.
    pub fn is_busy(self, job: &str) -> bool {
        self.unfinished.running.contains(job) || self.dispatched_of(job).next().is_some()
    }

    /// The one check before dkron-ha starts a job with `concurrency: forbid`, which dkron's own route ignores. `stored`
    /// are the job's executions, and `dkron` the leader's tags.
    pub fn prevents_start(self, job: &str, stored: &'a [Execution], dkron: &Tags) -> Option<Overlap<'a>> {
        let latest = stored.iter().map(|run| run.group).max();
        // Before dkron 4.0.9, nothing ever closes a lost execution. An earlier run only counts if dkron counts it too.
        let lacks_result = |run: &&Execution| {
            let blocks_dkron = run.finished_at.is_none() && dkron.release().blocks_on_lost_results();
            blocks_dkron || (Some(run.group) == latest && run.ended_at().is_none())
        };
        (self.dispatched_of(job).next().map(Overlap::Dispatched))
            .or(self.unfinished.running.contains(job).then_some(Overlap::SeenRunning))
            .or(self.unfinished.blocked.contains(job).then_some(Overlap::Blocked))
            .or(self.unfinished.waiting.contains(job).then_some(Overlap::Blocked))
            .or(stored.iter().find(lacks_result).map(Overlap::WithoutResult))
            .or(self.dispatched.is_none().then_some(Overlap::Unknown))
    }

    /// The job's executions in `/v1/busy`.
    pub fn dispatched_of(self, job: &str) -> impl Iterator<Item = &'a Execution> {
        self.dispatched.into_iter().flatten().filter(move |run| run.job_name == job)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::test_data::{at, finished, running};

    #[test]
    fn a_run_without_a_result_prevents_a_start_if_it_is_the_latest_or_blocks_dkron() {
        let retry = Execution { attempt: 2, started_at: at(20), ..finished(0, 10) };
        let table = [
            (vec![finished(0, 1)], [false, false]),
            (vec![finished(0, 1), running(60)], [true, true]),
            (vec![running(0), finished(60, 1)], [false, true]),
            (vec![finished(0, 10), retry.clone()], [true, true]),
            (vec![retry, finished(60, 1)], [false, false]),
        ];
        for (stored, expected) in table {
            let activity = Activity { dispatched: Some(&[]), unfinished: &Unfinished::default() };
            let is_prevented = |version: &str| {
                activity.prevents_start("job", &stored, &Tags([("version".into(), version.into())].into())).is_some()
            };
            assert_eq!(["4.0.8", "4.1.2"].map(is_prevented), expected, "{stored:?}");
        }
    }

    #[test]
    fn each_source_says_whether_the_job_is_running_is_busy_and_may_be_started() {
        let job = || BTreeSet::from(["job".to_owned()]);
        let table = [
            (Some(vec![running(0)]), Unfinished::default(), [true, true, true]),
            (Some(vec![finished(0, 1)]), Unfinished::default(), [false, true, true]),
            (Some(vec![]), Unfinished { running: job(), ..Unfinished::default() }, [true, true, true]),
            (Some(vec![]), Unfinished { blocked: job(), ..Unfinished::default() }, [false, false, true]),
            (Some(vec![]), Unfinished { waiting: job(), ..Unfinished::default() }, [false, false, true]),
        ];
        for (dispatched, unfinished, expected) in table {
            let activity = Activity { dispatched: dispatched.as_deref(), unfinished: &unfinished };
            let answers = |job| {
                let is_prevented = activity.prevents_start(job, &[], &Tags::default()).is_some();
                [activity.is_running(job), activity.is_busy(job), is_prevented]
            };
            assert_eq!([answers("job"), answers("other")], [expected, [false; 3]], "{dispatched:?} {unfinished:?}");
        }
    }
}
