//! dkron's jobs, executions and members. The types have only the fields that are needed, so that a list of 10,000 jobs
//! takes little memory. Does no I/O.
//!
//! A field is required unless dkron omits it. With a default, a field that a new dkron has renamed would go unnoticed.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use flate2::Crc;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value, json};

use crate::common::dkron_release::Release;
use crate::common::names::{PAUSE_KEY, RESTORE_MARK_KEY, annotation};
use crate::common::protocol::stop_runs::{END_DELAY, mark_as_stopped};

/// The [mark](Job::restore_mark) of a job that [awaits a result](Job::awaits_result).
const AWAITING_RESULT: &str = "awaiting-result";
const HELD: &str = "held";

/// The timeout of the executors `http` and `grpc`, if a job sets none.
const DEFAULT_TIMEOUT_SECONDS: u32 = 30;

/// The start of the output of an execution whose node stopped responding during the run.
const BROKEN_STREAM: &str = "grpc: Error on execution streaming";

/// The end of the output of an execution that dkron has recorded as failed because no server was waiting for it.
const STALE: &str = "Execution marked as failed: detected as stale (not active on any node)";

/// How much of an execution's output is needed to tell whether dkron has [given it up](GivenUp).
pub const GIVEN_UP_BYTES: usize = 1024;

/// The `Status` of a Serf member that is alive.
const SERF_STATUS_ALIVE: u8 = 1;

/// The `Status` values of a Serf member that is leaving, and of one that has left.
const SERF_STATUSES_LEFT: [u8; 2] = [2, 3];

#[derive(Clone, Debug, Default, Deserialize)]
pub struct Job {
    pub name: Box<str>,
    pub schedule: Box<str>,
    pub timezone: Box<str>,
    pub disabled: bool,
    /// Whether dkron deletes the job after its first success.
    pub ephemeral: bool,
    pub parent_job: Box<str>,
    pub concurrency: Box<str>,
    pub executor: Box<str>,
    #[serde(default)]
    pub executor_config: Option<ExecutorConfig>,
    pub retries: u32,
    #[serde(deserialize_with = "counter")]
    pub success_count: u32,
    #[serde(deserialize_with = "counter")]
    pub error_count: u32,
    /// Whether the job has ever had a result. Unlike the counters, this outlasts the clearing of its history.
    #[serde(rename = "status", deserialize_with = "is_set")]
    pub has_status: bool,
    /// The jobs that dkron starts after this one, whatever their `parent_job` says.
    #[serde(deserialize_with = "Option::deserialize")]
    pub dependent_jobs: Option<Box<[Box<str>]>>,
    #[serde(deserialize_with = "job_tags")]
    pub tags: Box<[JobTag]>,
    /// `None` if the job's metadata has none of our keys.
    #[serde(deserialize_with = "own_metadata")]
    pub metadata: Option<Box<Metadata>>,
    #[serde(deserialize_with = "optional_time")]
    pub last_success: Option<Timestamp>,
    #[serde(deserialize_with = "failure_time")]
    pub last_error: Option<Timestamp>,
    /// Older releases of dkron do not have this field.
    #[serde(default, deserialize_with = "start_time")]
    pub starts_at: Option<Timestamp>,
    #[serde(deserialize_with = "expiry_time")]
    pub expires_at: Option<Timestamp>,
    /// When dkron expects the next run. The scheduler moves it on just before it chooses the nodes for a run, except for
    /// `@at`. dkron also computes it when a job is created or rescheduled, and when a server replays its log. It then
    /// ignores the job's `timezone`.
    #[serde(deserialize_with = "optional_time")]
    pub next: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, Deserialize)]
pub struct ExecutorConfig {
    #[serde(default)]
    pub timeout: Box<str>,
}

/// Where a run does its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// In processes of dkron's container.
    Shell,
    /// In another service, which goes on if dkron dies. After `timeout`, dkron itself would count the run as ended.
    Remote { timeout: Option<SignedDuration> },
}

/// The values of our keys in a job's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    pub catch_up: Option<Box<str>>,
    pub expected_duration: Option<Box<str>>,
    pub restore_mark: Option<Box<str>>,
    pub pause: Option<Box<str>>,
}

/// A tag that a node must have to run a job. The value may end with a colon and the number of nodes to choose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobTag {
    pub key: Box<str>,
    pub value: Box<str>,
}

impl JobTag {
    /// The most nodes that the tag lets dkron choose. dkron takes a count that is not a number for 0.
    fn max_nodes(&self) -> usize {
        match self.value.split_once(':') {
            Some((_, count)) if !count.contains(':') => count.parse().unwrap_or(0),
            _ => usize::MAX,
        }
    }

    /// Whether the tag asks for at least one node.
    pub fn has_valid_count(&self) -> bool {
        self.max_nodes() > 0
    }
}

impl Job {
    /// Reads a job as a user writes it, or as the backup has it. A missing field is empty, as it would be in dkron.
    ///
    /// # Errors
    /// Fails if a field has the wrong type.
    pub fn from_definition(definition: &str) -> serde_json::Result<Self> {
        let mut job = json!({
            "name": "", "schedule": "", "timezone": "", "disabled": false, "ephemeral": false, "parent_job": "",
            "concurrency": "", "executor": "", "retries": 0, "success_count": 0, "error_count": 0, "status": "",
            "dependent_jobs": null, "tags": null, "metadata": null, "last_success": null, "last_error": null,
            "expires_at": null, "next": null,
        });
        for (field, value) in serde_json::from_str::<Map<String, Value>>(definition)? {
            job[field] = value;
        }
        serde_json::from_value(job)
    }

    /// The value of `dkron-ha.io/catch-up`.
    pub fn catch_up(&self) -> Option<&str> {
        self.metadata.as_ref()?.catch_up.as_deref()
    }

    /// The value of `dkron-ha.io/expected-duration`.
    pub fn expected_duration(&self) -> Option<&str> {
        self.metadata.as_ref()?.expected_duration.as_deref()
    }

    /// The value of `dkron-ha.io/restore`.
    pub fn restore_mark(&self) -> Option<&str> {
        self.metadata.as_ref()?.restore_mark.as_deref()
    }

    /// The value of `dkron-ha.io/pause`. It only counts while the job is disabled.
    pub fn pause(&self) -> Option<&str> {
        self.metadata.as_ref()?.pause.as_deref()
    }

    pub fn is_paused(&self) -> bool {
        self.disabled && self.pause().is_some()
    }

    /// Whether the job's owner has disabled it. A paused job is still due, and runs again after its pause.
    pub fn is_switched_off(&self) -> bool {
        self.disabled && !self.is_paused() && !self.awaits_result()
    }

    /// Whether the sidecar has disabled the job, because an earlier run that dkron overlooks may be alive.
    pub fn awaits_result(&self) -> bool {
        self.restore_mark() == Some(AWAITING_RESULT)
    }

    /// Whether a restore has disabled the job, which was enabled in the backup, until a person decides.
    pub fn is_held(&self) -> bool {
        self.disabled && self.restore_mark() == Some(HELD)
    }

    /// Whether dkron may choose a node with these tags, if it is in the leader's region.
    pub fn can_run_on(&self, node: &Tags) -> bool {
        self.tags.iter().all(|tag| node.get(&tag.key) == tag.value.split(':').next() && tag.has_valid_count())
    }

    /// The most nodes on which one run starts. Without a count, it starts on all that have the job's tags.
    pub fn max_nodes(&self) -> usize {
        self.tags.iter().map(JobTag::max_nodes).min().unwrap_or(usize::MAX)
    }

    /// A checksum of the fields that decide when the job is due. It is stored, so it must not change between releases.
    pub fn fingerprint(&self) -> u32 {
        let mut checksum = Crc::new();
        for text in [&self.name, &self.schedule, &self.timezone, &self.parent_job] {
            checksum.update(text.as_bytes());
            checksum.update(b"\0");
        }
        for time in [self.starts_at, self.expires_at] {
            checksum.update(&time.map_or(0, Timestamp::as_second).to_be_bytes());
        }
        checksum.sum()
    }

    /// A checksum of the tags, which decide where the job runs. It is stored too.
    pub fn tags_checksum(&self) -> u32 {
        let mut checksum = Crc::new();
        for text in self.tags.iter().flat_map(|tag| [&*tag.key, "=", &*tag.value, "\0"]) {
            checksum.update(text.as_bytes());
        }
        checksum.sum()
    }

    /// Says where the job's runs do their work, which depends on its executor.
    pub fn work(&self) -> Work {
        let seconds = match (&*self.executor, self.executor_config.as_ref().map(|config| &*config.timeout)) {
            ("shell", _) => return Work::Shell,
            ("http" | "grpc", Some("")) => Some(DEFAULT_TIMEOUT_SECONDS),
            ("http" | "grpc", Some(text)) => text.parse().ok().filter(|seconds| *seconds > 0),
            _ => None,
        };
        Work::Remote { timeout: seconds.map(|seconds| SignedDuration::from_secs(seconds.into())) }
    }

    /// Whether dkron skips a run while another one is unfinished.
    pub fn forbids_overlap(&self) -> bool {
        &*self.concurrency == "forbid"
    }

    /// Whether a lost result can keep the job from running, now or after its pause.
    pub fn can_be_blocked(&self) -> bool {
        self.forbids_overlap() && !self.is_switched_off()
    }

    /// Whether dkron's scheduler starts the job. It does not start a child job, which runs after its parent.
    pub fn is_scheduled(&self) -> bool {
        !self.disabled && self.parent_job.is_empty()
    }

    /// Whether `time` lies between the job's `starts_at` and `expires_at`.
    pub fn is_active_at(&self, time: Timestamp) -> bool {
        self.starts_at.is_none_or(|start| start <= time) && self.expires_at.is_none_or(|end| time < end)
    }

    /// Returns `time`, or the moment before the job's `starts_at` if that is later.
    pub fn active_after(&self, time: Timestamp) -> Timestamp {
        self.starts_at.map_or(time, |start| time.max(start - SignedDuration::from_nanos(1)))
    }

    /// The number of executions that have ended, as far as the job still shows it.
    pub fn results(&self) -> u32 {
        self.success_count.saturating_add(self.error_count).max(self.has_status.into())
    }

    /// When the most recent run with a recorded result ended.
    pub fn last_result(&self) -> Option<Timestamp> {
        self.last_success.max(self.last_error)
    }
}

/// dkron's record of one run of a job on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(remote = "Self")]
pub struct Execution {
    pub job_name: String,
    /// dkron omits it if no node has confirmed the start.
    #[serde(default)]
    pub node_name: String,
    /// When the node started the run, on its own clock.
    pub started_at: Timestamp,
    /// As dkron stores it, and uses it for `concurrency: forbid`. [`Self::ended_at`] says whether the run has ended.
    #[serde(deserialize_with = "optional_time")]
    pub finished_at: Option<Timestamp>,
    /// When the leader dispatched the run, in Unix nanoseconds.
    pub group: i64,
    pub attempt: u32,
    pub success: bool,
    /// It is only set if the output has been read.
    #[serde(default, rename = "output", deserialize_with = "given_up")]
    pub given_up: Option<GivenUp>,
}

/// Why dkron has recorded a failure without a result from the node. The run itself may go on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GivenUp {
    /// The connection to the node broke. Since 4.2, that includes a node that has been silent for over five minutes.
    BrokenStream,
    /// The execution was four hours old, and its dispatching server was gone. dkron does that since 4.1.
    Stale,
}

impl<'de> Deserialize<'de> for Execution {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        // `remote = "Self"` has made the derived implementation an inherent function.
        let execution = Self::deserialize(deserializer)?;
        // A node sets its name and the start time together.
        if execution.node_name.is_empty() && execution.started_at > Timestamp::UNIX_EPOCH {
            return Err(D::Error::missing_field("node_name"));
        }
        Ok(execution)
    }
}

impl Execution {
    /// dkron's ID of the execution, which is unique within its job.
    pub fn id(&self) -> String {
        Self::id_of(self.started_at, &self.node_name)
    }

    pub fn id_of(started_at: Timestamp, node: &str) -> String {
        format!("{}-{node}", started_at.as_nanosecond())
    }

    pub fn is_same(&self, other: &Self) -> bool {
        self.started_at == other.started_at && self.node_name == other.node_name && self.job_name == other.job_name
    }

    /// Whether both are attempts of one run on one node.
    pub fn is_same_run(&self, other: &Self) -> bool {
        self.group == other.group && self.node_name == other.node_name
    }

    /// `None` while the run is in progress, and also if its result was lost. A running retry still has the `finished_at`
    /// of the attempt before it.
    pub fn ended_at(&self) -> Option<Timestamp> {
        let end = self.finished_at.filter(|end| self.attempt <= 1 || *end >= self.started_at)?;
        if self.success { Some(end) } else { Some(time_of_stop(end).unwrap_or(end)) }
    }

    /// Whether the node's own result is missing, so that dkron's record does not show that the run has ended.
    pub fn lacks_result(&self) -> bool {
        self.ended_at().is_none() || (self.given_up.is_some() && self.has_started())
    }

    /// Whether a node has confirmed the start. If the connection breaks earlier, dkron records a failure without a node.
    pub fn has_started(&self) -> bool {
        !self.node_name.is_empty()
    }

    /// Whether dkron-ha has [closed](super::grpc::close_execution) the execution, so that its real end is unknown.
    pub fn was_closed(&self) -> bool {
        !self.success && self.finished_at == Some(self.started_at)
    }

    /// Whether `dkron-ha jobs stop` has recorded this failure. [`Self::ended_at`] is then the time of the stop.
    pub fn was_stopped(&self) -> bool {
        !self.success && self.finished_at.and_then(time_of_stop).is_some()
    }

    pub fn dispatched_at(&self) -> Timestamp {
        Timestamp::from_nanosecond(self.group.into()).unwrap_or(self.started_at)
    }
}

#[derive(Debug, Deserialize)]
pub struct ExecutionWithOutput {
    #[serde(flatten)]
    pub execution: Execution,
    #[serde(default)]
    pub output: String,
}

/// A server or agent, as Serf knows it.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Member {
    pub name: String,
    #[serde(deserialize_with = "Option::deserialize")]
    pub addr: Option<IpAddr>,
    pub status: u8,
    pub tags: Tags,
}

impl Member {
    pub fn is_alive(&self) -> bool {
        self.status == SERF_STATUS_ALIVE
    }

    pub fn is_server(&self) -> bool {
        self.tags.is_server()
    }

    pub fn has_failed(&self) -> bool {
        !self.is_alive() && !self.has_left()
    }

    /// Whether the member has left gracefully. It then still finishes its runs.
    pub fn has_left(&self) -> bool {
        SERF_STATUSES_LEFT.contains(&self.status)
    }
}

/// The members, divided by whether they are in the leader's region. dkron sends runs only to those that are.
#[derive(Debug, Default)]
pub struct Nodes {
    pub local: Vec<Member>,
    pub in_other_regions: Vec<Member>,
    pub leader: Tags,
}

/// The Serf tags of a node: those that dkron sets itself, and the user's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tags(pub BTreeMap<String, String>);

impl Tags {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.0.get(key).map(String::as_str)
    }

    pub fn is_server(&self) -> bool {
        self.get("server") == Some("true")
    }

    /// The address of the gRPC API.
    pub fn rpc_address(&self) -> Option<SocketAddr> {
        self.get("rpc_addr")?.parse().ok()
    }

    pub fn release(&self) -> Release {
        Release::of(self.get("version"))
    }
}

fn job_tags<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Box<[JobTag]>, D::Error> {
    let tags = Option::<BTreeMap<Box<str>, Box<str>>>::deserialize(deserializer)?;
    Ok(tags.into_iter().flatten().map(|(key, value)| JobTag { key, value }).collect())
}

fn own_metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Box<Metadata>>, D::Error> {
    let mut all = Option::<BTreeMap<Box<str>, Box<str>>>::deserialize(deserializer)?.unwrap_or_default();
    let own = Metadata {
        catch_up: all.remove(annotation::CATCH_UP),
        expected_duration: all.remove(annotation::EXPECTED_DURATION),
        restore_mark: all.remove(RESTORE_MARK_KEY),
        pause: all.remove(PAUSE_KEY),
    };
    Ok((own != Metadata::default()).then(|| Box::new(own)))
}

/// A client can set the counters to any number.
fn counter<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    Ok(i64::deserialize(deserializer)?.max(0).try_into().unwrap_or(u32::MAX))
}

fn is_set<'de, D: Deserializer<'de>>(deserializer: D) -> Result<bool, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.is_some_and(|text| !text.is_empty()))
}

fn given_up<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<GivenUp>, D::Error> {
    let output = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    if output.starts_with(BROKEN_STREAM) {
        return Ok(Some(GivenUp::BrokenStream));
    }
    Ok(output.ends_with(STALE).then_some(GivenUp::Stale))
}

/// A start in 1970 or earlier is no limit. One that is out of range, on the last day of the year 9999, never comes.
fn start_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let time = Option::<String>::deserialize(deserializer)?.map(|text| text.parse().unwrap_or(Timestamp::MAX));
    Ok(time.filter(|time| *time > Timestamp::UNIX_EPOCH))
}

/// dkron honours an expiry in any year. One that is out of range, on the last day of the year 9999, is no limit.
fn expiry_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.and_then(|text| text.parse().ok()))
}

/// Returns when `dkron-ha jobs stop` stopped a run, if that command has recorded this `end`. It records an end in the
/// future, with a recognizable fraction of a second. Taken as it is, that would outrank the success of a run that
/// follows at once.
fn time_of_stop(end: Timestamp) -> Option<Timestamp> {
    let nanos = end.subsec_nanosecond();
    end.checked_sub(END_DELAY).ok().filter(|_| nanos == mark_as_stopped(nanos))
}

fn failure_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    Ok(optional_time(deserializer)?.map(|end| time_of_stop(end).unwrap_or(end)))
}

/// Parses a time that dkron may leave unset: as `null`, or as Go's zero time in the year 1. A time that is out of
/// range, such as the last day of the year 9999, also counts as unset.
fn optional_time<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Timestamp>, D::Error> {
    let time = Option::<String>::deserialize(deserializer)?.and_then(|text| text.parse::<Timestamp>().ok());
    Ok(time.filter(|time| *time > Timestamp::UNIX_EPOCH))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_and_out_of_range_times_are_none() {
        let json = r#"{"last_success": null, "last_error": "0001-01-01T00:00:00Z",
            "starts_at": "2026-01-01T01:00:00+01:00", "expires_at": "9999-12-31T23:59:59Z"}"#;
        let job = Job::from_definition(json).unwrap();
        assert_eq!((job.last_result(), job.expires_at), (None, None));
        assert_eq!(job.starts_at, "2026-01-01T00:00:00Z".parse().ok());
    }

    #[test]
    fn a_start_and_an_expiry_count_whatever_their_year_is() {
        let is_active = |field: &str, time: &str| {
            let job = Job::from_definition(&json!({field: time}).to_string()).unwrap();
            job.is_active_at("2026-06-01T00:00:00Z".parse().unwrap())
        };
        for past in ["1970-01-01T00:00:00Z", "0001-01-01T00:00:00Z"] {
            assert_eq!([is_active("starts_at", past), is_active("expires_at", past)], [true, false], "{past}");
        }
        let end = "9999-12-31T23:59:59Z";
        assert_eq!([is_active("starts_at", end), is_active("expires_at", end)], [false, true]);
    }

    #[test]
    fn a_cleared_job_still_shows_that_it_has_had_a_result() {
        let results = |json| Job::from_definition(json).unwrap().results();
        assert_eq!(results(r#"{"status": "", "success_count": -1}"#), 0);
        assert_eq!(results(r#"{"status": "success", "success_count": 0}"#), 1);
        assert_eq!(results(r#"{"status": "failed", "success_count": 2, "error_count": 3}"#), 5);
    }

    #[test]
    fn a_running_retry_has_not_ended() {
        let retry = |started_at: &str| Execution {
            attempt: 2,
            started_at: started_at.parse().unwrap(),
            finished_at: "2026-01-01T00:00:10Z".parse().ok(),
            ..Execution::default()
        };
        assert_eq!(retry("2026-01-01T00:00:11Z").ended_at(), None);
        assert!(retry("2026-01-01T00:00:09Z").ended_at().is_some());
    }

    #[test]
    fn a_node_needs_all_tags_of_a_job_that_asks_for_at_least_one_node() {
        let node = Tags([("role".into(), "web".into()), ("zone".into(), "a".into())].into());
        let can_run = |tags: &str| Job::from_definition(&format!(r#"{{"tags": {tags}}}"#)).unwrap().can_run_on(&node);
        assert!(["null", r#"{"role": "web:2"}"#, r#"{"role": "web", "zone": "a:1"}"#].into_iter().all(can_run));
        assert!(
            ![r#"{"role": "db"}"#, r#"{"role": "web", "gpu": "y"}"#, r#"{"role": "web:0"}"#].into_iter().any(can_run)
        );
    }

    #[test]
    fn the_fingerprint_is_stable() {
        let job = Job { name: "bill".into(), schedule: "@daily".into(), ..Job::default() };
        assert_eq!(job.fingerprint(), 419_180_039);
    }

    #[test]
    fn a_stopped_run_counts_as_having_ended_at_its_stop() {
        let (recorded, real) = ("2026-01-01T00:00:23.299999999Z", "2026-01-01T00:00:10.299999999Z".parse().ok());
        let job = Job::from_definition(&json!({"last_error": recorded}).to_string()).unwrap();
        let run = Execution { finished_at: recorded.parse().ok(), ..Execution::default() };
        assert_eq!([job.last_error, run.ended_at()], [real; 2]);
        assert!(run.was_stopped() && !Execution { success: true, ..run }.was_stopped());
    }
}
