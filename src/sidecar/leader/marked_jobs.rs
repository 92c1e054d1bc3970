//! Reports the jobs that a restore or a command has left disabled, and enables those whose earlier run has ended.
//!
//! Each such job has a [`Mark`] that says why. A *held* job waits for a person, an *unfinished* one for the command that
//! disabled it, and a *waiting* one for the end of an earlier run. The marks are in dkron, so this works under any leader,
//! and whether or not the backup is on.
//!
//! The reader of the job list passes each list to [`MarkedJobs::record`], and then calls [`MarkedJobs::follow_up`].

use std::time::{Duration, Instant};

use super::backup;
use super::backup_environment::PodEnvironment;
use super::context::Context;
use crate::common::diagnostics::{COMMAND_UNFINISHED, RESTORE_AWAITS_NODE, RESTORE_AWAITS_RUN, RESTORE_HELD};
use crate::common::job_error::JobError;
use crate::common::text::Names;
use crate::dkron::types::Job;
use crate::job_backup::restore;
use crate::job_definitions::apply::{Distance, Progress, Writer};
use crate::job_definitions::plan;
use crate::job_definitions::restore_mark::Mark;
use crate::job_runs::Jobs;
use crate::job_runs::earlier_runs::{self, Obstacle};

/// A command that has kept a job disabled for this long has died. `jobs apply` waits two minutes for a run.
const COMMAND_TIME: Duration = Duration::from_secs(180);

/// While a job is paused the jobs are listed more often, because `dkron-ha jobs run --missed` usually follows the pause.
/// That ends at this number of lists without a paused job.
const EARLY_LISTS_AFTER_PAUSE: u8 = 2;

/// One of the jobs that a command has disabled, and since when it has been seen so. Following a single one is enough to
/// notice that the command has died.
struct Witness {
    job: Box<str>,
    since: Instant,
}

/// What the latest job list has shown about marks and pauses.
#[derive(Default)]
pub(super) struct MarkedJobs {
    held: Names,
    unfinished: Names,
    witness: Option<Witness>,
    has_marks_to_remove: bool,
    /// Whether a user has enabled a paused job through dkron. Its pause has to go, or the job would count as paused again
    /// when it is next disabled.
    has_pauses_to_remove: bool,
    /// Counts down from [`EARLY_LISTS_AFTER_PAUSE`].
    early_lists: u8,
}

fn is_removed_by_sidecar(mark: Mark) -> bool {
    matches!(mark, Mark::AwaitingRun | Mark::Overridden)
}

impl MarkedJobs {
    /// Takes note of the marks and pauses in a new job list.
    pub fn record(&mut self, jobs: &[Job]) {
        self.held = jobs.iter().filter(|job| Mark::of(job).is_some_and(Mark::is_held)).map(|job| &*job.name).collect();
        let is_unfinished = |job: &&Job| job.disabled && Mark::of(job).is_some_and(Mark::is_from_command);
        let unfinished: Vec<_> = jobs.iter().filter(is_unfinished).map(|job| &*job.name).collect();
        let has_witness = self.witness.as_ref().is_some_and(|witness| unfinished.contains(&&*witness.job));
        if !has_witness {
            self.witness = unfinished.first().map(|&job| Witness { job: job.into(), since: Instant::now() });
        }
        self.unfinished = unfinished.into_iter().collect();
        self.has_marks_to_remove = jobs.iter().filter_map(Mark::of).any(is_removed_by_sidecar);
        self.has_pauses_to_remove = jobs.iter().any(|job| job.pause().is_some() && !job.disabled);
        if jobs.iter().any(Job::is_paused) {
            self.early_lists = EARLY_LISTS_AFTER_PAUSE;
        } else {
            self.early_lists = self.early_lists.saturating_sub(1);
        }
    }

    /// Acts on the recorded jobs. Returns whether the next list should come early.
    pub async fn follow_up(&self, context: &Context) -> bool {
        let mut problems = Vec::new();
        if self.held.count > 0 {
            problems.push(JobError::new(RESTORE_HELD, self.held.to_string()));
        }
        if self.witness.as_ref().is_some_and(|witness| witness.since.elapsed() > COMMAND_TIME) {
            problems.push(JobError::new(COMMAND_UNFINISHED, self.unfinished.to_string()));
        }
        if self.has_marks_to_remove || self.has_pauses_to_remove {
            match Self::enable_waiting(context).await {
                Ok(still_waiting) => problems.extend(still_waiting),
                Err(error) => problems.push(JobError::new(RESTORE_AWAITS_RUN, error.detail)),
            }
        }
        context.show(|status| status.paused_by_restore.clone_from(&problems));
        for problem in &problems {
            backup::warn(context, problem).await;
        }
        self.has_marks_to_remove || self.early_lists > 0
    }

    /// Removes the pauses that a user has overridden, and enables the jobs whose earlier run has ended. Returns the
    /// problem of the jobs that go on waiting.
    async fn enable_waiting(context: &Context) -> Result<Option<JobError>, JobError> {
        let dkron = &PodEnvironment::new(context);
        let writer = Writer { dkron, distance: Distance::Local, progress: &Progress::default() };
        let listed = restore::list(dkron).await?;
        let resumed: Vec<_> = listed.jobs.iter().filter(|job| job.has_pause && !job.disabled).collect();
        let removal_of_pauses = plan::change_pauses(&listed.jobs, &resumed, |_| None);
        writer.apply_all(&removal_of_pauses, &listed).await?;
        let waiting = restore::enable(&writer, &listed, |mark, _| is_removed_by_sidecar(mark)).await?.waiting;
        let is_unknown = waiting.values().any(|obstacle| matches!(obstacle, Obstacle::Unknown { .. }));
        let code = if is_unknown { RESTORE_AWAITS_NODE } else { RESTORE_AWAITS_RUN };
        Ok(earlier_runs::describe(&waiting).map(|detail| JobError::new(code, detail)))
    }
}

/// A job that waits for an earlier run is due all the same. The audit sees it as enabled but [waiting](waiting_jobs), so
/// that it reports the runs that the job misses, and catches them up only afterwards.
pub(super) fn treat_waiting_as_enabled(jobs: &mut [Job]) {
    for job in jobs {
        if Mark::of(job).is_some_and(Mark::is_waiting) && !job.is_paused() {
            job.disabled = false;
        }
    }
}

/// The names of the jobs with a waiting mark. It counts even on an enabled job, because [`treat_waiting_as_enabled`] may
/// have cleared `disabled`.
pub(super) fn waiting_jobs(jobs: &Jobs) -> impl Iterator<Item = String> {
    let is_waiting =
        |job: &&Job| job.restore_mark().and_then(|text| Mark::parse(text, true)).is_some_and(Mark::is_waiting);
    jobs.all().iter().filter(is_waiting).map(|job| job.name.to_string())
}
