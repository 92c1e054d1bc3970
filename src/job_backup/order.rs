//! In which order jobs go back: dkron refuses a child before its parent, and runs children in the order in which they came. Pure.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use super::Problem;
use super::list::{DEPENDENTS, DEPENDENTS_ASIDE, Fields};
use crate::common::diagnostics;

/// A job of a list.
#[derive(Debug, Deserialize)]
pub struct Job<'a> {
    /// What dkron knows it by.
    #[serde(borrow)]
    pub name: Cow<'a, str>,
    /// Jobs of one wave may be sent at once, when those of the waves before are there.
    #[serde(skip)]
    pub wave: usize,
    #[serde(rename = "parent_job")]
    parent: Option<Box<str>>,
    /// After [`ordered`] only those that dkron does not add by itself: people name a job here that has another parent.
    #[serde(rename = "dependent_jobs", alias = "dkron_ha_dependent_jobs")]
    dependents: Option<Vec<String>>,
    #[serde(skip)]
    text: &'a str,
}

impl Job<'_> {
    /// What dkron is sent.
    ///
    /// # Errors
    /// It is no object.
    pub fn body(&self) -> Result<Vec<u8>, Problem> {
        let written = || {
            let dependents = to_raw_value(&self.dependents.as_ref().filter(|names| !names.is_empty()))?;
            let mut fields: Fields<'_> = serde_json::from_str(self.text)?;
            fields.remove(DEPENDENTS_ASIDE);
            fields.insert(DEPENDENTS.into(), &dependents);
            serde_json::to_vec(&fields)
        };
        written().map_err(|_| Problem::new(diagnostics::COPY_UNREADABLE, format!("{} is no job", self.name)))
    }
}

/// The jobs of a list of ours, or of what dkron answers to `GET /v1/jobs`, wave by wave.
///
/// # Errors
/// It is no list of jobs.
pub fn ordered(list: &[u8]) -> Result<Vec<Job<'_>>, Problem> {
    let mut jobs = read(list)?;
    let places: BTreeMap<&str, usize> = jobs.iter().enumerate().map(|(place, job)| (&*job.name, place)).collect();
    let (mut children, mut next) = (BTreeMap::<usize, Vec<usize>>::new(), Vec::new());
    for (place, job) in jobs.iter().enumerate() {
        match job.parent.as_deref().and_then(|parent| places.get(parent)) {
            Some(parent) => children.entry(*parent).or_default().push(place),
            None => next.push(place),
        }
    }
    // Jobs that are each other's parents are never reached. They stay in the first wave, where dkron refuses them.
    while let Some(parent) = next.pop() {
        let Some(mut children) = children.remove(&parent) else { continue };
        let mut named = jobs[parent].dependents.take().unwrap_or_default();
        children.sort_by_cached_key(|child| named.iter().position(|name| *name == jobs[*child].name));
        for (turn, child) in children.into_iter().enumerate() {
            named.retain(|name| *name != jobs[child].name);
            jobs[child].wave = jobs[parent].wave + 1 + turn;
            next.push(child);
        }
        jobs[parent].dependents = Some(named);
    }
    jobs.sort_unstable_by_key(|job| job.wave);
    Ok(jobs)
}

/// serde's own sentences quote values, so only the place is told.
fn read(list: &[u8]) -> Result<Vec<Job<'_>>, Problem> {
    let unreadable = |detail: String| Problem::new(diagnostics::COPY_UNREADABLE, detail);
    let texts: Vec<&RawValue> = serde_json::from_slice(list)
        .map_err(|error| unreadable(format!("no list in JSON, at line {} column {}", error.line(), error.column())))?;
    let mut jobs = Vec::with_capacity(texts.len());
    for text in texts.into_iter().map(RawValue::get) {
        let job = serde_json::from_str(text).map_err(|_| unreadable(format!("item {} is no job", jobs.len() + 1)))?;
        jobs.push(Job { text, ..job });
    }
    Ok(jobs)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn parents_come_first_and_children_as_they_ran() {
        for dependents in [DEPENDENTS, DEPENDENTS_ASIDE] {
            let list = json!([
                {"name": "a", "parent_job": "b"},
                {"name": "b", "parent_job": "z", dependents: ["a"]},
                {"name": "c", "parent_job": "z"},
                {"name": "z", "parent_job": "", dependents: ["c", "a", "b"]},
            ])
            .to_string();
            let jobs = ordered(list.as_bytes()).unwrap();
            let waves: Vec<_> = jobs.iter().map(|job| (&*job.name, job.wave)).collect();
            assert_eq!(waves, [("z", 0), ("c", 1), ("b", 2), ("a", 3)]);
            let sent: Value = serde_json::from_slice(&jobs[0].body().unwrap()).unwrap();
            assert_eq!(sent, json!({"name": "z", "parent_job": "", "dependent_jobs": ["a"]}));
        }
    }

    #[test]
    fn circles_and_orphans_are_left_to_dkron() {
        let list = br#"[{"name":"a","parent_job":"b"},{"name":"b","parent_job":"a"},{"name":"c","parent_job":"x"}]"#;
        assert_eq!(ordered(list).unwrap().len(), 3);
    }

    #[test]
    fn what_is_no_list_is_refused_without_its_content() {
        for list in ["", "{}", r#""hunter2""#, r#"["hunter2"]"#, "[{}]", r#"[{"name":"a","dependent_jobs":"hunter2"}]"#]
        {
            let problem = ordered(list.as_bytes()).unwrap_err();
            assert!(
                problem.code == diagnostics::COPY_UNREADABLE && !problem.detail.contains("hunter2"),
                "{list}: {problem}"
            );
        }
    }
}
