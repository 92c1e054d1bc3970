//! Keeps `dkron-ha jobs apply` from starting a job during a maintenance pause. Does no I/O.
//!
//! A [pause](crate::job_runs::pause) is stored in the metadata of each job that it covers. A job that an apply creates,
//! renames or enables would lack it, and would run. So such a job *joins* the pauses that apply to it: it is saved as
//! disabled, with those pauses in its metadata. For example, a job that is added while all jobs are paused only runs
//! once they are resumed.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::file::{Fields, FileJob};
use super::wanted::{Input, Wanted};
use crate::common::job_error::JobError;
use crate::common::names::PAUSE_KEY;
use crate::dkron::types::Job;
use crate::job_definitions::definition::JobSummary;
use crate::job_definitions::plan;
use crate::job_runs::pause::{Pause, Pauses, Scope};

/// Pauses by their scope and reason. Many jobs have a copy of the same pause, which counts once.
type DistinctPauses = BTreeMap<(Scope, String), Pause>;

type ExecutorConfig = BTreeMap<String, String>;

/// The pauses in the cluster that a job of the files can join.
#[derive(Default)]
struct CurrentPauses {
    /// The pauses of all jobs, and those of all the owner's jobs.
    shared: DistinctPauses,
    /// The other pauses of the pruned jobs. A new job with the same `executor_config` is taken for a renamed one.
    of_pruned_jobs: BTreeMap<ExecutorConfig, DistinctPauses>,
}

/// Returns the files with the pauses that their new and newly enabled jobs join, or `None` if there are none.
///
/// Those are the pauses of all jobs, those of the `owner`, and those of a pruned job with the same `executor_config`.
///
/// # Errors
/// Fails if dkron has listed something that is not a job.
pub fn add_to_files(input: &Input<'_>, wanted: &Wanted, owner: &str) -> Result<Option<Vec<FileJob>>, JobError> {
    let current = find_current_pauses(input, wanted, owner)?;
    let existing = plan::by_name(&input.existing.jobs);
    let starts = |job: &JobSummary| {
        // A one-off job whose time has passed must not look disabled, or it would be created again.
        let will_run = !job.disabled && job.only_run.is_none_or(|due| due > input.now);
        let is_new_or_was_off = existing.get(&*job.name).is_none_or(|old| old.disabled && !old.has_pause);
        will_run && is_new_or_was_off
    };
    let mut changed_files = None::<Vec<FileJob>>;
    // `wanted.source` has the jobs of the files first.
    let jobs_of_files = wanted.source.jobs.iter().take(input.files.len());
    for job in jobs_of_files.filter(|job| job.invalid_field.is_none() && starts(job)) {
        let inherited = current.of_pruned_jobs.get(&executor_config_of(&input.files[job.index].fields));
        let pauses = current.shared.values().chain(inherited.into_iter().flat_map(BTreeMap::values));
        let Some(pauses) = Pauses::new(pauses.cloned(), input.now) else { continue };
        let files = changed_files.get_or_insert_with(|| input.files.to_vec());
        let fields = &mut files[job.index].fields;
        fields.insert("disabled".into(), true.into());
        fields.entry("metadata").or_insert(json!({}))[PAUSE_KEY] = json!(pauses).to_string().into();
    }
    Ok(changed_files)
}

fn find_current_pauses(input: &Input<'_>, wanted: &Wanted, owner: &str) -> Result<CurrentPauses, JobError> {
    let paused = input.existing.jobs.iter().filter(|job| job.has_pause);
    let mut definitions = input.existing.definitions(paused.clone());
    let is_shared = |pause: &Pause| pause.scope == Scope::All || pause.scope == Scope::Owner(owner.into());
    let mut current = CurrentPauses::default();
    for job in paused {
        let definition = definitions.take(job)?;
        let pauses = Job::from_definition(definition.get()).ok().and_then(|job| Pauses::of(&job));
        for pause in pauses.iter().flat_map(Pauses::iter).cloned() {
            let identity = (pause.scope.clone(), pause.reason.clone());
            if is_shared(&pause) {
                current.shared.insert(identity, pause);
            } else if wanted.pruned.contains(&*job.name) {
                let config = executor_config_of(&serde_json::from_str(definition.get()).unwrap_or_default());
                current.of_pruned_jobs.entry(config).or_default().insert(identity, pause);
            }
        }
    }
    Ok(current)
}

fn executor_config_of(job: &Fields) -> ExecutorConfig {
    let settings = job.get("executor_config").and_then(Value::as_object).into_iter().flatten();
    settings.map(|(key, value)| (key.clone(), value.to_string())).collect()
}
