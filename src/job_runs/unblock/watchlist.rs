//! Decides whose executions to read in the search for unfinished ones, and keeps those that it finds.
//!
//! Reading executions is expensive for dkron, so each search takes these steps:
//!
//! 1. [`Watchlist::begin_search`] forgets the jobs that are gone.
//! 2. [`Watchlist::consider`] is called for each job, and returns a [`Candidate`] if its executions are worth a read.
//! 3. The sidecar reads the most urgent candidates, and passes the executions to [`Watchlist::record_read`].
//! 4. It [takes](Watchlist::take_runs) the unfinished runs, checks each, and gives back those to
//!    [keep](Watchlist::keep).
//!
//! A job is *blocking* if it is a `forbid` job that this release of dkron skips because of a lost result. An
//! *inherited* run was dispatched by an earlier leader. A *limit* is a job's `dkron-ha.io/expected-duration`.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::scan::{self, Priority};
use super::waits::{self, Waits};
use super::watch::{NextRun, Wait, WatchedRun};
use crate::dkron::types::{Execution, Job, Member};
use crate::job_runs::Jobs;
use crate::job_runs::activity::Unfinished;
use crate::job_runs::long_runs::{self, LongRun};
use crate::job_runs::overview::response::{AwaitedRun, BlockedJob, OverlappedRun};
use crate::job_runs::schedule::is_one_off;

/// A job's descendants beyond this number are ignored.
const MAX_DESCENDANTS: usize = 1000;

/// The sidecar notices an election a moment after it, and the scheduler may start runs in between.
const ELECTION_NOTICE_DELAY: SignedDuration = SignedDuration::from_secs(2);

/// For this long after dkron has given a run up, its node is asked about it even if the job has run again.
const RECENTLY_GIVEN_UP: SignedDuration = SignedDuration::from_mins(10);

/// Two runs only count as overlapping by their recorded times if they do so for this long. Their nodes' clocks differ.
const MIN_RECORDED_OVERLAP: SignedDuration = SignedDuration::from_secs(2);

#[derive(Default)]
pub struct Watchlist {
    /// A run that was dispatched later can only lose its result together with its node.
    elected_by: Timestamp,
    /// See [`Unfinished::lost`].
    lost: BTreeMap<String, BTreeMap<Timestamp, String>>,
    /// When each job's executions were last read.
    last_read: HashMap<Box<str>, Timestamp>,
    /// The `forbid` jobs, and the jobs with a limit, whose executions this leader has read.
    searched: HashSet<Box<str>>,
    /// The unfinished executions, by job name.
    runs: BTreeMap<String, Vec<WatchedRun>>,
    pub waits: Waits,
}

/// A job whose executions should be read.
pub struct Candidate<'a> {
    pub job: &'a Job,
    is_blocking: bool,
    priority: Priority,
    last_read: Option<Timestamp>,
    /// A `forbid` job's executions in `/v1/busy`.
    dispatched: Vec<Execution>,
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

/// Whether a search looks at the job at all.
pub fn is_searched(job: &Job) -> bool {
    !job.disabled || job.awaits_result() || job.can_be_blocked()
}

/// When the job was first dispatched after `run`.
fn next_dispatch(run: &Execution, stored: &[Execution]) -> Option<Timestamp> {
    stored.iter().filter(|other| other.has_started() && other.group > run.group).map(Execution::dispatched_at).min()
}

/// Whether every run of the job is followed, because it can block the job or exceed its limit.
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
        self.waits.observe(jobs);
        let is_enabled = |name: &str| jobs.get(name).is_some_and(is_searched);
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
        if self.may_have_overlooked_run(job, &dispatched, is_blocking, now) {
            return Some(Candidate { job, is_blocking, priority: Priority::RunOverlooked, last_read, dispatched });
        }
        // The stored executions are read if they may show a run that `/v1/busy` does not.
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
        Some(Candidate { job, is_blocking, priority: priority?, last_read, dispatched: Vec::new() })
    }

    /// Whether the job may have a run that dkron [overlooks](super::watch), whatever else it is running.
    fn may_have_overlooked_run(&self, job: &Job, dispatched: &[Execution], is_blocking: bool, now: Timestamp) -> bool {
        // A retry follows a failure, and dkron also records one when it gives a run up.
        let is_new_suspect = job.last_error.is_some()
            && !self.searched.contains(&job.name)
            && (job.last_error >= job.last_success || !dispatched.is_empty());
        let has_left_busy = |run: &WatchedRun| !dispatched.iter().any(|busy| busy.is_same(&run.execution));
        let mut followed = self.runs.get(&*job.name).into_iter().flatten();
        self.waits.is_marked(&job.name)
            || followed.any(|run| run.is_waited_for() || (run.is_at_risk(now) && has_left_busy(run)))
            || (is_blocking && is_new_suspect)
    }

    /// Takes the candidate's `stored` executions, whose read began at `read_at`, and follows the unfinished ones.
    pub fn record_read(&mut self, candidate: &Candidate<'_>, jobs: &Jobs, stored: &[Execution], read_at: Timestamp) {
        let Candidate { job, is_blocking, .. } = *candidate;
        if is_blocking || long_runs::has_limit(job) {
            self.searched.insert(job.name.clone());
        }
        let mut unfinished: Vec<_> =
            stored.iter().filter(|run| self.is_worth_following(candidate, run, stored, read_at)).cloned().collect();
        let is_settled = unfinished.iter().all(|run| run.given_up.is_some());
        if !candidate.dispatched.is_empty() {
            self.last_read.remove(&job.name);
        } else if is_settled || (is_blocking && self.runs.contains_key(&*job.name)) {
            self.last_read.insert(job.name.clone(), read_at);
        }
        // Erasing an execution does not end its run.
        let waited_for = self.runs.get(&*job.name).into_iter().flatten().filter(|run| run.is_waited_for());
        let erased = waited_for.map(|run| &run.execution).filter(|run| !stored.iter().any(|it| it.is_same(run)));
        for run in candidate.dispatched.iter().chain(erased) {
            if !unfinished.iter().any(|known| known.is_same(run)) {
                unfinished.push(run.clone());
            }
        }
        self.track(job, jobs, unfinished, is_blocking);
        self.update_next_runs_and_waits(job, stored);
        if is_blocking {
            self.find_recorded_overlaps(stored);
        }
    }

    /// Notes for each followed run when the job was next dispatched. If an earlier leader has left the job waiting, the
    /// wait is for the runs that no other has followed.
    fn update_next_runs_and_waits(&mut self, job: &Job, stored: &[Execution]) {
        let has_inherited_mark = self.waits.is_unread(&job.name);
        self.waits.record_read(&job.name, !stored.is_empty());
        let first_start = self.first_start();
        for run in self.runs.get_mut(&*job.name).into_iter().flatten() {
            run.next_run = match next_dispatch(&run.execution, stored) {
                None => NextRun::None,
                Some(at) if at >= first_start => NextRun::UnderThisLeader(at),
                Some(at) => NextRun::UnderEarlierLeader(at),
            };
            if has_inherited_mark && run.next_run == NextRun::None && run.wait == Wait::NotNeeded {
                run.wait = Wait::Needed;
            }
        }
    }

    /// Whether a stored execution lacks a result that may never arrive, or that its job depends on.
    fn is_worth_following(
        &self,
        candidate: &Candidate<'_>,
        run: &Execution,
        all: &[Execution],
        now: Timestamp,
    ) -> bool {
        let Candidate { job, is_blocking, .. } = *candidate;
        let is_followed = self.followed(job).any(|other| other.is_same(run));
        match run.ended_at() {
            None => {
                let is_inherited = run.dispatched_at() < self.elected_by && !self.is_lost(run);
                is_blocking || is_inherited || (long_runs::has_limit(job) && is_followed)
            }
            // dkron has given the run up, but it may still be alive.
            Some(end) if is_blocking && run.lacks_result() => {
                is_followed || now.duration_since(end) < RECENTLY_GIVEN_UP || next_dispatch(run, all).is_none()
            }
            Some(_) => false,
        }
    }

    /// Finds the retries that an earlier leader had sent, and that ended after this one had started the job again.
    fn find_recorded_overlaps(&mut self, stored: &[Execution]) {
        let first_start = self.first_start();
        for retry in stored.iter().filter(|run| run.attempt > 1 && run.dispatched_at() < first_start) {
            let next_start = next_dispatch(retry, stored).filter(|at| *at >= first_start && !retry.lacks_result());
            if let Some((next_start, end)) = next_start.zip(retry.ended_at())
                && end.duration_since(next_start) >= MIN_RECORDED_OVERLAP
            {
                self.waits.record_overlap(OverlappedRun::new(retry, next_start, true));
            }
        }
    }

    /// The earliest time at which this leader can have started a run.
    fn first_start(&self) -> Timestamp {
        self.elected_by - ELECTION_NOTICE_DELAY
    }

    /// Replaces the job's unfinished executions, and keeps what is known about those that were already followed.
    fn track(&mut self, job: &Job, jobs: &Jobs, executions: Vec<Execution>, is_blocking: bool) {
        let mut known = self.runs.remove(&*job.name).unwrap_or_default();
        for execution in executions {
            let position = known.iter().position(|other| other.execution.is_same(&execution));
            let mut run = if let Some(index) = position {
                let mut run = known.swap_remove(index);
                run.execution = execution;
                run
            } else {
                let family = jobs.descendants(&job.name, MAX_DESCENDANTS).into_iter().chain([job]);
                WatchedRun::new(execution, job.work(), family.map(|job| job.name.clone()).collect())
            };
            run.is_blocking = is_blocking;
            // A job that is due only once has no next run to hold back, and saving it again could repeat its run.
            if job.parent_job.is_empty() && is_one_off(&job.schedule) {
                run.wait = Wait::Over;
            }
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
        if let Some(overlap) = run.to_overlap() {
            self.waits.record_overlap(overlap);
        }
        self.runs.entry(run.execution.job_name.clone()).or_default().push(run);
    }

    /// Ends the job's wait for the executions with these IDs, because a person has said that their runs have ended.
    pub fn end_waits(&mut self, job: &str, executions: &[String]) {
        for run in self.runs.get_mut(job).into_iter().flatten() {
            if executions.contains(&run.execution.id()) {
                run.wait = Wait::Over;
            }
        }
    }

    /// Forgets the job's executions with these IDs.
    pub fn forget(&mut self, job: &str, executions: &[String]) {
        if let Some(runs) = self.runs.get_mut(job) {
            runs.retain(|run| !executions.contains(&run.execution.id()));
        }
        self.runs.retain(|_, runs| !runs.is_empty());
    }

    fn waited_for(&self) -> impl Iterator<Item = &WatchedRun> {
        self.runs.values().flatten().filter(|run| run.is_waited_for())
    }

    pub fn awaited_runs(&self) -> Vec<AwaitedRun> {
        self.waited_for().map(|run| AwaitedRun::new(&run.execution)).collect()
    }

    /// The jobs that must have the [mark](waits) now.
    pub fn jobs_to_mark(&self, jobs: &Jobs, now: Timestamp) -> BTreeSet<&str> {
        let mut names = BTreeSet::new();
        for run in self.waited_for() {
            let Some(job) = jobs.get(&run.execution.job_name) else { continue };
            if !run.may_be_retried(job.retries) || waits::may_start_soon(job, &jobs.zones, now) {
                names.insert(&*run.execution.job_name);
            }
        }
        names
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
            waiting: self.waits.marked(),
            waited_until: self.waits.ended_at(),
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
            watchlist.record_read(&candidate, &jobs, stored, at(200));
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
