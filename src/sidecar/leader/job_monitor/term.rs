//! What the loops of one term pass to each other. A *term* lasts from the start of this server's scheduler to its stop.
//! Each value is written by one loop.

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use tokio::sync::watch;

use crate::job_runs::activity::Unfinished;
use crate::job_runs::report::SchedulerStart;
use crate::sidecar::leader::job_list::LatestJobs;

pub struct Term {
    pub start: SchedulerStart,
    pub sighting: watch::Sender<Sighting>,
    pub jobs: LatestJobs,
    /// What the search for blocked jobs has found.
    pub unfinished: watch::Sender<Unfinished>,
    /// Whether the backup has restored the jobs, or will not restore them.
    pub is_restore_over: watch::Sender<bool>,
}

/// The last time that this server's scheduler was seen running.
#[derive(Clone, Copy)]
pub struct Sighting {
    pub at: Timestamp,
    /// The time until the scheduler is checked again.
    pub next_within: Duration,
}

impl Term {
    pub fn new(start: SchedulerStart) -> Self {
        Self {
            start,
            sighting: watch::Sender::new(Sighting { at: start.started_by, next_within: Duration::ZERO }),
            jobs: LatestJobs::default(),
            unfinished: watch::Sender::default(),
            is_restore_over: watch::Sender::new(false),
        }
    }
}
