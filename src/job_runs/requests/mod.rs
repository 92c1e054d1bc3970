//! What `dkron-ha jobs run` and `jobs dismiss` ask of the leader's sidecar, and what the sidecar answers. Does no I/O.
//!
//! A request is an annotation on the leader's pod, and only counts while it is there. Nothing in the stored report can
//! start a job that does not ask for catch-up, so write access to the ConfigMap gives no one a way to start jobs.

pub mod decide;

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::report::SHOWN_PERIOD;
use crate::common::names::annotation;

/// A request is ignored this long after its `until`, in case its command was killed before it could remove it.
pub const LIFETIME: SignedDuration = SignedDuration::from_mins(15);

/// The default of `--since`.
pub const DEFAULT_PERIOD: SignedDuration = SHOWN_PERIOD;

/// The number of hours that reach back to the run that was due at `due`, and at least those of the default. It stays
/// sufficient for an hour after it was printed.
pub fn hours_covering(due: Option<Timestamp>, now: Timestamp) -> i64 {
    due.map_or(0, |due| now.duration_since(due).as_hours() + 2).max(DEFAULT_PERIOD.as_hours())
}

/// The flag, with a space before it, that a hint needs so that `--missed` includes that run.
pub fn since_flag(due: Option<Timestamp>, now: Timestamp) -> String {
    let hours = hours_covering(due, now);
    if hours > DEFAULT_PERIOD.as_hours() { format!(" --since {hours}h") } else { String::new() }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Request {
    /// A random number that tells the commands apart.
    pub id: u32,
    /// The request is about the runs that were due until this time, which is from the cluster's clock.
    pub until: Timestamp,
    #[serde(flatten)]
    pub action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "camelCase")]
pub enum Action {
    /// Start each job that has lost a run since this time.
    RunMissed { since: Timestamp },
    /// Say what `RunMissed` would do.
    Plan { since: Timestamp },
    /// One of those two for the named jobs only. It is an action of its own, because a sidecar that ignored the names
    /// would start every job.
    #[serde(rename_all = "camelCase")]
    Named { since: Timestamp, jobs: BTreeSet<String>, is_plan: bool },
    /// Record that the command has started this job at `until`.
    Record { job: String },
    /// Close the misses of these jobs, and start none.
    Dismiss { jobs: Selection },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Selection {
    All,
    Named(BTreeSet<String>),
}

impl Selection {
    pub fn names(&self, job: &str) -> bool {
        matches!(self, Self::Named(names) if names.contains(job))
    }

    pub fn includes(&self, job: &str) -> bool {
        *self == Self::All || self.names(job)
    }
}

impl Request {
    /// Each command has an annotation of its own, so that it neither replaces nor removes that of another.
    pub fn annotation(&self) -> String {
        format!("{}{}", annotation::RUN_REQUEST_PREFIX, self.id)
    }

    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Vec<Self> {
        let requests = annotations.iter().filter(|(key, _)| key.starts_with(annotation::RUN_REQUEST_PREFIX));
        requests.filter_map(|(_, json)| serde_json::from_str(json).ok()).collect()
    }

    /// Whether the request may start jobs and close misses, unlike a plan.
    pub fn is_repair(&self) -> bool {
        matches!(self.action, Action::RunMissed { .. } | Action::Named { is_plan: false, .. })
    }

    pub fn is_valid_at(&self, now: Timestamp) -> bool {
        now.duration_since(self.until).abs() < LIFETIME
    }
}

/// How far the sidecar is with one request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    pub id: u32,
    pub jobs: Vec<JobAnswer>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobAnswer {
    pub job: String,
    /// The due time of the job's latest miss. The answers are sorted by it.
    pub due: Timestamp,
    pub answer: Answer,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caution: Option<Caution>,
}

/// Why catch-up would not start a job that a plan includes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Caution {
    PastDeadline,
    #[serde(other)]
    OptedOut,
}

/// What has become of one job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Answer {
    /// The job has not been examined yet.
    Pending,
    Starting,
    Started,
    WouldStart,
    /// Only a dismissal gets this answer or the next.
    Dismissed,
    AlreadyClosed,
    /// Another command has started the job.
    AlreadyStarted,
    RanSince,
    Deleted,
    Disabled,
    Paused,
    Rescheduled,
    LeftToParent,
    LeftToCatchUp,
    /// dkron is about to run the job, or the job forbids overlapping runs and may be running.
    Busy,
    TooOld,
    NoNode,
    /// The job forbids overlapping runs or has a parent, and dkron fails to list the runs in progress.
    Unchecked,
    /// dkron has not delivered the run to a node.
    Failed,
    /// This request has led to no execution, and dkron's answer is unknown.
    Unconfirmed,
    /// The missed run, or a later one, may have started.
    #[serde(other)]
    InDoubt,
}

impl Answer {
    pub fn is_final(self) -> bool {
        !matches!(self, Self::Pending | Self::Starting)
    }
}
