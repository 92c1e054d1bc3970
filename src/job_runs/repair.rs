//! What `dkron-ha jobs run` asks of the leader's sidecar, and what the sidecar answers. Does no I/O.
//!
//! A request is an annotation on the leader's pod, and only counts while it is there. Nothing in the stored report can
//! start a job that does not ask for catch-up, so write access to the ConfigMap gives no one a way to start jobs.

use std::collections::BTreeMap;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::report::{Miss, Outcome, Report};
use crate::common::names::annotation;

/// A request is ignored this long after its `until`, in case its command was killed before it could remove it.
pub const LIFETIME: SignedDuration = SignedDuration::from_mins(15);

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
    /// Record that the command has started this job at `until`.
    Record { job: String },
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
        matches!(self.action, Action::RunMissed { .. })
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
    /// Another command has started the job.
    AlreadyStarted,
    RanSince,
    Deleted,
    Disabled,
    Rescheduled,
    LeftToParent,
    LeftToCatchUp,
    /// dkron is about to run the job, or the job forbids overlapping runs and may be running.
    Busy,
    TooOld,
    NoNode,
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

/// The misses of one job, as a request sees them.
pub struct Losses<'a> {
    /// Not empty.
    misses: &'a [Miss],
    pub latest: &'a Miss,
    is_in_range: bool,
}

impl<'a> Losses<'a> {
    /// Lists the jobs that a request has to answer for, in the order of their due times.
    pub fn list(report: &'a Report, since: Timestamp, until: Timestamp) -> Vec<Self> {
        let of_job = |misses: &'a [Miss]| {
            let open = || misses.iter().filter(|miss| miss.first_due <= until && !miss.was_made_up_unaided());
            let is_in_range = open().any(|miss| miss.last_due >= since);
            // After a long outage, a run can be older than `since`, and still be the reason for the alert.
            let is_alerting = open().any(|miss| miss.lost_at >= Some(since));
            let latest = misses.iter().max_by_key(|miss| (miss.last_due, miss.outcome.is_in_doubt()))?;
            (is_in_range || is_alerting).then_some(Self { misses, latest, is_in_range })
        };
        let mut all: Vec<_> = report.misses.chunk_by(|a, b| a.job == b.job).filter_map(of_job).collect();
        all.sort_by_key(|losses| losses.latest.last_due);
        all
    }

    /// The answer that follows from the report alone. Without one, catch-up's rules decide about the latest miss.
    pub fn answer(&self, report: &Report, request: u32) -> Option<Answer> {
        let latest = self.latest;
        let own = self.misses.iter().filter(|miss| miss.repair.is_some_and(|repair| repair.request == request));
        // A request starts a job only once, even if the job loses another run in the meantime.
        let own_start = own.rev().find_map(|miss| match miss.outcome {
            Outcome::CaughtUp { .. } => Some(Answer::Started),
            Outcome::Unconfirmed { .. } => Some(Answer::Unconfirmed),
            _ => None,
        });
        let unfinished = self.misses.iter().find(|miss| miss.outcome.deadline().is_some());
        match latest.outcome {
            _ if own_start.is_some() => own_start,
            _ if !self.is_in_range => Some(Answer::TooOld),
            _ if unfinished.is_some_and(|miss| miss.repair.is_some()) => Some(Answer::Starting),
            _ if unfinished.is_some() => Some(Answer::LeftToCatchUp),
            Outcome::CaughtUp { .. } if latest.repair.is_some() => Some(Answer::AlreadyStarted),
            Outcome::CaughtUp { .. } | Outcome::Superseded { .. } => Some(Answer::RanSince),
            _ => {
                (latest.outcome.is_in_doubt() || report.may_lack_runs_after(latest.last_due)).then_some(Answer::InDoubt)
            }
        }
    }

    /// Whether a run that may have started keeps the alert firing.
    pub fn has_open_doubt(&self) -> bool {
        self.misses.iter().any(|miss| miss.outcome.is_in_doubt() && miss.lost_at.is_some())
    }
}
