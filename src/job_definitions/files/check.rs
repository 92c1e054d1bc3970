//! Finds the mistakes in the jobs of a file, before any job is saved. Does no I/O.
//!
//! [`check_keys`] looks at the names and the keys of all jobs. [`check_values`] looks at the values of one job.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::Value;

use super::file::{FileJob, known_keys};
use super::syntax::{self, find_schedule_mistake, is_duration, is_memory_limit};
use crate::common::names::{DOMAIN, PAUSE_KEY, annotation};
use crate::common::text::{closest_name, list_names};
use crate::job_runs::catch_up::parse_window;

/// What is wrong with a job, and how to fix it. It quotes no value, because those can hold passwords.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mistake {
    pub file: String,
    /// `None` for a job that is in no file.
    pub line: Option<u64>,
    pub job: String,
    pub text: String,
}

impl Mistake {
    pub fn new(job: &FileJob, text: impl Into<String>) -> Self {
        Self { file: job.file.clone(), line: Some(job.line), job: job.text("name").into(), text: text.into() }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let line = self.line.map(|line| format!(":{line}")).unwrap_or_default();
        write!(f, "{}{line}: job {}: {}", self.file, list_names([&*self.job]), self.text)
    }
}

/// Finds repeated names, and the keys that dkron would ignore. An unknown key is accepted if `is_new_key` says that a
/// newer dkron has it, unless it is one typo away from a known key.
pub fn check_keys(jobs: &[FileJob], is_new_key: impl Fn(&str) -> bool) -> Vec<Mistake> {
    let (mut mistakes, mut files) = (Vec::new(), BTreeMap::new());
    for job in jobs {
        if let Some(other) = files.insert(job.text("name"), job) {
            let FileJob { file, line, .. } = other;
            mistakes.push(Mistake::new(job, format!("{file}:{line} already has a job of this name; keep one of them")));
        }
        for key in job.fields.keys().filter(|key| known_keys().all(|known| known != *key)) {
            let similar = closest_name(key, known_keys());
            let is_typo = similar.is_some_and(|known| strsim::damerau_levenshtein(known, key) <= 1);
            let fix = similar.map_or("remove it".into(), |known| format!("did you mean {known}?"));
            let text = format!("dkron ignores the key {}; {fix}", list_names([&**key]));
            if is_typo || !is_new_key(key) {
                mistakes.push(Mistake::new(job, text));
            }
        }
    }
    mistakes
}

/// The time zones for which dkron needs a file in order to accept the job.
pub fn zones_of(job: &FileJob) -> impl Iterator<Item = &str> {
    let zones = [job.text("timezone")].into_iter().chain(syntax::zone_of(job.text("schedule")));
    zones.filter(|zone| !["", "UTC", "Local"].contains(zone))
}

/// Finds the values that dkron would reject, or with which the job could not run.
pub fn check_values(job: &FileJob, has_zone: impl Fn(&str) -> bool) -> Vec<Mistake> {
    let [name, schedule, executor] = ["name", "schedule", "executor"].map(|key| job.text(key));
    let mut texts = find_broken_rules(job, has_zone);
    if !schedule.is_empty() {
        texts.extend(find_schedule_mistake(name, schedule).map(String::from));
    }
    texts.extend(check_executor(executor));
    if executor == "shell" {
        texts.extend(entries(job, "executor_config").filter_map(|(key, _)| check_setting(key)));
    }
    texts.extend(entries(job, "metadata").filter_map(check_metadata));
    texts.into_iter().map(|text| Mistake::new(job, text)).collect()
}

/// Checks the rules whose message is always the same.
fn find_broken_rules(job: &FileJob, has_zone: impl Fn(&str) -> bool) -> Vec<String> {
    let [name, schedule, executor] = ["name", "schedule", "executor"].map(|key| job.text(key));
    let setting = |key| job.fields.get("executor_config").and_then(|config| config[key].as_str()).unwrap_or_default();
    // dkron also accepts a time in UTC without seconds.
    let is_time = |key| {
        !job.fields.contains_key(key)
            || ["", ":00Z"].iter().any(|end| syntax::is_time(&format!("{}{end}", job.text(key))))
    };
    let is_slug = name.chars().all(|letter| letter.is_lowercase() || letter.is_ascii_digit() || "-_".contains(letter));
    let has_schedule = !schedule.is_empty();
    // YAML reads `{command: bill 1,2}` as a command and a key `2`, and `{pool:a}` as one key.
    let has_bare_key = ["tags", "executor_config", "metadata"]
        .into_iter()
        .flat_map(|key| entries(job, key))
        .any(|(_, value)| value.is_null());
    // Each rule is a condition that must hold, and the message if it does not.
    let rules = [
        (!has_bare_key, "it has a key without a value; put a space after a colon, and quote a value that has a comma"),
        (is_slug, "its name may only have lower-case letters, digits, _ and -"),
        (has_schedule || !job.text("parent_job").is_empty(), "it needs a schedule, such as @manually, or a parent_job"),
        (!executor.is_empty(), "it needs an executor, such as shell or http"),
        (executor != "shell" || !setting("command").is_empty(), "it needs a command in its executor_config"),
        (executor != "http" || !setting("url").is_empty(), "it needs a url in its executor_config"),
        (
            executor != "shell" || setting("timeout").is_empty() || is_duration(setting("timeout")),
            "its timeout is invalid; use h, m and s without spaces, as in 1h30m",
        ),
        (
            executor != "shell" || setting("mem_limit").is_empty() || is_memory_limit(setting("mem_limit")),
            "its mem_limit is invalid; use K, M, G or T, as in 512M",
        ),
        (
            zones_of(job).all(has_zone),
            "the servers lack its time zone; spell it as in Europe/Berlin, or add tzdata to their image",
        ),
        (["", "allow", "forbid"].contains(&job.text("concurrency")), "its concurrency must be allow or forbid"),
        (is_time("starts_at") && is_time("expires_at"), "write its starts_at and expires_at as 2030-01-31T09:00:00Z"),
    ];
    rules.into_iter().filter(|(holds, _)| !holds).map(|(_, text)| text.into()).collect()
}

/// The entries of a field that holds a map. There are none if it is missing, or holds something else.
fn entries<'a>(job: &'a FileJob, key: &str) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    job.fields.get(key).and_then(Value::as_object).into_iter().flatten()
}

/// Reports a misspelling of `shell` or `http`. Any other name is accepted, because a node may have such a plugin.
fn check_executor(executor: &str) -> Option<String> {
    let typed = executor.trim().to_lowercase();
    let meant = ["shell", "http"].into_iter().find(|known| strsim::damerau_levenshtein(known, &typed) <= 1)?;
    // A name such as `shell2` is more likely a plugin than a typo.
    let has_suffix = typed.len() > meant.len() && typed.starts_with(meant);
    if has_suffix || meant == executor {
        return None;
    }
    Some(format!("no node has the executor {}; did you mean {meant}?", list_names([executor])))
}

/// Reports a misspelled key in the `executor_config` of a shell job. Other keys are accepted, because a newer dkron may
/// have them.
fn check_setting(key: &str) -> Option<String> {
    let known = ["command", "shell", "env", "cwd", "timeout", "payload"];
    let meant = known.iter().find(|known| strsim::damerau_levenshtein(known, &key.to_lowercase()) <= 1)?;
    (*meant != key).then(|| format!("the shell executor ignores {}; did you mean {meant}?", list_names([key])))
}

/// Reports an invalid value of one of dkron-ha's own keys, and a key that seems to be meant as one of those.
fn check_metadata((key, value): (&String, &Value)) -> Option<String> {
    if key == PAUSE_KEY {
        return None;
    }
    let own_keys = [annotation::CATCH_UP, annotation::EXPECTED_DURATION];
    if own_keys.contains(&key.as_str()) {
        let fix = "must be 0, or a duration up to 30d such as 90s or 30m";
        return parse_window(value.as_str()?).is_err().then(|| format!("the metadata {key} {fix}"));
    }
    let is_meant = |known: &&str| key.starts_with(DOMAIN) || strsim::damerau_levenshtein(known, key) <= 2;
    let fix = match closest_name(key, own_keys).filter(is_meant) {
        Some(known) => format!("did you mean {known}?"),
        None if key.starts_with(DOMAIN) => format!("valid keys: {}", own_keys.join(", ")),
        None => return None,
    };
    Some(format!("dkron-ha ignores the metadata {}; {fix}", list_names([&**key])))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::job_definitions::files::file::parse;

    const VALID: &str = "name: a\nschedule: '@daily'\nexecutor: shell\nexecutor_config: {command: pay hunter2}\n";

    fn mistakes(yaml: &str) -> Vec<String> {
        let jobs = parse("a.yaml", yaml).unwrap();
        let of_values = jobs.iter().flat_map(|job| check_values(job, |zone| zone == "UTC"));
        check_keys(&jobs, |key| key == "priority").into_iter().chain(of_values).map(|it| it.to_string()).collect()
    }

    #[test]
    fn accepts_a_key_only_if_this_dkron_or_a_newer_one_knows_it() {
        assert_eq!(mistakes(&format!("{VALID}timezone: UTC\npriority: 1")), [""; 0]);
        let expected = "a.yaml:1: job a: dkron ignores the key retrys; did you mean retries?";
        assert_eq!(mistakes(&format!("{VALID}retrys: 1")), [expected]);
    }

    #[test]
    fn finds_each_mistake_once_and_quotes_no_command() {
        for (yaml, cause) in [
            (format!("{VALID}---\n{VALID}"), "a.yaml:6: job a: "),
            (format!("{VALID}timezone: Mars/Base"), "time zone"),
            (VALID.replace("shell", "shel"), "did you mean shell?"),
            (format!("{VALID}metadata: {{dkron-ha.io/catch-up: soon}}"), "a duration"),
        ] {
            let found = mistakes(&yaml);
            assert!(found.len() == 1 && found[0].contains(cause) && !found[0].contains("hunter2"), "{found:?}");
        }
    }
}
