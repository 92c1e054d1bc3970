//! Parses a job list, and sorts the jobs into the order in which they must be restored.
//!
//! dkron rejects a child job whose parent does not exist yet, and it runs a job's children in the order in which they
//! were created. The jobs are therefore grouped into batches. Each child is in a later batch than its parent, and than
//! the siblings that run before it.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::JobFields;
use super::items::Items;
use super::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD, KEPT_AT_FIELD};
use super::one_off::Unobserved;
use super::pause::DISABLED_FIELD;
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::list_names;

/// A valid job list, and the order in which to restore it.
#[derive(Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// The jobs, sorted by batch.
    pub jobs: Vec<OrderedJob>,
    list: EncodedList,
}

#[derive(Debug, PartialEq, Eq)]
enum EncodedList {
    Json(Vec<u8>),
    Gzip { compressed: Vec<u8>, max_json_bytes: usize },
}

impl EncodedList {
    fn items(&self) -> Items<'_> {
        match self {
            Self::Json(json) => Items::from_json(json),
            Self::Gzip { compressed, max_json_bytes } => Items::from_gzip(compressed, *max_json_bytes),
        }
    }
}

/// A job to restore. Its definition stays in the list until [`Definitions::take`] reads it.
#[derive(Debug, Deserialize, PartialEq, Eq)]
pub struct OrderedJob {
    pub name: Box<str>,
    /// The job's position in the restore order. Jobs with the same batch number may be created concurrently, once all
    /// jobs with lower numbers have been created.
    #[serde(skip)]
    pub batch: usize,
    #[serde(rename = "parent_job")]
    parent: Option<Box<str>>,
    /// The names of the jobs that run after this one. [`assign_batches`] removes this job's own children from the list,
    /// because dkron adds each child when it is created. What remains are jobs that a user listed here although they
    /// have a different parent.
    #[serde(rename = "dependent_jobs", alias = "dkron_ha_dependent_jobs")]
    dependents: Option<Vec<Box<str>>>,
    /// Whether the job is restored as disabled, because it is a one-off job that may have run.
    #[serde(skip)]
    pub is_held: bool,
    /// The job's index in the list.
    #[serde(skip)]
    index: usize,
}

impl OrderedJob {
    /// Turns the job's definition into the body of the request that creates the job in dkron.
    ///
    /// # Errors
    /// Fails if the definition is not a JSON object.
    pub fn request_body(&self, definition: &RawValue) -> Result<String, JobError> {
        let encode = || {
            let dependents = to_raw_value(&self.dependents.as_ref().filter(|names| !names.is_empty()))?;
            let disabled = to_raw_value(&true)?;
            let mut fields: JobFields<'_> = serde_json::from_str(definition.get())?;
            fields.extend(self.is_held.then(|| (DISABLED_FIELD.into(), &*disabled)));
            fields.remove(BACKUP_DEPENDENTS_FIELD);
            fields.remove(KEPT_AT_FIELD);
            fields.insert(DEPENDENTS_FIELD.into(), &dependents);
            serde_json::to_string(&fields)
        };
        encode().map_err(|_| unreadable(format!("job {} is not a JSON object", self.name)))
    }
}

impl RestorePlan {
    /// Parses the JSON of a backup, or dkron's response to `GET /v1/jobs`.
    ///
    /// # Errors
    /// Fails if `json` is not an array of jobs.
    pub fn from_json(json: Vec<u8>) -> Result<Self, JobError> {
        Self::new(EncodedList::Json(json))
    }

    /// Parses a file that a user may have written: a list of jobs, or a single job.
    ///
    /// # Errors
    /// Fails if `text` is neither, or if two jobs have the same name.
    pub fn from_file(text: &str) -> Result<Self, JobError> {
        // A message about the syntax has the line and column, and quotes nothing.
        let json: &RawValue =
            serde_json::from_str(text).map_err(|error| unreadable(format!("the file is not valid JSON: {error}")))?;
        let list = if json.get().starts_with('{') { format!("[{json}]") } else { json.get().to_owned() };
        let plan = Self::from_json(list.into())?;
        let mut names = BTreeSet::new();
        let repeated: BTreeSet<_> =
            plan.jobs.iter().map(|job| &*job.name).filter(|name| !names.insert(*name)).collect();
        if !repeated.is_empty() {
            return Err(unreadable(format!("more than one job is named {}; keep one of each", list_names(repeated))));
        }
        Ok(plan)
    }

    /// Parses a compressed job list.
    ///
    /// # Errors
    /// Fails if the data is damaged, is not an array of jobs, or has more than `max_json_bytes` of JSON.
    pub fn from_gzip(compressed: Vec<u8>, max_json_bytes: usize) -> Result<Self, JobError> {
        Self::new(EncodedList::Gzip { compressed, max_json_bytes })
    }

    fn new(list: EncodedList) -> Result<Self, JobError> {
        let mut jobs = Vec::new();
        for (index, item) in list.items().enumerate() {
            let job = serde_json::from_str::<OrderedJob>(item?.get()).ok().filter(|job| !job.name.is_empty());
            let fields = "it needs a string in name, and parent_job and dependent_jobs can only hold names";
            let job =
                job.ok_or_else(|| unreadable(format!("item {} of the job list is not a job: {fields}", index + 1)))?;
            jobs.push(OrderedJob { index, ..job });
        }
        assign_batches(&mut jobs);
        jobs.sort_unstable_by_key(|job| (job.batch, job.index));
        Ok(Self { jobs, list })
    }

    /// Sets [`OrderedJob::is_held`] for the one-off jobs that may have run.
    pub fn hold_one_off_jobs(&mut self, unobserved: Unobserved) {
        let held =
            self.list.items().enumerate().filter(|(_, job)| job.as_ref().is_ok_and(|job| unobserved.may_have_run(job)));
        let held: BTreeSet<_> = held.map(|(index, _)| index).collect();
        self.jobs.iter_mut().for_each(|job| job.is_held = held.contains(&job.index));
    }

    pub fn definitions(&self) -> Definitions<'_> {
        Definitions { items: self.list.items().enumerate(), skipped: BTreeMap::new() }
    }
}

/// Reads the jobs' definitions in a single pass over the list. If they are taken in restore order, only those of child
/// jobs have to be kept in memory.
pub struct Definitions<'a> {
    items: std::iter::Enumerate<Items<'a>>,
    /// The definitions that have been read but not taken, by index.
    skipped: BTreeMap<usize, Box<RawValue>>,
}

impl Definitions<'_> {
    /// Returns the job's complete JSON object.
    ///
    /// # Errors
    /// Fails if the job belongs to another plan, or if its definition has already been taken.
    pub fn take(&mut self, job: &OrderedJob) -> Result<Box<RawValue>, JobError> {
        loop {
            if let Some(definition) = self.skipped.remove(&job.index) {
                return Ok(definition);
            }
            let (index, item) = self.items.next().ok_or_else(|| unreadable(format!("job {} is missing", job.name)))?;
            self.skipped.insert(index, item?);
        }
    }
}

fn assign_batches(jobs: &mut [OrderedJob]) {
    let index_by_name: BTreeMap<&str, usize> =
        jobs.iter().enumerate().map(|(index, job)| (&*job.name, index)).collect();
    let mut children_by_parent = BTreeMap::<usize, Vec<usize>>::new();
    // `pending` holds the jobs whose place in the restore order (`batch`) is final, but whose children have not been
    // placed yet. It starts with the jobs that have no parent in the list.
    let mut pending = Vec::new();
    for (index, job) in jobs.iter().enumerate() {
        match job.parent.as_deref().and_then(|parent| index_by_name.get(parent)) {
            Some(parent) => children_by_parent.entry(*parent).or_default().push(index),
            None => pending.push(index),
        }
    }
    // This loop never reaches jobs whose parents form a cycle. They stay in the first batch, and dkron rejects them.
    while let Some(parent) = pending.pop() {
        let Some(mut children) = children_by_parent.remove(&parent) else { continue };
        let mut dependents = jobs[parent].dependents.take().unwrap_or_default();
        children.sort_by_cached_key(|child| dependents.iter().position(|name| *name == jobs[*child].name));
        for (position, child) in children.into_iter().enumerate() {
            dependents.retain(|name| *name != jobs[child].name);
            jobs[child].batch = jobs[parent].batch + 1 + position;
            pending.push(child);
        }
        jobs[parent].dependents = Some(dependents);
    }
}

fn unreadable(detail: String) -> JobError {
    JobError::new(diagnostics::BACKUP_UNREADABLE, detail)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn sorts_parents_first_and_children_in_their_run_order() {
        for field in [DEPENDENTS_FIELD, BACKUP_DEPENDENTS_FIELD] {
            let list = json!([
                {"name": "a", "parent_job": "b"},
                {"name": "b", "parent_job": "z", field: ["a"]},
                {"name": "c", "parent_job": "z"},
                {"name": "z", "parent_job": "", field: ["c", "a", "b"]},
            ])
            .to_string();
            let plan = RestorePlan::from_json(list.into()).unwrap();
            let batches: Vec<_> = plan.jobs.iter().map(|job| (&*job.name, job.batch)).collect();
            assert_eq!(batches, [("z", 0), ("c", 1), ("b", 2), ("a", 3)]);
            let mut definitions = plan.definitions();
            let bodies = plan.jobs.iter().map(|job| job.request_body(&definitions.take(job).unwrap()).unwrap());
            let bodies: Vec<Value> = bodies.map(|body| serde_json::from_str(&body).unwrap()).collect();
            assert_eq!(bodies[0], json!({"name": "z", "parent_job": "", "dependent_jobs": ["a"]}));
            assert_eq!(bodies.iter().map(|body| &body["name"]).collect::<Vec<_>>(), ["z", "c", "b", "a"]);
        }
    }

    #[test]
    fn keeps_cycles_and_orphans_for_dkron_to_reject() {
        let list = br#"[{"name":"a","parent_job":"b"},{"name":"b","parent_job":"a"},{"name":"c","parent_job":"x"}]"#;
        assert_eq!(RestorePlan::from_json(list.into()).unwrap().jobs.len(), 3);
    }

    #[test]
    fn a_file_may_hold_a_single_job_but_no_name_twice() {
        assert_eq!(RestorePlan::from_file(" {\"name\": \"a\"}\n").unwrap().jobs.len(), 1);
        let error = |text| RestorePlan::from_file(text).unwrap_err().detail;
        assert!(error(r#"[{"name": "a"}, {"name": "b"}, {"name": "a"}]"#).starts_with("more than one job is named a;"));
        let syntax = error("[\n  {\"name\": \"a\",\n   \"password\": hunter2}\n]");
        assert!(syntax.ends_with("at line 3 column 16") && !syntax.contains("hunter2"), "{syntax}");
    }

    #[test]
    fn rejects_an_invalid_list_without_quoting_it() {
        for list in ["", "{}", r#""hunter2""#, r#"["hunter2"]"#, "[{}]", r#"[{"name":"a","dependent_jobs":"hunter2"}]"#]
        {
            let error = RestorePlan::from_json(list.into()).unwrap_err();
            assert!(
                error.code == diagnostics::BACKUP_UNREADABLE && !error.detail.contains("hunter2"),
                "{list}: {error}"
            );
        }
    }
}
