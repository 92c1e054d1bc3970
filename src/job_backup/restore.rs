//! Restores jobs through dkron's HTTP API, in two passes that are both safe to interrupt and repeat.
//!
//! 1. [`create_paused`] creates the missing jobs, [paused](super::pause): disabled, and marked in their metadata. No
//!    restored job runs during this pass.
//! 2. [`enable_paused`] enables the paused jobs, children first. It never creates a job, so a job that has already run
//!    and deleted itself does not come back.
//!
//! The end of the first pass must be recorded before the second begins. The sidecar records it in the backup Secret, and
//! [`restore_manually`] records it in one job's metadata.
//!
//! Each job gets its own request, because dkron's `/v1/restore` overwrites existing jobs, only accepts a child together
//! with its parent, and fails if a single job is invalid.

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::value::RawValue;

use super::list::{JobList, JobListBuilder};
use super::order::{OrderedJob, RestorePlan};
use super::pause::{self, Mark};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::list_names;
use crate::dkron::{Dkron, DkronTransport, Written};

/// The maximum number of jobs that are written at once. Writing them concurrently lets Raft commit several together.
const MAX_CONCURRENT_WRITES: usize = 8;

/// The result of the first pass.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Created {
    /// The number of jobs that were created. The others were rejected or already existed.
    pub count: usize,
    /// The jobs that dkron rejected permanently, sorted by name.
    pub rejected: Vec<Rejected>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rejected {
    pub job: String,
    /// It can quote a field of the job, so it is only shown to a user who has supplied that job.
    pub reason: String,
}

impl Created {
    /// Returns the error that reports the rejected jobs, if there are any.
    pub fn rejection(&self) -> Option<JobError> {
        let names = list_names(self.rejected.iter().map(|rejected| &*rejected.job));
        (!self.rejected.is_empty()).then(|| JobError::new(diagnostics::JOBS_REJECTED, names))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub enum ManualRestore {
    Completed(Created),
    /// An earlier restore had already created its jobs, so this one only enabled those that were still paused.
    Resumed {
        enabled: usize,
    },
}

/// Reads all jobs of a cluster, without a size limit.
///
/// # Errors
/// Fails if the request fails.
pub async fn read_jobs(dkron: &impl DkronTransport) -> Result<JobList, JobError> {
    let mut builder = JobListBuilder::new(usize::MAX);
    Dkron(dkron).for_each_job(|job| builder.add(job).map(drop)).await?;
    builder.finish()
}

/// Restores the jobs of `plan` for `dkron-ha jobs restore`. `existing` are the cluster's jobs.
///
/// # Errors
/// Fails if a request fails. The error says how to continue.
pub async fn restore_manually(
    dkron: &impl DkronTransport,
    plan: &RestorePlan,
    existing: &JobList,
) -> Result<ManualRestore, JobError> {
    let jobs = &plan.jobs;
    let advise = |error: JobError, advice: &str| JobError::new(error.code, format!("{}; {advice}", error.detail));
    let all_but_last = async {
        let result = if existing.has_mark(Mark::ManualComplete) {
            ManualRestore::Resumed { enabled: enable_listed(dkron, existing, Mark::Manual).await? + 1 }
        } else {
            let created = create_paused(dkron, plan, existing, Mark::Manual).await?;
            // Children are enabled first, so pick a job without a paused parent to mark and to enable last.
            for first in jobs {
                if replace_mark(dkron, &first.name, Mark::Manual, Some(Mark::ManualComplete)).await? {
                    enable_paused(dkron, jobs, Mark::Manual).await?;
                    break;
                }
            }
            ManualRestore::Completed(created)
        };
        // The API server's pod proxy answers 404 once the leader's pod is gone, which looks like a missing job above.
        let paused = read_jobs(dkron).await?.paused;
        if jobs.iter().any(|job| paused.get(&*job.name) == Some(&Mark::Manual)) {
            return Err(JobError::transient("some restored jobs are still disabled"));
        }
        Ok((result, paused))
    };
    let (result, paused) = all_but_last.await.map_err(|error| advise(error, "run the command again with --missing"))?;
    for name in paused.iter().filter(|(_, mark)| **mark == Mark::ManualComplete).map(|(name, _)| name) {
        // Once this mark is gone, a repeated restore would create one-off jobs again that have already run.
        let advice =
            format!("only if job {} is still disabled, run the command again with --missing", list_names([&**name]));
        let enabled = replace_mark(dkron, name, Mark::ManualComplete, None).await;
        if !enabled.map_err(|error| advise(error, &advice))? {
            return Err(advise(JobError::transient("the last job was not found"), &advice));
        }
    }
    Ok(result)
}

/// Creates the jobs of `plan` that the cluster lacks, paused with `mark`.
///
/// # Errors
/// Fails if a job could not be created but a retry may succeed.
pub async fn create_paused(
    dkron: &impl DkronTransport,
    plan: &RestorePlan,
    existing: &JobList,
    mark: Mark,
) -> Result<Created, JobError> {
    let mut created = Created::default();
    let mut writes = Writes::new(|result| match result {
        Creation::Created => created.count += 1,
        Creation::Rejected(rejected) => created.rejected.push(rejected),
        Creation::Exists => {}
    });
    let mut definitions = plan.definitions();
    for job in &plan.jobs {
        let definition = definitions.take(job)?;
        if !existing.names.contains(&*job.name) {
            writes.start(job.batch, create_if_missing(dkron, job, definition, mark)).await?;
        }
    }
    writes.finish().await?;
    created.rejected.sort();
    Ok(created)
}

/// Returns the one-off jobs that `plan` restores as disabled, and that dkron now has as disabled.
///
/// This asks dkron, because the job may have been created by an earlier attempt, or by a client that enabled it.
///
/// # Errors
/// Fails if a request fails.
pub async fn find_held(dkron: &impl DkronTransport, plan: &RestorePlan) -> Result<Vec<String>, JobError> {
    let mut held = Vec::new();
    for job in plan.jobs.iter().filter(|job| job.is_held) {
        if Dkron(dkron).job_json(&job.name).await?.is_some_and(|json| pause::is_disabled_by_user(&json)) {
            held.push(job.name.to_string());
        }
    }
    Ok(held)
}

/// Enables those of `jobs` that are paused with `mark`, and returns their number. `jobs` must be in restore order.
///
/// # Errors
/// Fails if a request fails.
pub async fn enable_paused(dkron: &impl DkronTransport, jobs: &[OrderedJob], mark: Mark) -> Result<usize, JobError> {
    let mut count = 0;
    let mut writes = Writes::new(|was_paused| count += usize::from(was_paused));
    for job in jobs.iter().rev() {
        writes.start(job.batch, replace_mark(dkron, &job.name, mark, None)).await?;
    }
    writes.finish().await?;
    Ok(count)
}

/// Enables the jobs that were paused with `mark` when the cluster's jobs were listed, and returns their number.
///
/// # Errors
/// Fails if a request fails.
pub async fn enable_listed(dkron: &impl DkronTransport, listed: &JobList, mark: Mark) -> Result<usize, JobError> {
    let mut jobs = RestorePlan::from_gzip(listed.compressed.clone(), usize::MAX)?.jobs;
    jobs.retain(|job| listed.paused.get(&*job.name) == Some(&mark));
    enable_paused(dkron, &jobs, mark).await
}

enum Creation {
    Created,
    Exists,
    Rejected(Rejected),
}

async fn create_if_missing(
    dkron: &impl DkronTransport,
    job: &OrderedJob,
    definition: Box<RawValue>,
    mark: Mark,
) -> Result<Creation, JobError> {
    // dkron cannot create a job conditionally. Look again right before writing, because a client may have created the
    // job since the list was read.
    if Dkron(dkron).job_json(&job.name).await?.is_some() {
        return Ok(Creation::Exists);
    }
    let rejected = |reason| Ok(Creation::Rejected(Rejected { job: job.name.to_string(), reason }));
    let mut body = job.request_body(&definition)?;
    if !pause::is_disabled_by_user(&body) {
        let Ok(paused) = pause::set_mark(&body, Some(mark)) else {
            return rejected("its field disabled must be a boolean, and metadata an object".into());
        };
        body = paused;
    }
    match Dkron(dkron).write_job(body).await? {
        Written::Accepted => Ok(Creation::Created),
        Written::Rejected { reason } => rejected(reason),
    }
}

/// Replaces a job's mark if that is `old`, and returns whether it was. Without a `new` mark, the job is enabled.
///
/// This edits the job as dkron has it now, so a client's changes to a paused job are preserved. The request
/// must repeat the job's `dependent_jobs`, or every server up to dkron 4.0.8 would drop its children.
async fn replace_mark(dkron: &impl DkronTransport, name: &str, old: Mark, new: Option<Mark>) -> Result<bool, JobError> {
    let job = Dkron(dkron).job_json(name).await?;
    let Some(job) = job.filter(|job| pause::find_mark(job) == Some(old)) else { return Ok(false) };
    let failed = || JobError::transient(format!("failed to enable the restored job {}", list_names([name])));
    let body = pause::set_mark(&job, new).map_err(|_| failed())?;
    if Dkron(dkron).write_job(body).await? == Written::Accepted { Ok(true) } else { Err(failed()) }
}

/// Runs one batch at a time, with its writes in parallel, and passes each result to `record`.
struct Writes<F, R> {
    in_flight: FuturesUnordered<F>,
    batch: usize,
    record: R,
}

impl<T, F: Future<Output = Result<T, JobError>>, R: FnMut(T)> Writes<F, R> {
    fn new(record: R) -> Self {
        Self { in_flight: FuturesUnordered::new(), batch: 0, record }
    }

    async fn start(&mut self, batch: usize, write: F) -> Result<(), JobError> {
        while (self.in_flight.len() >= MAX_CONCURRENT_WRITES || batch != self.batch)
            && let Some(result) = self.in_flight.next().await
        {
            (self.record)(result?);
        }
        self.batch = batch;
        self.in_flight.push(write);
        Ok(())
    }

    async fn finish(mut self) -> Result<(), JobError> {
        while let Some(result) = self.in_flight.next().await {
            (self.record)(result?);
        }
        Ok(())
    }
}
