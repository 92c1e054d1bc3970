//! Reads dkron's job list once for both the backup and the job monitor. With 10,000 jobs, a read costs dkron a quarter
//! of a second of CPU time.

use std::sync::Arc;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use tokio::sync::watch;

use super::context::Context;
use crate::dkron::DkronError;
use crate::dkron::types::Job;
use crate::job_backup::BackupError;
use crate::job_backup::list::{self, JobList, JobListBuilder};
use crate::job_runs::survey::Survey;
use crate::job_runs::{Jobs, catch_up, schedule};

/// An `@every` period of this length is likely to be cut short by a change of leader.
const LONG_PERIOD: SignedDuration = SignedDuration::from_hours(1);

/// The limit on the number of jobs that the sidecar monitors, which bounds its memory.
const MAX_JOBS: usize = 50_000;

/// The most recent job list. It is `None` before the first read and during each later one, so that two lists are not in
/// memory at once.
pub(super) type LatestJobs = Option<Arc<Jobs>>;

/// Reads the jobs, and publishes them in `latest`. Returns them in the format of the backup if `for_backup` is set.
pub(super) async fn read(
    context: &Context,
    latest: &watch::Sender<LatestJobs>,
    for_backup: bool,
) -> Result<Option<JobList>, BackupError> {
    latest.send_replace(None);
    let read_at = Timestamp::now();
    let mut jobs = Vec::with_capacity(context.status.borrow().count.unwrap_or(0));
    // A list that is too large for the backup is still monitored.
    let mut backup = Ok(for_backup.then(|| JobListBuilder::new(list::MAX_JSON_BYTES)));
    let dkron = context.dkron();
    let read = dkron.for_each_job(|json| {
        if let Ok(Some(builder)) = &mut backup
            && let Err(error) = builder.add(json)
        {
            backup = Err(error);
        }
        if jobs.len() == MAX_JOBS {
            return Err(DkronError::Failed(format!("dkron has more than {MAX_JOBS} jobs")));
        }
        let invalid = |_| DkronError::Failed("dkron's job list contains an item that is not a valid job".into());
        serde_json::from_str::<Job>(json.get()).map(|job| jobs.push(job)).map_err(invalid)
    });
    if let Err(error) = read.await {
        context.status.send_modify(|status| status.blocked_error = Some(error.to_string()));
        return Err(error.into());
    }
    let default_window = context.default_catch_up();
    let has_long_period = |job: &&Job| {
        job.is_scheduled()
            && schedule::every_period(&job.schedule) >= Some(LONG_PERIOD)
            && !catch_up::is_requested(job, default_window)
    };
    let jobs = Arc::new(Jobs::new(jobs, read_at));
    context.status.send_modify(|status| {
        status.count = Some(jobs.all().len());
        status.long_periods = jobs.all().iter().filter(has_long_period).map(|job| job.name.to_string()).collect();
    });
    latest.send_replace(Some(Arc::clone(&jobs)));
    // If the members cannot be read, the previous survey stays. Its time shows how old it is.
    if let Ok(nodes) = dkron.nodes().await {
        let survey = Survey::new(&jobs, &nodes, context.status.borrow().survey.as_ref());
        context.status.send_modify(|status| status.survey = Some(survey));
    }
    backup?.map(JobListBuilder::finish).transpose()
}

/// Waits for a list whose read began after `time`.
pub(super) async fn read_after(latest: &mut watch::Receiver<LatestJobs>, time: Timestamp) -> Arc<Jobs> {
    loop {
        if let Some(jobs) = newer_than(latest, time) {
            return jobs;
        }
        if latest.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

/// Returns the most recent list, if its read began after `time`.
pub(super) fn newer_than(latest: &mut watch::Receiver<LatestJobs>, time: Timestamp) -> LatestJobs {
    latest.borrow_and_update().clone().filter(|jobs| jobs.read_at > time)
}
