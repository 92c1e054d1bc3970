//! The pause of `dkron-ha jobs pause`. Does no I/O.
//!
//! A paused job is disabled, and has its pause in its `metadata`. So the pause is in Raft and in the backup, and any
//! command can tell the job from one that its owner has disabled.

use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::common::text::{Names, excerpt};
use crate::dkron::types::Job;

pub const MAX_REASON_BYTES: usize = 200;

/// The number of different pauses that are shown.
const MAX_SHOWN: usize = 5;

/// The times are from the clock of the command.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Pause {
    /// The pause alerts from this time on. It never ends by itself.
    pub until: Timestamp,
    pub reason: String,
    pub since: Timestamp,
}

impl Pause {
    /// A damaged value gives a pause that is overdue, so that a person is told.
    pub fn parse(text: &str) -> Self {
        let pause: Self = serde_json::from_str(text).unwrap_or_default();
        Self { reason: excerpt(&pause.reason, MAX_REASON_BYTES), ..pause }
    }

    pub fn of(job: &Job) -> Option<Self> {
        job.pause().filter(|_| job.disabled).map(Self::parse)
    }

    /// The pause of a job that already has the pause `earlier`.
    #[must_use]
    pub fn continuing(&self, earlier: Self) -> Self {
        let reason = if self.reason.is_empty() { earlier.reason } else { self.reason.clone() };
        Self { until: self.until, reason, since: earlier.since }
    }
}

/// The jobs that share a pause.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PausedGroup {
    #[serde(flatten)]
    pub pause: Pause,
    pub jobs: Names,
}

impl PausedGroup {
    /// Returns the pauses that should end first.
    pub fn list(jobs: &[Job]) -> Vec<Self> {
        let mut groups = BTreeMap::<_, Names>::new();
        for (pause, job) in jobs.iter().filter_map(|job| Some((Pause::of(job)?, job))) {
            groups.entry(pause).or_default().add(&job.name);
        }
        groups.into_iter().take(MAX_SHOWN).map(|(pause, jobs)| Self { pause, jobs }).collect()
    }
}

impl fmt::Display for PausedGroup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pause: Pause { until, reason, since }, jobs } = self;
        write!(f, "{jobs}, since {since:.0}, planned until {until:.0}")?;
        if reason.is_empty() { Ok(()) } else { write!(f, " ({})", excerpt(reason, MAX_REASON_BYTES)) }
    }
}
