//! Keeps `dkron-ha jobs apply` from starting a job in a pause, by creating, renaming or enabling it. Does no I/O.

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

/// Returns the files with the pauses that their new and newly enabled jobs join, or `None` if there are none.
///
/// Those are the pauses of all jobs, those of the `owner`, and those of a pruned job with the same `executor_config`.
///
/// # Errors
/// Fails if dkron has listed something that is not a job.
pub fn add_to_files(input: &Input<'_>, wanted: &Wanted, owner: &str) -> Result<Option<Vec<FileJob>>, JobError> {
    let paused = input.existing.jobs.iter().filter(|job| job.has_pause);
    let mut definitions = input.existing.definitions(paused.clone());
    let is_shared = |pause: &Pause| pause.scope == Scope::All || pause.scope == Scope::Owner(owner.into());
    let (mut shared, mut by_work) = (BTreeMap::new(), BTreeMap::<_, BTreeMap<_, _>>::new());
    for job in paused {
        let definition = definitions.take(job)?;
        let pauses = Job::from_definition(definition.get()).ok().and_then(|job| Pauses::of(&job));
        for pause in pauses.iter().flat_map(Pauses::iter).cloned() {
            let identity = (pause.scope.clone(), pause.reason.clone());
            if is_shared(&pause) {
                shared.insert(identity, pause);
            } else if wanted.pruned.contains(&*job.name) {
                let work = work_of(&serde_json::from_str(definition.get()).unwrap_or_default());
                by_work.entry(work).or_default().insert(identity, pause);
            }
        }
    }
    let existing = plan::by_name(&input.existing.jobs);
    // A one-off job whose time has passed must not look disabled, or it would be created again.
    let starts = |job: &JobSummary| {
        (!job.disabled && job.only_run.is_none_or(|due| due > input.now))
            && existing.get(&*job.name).is_none_or(|old| old.disabled && !old.has_pause)
    };
    let mut joined = None::<Vec<FileJob>>;
    for job in
        wanted.source.jobs.iter().take(input.files.len()).filter(|job| job.invalid_field.is_none() && starts(job))
    {
        let inherited = by_work.get(&work_of(&input.files[job.index].fields));
        let pauses = shared.values().chain(inherited.into_iter().flat_map(BTreeMap::values));
        let Some(pauses) = Pauses::new(pauses.cloned(), input.now) else { continue };
        let fields = &mut joined.get_or_insert_with(|| input.files.to_vec())[job.index].fields;
        fields.insert("disabled".into(), true.into());
        fields.entry("metadata").or_insert(json!({}))[PAUSE_KEY] = json!(pauses).to_string().into();
    }
    Ok(joined)
}

fn work_of(job: &Fields) -> BTreeMap<String, String> {
    let settings = job.get("executor_config").and_then(Value::as_object).into_iter().flatten();
    settings.map(|(key, value)| (key.clone(), value.to_string())).collect()
}
