//! Reads one job as dkron does: its keys in any case, a repeated key by its last value, and `null` as if the key were
//! missing. Does no I/O.
//!
//! [`summarize`] extracts what the [planner](super::plan) needs to know about a job, including a digest that shows
//! whether two jobs have the same settings. [`request_body`] returns the JSON that saves a job in dkron.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use k8s_openapi::jiff::Timestamp;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::{RawValue, to_raw_value};

use super::JobFields;
use super::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD, KEPT_AT_FIELD};
use super::restore_mark::{self, Mark, is_disabled_by_user};
use crate::common::names::{PAUSE_KEY, RESTORE_MARK_KEY};
use crate::job_runs::schedule::{Schedule, is_one_off};
use crate::job_runs::zones::Zones;

/// What the planner needs to know about a job. The whole definition stays in its [list](super::source).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the job")]
pub struct JobSummary {
    /// The job's position in its list.
    pub index: usize,
    pub name: Box<str>,
    /// Empty if the job has no parent.
    pub parent: Box<str>,
    /// The names that the job lists to run after it.
    pub dependents: Box<[Box<str>]>,
    /// Equal for two jobs that dkron would store with the same settings, whatever their marks and pauses are.
    pub digest: u64,
    /// Whether the job is disabled once its mark has been removed.
    pub disabled: bool,
    pub mark: Option<Mark>,
    /// Whether the job's metadata has a [pause](crate::job_runs::pause). The job is only paused if it is disabled too.
    pub has_pause: bool,
    pub ephemeral: bool,
    pub forbids_overlap: bool,
    pub is_shell: bool,
    /// The time of an `@after` job. Saving the job soon afterwards makes dkron run it again.
    pub repeats_from: Option<Timestamp>,
    /// The time of an `ephemeral` job that is due only once.
    pub only_run: Option<Timestamp>,
    /// The path of a field whose value has the wrong type.
    pub invalid_field: Option<Box<str>>,
}

/// The fields that link a job to its parent and its children.
#[derive(Deserialize)]
struct Family {
    name: Box<str>,
    #[serde(default)]
    parent_job: Box<str>,
    #[serde(default)]
    dependent_jobs: Box<[Box<str>]>,
}

type TextMap = BTreeMap<String, Option<String>>;

/// The other fields that a user can set.
#[derive(Default, Deserialize, Hash)]
#[serde(default)]
struct Settings {
    displayname: String,
    timezone: String,
    schedule: String,
    owner: String,
    owner_email: String,
    disabled: bool,
    tags: TextMap,
    metadata: TextMap,
    retries: u64,
    processors: BTreeMap<String, Option<TextMap>>,
    concurrency: String,
    executor: String,
    executor_config: TextMap,
    ephemeral: bool,
    starts_at: Option<String>,
    expires_at: Option<String>,
}

impl Settings {
    /// Changes the values to those that dkron would list.
    fn normalize(&mut self) {
        if self.concurrency.is_empty() {
            self.concurrency = "allow".into();
        }
        let processors = self.processors.values_mut().map(Option::get_or_insert_default);
        for map in processors.chain([&mut self.tags, &mut self.metadata, &mut self.executor_config]) {
            for value in map.values_mut() {
                *value = value.take().filter(|text| !text.is_empty());
            }
        }
        for text in [&mut self.starts_at, &mut self.expires_at].into_iter().flatten() {
            // dkron also accepts a time in UTC without seconds.
            if let Ok(time) = text.parse::<Timestamp>().or_else(|_| format!("{text}Z").parse()) {
                *text = time.to_string();
            }
        }
    }
}

/// The fields of a job, with their keys in lower case.
pub struct Definition<'a>(JobFields<'a>);

impl<'de> Deserialize<'de> for Definition<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(DefinitionVisitor)
    }
}

struct DefinitionVisitor;

impl<'de> Visitor<'de> for DefinitionVisitor {
    type Value = Definition<'de>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a job")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Definition<'de>, A::Error> {
        let mut fields = JobFields::new();
        while let Some((key, value)) = map.next_entry::<String, Option<&RawValue>>()? {
            let Some(value) = value else { continue };
            let key = key.to_lowercase();
            // A backup stores the dependents under another name.
            let key = if key == BACKUP_DEPENDENTS_FIELD { DEPENDENTS_FIELD.into() } else { key };
            fields.insert(key, value);
        }
        fields.remove(KEPT_AT_FIELD);
        // `POST /v1/jobs` has this default, but `/v1/restore` lacks it.
        let allow = serde_json::from_str(r#""allow""#).map_err(serde::de::Error::custom)?;
        fields.entry("concurrency".into()).or_insert(allow);
        Ok(Definition(fields))
    }
}

/// Summarizes the job at position `index` of its list. If a setting has the wrong type, the summary has only the job's
/// name, its relatives and `invalid_field`.
///
/// Returns `None` unless `job` is an object with a name, whose parent and dependents are names too.
pub fn summarize(index: usize, job: &RawValue) -> Option<JobSummary> {
    let Definition(fields) = serde_json::from_str(job.get()).ok()?;
    let json = serde_json::to_string(&fields).ok()?;
    let Family { name, parent_job: parent, dependent_jobs: dependents } = serde_json::from_str(&json).ok()?;
    if name.is_empty() {
        return None;
    }
    let summary = JobSummary { index, name, parent, dependents, ..JobSummary::default() };
    let mut settings: Settings = match serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(&json))
    {
        Ok(settings) => settings,
        Err(error) => return Some(JobSummary { invalid_field: Some(error.path().to_string().into()), ..summary }),
    };
    // The mark and the pause are taken out of the settings, so that they do not affect the digest.
    let mark = settings.metadata.remove(RESTORE_MARK_KEY).and_then(|text| Mark::parse(&text?, settings.disabled));
    let has_pause = settings.metadata.remove(PAUSE_KEY).is_some();
    let is_paused = settings.disabled && has_pause && mark.is_none_or(Mark::allows_pause);
    settings.disabled = is_disabled_by_user(settings.disabled, mark, has_pause);
    let disabled = settings.disabled || is_paused;
    settings.normalize();
    let only_run = one_off_time(&settings.schedule);
    Some(JobSummary {
        digest: BuildHasherDefault::<DefaultHasher>::new().hash_one((&summary.parent, &settings)),
        disabled,
        mark,
        has_pause,
        ephemeral: settings.ephemeral,
        forbids_overlap: settings.concurrency == "forbid",
        is_shell: settings.executor == "shell",
        repeats_from: only_run.filter(|_| settings.schedule.starts_with("@after ")),
        only_run: only_run.filter(|_| settings.ephemeral),
        ..summary
    })
}

/// The time of a schedule that is due only once.
fn one_off_time(schedule: &str) -> Option<Timestamp> {
    if !is_one_off(schedule) {
        return None;
    }
    match Schedule::parse("", schedule, "", &Zones::UTC) {
        Ok(Schedule::Once(due)) => Some(due),
        _ => None,
    }
}

/// Returns the body of the request that saves `job` with these dependents, and [paused](restore_mark::set_mark) with `mark`.
///
/// # Errors
/// Fails if the job or its `metadata` is not a JSON object.
pub fn request_body(
    job: &RawValue,
    dependents: &[&str],
    mark: Option<Mark>,
    is_disabled: bool,
) -> serde_json::Result<String> {
    let dependents = to_raw_value(&Some(dependents).filter(|names| !names.is_empty()))?;
    let Definition(mut fields) = serde_json::from_str(job.get())?;
    fields.insert(DEPENDENTS_FIELD.into(), &dependents);
    restore_mark::set_mark(&serde_json::to_string(&fields)?, mark, is_disabled)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(json: &str) -> JobSummary {
        summarize(0, serde_json::from_str(json).unwrap()).unwrap()
    }

    #[test]
    fn reads_keys_in_any_case_and_takes_the_last_value_that_is_not_null() {
        for json in [
            r#"{"Name": "a", "Disabled": true}"#,
            r#"{"name": "a", "disabled": false, "DISABLED": true}"#,
            r#"{"name": "a", "disabled": true, "Disabled": null}"#,
        ] {
            assert_eq!(read(json), read(r#"{"name": "a", "disabled": true}"#), "{json}");
            let body = request_body(serde_json::from_str(json).unwrap(), &[], None, true).unwrap();
            assert_eq!(body.to_lowercase().matches("disabled").count(), 1, "{body}");
        }
    }

    #[test]
    fn a_job_has_the_digest_of_what_dkron_lists_for_it() {
        let written = r#"{"name": "a", "expires_at": "2027-01-01T01:00:00+01:00", "processors": {"log": null}}"#;
        let listed = r#"{"name": "a", "expires_at": "2027-01-01T00:00:00Z", "processors": {"log": {}}, "owner": "",
            "concurrency": "allow", "success_count": 3, "disabled": true, "metadata": {"dkron-ha.io/restore": "held"}}"#;
        assert_eq!(read(written).digest, read(listed).digest);
        assert_ne!(read(written).digest, read(&written.replace("log", "files")).digest);
    }
}
