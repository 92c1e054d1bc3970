//! The job store: the in-memory state of jobs and executions that results from applying the Raft log.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::execution::Execution;
use super::job::Job;
use super::schedule::Schedule;
use crate::time;

/// dkron keeps only this many of a job's latest executions.
const MAX_EXECUTIONS_PER_JOB: usize = 100;

/// With this cost, 1,500 executions of one job with 8 KB of output each take 40 s to apply, as with dkron 4.1.2.
const COST_PER_OUTPUT_BYTE: Duration = Duration::from_nanos(16);

/// A change to the store, as it is recorded in the Raft log.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum Command {
    SetJob(Box<Job>),
    DeleteJob(String),
    SetExecution(Execution),
    ExecutionDone(Execution),
}

/// Jobs and their executions, by job name.
#[derive(Default)]
pub struct Store {
    jobs: BTreeMap<String, Job>,
    executions: BTreeMap<String, Vec<Execution>>,
}

impl Store {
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
            Command::SetExecution(execution) => self.set_execution(execution),
            Command::ExecutionDone(execution) => self.finish_execution(execution),
        }
    }

    /// Creates or replaces a job. An existing job keeps its counters, last results, status and dependent jobs.
    fn set_job(&mut self, job: &Job) {
        let mut job = job.clone();
        job.id.clone_from(&job.name);
        job.processors.get_or_insert_default();
        job.clear_empty_collections();
        job.next = self.next_to_store(&job);
        if let Some(existing) = self.jobs.get(&job.name) {
            job.success_count = existing.success_count;
            job.error_count = existing.error_count;
            job.last_success.clone_from(&existing.last_success);
            job.last_error.clone_from(&existing.last_error);
            job.status.clone_from(&existing.status);
            job.dependent_jobs = existing.dependent_jobs.clone().or(job.dependent_jobs);
        } else if let Some(parent) = self.jobs.get_mut(&job.parent_job) {
            // Add the new job to its parent's dependent jobs. Like dkron, this adds a duplicate if the parent already
            // lists the job.
            parent.dependent_jobs.get_or_insert_default().push(job.name.clone());
        }
        self.jobs.insert(job.name.clone(), job);
    }

    /// Deletes a job and its executions, and removes it from its parent's dependent jobs. A job that has dependent jobs
    /// is not deleted.
    fn delete_job(&mut self, name: &str) {
        let Some(job) = self.jobs.get(name).filter(|job| job.dependent_jobs.is_none()) else { return };
        let parent_name = job.parent_job.clone();
        self.jobs.remove(name);
        self.executions.remove(name);
        if let Some(parent) = self.jobs.get_mut(&parent_name) {
            parent.dependent_jobs.get_or_insert_default().retain(|dependent| dependent != name);
            parent.clear_empty_collections();
        }
    }

    /// The `next` of a job that is being stored. For a new or changed schedule it is computed from the present, even
    /// when the Raft log is replayed. Otherwise it never moves back.
    fn next_to_store(&self, job: &Job) -> String {
        let Some(existing) = self.jobs.get(&job.name).filter(|existing| existing.schedule == job.schedule) else {
            let next = Schedule::parse(&job.schedule).ok().and_then(|schedule| schedule.next_after(time::now()));
            return time::format_rfc3339(next.unwrap_or(0));
        };
        std::cmp::max_by_key(&job.next, &existing.next, |next| next.parse::<Timestamp>().ok()).clone()
    }

    /// Stores an execution, unless it is already stored with a later end. Like dkron 4.0.9, this compares whole
    /// seconds. dkron 4.1 compares nanoseconds.
    fn set_execution(&mut self, execution: &Execution) {
        let end_second = |execution: &Execution| execution.finished_at / time::NANOS_PER_SECOND;
        let executions = self.executions.entry(execution.job_name.clone()).or_default();
        match executions.iter_mut().find(|existing| existing.id() == execution.id()) {
            Some(existing) if end_second(existing) > end_second(execution) => {}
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
        let finished_at = Some(time::format_rfc3339(execution.finished_at));
        if execution.success {
            job.success_count += 1;
            job.last_success = finished_at;
        } else {
            job.error_count += 1;
            job.last_error = finished_at;
        }
    }
}
