//! Decides which jobs a cluster has after `dkron-ha jobs apply`. Does no I/O.
//!
//! The list of managed jobs is kept outside of dkron. A mark in a job would need a save, which restarts an `@every` period.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::check::{self, Mistake};
use super::definition::JobSummary;
use super::file::{self, Fields, FileJob};
use super::pause::Mark;
use super::plan::{self, Goal, Origin, Plan, Rejected, Scope};
use super::source::JobSource;
use crate::common::job_error::JobError;

/// The jobs that were in the files of an earlier `apply`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Managed {
    jobs: BTreeSet<String>,
    /// The schedules of the `ephemeral` jobs among them. If such a job is missing, it has run and deleted itself.
    ephemeral: BTreeMap<String, String>,
}

impl Managed {
    /// Returns the list once the cluster has the `existing` jobs. A job is only added once it has been created.
    #[must_use]
    pub fn after(&self, files: &[FileJob], existing: &[JobSummary]) -> Self {
        let existing: BTreeSet<_> = existing.iter().map(|job| &*job.name).collect();
        let applied = || files.iter().filter(|job| existing.contains(job.text("name")));
        let mut next = self.clone();
        next.jobs.retain(|name| existing.contains(name.as_str()));
        next.jobs.extend(applied().map(|job| job.text("name").to_owned()));
        for job in applied() {
            next.ephemeral.remove(job.text("name"));
            if job.fields.get("ephemeral").is_some_and(|value| value == true) {
                next.ephemeral.insert(job.text("name").into(), job.text("schedule").into());
            }
        }
        next
    }

    /// Forgets the finished jobs that are no longer in the `files`.
    pub fn prune(&mut self, files: &[FileJob]) {
        let names: BTreeSet<_> = files.iter().map(|job| job.text("name")).collect();
        self.ephemeral.retain(|name, _| names.contains(name.as_str()));
    }
}

pub struct Input<'a> {
    /// They have no [marks](file::without_marks).
    pub files: &'a [FileJob],
    pub existing: &'a JobSource,
    pub managed: &'a Managed,
    pub prunes: bool,
    pub now: Timestamp,
}

/// The jobs that the cluster is to have.
pub struct Wanted {
    /// The jobs of the files, followed by the retired ones.
    pub source: JobSource,
    /// Those, without the finished ones, and the cluster's jobs that stay as they are.
    jobs: Vec<JobSummary>,
    /// The `ephemeral` jobs that an earlier `apply` has created, and that are gone.
    pub finished: Vec<String>,
    /// The pruned jobs that are only disabled, each with a job whose executions dkron would erase together with its own.
    pub retired: BTreeMap<String, String>,
}

impl Input<'_> {
    /// # Errors
    /// Fails if a job's parent or dependents are not names.
    pub fn wanted(&self) -> Result<Wanted, JobError> {
        let Self { files, existing, managed, .. } = *self;
        let in_files: BTreeSet<_> = files.iter().map(|job| job.text("name")).collect();
        let is_pruned =
            |job: &&JobSummary| self.prunes && managed.jobs.contains(&*job.name) && !in_files.contains(&*job.name);
        let (pruned, staying): (Vec<_>, Vec<_>) = existing.jobs.iter().partition(is_pruned);
        let retired = find_retired(&pruned, &staying);
        let to_disable = pruned.iter().copied().filter(|job| retired.contains_key(&*job.name));
        let mut disabled = existing.fields(to_disable)?;
        for job in disabled.values_mut() {
            job.insert("disabled".into(), true.into());
        }
        let source = file::to_source(files.iter().map(|job| &job.fields).chain(disabled.values()))?;

        let names: BTreeSet<_> = existing.jobs.iter().map(|job| &job.name).collect();
        let parents: BTreeSet<_> = source.jobs.iter().map(|job| &job.parent).collect();
        let has_finished = |job: &JobSummary| {
            let schedule = files.get(job.index).map(|file| file.text("schedule"));
            (job.ephemeral && !names.contains(&job.name) && !parents.contains(&job.name))
                && job.only_run.is_none_or(|due| due <= self.now)
                && managed.ephemeral.get(&*job.name).is_some_and(|applied| Some(applied.as_str()) == schedule)
        };
        let (finished, mut jobs): (Vec<_>, Vec<_>) = source.jobs.iter().cloned().partition(has_finished);
        jobs.extend(staying.into_iter().filter(|job| !in_files.contains(&*job.name)).cloned());
        Ok(Wanted { source, jobs, finished: finished.into_iter().map(|job| job.name.into()).collect(), retired })
    }

    pub fn plan<'a>(&'a self, wanted: &'a Wanted) -> Plan<'a> {
        let goal = Goal { scope: Scope::Exact, origin: Origin::File { now: self.now }, mark: Mark::Manual };
        plan::changes(&wanted.jobs, &self.existing.jobs, goal)
    }

    /// The values of a job that the cluster already has are not checked, so that any export can be applied.
    ///
    /// # Errors
    /// Fails if dkron has listed something that is not a job.
    pub fn check(&self, wanted: &Wanted, plan: &Plan<'_>) -> Result<Vec<Mistake>, JobError> {
        let sample = self.existing.fields(self.existing.jobs.iter().take(1))?;
        let mut mistakes = check::check_keys(self.files, |key| sample.values().any(|job| job.contains_key(key)));
        let digests: BTreeMap<_, _> = self.existing.jobs.iter().map(|job| (&job.name, job.digest)).collect();
        for (file, job) in self.files.iter().zip(&wanted.source.jobs) {
            if job.invalid_field.is_none() && digests.get(&job.name) != Some(&job.digest) {
                mistakes.extend(check::check_values(file));
            }
        }
        for Rejected { job, cause, .. } in &plan.rejected {
            let file = self.files.iter().find(|file| file.text("name") == job).map_or("--prune", |job| &job.file);
            mistakes.push(Mistake { file: file.into(), job: job.clone(), text: cause.clone() });
        }
        mistakes.sort();
        Ok(mistakes)
    }
}

/// dkron erases the executions of `report-12` when it deletes `report-1`. It also keeps a parent as long as its child.
fn find_retired(pruned: &[&JobSummary], staying: &[&JobSummary]) -> BTreeMap<String, String> {
    let staying: BTreeSet<_> = staying.iter().map(|job| &*job.name).collect();
    let pruned: BTreeMap<_, _> = pruned.iter().map(|job| (&*job.name, *job)).collect();
    let mut retired = BTreeMap::new();
    for &name in pruned.keys() {
        let next = staying.range::<str, _>((Bound::Excluded(name), Bound::Unbounded)).next();
        let Some(&other) = next.filter(|other| other.starts_with(name)) else { continue };
        let mut job = pruned.get(name);
        while let Some(current) = job.filter(|job| !retired.contains_key(&*job.name)) {
            retired.insert(current.name.to_string(), other.to_owned());
            job = pruned.get(&*current.parent);
        }
    }
    retired
}

impl JobSource {
    /// Reads the definitions of `jobs`, [without their marks](file::without_marks), by name.
    ///
    /// # Errors
    /// Fails if a job is not from this list.
    pub fn fields<'a>(
        &self,
        jobs: impl Iterator<Item = &'a JobSummary> + Clone,
    ) -> Result<BTreeMap<&'a str, Fields>, JobError> {
        let mut definitions = self.definitions(jobs.clone());
        let read = |job: &'a JobSummary| {
            let fields = serde_json::from_str(definitions.take(job)?.get());
            Ok((
                &*job.name,
                file::without_marks(fields.map_err(|_| JobError::transient("a job is not a JSON object"))?),
            ))
        };
        jobs.map(read).collect()
    }
}
