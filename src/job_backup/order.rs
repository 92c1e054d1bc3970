//! Parses a job list, and sorts the jobs into the order in which they must be restored.
//!
//! dkron rejects a child job whose parent does not exist yet, and it runs a job's children in the order in which they
//! were created. The jobs are therefore grouped into batches. Each child is in a later batch than its parent, and than
//! the siblings that run before it.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::BackupError;
use super::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD, JobFields, KEPT_AT_FIELD};
use crate::common::diagnostics;

/// A job to restore.
#[derive(Debug, Deserialize)]
pub struct Job<'a> {
    #[serde(borrow)]
    pub name: Cow<'a, str>,
    /// The job's position in the restore order. Jobs with the same batch number may be created concurrently, once all
    /// jobs with lower numbers have been created.
    #[serde(skip)]
    pub batch: usize,
    #[serde(rename = "parent_job")]
    parent: Option<Box<str>>,
    /// The names of the jobs that run after this one. `parse_in_restore_order` removes this job's own children from the
    /// list, because dkron adds each child when it is created. What remains are jobs that a user listed here although
    /// they have a different parent.
    #[serde(rename = "dependent_jobs", alias = "dkron_ha_dependent_jobs")]
    dependents: Option<Vec<String>>,
    /// The job's complete JSON object in the list.
    #[serde(skip)]
    json: &'a str,
}

impl Job<'_> {
    /// Returns the body of the request that creates the job in dkron.
    ///
    /// # Errors
    /// Fails if the job is not a JSON object.
    pub fn request_body(&self) -> Result<String, BackupError> {
        let encode = || {
            let dependents = to_raw_value(&self.dependents.as_ref().filter(|names| !names.is_empty()))?;
            let mut fields: JobFields<'_> = serde_json::from_str(self.json)?;
            fields.remove(BACKUP_DEPENDENTS_FIELD);
            fields.remove(KEPT_AT_FIELD);
            fields.insert(DEPENDENTS_FIELD.into(), &dependents);
            serde_json::to_string(&fields)
        };
        encode().map_err(|_| unreadable(format!("job {} is not a JSON object", self.name)))
    }
}

/// Parses the JSON of a backup, or dkron's response to `GET /v1/jobs`, and returns the jobs sorted by batch.
///
/// # Errors
/// Fails if `json` is not an array of jobs.
pub fn parse_in_restore_order(json: &[u8]) -> Result<Vec<Job<'_>>, BackupError> {
    let mut jobs = parse(json)?;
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
    jobs.sort_unstable_by_key(|job| job.batch);
    Ok(jobs)
}

/// Parses an array of jobs. Errors only give a position, because serde's messages quote values, which may be passwords.
fn parse(json: &[u8]) -> Result<Vec<Job<'_>>, BackupError> {
    let items: Vec<&RawValue> = serde_json::from_slice(json).map_err(|error| {
        let problem = if error.is_eof() { "is empty or truncated" } else { "is not a JSON array" };
        unreadable(format!("the job list {problem} (line {}, column {})", error.line(), error.column()))
    })?;
    let mut jobs = Vec::with_capacity(items.len());
    for (index, item) in items.into_iter().map(RawValue::get).enumerate() {
        let job = serde_json::from_str::<Job<'_>>(item).ok().filter(|job| !job.name.is_empty());
        let job = job.ok_or_else(|| unreadable(format!("item {} of the job list is not a valid job", index + 1)))?;
        jobs.push(Job { json: item, ..job });
    }
    Ok(jobs)
}

fn unreadable(detail: String) -> BackupError {
    BackupError::new(diagnostics::BACKUP_UNREADABLE, detail)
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
            let jobs = parse_in_restore_order(list.as_bytes()).unwrap();
            let batches: Vec<_> = jobs.iter().map(|job| (&*job.name, job.batch)).collect();
            assert_eq!(batches, [("z", 0), ("c", 1), ("b", 2), ("a", 3)]);
            let body: Value = serde_json::from_str(&jobs[0].request_body().unwrap()).unwrap();
            assert_eq!(body, json!({"name": "z", "parent_job": "", "dependent_jobs": ["a"]}));
        }
    }

    #[test]
    fn keeps_cycles_and_orphans_for_dkron_to_reject() {
        let list = br#"[{"name":"a","parent_job":"b"},{"name":"b","parent_job":"a"},{"name":"c","parent_job":"x"}]"#;
        assert_eq!(parse_in_restore_order(list).unwrap().len(), 3);
    }

    #[test]
    fn rejects_an_invalid_list_without_quoting_it() {
        for list in ["", "{}", r#""hunter2""#, r#"["hunter2"]"#, "[{}]", r#"[{"name":"a","dependent_jobs":"hunter2"}]"#]
        {
            let error = parse_in_restore_order(list.as_bytes()).unwrap_err();
            assert!(
                error.code == diagnostics::BACKUP_UNREADABLE && !error.detail.contains("hunter2"),
                "{list}: {error}"
            );
        }
    }
}
