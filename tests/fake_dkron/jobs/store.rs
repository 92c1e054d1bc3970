//! The job store: the in-memory state of jobs and executions that results from applying the Raft log.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::execution::Execution;
use super::job::Job;
use crate::time::JobTime;
use crate::version::MajorVersion;

/// dkron keeps only this many of a job's latest executions.
const MAX_EXECUTIONS_PER_JOB: usize = 100;

/// With this cost, 1,500 executions of one job with 8 KB of output each take 40 s to apply, as with dkron 4.1.2.
const COST_PER_OUTPUT_BYTE: Duration = Duration::from_nanos(16);

/// A change to the store, as it is recorded in the Raft log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    SetJob(Box<Job>),
    DeleteJob(String),
    DeleteExecutions(String),
    SetExecution(Execution),
    ExecutionDone(Execution),
}

/// Jobs and their executions, by job name.
pub struct Store {
    version: MajorVersion,
    jobs: BTreeMap<String, Job>,
    executions: BTreeMap<String, Vec<Execution>>,
}

impl Store {
    pub fn new(version: MajorVersion) -> Self {
        Self { version, jobs: BTreeMap::new(), executions: BTreeMap::new() }
    }

    pub fn jobs(&self) -> impl Iterator<Item = &Job> {
        self.jobs.values()
    }

    pub fn job(&self, name: &str) -> Option<&Job> {
        self.jobs.get(name)
    }

    /// A job's executions, newest first.
    pub fn executions(&self, job_name: &str) -> Vec<Execution> {
        let mut executions = self.executions.get(job_name).cloned().unwrap_or_default();
        executions.sort_by_key(|execution| Reverse(execution.started_at));
        executions
    }

    pub fn has_unfinished_execution(&self, job_name: &str) -> bool {
        self.executions.get(job_name).into_iter().flatten().any(|execution| !execution.is_finished())
    }

    /// How long dkron takes to apply `command`. It reads all of a job's executions again whenever it stores one.
    pub fn cost(&self, command: &Command) -> Duration {
        let (Command::SetExecution(execution) | Command::ExecutionDone(execution)) = command else {
            return Duration::ZERO;
        };
        let stored = self.executions.get(&execution.job_name).into_iter().flatten();
        COST_PER_OUTPUT_BYTE * stored.map(|execution| u32::try_from(execution.output.len()).unwrap_or(0)).sum::<u32>()
    }

    pub fn apply(&mut self, command: &Command) {
        match command {
            Command::SetJob(job) => self.set_job(job),
            Command::DeleteJob(name) => self.delete_job(name),
            Command::DeleteExecutions(name) => self.clear_history(name),
            Command::SetExecution(execution) => self.set_execution(execution),
            Command::ExecutionDone(execution) => self.finish_execution(execution),
        }
    }

    /// Creates or replaces a job, and moves it to its new parent's dependent jobs.
    fn set_job(&mut self, job: &Job) {
        let mut job = job.clone();
        job.id.clone_from(&job.name);
        job.processors.get_or_insert_default();
        job.clear_empty_collections();
        if self.version == MajorVersion::V3 {
            // dkron 3 does not have this field.
            job.starts_at = None;
        }
        // Like dkron, treat a new job as a change to an empty one.
        let existing = self.jobs.remove(&job.name).unwrap_or_default();
        job.next = next_to_store(&job, &existing);
        job.success_count = job.success_count.max(existing.success_count);
        job.error_count = job.error_count.max(existing.error_count);
        job.last_success = job.last_success.max(existing.last_success);
        job.last_error = job.last_error.max(existing.last_error);
        if !existing.status.is_empty() {
            job.status = existing.status;
        }
        // dkron 3 takes the list from the request, so it forgets the children of a parent that is saved without them.
        if self.version == MajorVersion::V4 {
            job.dependent_jobs = existing.dependent_jobs.or(job.dependent_jobs);
        }
        if job.parent_job != existing.parent_job {
            self.remove_child(&existing.parent_job, &job.name);
            if let Some(parent) = self.jobs.get_mut(&job.parent_job) {
                // Like dkron, this adds a duplicate if the parent already lists the job.
                parent.dependent_jobs.get_or_insert_default().push(job.name.clone());
            }
        }
        self.jobs.insert(job.name.clone(), job);
    }

    /// Deletes a job and its executions, and removes it from its parent's dependent jobs. A job that has dependent jobs
    /// is not deleted.
    fn delete_job(&mut self, name: &str) {
        let Some(job) = self.jobs.get(name).filter(|job| job.dependent_jobs.is_none()) else { return };
        let parent_name = job.parent_job.clone();
        self.jobs.remove(name);
        self.erase_executions(name);
        self.remove_child(&parent_name, name);
    }

    fn remove_child(&mut self, parent_name: &str, child_name: &str) {
        if let Some(parent) = self.jobs.get_mut(parent_name) {
            parent.dependent_jobs.get_or_insert_default().retain(|dependent| dependent != child_name);
            parent.clear_empty_collections();
        }
    }

    /// Erases a job's executions, counters and last results. Its `status` and `next` stay.
    fn clear_history(&mut self, name: &str) {
        let Some(job) = self.jobs.get_mut(name) else { return };
        (job.success_count, job.error_count) = (0, 0);
        (job.last_success, job.last_error) = (None, None);
        self.erase_executions(name);
    }

    /// This reproduces a bug in dkron: it erases the executions of every job whose name begins with `name`.
    fn erase_executions(&mut self, name: &str) {
        self.executions.retain(|job_name, _| !job_name.starts_with(name));
    }

    /// Whether the execution is stored with this end or a later one.
    pub fn has_result(&self, execution: &Execution) -> bool {
        let mut stored = self.executions.get(&execution.job_name).into_iter().flatten();
        stored.any(|it| it.id() == execution.id() && it.is_finished() && it.finished_at >= execution.finished_at)
    }

    /// Stores an execution, unless it is already stored with a later end.
    fn set_execution(&mut self, execution: &Execution) {
        let executions = self.executions.entry(execution.job_name.clone()).or_default();
        match executions.iter_mut().find(|existing| existing.id() == execution.id()) {
            Some(existing) if existing.finished_at > execution.finished_at => {}
            Some(existing) => *existing = execution.clone(),
            None => executions.push(execution.clone()),
        }
        if executions.len() > MAX_EXECUTIONS_PER_JOB {
            executions.sort_by_key(|execution| execution.started_at);
            executions.drain(..executions.len() - MAX_EXECUTIONS_PER_JOB);
        }
    }

    /// Stores a finished execution and updates its job's counters. The job's status is derived from all executions in
    /// the same group, which are those that were dispatched together to several nodes.
    fn finish_execution(&mut self, execution: &Execution) {
        if !self.jobs.contains_key(&execution.job_name) {
            return;
        }
        self.set_execution(execution);
        let executions = self.executions.get(&execution.job_name).into_iter().flatten();
        let group: Vec<&Execution> = executions.filter(|other| other.group == execution.group).collect();
        let is_group_finished = group.iter().all(|execution| execution.is_finished());
        let successes = group.iter().filter(|execution| execution.success).count();
        let status = if !is_group_finished {
            "running"
        } else if successes == 0 {
            "failed"
        } else if successes == group.len() {
            "success"
        } else {
            "partially_failed"
        };
        let Some(job) = self.jobs.get_mut(&execution.job_name) else { return };
        status.clone_into(&mut job.status);
        let finished_at = Some(execution.finished_at.into());
        if execution.success {
            job.success_count += 1;
            job.last_success = finished_at;
        } else {
            job.error_count += 1;
            job.last_error = finished_at;
        }
    }
}

/// The `next` of a job that is being stored. For a new or changed schedule it is computed from the present, even when
/// the Raft log is replayed. Otherwise it never moves back.
fn next_to_store(job: &Job, existing: &Job) -> JobTime {
    if job.schedule == existing.schedule { job.next.max(existing.next) } else { job.first_next() }
}
