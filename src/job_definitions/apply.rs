//! Sends the steps of a [plan](super::plan) to dkron.
//!
//! The entry point is [`Writer::apply`].
//!
//! dkron cannot write a job conditionally. So a step first reads its job, and is dropped if a client has created the
//! job or changed its mark since the listing. That takes two round trips, which is too slow from a laptop. The CLI
//! therefore first uploads whole families to `/v1/restore`, and only sends those steps singly that dkron has not
//! confirmed. An upload overwrites what a client has written to the same job since the listing.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use super::definition;
use super::plan::{Action, Phase, Rejected, Step};
use super::restore_mark::{self, Mark};
use super::source::{Definitions, JobSource};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::text::list_names;
use crate::dkron::types::Job;
use crate::dkron::{Dkron, DkronTransport, TOO_LARGE, Written};
use crate::job_runs::pause::Pauses;

/// dkron saves the jobs of an upload one after the other, and none if one is invalid. So there are several small ones.
const JOBS_PER_UPLOAD: usize = 50;
const CONCURRENT_UPLOADS: usize = 8;

/// A part of dkron's answer to a job that it rejects, and what that means.
const CAUSES: [(&str, &str); 6] = [
    (TOO_LARGE, "it is larger than dkron's limit of 4 MiB"),
    ("found 5", "its schedule has five fields, and dkron needs six, with seconds first"),
    ("parse job schedule", "its schedule is invalid"),
    ("unknown time zone", "dkron's image lacks its time zone"),
    ("parent job not found", "its parent is missing"),
    ("name contains illegal", "its name may only have lower-case letters, digits, _ and -"),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distance {
    /// dkron runs in the same pod.
    Local,
    /// Each request goes through the API server.
    Remote,
}

impl Distance {
    /// Concurrent writes hide the round trips, and let Raft commit several together.
    fn concurrent_writes(self) -> usize {
        if self == Self::Local { 8 } else { 64 }
    }
}

/// The steps of the phases that have been begun.
#[derive(Debug, Default)]
pub struct Progress {
    pub done: AtomicUsize,
    pub total: AtomicUsize,
}

/// What became of the steps of a phase.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Applied {
    pub planned: usize,
    /// The number of steps that have changed a job. The others were rejected, or a client was faster.
    pub count: usize,
    pub rejected: Vec<Rejected>,
}

impl Applied {
    pub fn extend(&mut self, other: Self) {
        self.planned += other.planned;
        self.count += other.count;
        self.rejected.extend(other.rejected);
    }

    /// Returns the error that names the rejected jobs with their causes, if there are any.
    pub fn rejection(&self) -> Option<JobError> {
        let causes: BTreeSet<_> = self.rejected.iter().map(|rejected| &rejected.cause).collect();
        let describe = |cause| {
            let jobs = self.rejected.iter().filter(|rejected| rejected.cause == cause);
            format!("{}: {cause}", list_names(jobs.map(|rejected| &*rejected.job)))
        };
        let parts: Vec<_> = causes.into_iter().take(CAUSES.len()).cloned().map(describe).collect();
        (!parts.is_empty()).then(|| JobError::new(diagnostics::JOBS_REJECTED, parts.join("; ")))
    }
}

/// Sends steps to one dkron, and counts them in `progress`.
pub struct Writer<'a, T> {
    pub dkron: &'a T,
    pub distance: Distance,
    pub progress: &'a Progress,
}

/// A step, and the job as that step saves it.
struct Write<'a> {
    step: &'a Step<'a>,
    body: String,
}

impl<T: DkronTransport> Writer<'_, T> {
    /// Carries out `phase`, whose jobs are from `source`. A job that dkron rejects holds up no other.
    ///
    /// # Errors
    /// Fails if a request fails, but a retry may succeed.
    pub async fn apply(&self, phase: &Phase<'_>, source: &JobSource) -> Result<Applied, JobError> {
        let planned = phase.iter().map(Vec::len).sum();
        self.progress.total.fetch_add(planned, Ordering::Relaxed);
        let uploaded = if self.distance == Distance::Remote { self.upload(phase, source).await? } else { [].into() };
        let mut applied = Applied { planned, count: uploaded.len(), rejected: Vec::new() };
        let is_left = |step: &&Step<'_>| !uploaded.contains(&*step.job.name);
        let mut definitions = source.definitions(phase.iter().flatten().filter(is_left).map(|step| step.job));
        let mut in_flight = FuturesUnordered::new();
        for sequence in phase {
            let writes = prepare(sequence.iter().filter(is_left), &mut definitions)?;
            if !writes.is_empty() {
                in_flight.push(self.send_in_order(writes));
            }
            if in_flight.len() >= self.distance.concurrent_writes() {
                applied.extend(in_flight.next().await.transpose()?.unwrap_or_default());
            }
        }
        while let Some(result) = in_flight.next().await {
            applied.extend(result?);
        }
        applied.rejected.sort();
        Ok(applied)
    }

    /// Carries out `phases`, one after the other.
    ///
    /// # Errors
    /// The same as for [`Self::apply`].
    pub async fn apply_all(&self, phases: &[Phase<'_>], source: &JobSource) -> Result<Applied, JobError> {
        let mut applied = Applied::default();
        for phase in phases {
            applied.extend(self.apply(phase, source).await?);
        }
        Ok(applied)
    }

    /// Uploads the sequences that `/v1/restore` can take, and returns the names of the jobs that dkron has saved.
    async fn upload(&self, phase: &Phase<'_>, source: &JobSource) -> Result<BTreeSet<String>, JobError> {
        let mut sequences =
            phase.iter().filter(|sequence| can_upload(sequence)).collect::<Vec<_>>().into_iter().peekable();
        let mut definitions = source.definitions(sequences.clone().flatten().map(|step| step.job));
        let (mut saved, mut in_flight) = (BTreeSet::new(), FuturesUnordered::new());
        while sequences.peek().is_some() || !in_flight.is_empty() {
            let mut writes = Vec::new();
            // An upload takes whole sequences, so that a child is in the same one as its parent.
            while let Some(sequence) = sequences.next_if(|_| writes.len() < JOBS_PER_UPLOAD) {
                writes.extend(prepare(sequence.iter(), &mut definitions)?.into_iter().map(|write| write.body));
            }
            if !writes.is_empty() {
                in_flight.push(self.upload_one(writes));
            }
            if in_flight.len() >= CONCURRENT_UPLOADS || sequences.peek().is_none() {
                saved.extend(in_flight.next().await.transpose()?.unwrap_or_default());
            }
        }
        Ok(saved)
    }

    async fn upload_one(&self, jobs: Vec<String>) -> Result<Vec<String>, JobError> {
        let saved = Dkron(self.dkron).upload_jobs(&jobs).await?;
        self.progress.done.fetch_add(saved.len(), Ordering::Relaxed);
        Ok(saved)
    }

    async fn send_in_order(&self, writes: Vec<Write<'_>>) -> Result<Applied, JobError> {
        let mut applied = Applied::default();
        for write in writes {
            let job = write.step.job;
            match self.send(write).await? {
                Some(Written::Accepted) => applied.count += 1,
                Some(Written::Rejected { reason }) => {
                    let cause = CAUSES.iter().find(|(text, _)| reason.contains(text));
                    let rejected = Rejected::new(job, cause.map_or("dkron has refused it", |(_, cause)| cause));
                    applied.rejected.push(Rejected { answer: Some(reason).filter(|it| !it.is_empty()), ..rejected });
                }
                None => {}
            }
            self.progress.done.fetch_add(1, Ordering::Relaxed);
        }
        Ok(applied)
    }

    /// Reads the job from dkron, and carries out the step if it still fits. Returns `None` if a client has made the
    /// step obsolete.
    async fn send(&self, Write { step, body }: Write<'_>) -> Result<Option<Written>, JobError> {
        let (dkron, job) = (Dkron(self.dkron), step.job);
        let read = |current: &str| Job::from_definition(current).map_err(|_| not_an_object(step));
        let body = match (step.action, dkron.job_json(&job.name).await?) {
            (Action::Create, None) => Ok(body),
            // An update does not end a maintenance pause, unless the new definition disables the job anyway.
            (Action::Update, Some(current)) => match Pauses::of(&read(&current)?).filter(|_| !job.disabled) {
                Some(pauses) => {
                    let mark = step.mark.filter(|mark| mark.allows_pause());
                    restore_mark::set_mark(&body, mark, true)
                        .and_then(|body| restore_mark::set_pauses(&body, Some(&pauses)))
                }
                None => Ok(body),
            },
            // A job that its owner has disabled gets no pause, because the end of the pause would enable it.
            (Action::Pause(pauses), Some(current)) => match read(&current)? {
                now if now.is_switched_off() && !Mark::of(&now).is_some_and(Mark::allows_pause) => return Ok(None),
                _ => restore_mark::set_pauses(&current, Some(pauses)),
            },
            // The job must still have its pause, and must not have been enabled or disabled since the listing.
            (Action::Resume, Some(current)) => match read(&current)? {
                now if now.pause().is_some() && now.disabled == job.disabled => {
                    restore_mark::set_pauses(&current, None)
                }
                _ => return Ok(None),
            },
            (Action::Delete, Some(current)) if restore_mark::find_mark(&current) == job.mark => {
                return Ok(Some(dkron.delete_job(&job.name).await?));
            }
            // This edits the job as dkron has it now, so a client's changes to a paused job are preserved.
            (Action::ChangeMark, Some(current)) if restore_mark::find_mark(&current) == job.mark => {
                restore_mark::set_mark(&current, step.mark, job.disabled)
            }
            _ => return Ok(None),
        };
        Ok(Some(dkron.write_job(body.map_err(|_| not_an_object(step))?).await?))
    }
}

/// Whether `/v1/restore` can carry out all these steps. It only accepts a child together with its parent.
fn can_upload(sequence: &[Step<'_>]) -> bool {
    // The empty name stands for the parent of a job that has none.
    let mut earlier_jobs = BTreeSet::from([""]);
    for step in sequence {
        let has_uploadable_action = matches!(step.action, Action::Create | Action::ChangeMark);
        if !has_uploadable_action || !earlier_jobs.contains(&*step.job.parent) {
            return false;
        }
        let is_new_name = earlier_jobs.insert(&step.job.name);
        if !is_new_name {
            return false;
        }
    }
    true
}

/// Builds the request body of each step.
fn prepare<'a>(
    steps: impl Iterator<Item = &'a Step<'a>>,
    definitions: &mut Definitions<'_>,
) -> Result<Vec<Write<'a>>, JobError> {
    let prepare_one = |step: &'a Step<'a>| {
        let body =
            definition::request_body(&definitions.take(step.job)?, &step.dependents, step.mark, step.job.disabled);
        Ok(Write { step, body: body.map_err(|_| not_an_object(step))? })
    };
    steps.map(prepare_one).collect()
}

fn not_an_object(step: &Step<'_>) -> JobError {
    JobError::transient(format!("job {} is not a JSON object", list_names([&*step.job.name])))
}
