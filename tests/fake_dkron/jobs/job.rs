//! A job definition in the format of dkron's HTTP API, and its validation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::schedule::Schedule;
use crate::version::MajorVersion;
use crate::{settings, time};

/// A job, with dkron's JSON keys as its field names. Fields that the fake does not act on are still stored and
/// returned.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_field_names, reason = "`parent_job` is the JSON key that dkron uses")]
pub struct Job {
    pub id: String,
    pub name: String,
    displayname: String,
    timezone: String,
    pub schedule: String,
    owner: String,
    owner_email: String,
    pub success_count: u64,
    pub error_count: u64,
    pub last_success: Option<String>,
    pub last_error: Option<String>,
    pub disabled: bool,
    pub tags: Option<BTreeMap<String, String>>,
    metadata: Option<BTreeMap<String, String>>,
    pub retries: u32,
    pub dependent_jobs: Option<Vec<String>>,
    pub parent_job: String,
    pub processors: Option<Map<String, Value>>,
    concurrency: String,
    pub executor: String,
    pub executor_config: Option<BTreeMap<String, String>>,
    pub status: String,
    pub next: String,
    pub ephemeral: bool,
    starts_at: Option<String>,
    expires_at: Option<String>,
}

/// Selects the nodes on which a job runs.
pub struct NodeSelector<'a> {
    /// The tags that a node must have.
    pub tags: BTreeMap<&'a str, &'a str>,
    pub max_nodes: usize,
}

impl Job {
    /// Parses and validates a request body, and fills in the defaults.
    ///
    /// # Errors
    /// Returns dkron's message for malformed JSON or an invalid job.
    pub fn parse(body: &[u8], version: MajorVersion) -> Result<Self, String> {
        let mut job: Self = serde_json::from_slice(body).map_err(|error| {
            let cause = if error.is_eof() { "unexpected EOF".to_owned() } else { error.to_string() };
            format!("Unable to parse payload: {cause}.")
        })?;
        if job.concurrency.is_empty() {
            "allow".clone_into(&mut job.concurrency);
        }
        if job.next.is_empty() {
            job.next = time::format_rfc3339(0);
        }
        let error_prefix = match version {
            MajorVersion::V3 => "Job contains invalid value",
            MajorVersion::V4 => "Job validation failed",
        };
        job.validate().map_err(|error| format!("{error_prefix}: {error}."))?;
        Ok(job)
    }

    /// A job with only the fields that the node that executes it needs.
    pub fn for_executor(name: String, executor: String, config: BTreeMap<String, String>) -> Self {
        Self { name, executor, executor_config: Some(config), ..Self::default() }
    }

    fn validate(&self) -> Result<(), String> {
        let is_allowed_in_name = |c: &char| c.is_lowercase() || c.is_ascii_digit() || "_-".contains(*c);
        if self.name.is_empty() {
            return Err("name cannot be empty".to_owned());
        }
        if let Some(illegal) = self.name.chars().find(|c| !is_allowed_in_name(c)) {
            return Err(format!("name contains illegal character '{illegal}'"));
        }
        // Only a job with a parent may omit the schedule.
        if !self.schedule.is_empty() || self.parent_job.is_empty() {
            Schedule::parse(&self.schedule).map_err(|error| format!("can't parse job schedule: {error}"))?;
        }
        if !["allow", "forbid"].contains(&self.concurrency.as_str()) {
            return Err("invalid concurrency policy value, use \"allow\" or \"forbid\"".to_owned());
        }
        let timeout = self.executor_option("timeout");
        if self.executor == "shell" && !timeout.is_empty() && settings::parse_duration(timeout).is_none() {
            return Err("Error parsing job timeout value".to_owned());
        }
        Ok(())
    }

    /// Replaces empty maps and lists with null. dkron stores jobs as Protocol Buffers, which cannot tell the two apart.
    pub fn clear_empty_collections(&mut self) {
        for map in [&mut self.tags, &mut self.metadata, &mut self.executor_config] {
            map.take_if(|map| map.is_empty());
        }
        self.dependent_jobs.take_if(|names| names.is_empty());
    }

    /// A value from `executor_config`, or an empty string if it is not set.
    pub fn executor_option(&self, key: &str) -> &str {
        self.executor_config.as_ref().and_then(|config| config.get(key)).map_or("", String::as_str)
    }

    pub fn forbids_concurrency(&self) -> bool {
        self.concurrency == "forbid"
    }

    /// Interprets the job's tags. A value such as `web:2` requires the value `web` and limits the job to two nodes. If
    /// several tags have a limit, the lowest applies.
    pub fn node_selector(&self) -> NodeSelector<'_> {
        let mut selector = NodeSelector { tags: BTreeMap::new(), max_nodes: usize::MAX };
        for (key, value) in self.tags.iter().flatten() {
            let required_value = match value.split_once(':') {
                None => value.as_str(),
                Some((value, limit)) => {
                    selector.max_nodes = selector.max_nodes.min(limit.parse().unwrap_or(0));
                    value
                }
            };
            selector.tags.insert(key, required_value);
        }
        selector
    }
}
