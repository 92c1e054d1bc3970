//! Reads and writes the jobs of a file that people edit. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use k8s_openapi::jiff::Timestamp;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value, json};

use super::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD, KEPT_AT_FIELD, RUNTIME_FIELDS};
use super::source::JobSource;
use crate::common::job_error::JobError;
use crate::common::k8s::manifest::describe_yaml_error;
use crate::common::names::{PAUSE_KEY, RESTORE_MARK_KEY};
use crate::common::text::list_names;

/// A job, with its keys in lower case and without the values that are `null`, as dkron reads it.
pub type Fields = Map<String, Value>;

#[derive(Clone, Copy)]
enum Kind {
    Text,
    Texts,
    TextMap,
    TextMaps,
    Other,
}

/// The fields that a user can set, in the order in which they are written.
const FIELDS: [(&str, Kind); 20] = [
    ("name", Kind::Text),
    ("displayname", Kind::Text),
    ("disabled", Kind::Other),
    ("schedule", Kind::Text),
    ("timezone", Kind::Text),
    ("parent_job", Kind::Text),
    ("starts_at", Kind::Text),
    ("expires_at", Kind::Text),
    ("ephemeral", Kind::Other),
    ("concurrency", Kind::Text),
    ("retries", Kind::Other),
    ("tags", Kind::TextMap),
    ("executor", Kind::Text),
    ("executor_config", Kind::TextMap),
    ("processors", Kind::TextMaps),
    ("owner", Kind::Text),
    ("owner_email", Kind::Text),
    ("metadata", Kind::TextMap),
    (DEPENDENTS_FIELD, Kind::Texts),
    (BACKUP_DEPENDENTS_FIELD, Kind::Texts),
];

/// The keys of dkron's API, and those that the backup adds.
pub fn known_keys() -> impl Iterator<Item = &'static str> {
    FIELDS.into_iter().map(|(key, _)| key).chain(RUNTIME_FIELDS).chain([KEPT_AT_FIELD])
}

#[derive(Clone, Debug)]
pub struct FileJob {
    pub file: String,
    pub fields: Fields,
}

impl FileJob {
    /// Returns a field that holds text, or an empty text.
    pub fn text(&self, key: &str) -> &str {
        self.fields.get(key).and_then(Value::as_str).unwrap_or_default()
    }
}

/// Reads a job, a list of jobs, or several documents of those.
///
/// # Errors
/// Fails if the text is neither JSON nor YAML, or holds something else.
pub fn parse(file: &str, text: &str) -> Result<Vec<FileJob>, String> {
    let text = text.trim_start_matches('\u{feff}');
    // A failed export leaves such a file. Among other files, it would get its jobs pruned.
    if text.trim().is_empty() {
        return Err("the file is empty".into());
    }
    let is_yaml = matches!(file.rsplit('.').next(), Some("yaml" | "yml")) || !text.trim_start().starts_with(['{', '[']);
    // YAML would accept a comment or a missing quote in JSON, and take it for a part of a key or a value.
    let documents: Vec<Value> = if is_yaml {
        let options = serde_saphyr::options! {
            with_snippet: false,
            reject_unsupported_tags: true,
            budget: serde_saphyr::budget! {
                max_documents: 100_000, max_events: 8_000_000, max_nodes: 4_000_000, enforce_alias_anchor_ratio: false,
            },
        };
        let advice = "a value needs quotes if it begins with @, * or !, or has a colon before a space";
        let documents: Vec<Yaml> =
            serde_saphyr::from_str_multiple_with_options(text, options).map_err(|error| match error {
                serde_saphyr::Error::DuplicateMappingKey { key, location } => {
                    format!("the key {} occurs twice, at line {}", list_names(key.as_deref()), location.line())
                }
                serde_saphyr::Error::Budget { .. } => describe_yaml_error(&error),
                _ => format!("the file is not valid YAML for jobs: {error}; {advice}"),
            })?;
        documents.into_iter().map(|document| document.0).collect()
    } else {
        let invalid = |error| format!("the file is not valid JSON: {error}");
        let documents = || serde_json::Deserializer::from_str(text);
        documents().into_iter().try_for_each(|document| document.map(|UniqueKeys| ())).map_err(invalid)?;
        documents().into_iter().collect::<Result<_, _>>().map_err(invalid)?
    };
    let items = documents.into_iter().flat_map(|value| if let Value::Array(list) = value { list } else { vec![value] });
    let to_job = |(position, item): (usize, Value)| {
        let Value::Object(mut fields) = item else { return Err(format!("item {position} is not a job")) };
        let mut keys = BTreeSet::new();
        if let Some(key) = fields.keys().find(|key| !keys.insert(key.to_lowercase())) {
            return Err(format!("item {position} has the key {} twice, in different case", list_names([&**key])));
        }
        // dkron reads fewer forms of a time than people write.
        for (_, value) in fields.iter_mut().filter(|(key, _)| ["starts_at", "expires_at"].contains(&key.as_str())) {
            if let Some(time) = value.as_str().and_then(|text| text.parse::<Timestamp>().ok()) {
                *value = json!(time);
            }
        }
        let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
        let job =
            FileJob { file: file.into(), fields: fields.map(|(key, value)| (key.to_lowercase(), value)).collect() };
        let has_name = !job.text("name").is_empty();
        has_name.then_some(job).ok_or_else(|| format!("item {position} is not a job: it needs a name"))
    };
    (1..).zip(items.filter(|item| !item.is_null())).map(to_job).collect()
}

/// # Errors
/// Fails if a job's parent or dependents are not names.
pub fn to_source<'a>(jobs: impl Iterator<Item = &'a Fields>) -> Result<JobSource, JobError> {
    JobSource::from_json(json!(jobs.collect::<Vec<_>>()).to_string().into())
}

/// Returns the job's settings in a fixed order, without those that have their default.
pub fn readable(mut job: Fields) -> Fields {
    // The list of dependents only says in which order to create the children.
    let is_default = |key: &str, value: &Value| match value {
        Value::Array(names) => names.len() < 2,
        Value::Object(map) => map.is_empty(),
        _ => {
            [json!(null), json!(false), json!(0), json!("")].contains(value)
                || (key == "concurrency" && value == "allow")
        }
    };
    job.retain(|key, value| !RUNTIME_FIELDS.contains(&key.as_str()) && key != KEPT_AT_FIELD && !is_default(key, value));
    job.values_mut().for_each(Value::sort_all_objects);
    job.sort_keys();
    let known: Fields = FIELDS.iter().filter_map(|(key, _)| job.shift_remove_entry(*key)).collect();
    known.into_iter().chain(job).collect()
}

/// Returns the job as it is once neither a restore nor a pause keeps it disabled.
pub fn without_marks(mut job: Fields) -> Fields {
    let Some(Value::Object(metadata)) = job.get_mut("metadata") else { return job };
    let (pause, mark) = (metadata.shift_remove(PAUSE_KEY), metadata.shift_remove(RESTORE_MARK_KEY));
    if pause.is_some() || mark.is_some_and(|mark| mark != "held-disabled") {
        job.shift_remove("disabled");
    }
    job
}

/// Any JSON value in which no object has a key twice. `serde_json` would keep the last of them.
struct UniqueKeys;

impl<'de> Deserialize<'de> for UniqueKeys {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self)
    }
}

impl<'de> Visitor<'de> for UniqueKeys {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_bool<E>(self, _: bool) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_i64<E>(self, _: i64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_u64<E>(self, _: u64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_f64<E>(self, _: f64) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_str<E>(self, _: &str) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        while list.next_element::<Self>()?.is_some() {}
        Ok(self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        let mut keys = BTreeSet::new();
        while let Some((key, Self)) = map.next_entry::<String, _>()? {
            if let Some(key) = keys.replace(key) {
                return Err(Error::custom(format!("the key {} occurs twice", list_names([&*key]))));
            }
        }
        Ok(self)
    }
}

/// A job or a list of jobs. Where dkron expects text, a value stays as it was typed, so `0644`, `1.10` and `no` are not
/// changed by being read as a number or a boolean.
struct Yaml(Value);

impl<'de> Deserialize<'de> for Yaml {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Self(Value::Null))
    }
}

impl<'de> Visitor<'de> for Yaml {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a job or a list of jobs")
    }

    fn visit_unit<E>(self) -> Result<Self, E> {
        Ok(self)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self, A::Error> {
        let items = std::iter::from_fn(|| list.next_element::<Self>().transpose());
        items.map(|item| Ok(item?.0)).collect::<Result<_, _>>().map(Self)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self, A::Error> {
        type TextMap = Option<BTreeMap<String, Option<String>>>;
        let mut fields = Fields::new();
        while let Some(key) = map.next_key::<String>()? {
            let kind = FIELDS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&key)).map(|(_, kind)| *kind);
            let value = match kind.unwrap_or(Kind::Other) {
                Kind::Text => json!(map.next_value::<Option<String>>()?),
                Kind::Texts => json!(map.next_value::<Option<Vec<String>>>()?),
                Kind::TextMap => json!(map.next_value::<TextMap>()?),
                Kind::TextMaps => json!(map.next_value::<Option<BTreeMap<String, TextMap>>>()?),
                Kind::Other => map.next_value()?,
            };
            fields.insert(key, value);
        }
        Ok(Self(fields.into()))
    }
}
