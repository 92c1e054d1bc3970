//! A job definition in the format of dkron's HTTP API, and its validation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::schedule::{self, Schedule};
use super::zone;
use crate::settings;
use crate::time::{self, JobTime};
use crate::version::MajorVersion;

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
    pub last_success: Option<JobTime>,
    pub last_error: Option<JobTime>,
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
    pub next: JobTime,
    pub ephemeral: bool,
    pub starts_at: Option<JobTime>,
    expires_at: Option<JobTime>,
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
        let error_prefix = match version {
            MajorVersion::V3 => "Job contains invalid value",
            MajorVersion::V4 => "Job validation failed",
        };
        job.validate(version).map_err(|error| format!("{error_prefix}: {error}."))?;
        Ok(job)
    }

    /// A job with only the fields that the node that executes it needs.
    pub fn for_executor(name: String, executor: String, config: BTreeMap<String, String>) -> Self {
        Self { name, executor, executor_config: Some(config), ..Self::default() }
    }

    /// # Errors
    /// Returns dkron's message for the first invalid field.
    pub fn validate(&self, version: MajorVersion) -> Result<(), String> {
        let is_allowed_in_name = |c: &char| c.is_lowercase() || c.is_ascii_digit() || "_-".contains(*c);
        if self.name.is_empty() {
            return Err("name cannot be empty".to_owned());
        }
        if let Some(illegal) = self.name.chars().find(|c| !is_allowed_in_name(c)) {
            return Err(format!("name contains illegal character '{illegal}'"));
        }
        if self.parent_job == self.name {
            return Err("the job can not have itself as parent".to_owned());
        }
        // Only a job with a parent may omit the schedule.
        if !self.schedule.is_empty() || self.parent_job.is_empty() {
            let text = match version {
                // dkron 3 does not know `~`.
                MajorVersion::V3 => self.schedule.clone(),
                MajorVersion::V4 => self.schedule_without_tildes(),
            };
            Schedule::parse(&text).map_err(|error| format!("can't parse job schedule: {error}"))?;
        }
        // A restored job may have no policy, because only `parse` fills in the default.
        if !["", "allow", "forbid"].contains(&self.concurrency.as_str()) {
            return Err("invalid concurrency policy value, use \"allow\" or \"forbid\"".to_owned());
        }
        zone::load(&self.timezone)?;
        let timeout = self.executor_option("timeout");
        if self.executor == "shell" && !timeout.is_empty() && settings::parse_duration(timeout).is_none() {
            return Err("Error parsing job timeout value".to_owned());
        }
        Ok(())
    }

    fn schedule_without_tildes(&self) -> String {
        schedule::replace_tildes(&self.schedule, &self.name)
    }

    /// The schedule that the scheduler follows. The field `timezone` applies neither to descriptors such as `@daily`,
    /// nor to a schedule that names a zone itself.
    pub fn effective_schedule(&self) -> Option<Schedule> {
        let text = self.schedule_without_tildes();
        if self.timezone.is_empty() || text.starts_with('@') || schedule::strip_zone_key(&text).is_some() {
            return Schedule::parse(&text).ok();
        }
        Schedule::parse(&format!("CRON_TZ={} {text}", self.timezone)).ok()
    }

    /// The `next` that is stored with a new or changed schedule. Like dkron, this ignores the field `timezone`, and
    /// returns a future `starts_at` even if the job is not due then.
    pub fn first_next(&self) -> JobTime {
        self.starts_at.filter(|start| *start > JobTime::now()).unwrap_or_else(|| {
            let schedule = Schedule::parse(&self.schedule_without_tildes()).ok();
            schedule.and_then(|mut schedule| schedule.next_after(time::now())).unwrap_or(0).into()
        })
    }

    /// Whether the job is enabled, has reached its `starts_at`, and has not passed its `expires_at`.
    pub fn is_active(&self) -> bool {
        let now = JobTime::now();
        !self.disabled
            && self.starts_at.is_none_or(|start| start <= now)
            && self.expires_at.is_none_or(|end| now <= end)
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
