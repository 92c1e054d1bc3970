//! Runs the code under test, and answers its requests from the [`World`].

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::sync::{Mutex, MutexGuard};
use std::task::Poll;

use axum::body::Body;
use axum::http::{Method, Response};
use dkron_ha::common::job_error::JobError;
use dkron_ha::common::k8s::backup_heartbeat::BackupHeartbeat;
use dkron_ha::dkron::{DkronError, DkronTransport};
use dkron_ha::job_backup::restore::{self, ManualRestore, Target};
use dkron_ha::job_backup::restore_proof::Doubt;
use dkron_ha::job_backup::store::Retained;
use dkron_ha::job_backup::sync::{ClusterIdentity, Environment, LeaseRecords, SyncOutcome, Synchronizer};
use dkron_ha::job_definitions::apply::{Distance, Progress, Writer};
use dkron_ha::job_definitions::plan::Origin;
use dkron_ha::job_definitions::restore_mark::Mark;
use dkron_ha::job_definitions::source::JobSource;
use dkron_ha::job_runs::earlier_runs::{ForbidJob, Obstacles};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use test_support::job_api::{Job, JobApi, parse_upload, upload_answer};

use super::coverage::Situation;
use super::jobs::{self, Jobs};
use super::oracle::{HEARTBEAT_LIFETIME, Property, RestoreWrite};
use super::world::{Defect, Sidecars, World};

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("an unpoisoned lock")
}

/// One connection to the server that leads in `term`. After that term the server is cut off from the others: it still
/// lists the jobs that it had and reaches the API server, but cannot write jobs.
pub struct Server<'a> {
    world: &'a Mutex<World>,
    term: usize,
    /// The jobs to restore, if this is the connection of `dkron-ha jobs restore` and not of the sidecar.
    manual_source: Option<Jobs>,
    reads: Mutex<Reads>,
}

/// What the code under test has read since it last listed the jobs.
#[derive(Default)]
struct Reads {
    listed_at: usize,
    listed: BTreeSet<String>,
    job_read_at: BTreeMap<String, usize>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Delivery {
    Succeeds,
    Fails,
    /// The request takes effect, but its response is lost.
    FailsAfterEffect,
}

impl<'a> Server<'a> {
    pub fn connect_to_leader(world: &'a Mutex<World>) -> Self {
        Self { world, term: lock(world).past_terms.len(), manual_source: None, reads: Mutex::default() }
    }

    /// Runs rounds of the automatic backup until it is cancelled.
    pub async fn run_sidecar(self) {
        let id = lock(self.world).disks.cluster_id.clone();
        let cluster = ClusterIdentity {
            namespace: "jobs".into(),
            name: "dkron".into(),
            id,
            bootstrapped: true,
            ..ClusterIdentity::default()
        };
        let mut synchronizer = Synchronizer::default();
        loop {
            let listed_at = self.now();
            let round = async {
                synchronizer.sync(&self, &cluster, restore::read_jobs(&self, usize::MAX).await?, listed_at, false).await
            };
            let result = round.await;
            let mut world = lock(self.world);
            self.log(&mut world, &format!("ends a round: {:?}", result.as_ref().map_err(|error| &error.detail)));
            let is_idle =
                matches!(result, Ok(SyncOutcome::Unchanged | SyncOutcome::UpToDate(_) | SyncOutcome::Postponed));
            world.idle_rounds += usize::from(is_idle);
            if let Ok(SyncOutcome::Restored { doubt: Some(doubt), .. }) = &result {
                let holds = !world.was_kept_up;
                world.oracle.require(holds, Property::KeptUpJobsNeedNoPerson, || doubt.to_string());
            }
            let situation = match result {
                Ok(SyncOutcome::Restored { doubt: Some(Doubt::Outlived), .. }) => Situation::BackupOutlived,
                Ok(SyncOutcome::Restored { doubt: Some(_), .. }) => Situation::JobsHeld,
                Ok(SyncOutcome::Resumed { .. }) => Situation::SecondPassResumed,
                Ok(SyncOutcome::Saved { retained: Some(Retained::Vanished(_)), .. }) => Situation::JobsVanished,
                Ok(SyncOutcome::Saved { retained: Some(Retained::NotRestored(_)), .. }) => {
                    Situation::OldClusterNotRestored
                }
                Err(_) if world.secret.record.restoring => Situation::FirstPassInterrupted,
                _ => continue,
            };
            world.coverage.count_if(true, situation);
        }
    }

    /// Does what `dkron-ha jobs restore --missing` does.
    pub async fn restore_manually(mut self, file: Vec<u8>) {
        self.manual_source = Some(jobs::parse(&file));
        let wanted = JobSource::from_json(file).expect("a valid job list");
        let Ok(existing) = restore::list(&self).await else { return };
        let writer = Writer { dkron: &self, distance: Distance::Remote, progress: &Progress::default() };
        let result = restore::restore_manually(&writer, &wanted, existing, Origin::File { now: self.now() }).await;
        let mut world = lock(self.world);
        self.log(&mut world, &format!("ends: {:?}", result.as_ref().map_err(|error| &error.detail)));
        world
            .coverage
            .count_if(matches!(result, Ok(ManualRestore { created: None, .. })), Situation::ManualRestoreResumed);
        // The user follows the advice in the error, which may be to repeat the command only if a job is still disabled.
        let is_any_paused = world.disks.api.jobs.values().any(|job| jobs::mark(job).is_some() && !jobs::is_held(job));
        let is_repeated = result.is_err_and(|error| is_any_paused || !error.detail.contains("only if job"));
        if !is_repeated {
            world.manual_restore = None;
        }
    }

    /// Does what `dkron-ha jobs restore --enable` does.
    pub async fn enable_held(mut self) {
        self.manual_source = Some(Jobs::new());
        let Ok(listed) = restore::list(&self).await else { return };
        let writer = Writer { dkron: &self, distance: Distance::Remote, progress: &Progress::default() };
        let result = restore::enable(&writer, &listed, |mark, _| Mark::is_held(mark)).await;
        self.log(&mut lock(self.world), &format!("has enabled the held jobs: {result:?}"));
    }

    fn log(&self, world: &mut World, event: &str) {
        let program = if self.manual_source.is_some() { "the CLI at server" } else { "sidecar" };
        world.log(format!("    {program} {} {event}", self.term));
    }

    /// Waits until the request may be answered, and decides whether it fails. Concurrent requests get their turns in
    /// random order.
    async fn wait_for_turn(&self) -> Delivery {
        poll_fn(|context| {
            let mut world = lock(self.world);
            if !world.has_free_turn || world.random.bool() {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            world.has_free_turn = false;
            Poll::Ready(if world.random.u8(..100) >= world.failure_percent {
                Delivery::Succeeds
            } else if world.random.bool() {
                Delivery::Fails
            } else {
                Delivery::FailsAfterEffect
            })
        })
        .await
    }

    /// Like [`Self::wait_for_turn`], for a request to the API server.
    async fn wait_for_api_server(&self) -> Delivery {
        let delivery = self.wait_for_turn().await;
        if lock(self.world).sidecars == Sidecars::CutOff { Delivery::Fails } else { delivery }
    }

    fn is_leader(&self, world: &World) -> bool {
        self.term == world.past_terms.len()
    }

    fn get(&self, world: &mut World, path: &str) -> Response<Body> {
        let step = world.step();
        let hides_jobs = world.has(Defect::ClientJobsAreHidden);
        let api = world.past_terms.get_mut(self.term).unwrap_or(&mut world.disks.api);
        let mut reads = lock(&self.reads);
        let Some(name) = path.strip_prefix("/v1/jobs/") else {
            *reads = Reads { listed_at: step, listed: api.jobs.keys().cloned().collect(), ..Reads::default() };
            return api.handle(&Method::GET, path, &[]);
        };
        reads.job_read_at.insert(name.into(), step);
        let is_client_job = api.jobs.get(name).is_some_and(|job| jobs::mark(job).is_none());
        let is_new = is_client_job && !reads.listed.contains(name) && world.secret.record.restoring;
        world.coverage.count_if(is_new && !world.oracle.was_restored(name), Situation::ClientWriteDuringRestore);
        if hides_jobs && is_client_job {
            return JobApi::default().handle(&Method::GET, path, &[]);
        }
        api.handle(&Method::GET, path, &[])
    }

    /// dkron saves the jobs of an upload one after the other, so one can fall due before the next is saved.
    fn upload(&self, world: &mut World, form: &[u8]) -> Response<Body> {
        let jobs = parse_upload(form).expect("the parent of each job");
        let save = |job: Job| {
            self.log(world, &format!("uploads {}", jobs::describe(&job)));
            // An upload relies on the listing, and does not read its jobs again.
            let mut reads = lock(&self.reads);
            let listed_at = reads.listed_at;
            reads.job_read_at.insert(job.name.clone(), listed_at);
            drop(reads);
            self.post(world, "/v1/jobs", &serde_json::to_vec(&job).expect("JSON")).status().is_success()
        };
        Response::new(upload_answer(jobs, save).to_string().into())
    }

    fn post(&self, world: &mut World, path: &str, body: &[u8]) -> Response<Body> {
        let job: Job = serde_json::from_slice(body).expect("a JSON job");
        let old = world.disks.api.jobs.get(&job.name).cloned();
        let response = world.disks.api.handle(&Method::POST, path, body);
        let Some(saved) = world.disks.api.jobs.get_mut(&job.name) else {
            world.oracle.restore_rejected(&job, world.now);
            return response;
        };
        if world.defect == Some(Defect::MarksAreDropped) {
            jobs::remove_mark(saved);
        }
        let has_client_jobs =
            world.disks.api.jobs.keys().any(|name| !world.oracle.was_restored(name) && *name != job.name);
        world.coverage.count_if(world.secret.record.restoring && has_client_jobs, Situation::RestoreBesideClientJobs);
        world.coverage.count_if(job.disabled && jobs::mark(&job).is_none(), Situation::DisabledJobRestored);
        world.oracle.restore_writes(&RestoreWrite {
            job: &job,
            replaces: old.as_ref(),
            read_at: lock(&self.reads).job_read_at.get(&job.name).copied(),
            source: self.manual_source.as_ref().unwrap_or(&world.secret.latest),
            is_manual: self.manual_source.is_some(),
            is_source_outdated: world.outdated_by.as_ref().is_some_and(|id| *id != world.disks.cluster_id),
        });
        // The worst time for a job to fall due is right after the restore has written it.
        if world.failure_percent > 0 && world.random.bool() {
            world.run_scheduled_job(|due| due.name == job.name);
        }
        response
    }
}

impl DkronTransport for Server<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        let mut delivery = self.wait_for_turn().await;
        let world = &mut *lock(self.world);
        let job = serde_json::from_slice(&json).ok().as_ref().map(jobs::describe);
        if method == Method::POST && !self.is_leader(world) {
            delivery = Delivery::Fails;
        }
        self.log(world, &format!("sends {method} {}: {delivery:?}", job.as_deref().unwrap_or(path)));
        if delivery == Delivery::Fails {
            return Err(DkronError::Failed("the request was lost".into()));
        }
        let response = match (method.as_str(), path) {
            ("POST", "/v1/restore") => self.upload(world, &json),
            ("POST", _) => self.post(world, path, &json),
            _ => self.get(world, path),
        };
        let is_lost = delivery == Delivery::FailsAfterEffect;
        world.coverage.count_if(is_lost && method == Method::POST, Situation::WriteAppliedButFailed);
        if is_lost { Err(DkronError::Failed("the response was lost".into())) } else { Ok(response) }
    }
}

fn result_of(delivery: Delivery) -> Result<(), JobError> {
    if delivery == Delivery::Succeeds { Ok(()) } else { Err(JobError::transient("the request failed")) }
}

impl Target for Server<'_> {
    async fn find_earlier_runs(&self, _: &[ForbidJob<'_>]) -> Obstacles {
        unreachable!("the model has no forbid jobs")
    }
}

impl Environment for Server<'_> {
    async fn read_secret(&self) -> Result<Secret, JobError> {
        let delivery = self.wait_for_api_server().await;
        let mut world = lock(self.world);
        self.log(&mut world, &format!("reads the Secret: {delivery:?}"));
        let is_outdated =
            world.has(Defect::SecretReadsAreOutdated) && world.secret.record.cluster_id != world.disks.cluster_id;
        result_of(delivery).map(|()| world.secret.read(is_outdated))
    }

    async fn write_secret(&self, secret: Secret) -> Result<(), JobError> {
        let delivery = self.wait_for_api_server().await;
        let world = &mut *lock(self.world);
        // A conflict does the most harm during a restore, so it is more frequent then.
        if world.secret.record.restoring && world.failure_percent > 0 && world.random.u8(..5) == 0 {
            world.touch_secret();
        }
        let is_conflict = world.secret.conflicts_with(&secret);
        world.coverage.count_if(is_conflict, Situation::SecretConflict);
        if is_conflict || delivery == Delivery::Fails {
            let is_last_write = world.secret.record.restoring && !lock(&self.reads).job_read_at.is_empty();
            world.coverage.count_if(is_last_write, Situation::LastSecretWriteFailed);
            self.log(world, "fails to write the Secret");
            return Err(JobError::transient("the Secret was not written"));
        }
        if world.is_too_old_for_a_restore() {
            // A job that a client has created since this server listed the jobs belongs to the next backup.
            world.oracle.allow_missing_in_kept(&lock(&self.reads).listed, world.now);
        }
        if !world.has(Defect::SecretWritesAreDropped) {
            world.secret.write(secret);
        }
        let stored = &world.secret;
        let contents = format!("{:?}, latest {:?}, kept {:?}", stored.record, stored.latest.keys(), stored.kept.keys());
        self.log(world, &format!("writes the Secret with {contents}: {delivery:?}"));
        world.oracle.secret_written(&world.secret, &world.disks.api.jobs, lock(&self.reads).listed_at);
        result_of(delivery)
    }

    async fn read_lease(&self) -> Result<LeaseRecords, JobError> {
        let delivery = self.wait_for_api_server().await;
        let mut world = lock(self.world);
        self.log(&mut world, &format!("reads the Lease: {delivery:?}"));
        result_of(delivery).map(|()| LeaseRecords {
            outdated_by: world.outdated_by.clone().filter(|_| !world.has(Defect::LeaseReadsAreEmpty)),
            heartbeat: world.heartbeat.filter(|_| !world.has(Defect::HeartbeatsAreIgnored)),
            servers_stopped: world.servers_stopped.filter(|_| !world.has(Defect::StopsAreNotRecorded)),
        })
    }

    /// The real sidecar runs no round once its dkron says that it does not lead.
    async fn renew_heartbeat(&self, checked_at: Timestamp, _: usize) -> Result<(), JobError> {
        let delivery = self.wait_for_api_server().await;
        let mut world = lock(self.world);
        if delivery != Delivery::Fails && self.is_leader(&world) {
            let expires_at = checked_at + HEARTBEAT_LIFETIME;
            world.heartbeat = Some(BackupHeartbeat { checked_at, expires_at, is_final: false });
        }
        self.log(&mut world, &format!("renews the heartbeat: {delivery:?}"));
        result_of(delivery)
    }

    async fn write_outdated(&self, cluster_id: Option<&str>) -> Result<(), JobError> {
        let delivery = self.wait_for_api_server().await;
        let mut world = lock(self.world);
        if delivery != Delivery::Fails {
            world.outdated_by = cluster_id.map(Into::into);
        }
        self.log(&mut world, &format!("writes {cluster_id:?} to the Lease: {delivery:?}"));
        result_of(delivery)
    }

    async fn confirm_leadership(&self) -> Result<(), JobError> {
        let delivery = self.wait_for_turn().await;
        let mut world = lock(self.world);
        let is_confirmed = self.is_leader(&world) || world.has(Defect::FormerLeaderIsConfirmed);
        world.coverage.count_if(!is_confirmed, Situation::FormerLeaderRefused);
        let delivery = if is_confirmed { delivery } else { Delivery::Fails };
        self.log(&mut world, &format!("confirms its leadership: {delivery:?}"));
        result_of(delivery)
    }

    fn now(&self) -> Timestamp {
        Timestamp::UNIX_EPOCH + lock(self.world).now
    }
}
