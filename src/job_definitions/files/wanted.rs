//! Decides which jobs a cluster has after `dkron-ha jobs apply`. Does no I/O.
//!
//! Each applied job has an *owner*, the name given with `--owner`, whose jobs are [recorded](super::owners) outside of
//! dkron. The cluster is to have the jobs of the files, and its other jobs too, with these exceptions:
//!
//! - A *pruned* job is deleted. With `--prune`, that is each job of the owner that is in none of the files.
//! - A *retired* job is a pruned one that is only disabled, because deleting it would erase another job's executions.
//! - A *finished* job is an `ephemeral` one that has run and deleted itself. It is not created again.
//!
//! The command fills in an [`Input`], and calls [`Input::wanted`], [`Input::plan`] and [`Input::check`]. Once dkron has
//! accepted the saves, [`Input::commit`] gives the owner's new record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use k8s_openapi::jiff::Timestamp;

use super::check::{self, Mistake};
use super::file::{self, Fields, FileJob};
use super::owners::{Owned, Owners};
use crate::common::job_error::JobError;
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::plan::{self, Goal, Origin, Plan, Rejected, Scope};
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;

/// What one apply starts from.
#[derive(Clone, Copy)]
pub struct Input<'a> {
    pub files: &'a [FileJob],
    pub existing: &'a JobSource,
    /// The record of the files' owner, [as found](find_owned).
    pub owned: &'a Owned,
    /// Whether the command has the option `--prune`.
    pub prunes: bool,
    pub now: Timestamp,
}

/// Brings an owner's record up to date with the cluster.
pub fn find_owned(owned: Owned, existing: &[JobSummary]) -> Owned {
    // A job that an interrupted apply was creating is dormant if it, or an ancestor that is new too, is still off.
    let is_off = |job: &&JobSummary| job.mark == Some(Mark::Applying) || (job.disabled && !job.has_pause);
    let off: Vec<_> = existing.iter().filter(|job| owned.creating.contains(&*job.name)).filter(is_off).collect();
    let dormant = plan::with_descendants(existing, &off).into_iter().map(|job| &*job.name).collect();
    owned.as_found(&existing.iter().map(|job| &*job.name).collect(), &dormant)
}

/// The jobs that the cluster is to have.
pub struct Wanted {
    /// The jobs of the files, followed by the retired ones.
    pub source: JobSource,
    /// The jobs of `source` without the finished ones, and the cluster's jobs that stay as they are.
    jobs: Vec<JobSummary>,
    /// The `ephemeral` jobs that an earlier `apply` has created, and that are gone.
    pub finished: Vec<String>,
    /// The jobs that `--prune` removes, and those that an interrupted apply has left to be removed.
    pub pruned: BTreeSet<String>,
    /// The pruned jobs that are only disabled, each with a job whose executions dkron would erase together with its own.
    pub retired: BTreeMap<String, String>,
}

impl Input<'_> {
    /// Works out which jobs are wanted, pruned, retired and finished.
    ///
    /// # Errors
    /// Fails if a job's parent or dependents are not names.
    pub fn wanted(&self) -> Result<Wanted, JobError> {
        let Self { files, existing, owned, .. } = *self;
        let (in_files, pruned_names) = (self.names(), self.find_pruned());
        let (pruned, staying): (Vec<_>, Vec<_>) =
            existing.jobs.iter().partition(|job| pruned_names.contains(&*job.name));
        let retired = find_retired(&pruned, &staying);
        let to_disable = pruned.iter().copied().filter(|job| retired.contains_key(&*job.name));
        let mut disabled = existing.fields(to_disable)?;
        for job in disabled.values_mut() {
            *job = file::without_marks(std::mem::take(job));
            job.insert("disabled".into(), true.into());
        }
        let source = file::to_source(files.iter().map(|job| &job.fields).chain(disabled.values()))?;

        let existing_names: BTreeSet<_> = existing.jobs.iter().map(|job| &job.name).collect();
        let parents: BTreeSet<_> = source.jobs.iter().map(|job| &job.parent).collect();
        let has_finished = |job: &JobSummary| {
            let is_gone = !existing_names.contains(&job.name);
            // dkron does not delete a job that has children.
            let deletes_itself = job.ephemeral && !parents.contains(&job.name);
            let may_have_been_due = job.only_run.is_none_or(|due| due <= self.now);
            // Another schedule in the file asks for a new run.
            let schedule = files.get(job.index).map(|file| file.text("schedule"));
            let was_applied = owned.ephemeral.get(&*job.name).is_some_and(|applied| Some(applied.as_str()) == schedule);
            is_gone && deletes_itself && may_have_been_due && was_applied
        };
        let (finished, mut jobs): (Vec<_>, Vec<_>) = source.jobs.iter().cloned().partition(has_finished);
        jobs.extend(staying.into_iter().filter(|job| !in_files.contains(&*job.name)).cloned());
        let finished = finished.into_iter().map(|job| job.name.into()).collect();
        Ok(Wanted { source, jobs, finished, pruned: pruned_names, retired })
    }

    /// The names of the jobs in the files.
    pub fn names(&self) -> BTreeSet<&str> {
        self.files.iter().map(|job| job.text("name")).collect()
    }

    /// Without `--prune`, this finds only the jobs that an interrupted apply was creating or deleting.
    fn find_pruned(&self) -> BTreeSet<String> {
        let in_files = self.names();
        let is_unwanted = |job: &&JobSummary| {
            let may_prune = if self.prunes { self.owned.has(&job.name) } else { self.owned.is_unsettled(&job.name) };
            may_prune && !in_files.contains(&*job.name)
        };
        let (unwanted, staying): (Vec<_>, Vec<_>) = self.existing.jobs.iter().partition(is_unwanted);
        let mut unwanted = plan::by_name(unwanted);
        // These files may have nothing to do with an interrupted apply, so a job that has got a child must not stop them.
        if !self.prunes {
            let needed = plan::find_ancestors(staying.into_iter(), &unwanted);
            unwanted.retain(|name, _| !needed.contains_key(name));
        }
        unwanted.into_keys().map(String::from).collect()
    }

    /// Returns a test for the marks that the apply removes. The files decide about their own jobs, and the owner's
    /// other jobs are only enabled if an interrupted apply has disabled them, or has committed them.
    pub fn enables<'a>(&'a self, wanted: &'a Wanted) -> impl Fn(Mark, &str) -> bool + 'a {
        let in_files = self.names();
        move |mark, name| {
            if in_files.contains(name) {
                mark.is_from_command() || mark.is_held()
            } else {
                mark == Mark::Applying && self.owned.jobs.contains(name) && !wanted.pruned.contains(name)
            }
        }
    }

    /// The owner's record once dkron has accepted the saves of `plan`.
    pub fn commit(&self, wanted: &Wanted, plan: &Plan<'_>) -> Owned {
        let finished: BTreeSet<_> = wanted.finished.iter().map(String::as_str).chain(plan.finished.clone()).collect();
        let applied = self.files.iter().filter(|job| !finished.contains(job.text("name")));
        // A new job of a failed apply may be gone from the cluster, and still be in the backup.
        let (existing, in_files) = (plan::by_name(&self.existing.jobs), self.names());
        let is_gone = |name: &&String| !existing.contains_key(name.as_str()) && !in_files.contains(name.as_str());
        let removed = wanted.pruned.iter().chain(self.owned.creating.iter().filter(is_gone));
        let mut owned = self.owned.clone().commit(applied, removed, |name| wanted.retired.contains_key(name));
        let shares_no_job_with_record =
            !self.owned.jobs.is_empty() && !self.owned.jobs.iter().any(|it| in_files.contains(it.as_str()));
        owned.has_separate_files = !self.prunes && (owned.has_separate_files || shares_no_job_with_record);
        if self.prunes {
            owned.ephemeral.retain(|name, _| in_files.contains(name.as_str()));
        }
        owned
    }

    /// The jobs that `plan` removes, if they are a large share of the owner's, or may be those of another team. A large
    /// share is more than half, or exactly half if that is at least two jobs.
    pub fn find_large_prune<'a>(&self, wanted: &Wanted, plan: &Plan<'a>) -> BTreeSet<&'a str> {
        let is_removed = |name: &&str| wanted.pruned.contains(*name) && self.owned.jobs.contains(*name);
        let removed: BTreeSet<_> = plan.steps().map(|step| &*step.job.name).filter(is_removed).collect();
        let (count, total) = (removed.len(), self.owned.jobs.len());
        let is_large_share = 2 * count > total || (2 * count == total && count > 1);
        if is_large_share || self.owned.has_separate_files { removed } else { BTreeSet::new() }
    }

    /// Plans the steps from the cluster's jobs to the wanted ones.
    pub fn plan<'a>(&'a self, wanted: &'a Wanted) -> Plan<'a> {
        let goal = Goal { scope: Scope::Exact, origin: Origin::File { now: self.now }, mark: Mark::Applying };
        plan::changes(&wanted.jobs, &self.existing.jobs, goal)
    }

    /// The jobs whose values are checked. Those that the cluster already has are not, so that any export can be applied.
    pub fn changed_files<'a>(&'a self, wanted: &'a Wanted) -> impl Iterator<Item = &'a FileJob> {
        let digests: BTreeMap<_, _> = self.existing.jobs.iter().map(|job| (&job.name, job.digest)).collect();
        let differs =
            move |job: &JobSummary| job.invalid_field.is_none() && digests.get(&job.name) != Some(&job.digest);
        self.files.iter().zip(&wanted.source.jobs).filter(move |(_, job)| differs(job)).map(|(file, _)| file)
    }

    /// Finds the mistakes in the files, including the jobs that `plan` has rejected. `has_zone` says whether the
    /// servers know a time zone.
    ///
    /// # Errors
    /// Fails if dkron has listed something that is not a job.
    pub fn check(
        &self,
        wanted: &Wanted,
        plan: &Plan<'_>,
        has_zone: impl Fn(&str) -> bool,
    ) -> Result<Vec<Mistake>, JobError> {
        // Any one job of the cluster shows which keys this release of dkron has.
        let sample = self.existing.fields(self.existing.jobs.iter().take(1))?;
        let mut mistakes = check::check_keys(self.files, |key| sample.values().any(|job| job.contains_key(key)));
        mistakes.extend(self.changed_files(wanted).flat_map(|file| check::check_values(file, &has_zone)));
        let files: BTreeMap<_, _> = self.files.iter().map(|job| (job.text("name"), job)).collect();
        for Rejected { job, cause, .. } in &plan.rejected {
            mistakes.push(match files.get(job.as_str()) {
                Some(file) => Mistake::new(file, cause),
                None => Mistake { file: "--prune".into(), line: None, job: job.clone(), text: cause.clone() },
            });
        }
        mistakes.sort();
        Ok(mistakes)
    }
}

/// A plan without a known mistake.
pub struct Checked<'a> {
    pub owner: &'a str,
    /// The record, in which the owner has claimed the jobs of the files.
    pub owners: &'a Owners,
    pub input: Input<'a>,
    pub wanted: &'a Wanted,
    pub plan: &'a Plan<'a>,
}

impl Checked<'_> {
    /// The jobs whose mark the apply removes.
    pub fn unmarked(&self) -> impl Iterator<Item = &str> {
        let enables = self.input.enables(self.wanted);
        let marked =
            self.input.existing.jobs.iter().filter(move |job| job.mark.is_some_and(|it| enables(it, &job.name)));
        marked.map(|job| &*job.name)
    }
}

pub const RETIRED_NOTE: &str =
    "stays as a disabled job, because deleting it would make dkron erase the executions of another";

/// Returns the `pruned` jobs that must not be deleted, each with the `staying` job whose executions that would erase.
///
/// dkron erases the executions of `report-12` when it deletes `report-1`. It also keeps a parent as long as its child,
/// so the pruned ancestors of such a job are retired too.
pub fn find_retired(pruned: &[&JobSummary], staying: &[&JobSummary]) -> BTreeMap<String, String> {
    let staying: BTreeSet<_> = staying.iter().map(|job| &*job.name).collect();
    let pruned: BTreeMap<_, _> = pruned.iter().map(|job| (&*job.name, *job)).collect();
    let mut retired = BTreeMap::new();
    for &name in pruned.keys() {
        // If any name begins with `name`, then the next one in sorted order does.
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
    /// Reads the definitions of `jobs`, by name.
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
            Ok((&*job.name, fields.map_err(|_| JobError::transient("a job is not a JSON object"))?))
        };
        jobs.map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Applies a file with only the job `report-12` to a cluster in which the owner also has `report-1` and `old`.
    fn apply(prunes: bool) -> Wanted {
        let jobs = ["report-1", "report-12", "old", "foreign"].map(|name| json!({"name": name}));
        let existing = JobSource::from_json(serde_json::to_vec(&jobs).unwrap()).unwrap();
        let owned = Owned { jobs: ["report-1", "report-12", "old"].map(String::from).into(), ..Owned::default() };
        let files = file::parse("a.yaml", "name: report-12").unwrap();
        Input { files: &files, existing: &existing, owned: &owned, prunes, now: Timestamp::UNIX_EPOCH }
            .wanted()
            .unwrap()
    }

    #[test]
    fn prunes_only_the_owners_jobs_and_only_on_request() {
        assert_eq!(Vec::from_iter(apply(true).pruned), ["old", "report-1"]);
        assert!(apply(false).pruned.is_empty());
    }

    #[test]
    fn a_job_whose_deletion_would_erase_anothers_history_is_only_disabled() {
        let wanted = apply(true);
        assert_eq!(wanted.retired, [("report-1".into(), "report-12".into())].into());
        assert!(wanted.jobs.iter().any(|job| &*job.name == "report-1" && job.disabled));
        assert!(wanted.jobs.iter().all(|job| &*job.name != "old"));
    }
}
