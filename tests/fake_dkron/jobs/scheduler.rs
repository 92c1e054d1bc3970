//! The scheduler, which runs jobs when they are due. Every server has one, but only the leader's is started.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex};
use std::thread;
use std::time::Duration;

use super::job::Job;
use super::run;
use super::schedule::Schedule;
use crate::node::Node;
use crate::sync::{POISONED, lock};
use crate::time::{self, UnixNanos};

const MIN_WAKE_INTERVAL: Duration = Duration::from_millis(1);
const MAX_WAKE_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
struct State {
    is_started: bool,
    /// The scheduled jobs by name.
    entries: BTreeMap<String, Entry>,
    /// The number of runs that the scheduler has started and whose executions have not all finished.
    runs_in_progress: usize,
}

struct Entry {
    job: Job,
    schedule: Schedule,
    next_run: Option<UnixNanos>,
}

#[derive(Default)]
pub struct Scheduler {
    state: Mutex<State>,
    /// Notified when a job is added or replaced, and when a run finishes.
    changed: Condvar,
}

impl Scheduler {
    /// Starts scheduling `jobs`, which replace all previously scheduled jobs.
    pub fn start(&self, jobs: Vec<Job>) {
        let mut state = lock(&self.state);
        state.entries.clear();
        state.is_started = true;
        drop(state);
        for job in jobs {
            self.set_job(job);
        }
    }

    pub fn is_started(&self) -> bool {
        lock(&self.state).is_started
    }

    /// Stops starting new runs. Runs in progress continue.
    pub fn stop(&self) {
        lock(&self.state).is_started = false;
    }

    /// Waits until every run that the scheduler has started has finished.
    pub fn wait_for_runs(&self) {
        let state = lock(&self.state);
        let _guard = self.changed.wait_while(state, |state| state.runs_in_progress > 0);
    }

    /// Adds or replaces a job. A job that is disabled, has a parent or has an invalid schedule is removed instead.
    pub fn set_job(&self, job: Job) {
        let mut state = lock(&self.state);
        state.entries.remove(&job.name);
        let runs_on_schedule = !job.disabled && job.parent_job.is_empty();
        if runs_on_schedule && let Some(mut schedule) = job.effective_schedule() {
            let next_run = schedule.next_after(time::now());
            state.entries.insert(job.name.clone(), Entry { job, schedule, next_run });
        }
        self.changed.notify_all();
    }

    pub fn remove_job(&self, name: &str) {
        lock(&self.state).entries.remove(name);
    }

    /// When a job is next due. Returns 0 if it is never due again, and `None` if the scheduler does not have the job.
    pub fn next_run(&self, name: &str) -> Option<UnixNanos> {
        lock(&self.state).entries.get(name).map(|entry| entry.next_run.unwrap_or(0))
    }

    /// The scheduler's main loop, which never returns. While the scheduler is in the started state, the loop runs each
    /// due job in a new thread.
    pub fn run(node: &Arc<Node>) {
        let scheduler = &node.scheduler;
        let mut state = lock(&scheduler.state);
        loop {
            let now = time::now();
            if state.is_started {
                let mut due_jobs = Vec::new();
                for entry in state.entries.values_mut() {
                    if entry.next_run.is_some_and(|next_run| next_run <= now) {
                        entry.next_run = entry.schedule.next_after(now);
                        due_jobs.push(entry.job.clone());
                    }
                }
                for job in due_jobs {
                    state.runs_in_progress += 1;
                    let node = Arc::clone(node);
                    thread::spawn(move || {
                        run::run_due_job(&node, &job);
                        lock(&node.scheduler.state).runs_in_progress -= 1;
                        node.scheduler.changed.notify_all();
                    });
                }
            }
            let earliest_run = state.entries.values().filter_map(|entry| entry.next_run).min();
            let timeout = earliest_run
                .map_or(MAX_WAKE_INTERVAL, |next_run| Duration::from_nanos(next_run.saturating_sub(now)))
                .clamp(MIN_WAKE_INTERVAL, MAX_WAKE_INTERVAL);
            state = scheduler.changed.wait_timeout(state, timeout).expect(POISONED).0;
        }
    }
}
