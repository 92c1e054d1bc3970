//! Parses the job files that people edit, in JSON or YAML. Does no I/O.
//!
//! [`parse`] turns the text of a file into [`FileJob`]s, each with its fields and its line number. It checks only the
//! structure, and leaves the values to [`check`](super::check). For the opposite direction, [`without_marks`] and
//! [`readable`] reduce a job from dkron to the fields that a person would write.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use k8s_openapi::jiff::Timestamp;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use serde_saphyr::Spanned;

use crate::common::job_error::JobError;
use crate::common::k8s::manifest::describe_yaml_error;
use crate::common::names::{PAUSE_KEY, RESTORE_MARK_KEY};
use crate::common::text::list_names;
use crate::dkron::types::Job;
use crate::job_definitions::list::{BACKUP_DEPENDENTS_FIELD, DEPENDENTS_FIELD, KEPT_AT_FIELD, RUNTIME_FIELDS};
use crate::job_definitions::restore_mark::{Mark, is_disabled_by_user};
use crate::job_definitions::source::JobSource;

/// A job, with its keys in lower case and without the values that are `null`, as dkron reads it.
pub type Fields = Map<String, Value>;

/// The type of a field's value.
#[derive(Clone, Copy)]
pub(super) enum Kind {
    Text,
    Texts,
    TextMap,
    TextMaps,
    Flag,
    Count,
}

/// The fields that a user can set, in the order in which they are written.
pub(super) const FIELDS: [(&str, Kind); 20] = [
    ("name", Kind::Text),
    ("displayname", Kind::Text),
    ("disabled", Kind::Flag),
    ("schedule", Kind::Text),
    ("timezone", Kind::Text),
    ("parent_job", Kind::Text),
    ("starts_at", Kind::Text),
    ("expires_at", Kind::Text),
    ("ephemeral", Kind::Flag),
    ("concurrency", Kind::Text),
    ("retries", Kind::Count),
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

/// A job, and the place in a file where it is defined.
#[derive(Clone, Debug)]
pub struct FileJob {
    pub file: String,
    /// The line of its name in YAML, and its first line in JSON.
    pub line: u64,
    pub fields: Fields,
}

impl FileJob {
    /// Returns a field that holds text, or an empty text.
    pub fn text(&self, key: &str) -> &str {
        self.fields.get(key).and_then(Value::as_str).unwrap_or_default()
    }

    /// Returns `None` if a field has the wrong type.
    pub fn to_job(&self) -> Option<Job> {
        Job::from_definition(&serde_json::to_string(&self.fields).ok()?).ok()
    }
}

/// A value that stands where a file should have a job. It has not been checked to be one.
struct Item {
    line: u64,
    value: Value,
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
    let items = if is_yaml(file, text) {
        read_yaml(text)?
    } else {
        read_json(text).map_err(|error| format!("the file is not valid JSON: {error}"))?
    };
    items.into_iter().filter(|item| !item.value.is_null()).map(|item| item_to_file_job(file, item)).collect()
}

/// Chooses the parser. JSON is valid YAML, but the YAML parser would accept a comment or a missing quote in it, and
/// take that for a part of a key or a value.
fn is_yaml(file: &str, text: &str) -> bool {
    let has_yaml_extension = matches!(file.rsplit('.').next(), Some("yaml" | "yml"));
    // A slash begins a `//` or `/*` comment. Such a file is meant as JSON, so the JSON parser has to reject it.
    let looks_like_json = text.trim_start().starts_with(['{', '[', '/']);
    has_yaml_extension || !looks_like_json
}

/// Checks that `item` is an object with a name, and brings its fields into the form of [`Fields`].
fn item_to_file_job(file: &str, Item { line, value }: Item) -> Result<FileJob, String> {
    let place = if line == UNKNOWN_LINE { String::new() } else { format!(" at line {line}") };
    let Value::Object(fields) = value else { return Err(format!("an item{place} is not a job")) };
    let mut lower_case_keys = BTreeSet::new();
    for key in fields.keys() {
        if !lower_case_keys.insert(key.to_lowercase()) {
            return Err(format!("a job{place} has the key {} twice, in different case", list_names([&**key])));
        }
    }
    let set_fields = fields.into_iter().filter(|(_, value)| !value.is_null());
    let mut fields = set_fields.map(|(key, value)| (key.to_lowercase(), value)).collect();
    normalize_times(&mut fields);
    let job = FileJob { file: file.into(), line, fields };
    if job.text("name").is_empty() {
        return Err(format!("a job{place} needs a name"));
    }
    Ok(job)
}

/// Rewrites `starts_at` and `expires_at` in RFC 3339, because dkron reads fewer forms of a time than people write.
fn normalize_times(fields: &mut Fields) {
    for key in ["starts_at", "expires_at"] {
        let Some(value) = fields.get_mut(key) else { continue };
        if let Some(time) = value.as_str().and_then(|text| text.parse::<Timestamp>().ok()) {
            *value = json!(time);
        }
    }
}

fn read_yaml(text: &str) -> Result<Vec<Item>, String> {
    let options = serde_saphyr::options! {
        with_snippet: false,
        reject_unsupported_tags: true,
        // These limits bound the parser's work, and leave room for many jobs that share their settings by aliases.
        budget: serde_saphyr::budget! {
            max_documents: 100_000, max_events: 8_000_000, max_nodes: 4_000_000, enforce_alias_anchor_ratio: false,
        },
    };
    let documents: Vec<YamlNode> =
        serde_saphyr::from_str_multiple_with_options(text, options).map_err(explain_yaml_error)?;
    Ok(documents.into_iter().flat_map(YamlNode::into_items).collect())
}

fn explain_yaml_error(error: serde_saphyr::Error) -> String {
    let advice = "a value needs quotes if it begins with @, * or !, or has a colon before a space";
    match error {
        serde_saphyr::Error::DuplicateMappingKey { key, location } => {
            format!("the key {} occurs twice, at line {}", list_names(key.as_deref()), location.line())
        }
        serde_saphyr::Error::Budget { .. } => describe_yaml_error(&error),
        _ => format!("the file is not valid YAML for jobs: {error}; {advice}"),
    }
}

/// Reads one or more JSON documents, each of which is an item or a list of items.
fn read_json(text: &str) -> serde_json::Result<Vec<Item>> {
    reject_duplicate_keys(text)?;
    let mut items = Vec::new();
    let (mut line, mut previous_start) = (1, 0);
    for document in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
        let document = document?;
        let is_list = document.get().starts_with('[');
        let raw_items: Vec<&RawValue> = if is_list { serde_json::from_str(document.get())? } else { vec![document] };
        for item in raw_items {
            let start = byte_offset_in(text, item);
            line += text[previous_start..start].matches('\n').count() as u64;
            previous_start = start;
            items.push(Item { line, value: serde_json::from_str(item.get())? });
        }
    }
    Ok(items)
}

/// Parses `text` only to fail on a syntax error, or on an object that has a key twice.
fn reject_duplicate_keys(text: &str) -> serde_json::Result<()> {
    for document in serde_json::Deserializer::from_str(text).into_iter::<UniqueKeys>() {
        document?;
    }
    Ok(())
}

/// Returns where `value` begins in the `text` from which it was parsed. serde_json does not report the position of a
/// value, but a borrowed [`RawValue`] is a slice of its input, so the distance between the addresses gives it.
fn byte_offset_in(text: &str, value: &RawValue) -> usize {
    value.get().as_ptr().addr() - text.as_ptr().addr()
}

/// Converts jobs into the list that the [planner](crate::job_definitions::plan) reads.
///
/// # Errors
/// Fails if a job's parent or dependents are not names.
pub fn to_source<'a>(jobs: impl Iterator<Item = &'a Fields>) -> Result<JobSource, JobError> {
    JobSource::from_json(json!(jobs.collect::<Vec<_>>()).to_string().into())
}

/// Returns the job's settings in a fixed order, without those that have their default.
pub fn readable(mut job: Fields) -> Fields {
    job.retain(|key, value| !RUNTIME_FIELDS.contains(&key.as_str()) && key != KEPT_AT_FIELD && !is_default(key, value));
    job.values_mut().for_each(Value::sort_all_objects);
    job.sort_keys();
    // The known fields come first, in the order of `FIELDS`. Any others follow in alphabetical order.
    let known: Fields = FIELDS.iter().filter_map(|(key, _)| job.shift_remove_entry(*key)).collect();
    known.into_iter().chain(job).collect()
}

/// Whether a file means the same without this field.
fn is_default(key: &str, value: &Value) -> bool {
    match value {
        // The only list in a job is that of its dependents. It just says in which order to create the children, which
        // tells nothing unless there are at least two.
        Value::Array(names) => names.len() < 2,
        Value::Object(map) => map.is_empty(),
        _ => {
            [json!(null), json!(false), json!(0), json!("")].contains(value)
                || (key == "concurrency" && value == "allow")
        }
    }
}

/// Returns the job as it is once neither a restore nor a pause keeps it disabled.
pub fn without_marks(mut job: Fields) -> Fields {
    let is_disabled = job.get("disabled") == Some(&Value::Bool(true));
    let Some(Value::Object(metadata)) = job.get_mut("metadata") else { return job };
    let has_pause = metadata.shift_remove(PAUSE_KEY).is_some();
    let mark = metadata.shift_remove(RESTORE_MARK_KEY).and_then(|text| Mark::parse(text.as_str()?, is_disabled));
    if is_disabled && !is_disabled_by_user(is_disabled, mark, has_pause) {
        job.shift_remove("disabled");
    }
    job
}

/// Deserializes from any JSON value, but fails if an object has a key twice, where serde_json would silently keep the
/// last value. It holds no data, so it also serves as its own visitor.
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

/// The line of a YAML item that has no key. Only the positions of keys are recorded.
const UNKNOWN_LINE: u64 = 0;

/// A YAML document, or an element of a list in it.
enum YamlNode {
    /// A mapping, or an empty node, whose value is `null`.
    One(Item),
    List(Vec<Self>),
}

impl YamlNode {
    /// Returns the items of a document.
    fn into_items(self) -> Vec<Item> {
        match self {
            Self::One(item) => vec![item],
            Self::List(elements) => elements.into_iter().map(Self::into_list_item).collect(),
        }
    }

    fn into_list_item(self) -> Item {
        match self {
            Self::One(item) => item,
            // A list within the list is not a job. This placeholder makes `item_to_file_job` report that.
            Self::List(_) => Item { line: UNKNOWN_LINE, value: json!([]) },
        }
    }
}

impl<'de> Deserialize<'de> for YamlNode {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(YamlVisitor)
    }
}

/// Reads each field of a job as its [`Kind`]. Where dkron expects text, a value then stays as it was typed, so `0644`,
/// `1.10` and `no` are not changed by being read as a number or a boolean.
struct YamlVisitor;

impl<'de> Visitor<'de> for YamlVisitor {
    type Value = YamlNode;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a job or a list of jobs")
    }

    fn visit_unit<E>(self) -> Result<YamlNode, E> {
        Ok(YamlNode::One(Item { line: UNKNOWN_LINE, value: Value::Null }))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<YamlNode, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = list.next_element()? {
            elements.push(element);
        }
        Ok(YamlNode::List(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<YamlNode, A::Error> {
        type TextMap = Option<BTreeMap<String, Option<String>>>;
        let (mut fields, mut line) = (Fields::new(), UNKNOWN_LINE);
        while let Some(Spanned { value: key, referenced, .. }) = map.next_key::<Spanned<String>>()? {
            if line == UNKNOWN_LINE || key.eq_ignore_ascii_case("name") {
                line = referenced.line();
            }
            let kind = FIELDS.iter().find(|(known, _)| known.eq_ignore_ascii_case(&key)).map(|(_, kind)| *kind);
            let value = match kind {
                Some(Kind::Text) => json!(map.next_value::<Option<String>>()?),
                Some(Kind::Texts) => json!(map.next_value::<Option<Vec<String>>>()?),
                Some(Kind::TextMap) => json!(map.next_value::<TextMap>()?),
                Some(Kind::TextMaps) => json!(map.next_value::<Option<BTreeMap<String, TextMap>>>()?),
                Some(Kind::Flag | Kind::Count) | None => map.next_value()?,
            };
            fields.insert(key, value);
        }
        Ok(YamlNode::One(Item { line, value: fields.into() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(file: &str, text: &str) -> Vec<String> {
        parse(file, text).unwrap().iter().map(|job| format!("{}:{}", job.text("name"), job.line)).collect()
    }

    #[test]
    fn reads_one_job_a_list_and_several_documents_with_their_lines() {
        assert_eq!(places("a.yaml", "name: a\n---\n- name: b\n- Name: c\n"), ["a:1", "b:3", "c:4"]);
        assert_eq!(places("-", "\u{feff}{\"name\": \"a\"}\n[\n{\"name\": \"b\"}]"), ["a:1", "b:3"]);
    }

    #[test]
    fn the_case_of_a_key_does_not_affect_its_value() {
        let fields =
            |key| parse("a.yaml", &format!("name: 010\n{key}: 2027-01-09 10:00:00Z")).unwrap().remove(0).fields;
        assert_eq!(json!(fields("Starts_At")), json!({"name": "010", "starts_at": "2027-01-09T10:00:00Z"}));
    }

    #[test]
    fn refuses_what_could_silently_lose_a_job_or_a_value() {
        for (file, text, cause) in [
            ("a.yaml", " \n", "is empty"),
            ("a.yaml", "name: a\nname: b", "occurs twice"),
            ("a.json", r#"{"name": "a", "Name": "b"}"#, "twice, in different case"),
            ("a.json", "// jobs\n[]", "not valid JSON"),
            ("a.json", "[{\"name\": \"a\"},\n{}]", "line 2 needs a name"),
            ("a.yaml", "- name: a\n- schedule: '@daily'", "line 2 needs a name"),
            ("a.yaml", "- {}", "a job needs a name"),
        ] {
            let error = parse(file, text).map(drop).unwrap_err();
            assert!(error.contains(cause), "{text}: {error}");
        }
    }

    #[test]
    fn only_a_users_own_disabling_outlasts_the_marks() {
        for (metadata, stays_disabled) in [
            (json!({"team": "a"}), true),
            (json!({RESTORE_MARK_KEY: "held-disabled"}), true),
            (json!({RESTORE_MARK_KEY: "held"}), false),
            (json!({PAUSE_KEY: "{}", RESTORE_MARK_KEY: "held-disabled"}), false),
        ] {
            let job = without_marks(serde_json::from_value(json!({"disabled": true, "metadata": metadata})).unwrap());
            assert_eq!(job.contains_key("disabled"), stays_disabled, "{metadata}");
            assert!(!job["metadata"].to_string().contains("dkron-ha.io"), "{metadata}");
        }
    }
}
