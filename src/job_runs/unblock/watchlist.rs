//! Decides whose executions a search reads, and keeps the unfinished ones that it finds.

use std::collections::{BTreeMap, HashMap, HashSet};

use k8s_openapi::jiff::Timestamp;

use super::scan::{self, Priority};
use super::watch::WatchedRun;
use crate::dkron::types::{Execution, Job, Member};
use crate::job_runs::Jobs;
use crate::job_runs::activity::Unfinished;
use crate::job_runs::long_runs::{self, LongRun};
use crate::job_runs::overview::response::BlockedJob;

/// A job's descendants beyond this number are ignored.
const MAX_DESCENDANTS: usize = 1000;

#[derive(Default)]
pub struct Watchlist {
    /// A run that was dispatched later can only lose its result together with its node.
    elected_by: Timestamp,
    /// See [`Unfinished::lost`].
    lost: BTreeMap<String, BTreeMap<Timestamp, String>>,
    /// When each job's executions were last read.
    last_read: HashMap<Box<str>, Timestamp>,
    /// The jobs with a limit whose executions this leader has read.
    searched: HashSet<Box<str>>,
    /// The unfinished executions, by job name.
    runs: BTreeMap<String, Vec<WatchedRun>>,
}

/// A job whose executions should be read.
pub struct Candidate<'a> {
    pub job: &'a Job,
    is_blocking: bool,
    priority: Priority,
    last_read: Option<Timestamp>,
}

impl Candidate<'_> {
    /// The most urgent sorts first.
    pub fn rank(&self) -> impl Ord + use<> {
        (!self.is_blocking, !is_followed(self.job), self.priority, self.last_read)
    }
}

/// Whether a search needs `/v1/busy` and dkron's version.
pub fn needs_dispatched(jobs: &Jobs) -> bool {
    jobs.all().iter().any(is_followed) || gone_members(jobs).next().is_some()
}

fn is_followed(job: &Job) -> bool {
    job.can_be_blocked() || (!job.disabled && long_runs::has_limit(job))
}

fn gone_members(jobs: &Jobs) -> impl Iterator<Item = &Member> {
    jobs.nodes.iter().flat_map(|nodes| &nodes.local).filter(|member| !member.is_alive())
}

impl Watchlist {
    pub fn new(elected_by: Timestamp) -> Self {
        Self { elected_by, ..Self::default() }
    }

    /// Forgets the jobs that are deleted or disabled.
    pub fn begin_search(&mut self, jobs: &Jobs) {
        let is_enabled = |name: &str| jobs.get(name).is_some_and(|job| !job.disabled);
        self.last_read.retain(|name, _| is_enabled(name));
        self.searched.retain(|name| is_enabled(name));
        self.runs.retain(|name, _| is_enabled(name));
    }

    /// Follows an enabled job's executions in `/v1/busy`. Returns the job if its stored ones should be read.
    pub fn consider<'a>(
        &mut self,
        job: &'a Job,
        jobs: &Jobs,
        mut dispatched: Vec<Execution>,
        is_blocking: bool,
        now: Timestamp,
    ) -> Option<Candidate<'a>> {
        dispatched.retain(|run| is_followed(job) || gone_members(jobs).any(|member| member.name == run.node_name));
        let last_read = self.last_read.get(&job.name).copied();
        // A job that may overlap can be busy, and have newer results, while a run of an earlier leader hangs.
        let may_hide_a_run = long_runs::has_limit(job) && !job.can_be_blocked();
        let inherited = self.followed(job).filter(|run| may_hide_a_run && run.dispatched_at() < self.elected_by);
        let inherited: Vec<_> =
            inherited.filter(|run| !dispatched.iter().any(|busy| busy.is_same(run))).cloned().collect();
        let priority = if may_hide_a_run && (!inherited.is_empty() || !self.searched.contains(&job.name)) {
            self.track(job, jobs, [dispatched, inherited].concat(), false);
            Some(Priority::ResultMissing)
        } else if !dispatched.is_empty() {
            self.track(job, jobs, dispatched, job.can_be_blocked());
            // Once the run has left `/v1/busy`, the job is a suspect until it has a newer result.
            self.last_read.remove(&job.name);
            None
        } else if self.runs.contains_key(&*job.name) {
            Some(Priority::ResultMissing)
        } else if is_blocking || last_read.is_none() {
            scan::priority(job, last_read, now, &jobs.zones)
        } else {
            None
        };
        Some(Candidate { job, is_blocking, priority: priority?, last_read })
    }

    /// Takes the candidate's `unfinished` executions, whose read began at `read_at`.
    pub fn record_read(
        &mut self,
        candidate: &Candidate<'_>,
        jobs: &Jobs,
        mut unfinished: Vec<Execution>,
        read_at: Timestamp,
    ) {
        let Candidate { job, is_blocking, .. } = *candidate;
        self.searched.extend(long_runs::has_limit(job).then(|| job.name.clone()));
        let is_inherited = |run: &Execution| run.dispatched_at() < self.elected_by && !self.is_lost(run);
        let is_timed =
            |run: &Execution| long_runs::has_limit(job) && self.followed(job).any(|other| other.is_same(run));
        unfinished.retain(|run| is_blocking || is_inherited(run) || is_timed(run));
        if unfinished.is_empty() || (is_blocking && self.runs.contains_key(&*job.name)) {
            self.last_read.insert(job.name.clone(), read_at);
        }
        self.track(job, jobs, unfinished, is_blocking);
    }

    /// Replaces the job's unfinished executions, and keeps what is known about those that were already followed.
    fn track(&mut self, job: &Job, jobs: &Jobs, executions: Vec<Execution>, is_blocking: bool) {
        let mut known = self.runs.remove(&*job.name).unwrap_or_default();
        for execution in executions {
            let position = known.iter().position(|other| other.execution.is_same(&execution));
            let mut run = if let Some(index) = position {
                known.swap_remove(index)
            } else {
                let family = jobs.descendants(&job.name, MAX_DESCENDANTS).into_iter().chain([job]);
                WatchedRun::new(execution, job.work(), family.map(|job| job.name.clone()).collect())
            };
            run.is_blocking = is_blocking;
            self.runs.entry(job.name.to_string()).or_default().push(run);
        }
    }

    fn followed(&self, job: &Job) -> impl Iterator<Item = &Execution> {
        self.runs.get(&*job.name).into_iter().flatten().map(|run| &run.execution)
    }

    fn is_lost(&self, execution: &Execution) -> bool {
        self.lost.get(&execution.job_name).is_some_and(|times| times.contains_key(&execution.dispatched_at()))
    }

    pub fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    /// Hands out all runs for a round of checks. Those that are not [kept](Self::keep) are forgotten.
    pub fn take_runs(&mut self) -> impl Iterator<Item = WatchedRun> + use<> {
        std::mem::take(&mut self.runs).into_values().flatten()
    }

    pub fn keep(&mut self, run: WatchedRun) {
        self.runs.entry(run.execution.job_name.clone()).or_default().push(run);
    }

    pub fn forget(&mut self, job: &str) {
        self.runs.remove(job);
    }

    pub fn record_lost(&mut self, execution: &Execution) {
        self.lost
            .entry(execution.job_name.clone())
            .or_default()
            .insert(execution.dispatched_at(), execution.node_name.clone());
    }

    pub fn long_runs(&self, jobs: &Jobs) -> Vec<LongRun> {
        long_runs::find(jobs, self.runs.values().flatten().map(|run| &run.execution))
    }

    pub fn blocked_jobs(&self, namespace: &str) -> Vec<BlockedJob> {
        self.runs.values().filter_map(|runs| runs.iter().find_map(|run| run.to_blocked_job(namespace))).collect()
    }

    /// `blocked` is the result of [`Self::blocked_jobs`].
    pub fn summarize(&self, blocked: &[BlockedJob]) -> Unfinished {
        let running = self.runs.iter().filter(|(_, runs)| runs.iter().any(WatchedRun::is_running));
        Unfinished {
            running: running.map(|(job, _)| job.clone()).collect(),
            blocked: blocked.iter().map(|blocked| blocked.job.clone()).collect(),
            lost: self.lost.clone(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_runs::test_data::{at, job, running};

    /// Searches once, for a leader that was elected at second 100. Returns the starts of the runs that it then follows.
    fn search(watchlist: &mut Watchlist, job: &Job, dispatched: &[Execution], stored: &[Execution]) -> Vec<Timestamp> {
        let jobs = Jobs::new(vec![job.clone()], at(200));
        watchlist.begin_search(&jobs);
        if let Some(candidate) = watchlist.consider(job, &jobs, dispatched.to_vec(), job.can_be_blocked(), at(200)) {
            watchlist.record_read(&candidate, &jobs, stored.to_vec(), at(200));
        }
        watchlist.followed(job).map(|run| run.started_at).collect()
    }

    #[test]
    fn a_forbid_job_has_every_unfinished_run_followed_and_another_job_only_those_of_earlier_leaders() {
        let forbid = Job { concurrency: "forbid".into(), ..job("@daily") };
        let table = [
            (&forbid, vec![], vec![at(50), at(150)]),
            (&forbid, vec![running(150)], vec![at(150)]),
            (&job("@daily"), vec![], vec![at(50)]),
            (&job("@daily"), vec![running(150)], vec![at(50)]),
        ];
        for (job, dispatched, expected) in table {
            let followed = search(&mut Watchlist::new(at(100)), job, &dispatched, &[running(50), running(150)]);
            assert_eq!(followed, expected, "{job:?} {dispatched:?}");
        }
    }

    #[test]
    fn a_lost_result_that_blocks_nothing_is_not_followed_again() {
        let mut watchlist = Watchlist::new(at(100));
        watchlist.record_lost(&running(50));
        assert_eq!(search(&mut watchlist, &job("@daily"), &[], &[running(50)]), []);
        assert_eq!(watchlist.summarize(&[]).lost["job"], [(running(50).dispatched_at(), "a".into())].into());
    }
}
