//! One round of the automatic backup: compares dkron's jobs with the Secret, and then saves or restores them.
//!
//! A round may be cancelled or fail at any point. The Secret and the paused jobs hold everything that the next round, or
//! the next leader, needs in order to continue. All I/O goes through [`Environment`], so that tests can interleave it
//! with failures.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;

use super::list::JobList;
use super::order::RestorePlan;
use super::pause::Mark;
use super::restore::{self, Created};
use super::store::{self, BackupAction, ClusterBackup, ListSummary, LiveCluster, Losses, Retained};
use crate::common::job_error::JobError;
use crate::dkron::DkronTransport;
use crate::job_runs::status::OtherBackup;

/// How often the Secret is read even though no job has changed. It may have been deleted, and old jobs in it expire.
const SECRET_RESYNC_INTERVAL: Duration = Duration::from_secs(600);

/// The leader's access to its dkron, to the backup Secret and to the time.
pub trait Environment: DkronTransport {
    fn read_secret(&self) -> impl Future<Output = Result<Secret, JobError>> + Send;

    /// Replaces the Secret. Fails if its `resourceVersion` has changed since it was read.
    fn write_secret(&self, secret: Secret) -> impl Future<Output = Result<(), JobError>> + Send;

    /// Fails unless this server is still the leader, with a running scheduler.
    fn confirm_leadership(&self) -> impl Future<Output = Result<(), JobError>> + Send;

    fn now(&self) -> Timestamp;
}

/// Identifies the cluster whose jobs are backed up.
#[derive(Clone, Debug)]
pub struct ClusterIdentity {
    pub namespace: String,
    pub name: String,
    /// See [`LiveCluster::id`].
    pub id: String,
    /// See [`LiveCluster::bootstrapped`].
    pub bootstrapped: bool,
    /// See [`LiveCluster::predecessor_stopped_by`].
    pub predecessor_stopped_by: Option<Timestamp>,
}

/// What a round has done.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncOutcome {
    /// No job has changed since an earlier round found the backup up to date.
    Unchanged,
    /// The backup, if there is one, matches the jobs.
    UpToDate(Option<ListSummary>),
    /// The jobs have changed, but the last backup is too recent to write another.
    Postponed(Option<ListSummary>),
    Saved {
        latest: Option<ListSummary>,
        retained: Option<Retained>,
        /// See [`Losses::one_off`].
        one_off: Vec<String>,
    },
    Restored {
        backup: ListSummary,
        created: Created,
        /// The one-off jobs that were restored as disabled.
        held: Vec<String>,
    },
    /// This many jobs of an interrupted restore were enabled, and the one-off jobs in `held` stay disabled.
    Resumed { backup: Option<ListSummary>, enabled: usize, held: Vec<String> },
}

/// The backup state of one leader. Create it when the scheduler has started, and drop it when leadership ends.
#[derive(Debug, Default)]
pub struct Synchronizer {
    /// The number of jobs that dkron last listed.
    pub job_count: usize,
    /// The compressed size of those jobs.
    pub compressed_bytes: usize,
    /// Whether a restore is known to be unfinished.
    pub is_restoring: bool,
    /// What else the Secret held when it was last read.
    pub other_backups: Vec<OtherBackup>,
    /// Whether this leader has seen the backup match its jobs. From then on, a job that disappears was deleted.
    has_synced: bool,
    /// The sorted names of the jobs that dkron rejected in this leader's restore. They have already been reported.
    rejected: Vec<String>,
    last_sync: Option<LastSync>,
}

/// The last time that the Secret was known to match dkron's jobs.
#[derive(Clone, Copy, Debug)]
struct LastSync {
    /// A hash of the cluster's ID and its jobs.
    hash: u64,
    at: Timestamp,
}

impl Synchronizer {
    /// Runs one round with `jobs`, which have just been read from dkron. Changed jobs
    /// are saved no sooner than `min_interval` after the last backup.
    ///
    /// # Errors
    /// Fails if a request fails, if the Secret cannot be used, or if the jobs do not fit into it.
    pub async fn sync(
        &mut self,
        env: &impl Environment,
        cluster: &ClusterIdentity,
        jobs: JobList,
        min_interval: Duration,
    ) -> Result<SyncOutcome, JobError> {
        let last_sync = self.last_sync.take();
        self.job_count = jobs.names.len();
        self.compressed_bytes = jobs.compressed.len();
        let has_paused_jobs = jobs.has_mark(Mark::Automatic);
        self.is_restoring |= has_paused_jobs;

        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&cluster.id, &jobs.compressed));
        let is_recent = |sync: LastSync| env.now().duration_since(sync.at).unsigned_abs() < SECRET_RESYNC_INTERVAL;
        if !has_paused_jobs && last_sync.is_some_and(|sync| sync.hash == hash && is_recent(sync)) {
            self.last_sync = last_sync;
            return Ok(SyncOutcome::Unchanged);
        }

        let mut secret = env.read_secret().await?;
        // Confirm leadership after reading the Secret. A successor has then either not written yet, or it makes this
        // round's conditional write fail. So a former leader cannot replace a newer backup with its outdated list.
        env.confirm_leadership().await?;
        self.other_backups =
            store::other_backups(secret.data.get_or_insert_default(), &cluster.namespace, &cluster.name);
        let backup = open(&mut secret, cluster)?;
        let latest = backup.latest();
        if has_paused_jobs && backup.has_created_all_jobs(&cluster.id) {
            // An unreadable backup must not keep the paused jobs disabled.
            let held = match backup.plan_restore(env.now(), None) {
                Ok(plan) => restore::find_held(env, &plan).await?,
                Err(_) => Vec::new(),
            };
            let enabled = restore::enable_listed(env, &jobs, Mark::Automatic).await?;
            self.is_restoring = false;
            return Ok(SyncOutcome::Resumed { backup: latest, enabled, held });
        }

        let ClusterIdentity { id, bootstrapped, predecessor_stopped_by, .. } = cluster.clone();
        let live = LiveCluster { id, bootstrapped, has_new_leader: !self.has_synced, predecessor_stopped_by, jobs };
        let outcome = match backup.reconcile(&live, env.now(), min_interval)? {
            BackupAction::Wait => return Ok(SyncOutcome::Postponed(latest)),
            BackupAction::UpToDate => SyncOutcome::UpToDate(latest),
            BackupAction::Write(Losses { retained, one_off }) => {
                drop(live);
                let latest = open(&mut secret, cluster)?.latest();
                env.write_secret(secret).await?;
                SyncOutcome::Saved {
                    latest,
                    retained: retained.and_then(|retained| self.without_rejected(retained)),
                    one_off,
                }
            }
            BackupAction::Restore(plan, backup) => {
                self.is_restoring = true;
                env.write_secret(secret).await?;
                let created = restore::create_paused(env, &plan, &live.jobs, Mark::Automatic).await?;
                let held = restore::find_held(env, &plan).await?;
                finish_restore(env, cluster, &plan).await?;
                self.is_restoring = false;
                // Rejected jobs are missing without having been deleted, so the next round must retain them.
                self.has_synced = created.rejected.is_empty();
                self.rejected = created.rejected.iter().map(|rejected| rejected.job.clone()).collect();
                return Ok(SyncOutcome::Restored { backup, created, held });
            }
        };
        self.is_restoring = false;
        self.has_synced = true;
        self.last_sync = Some(LastSync { hash, at: env.now() });
        Ok(outcome)
    }

    /// Makes the next round read the Secret, even if no job has changed.
    pub fn resync(&mut self) {
        self.last_sync = None;
    }

    fn without_rejected(&self, retained: Retained) -> Option<Retained> {
        let Retained::Vanished(mut names) = retained else { return Some(retained) };
        names.retain(|name| self.rejected.binary_search(name).is_err());
        (!names.is_empty()).then_some(Retained::Vanished(names))
    }
}

/// Records in the Secret that all jobs of `plan` exist, and only then enables them.
async fn finish_restore(env: &impl Environment, cluster: &ClusterIdentity, plan: &RestorePlan) -> Result<(), JobError> {
    // Read the Secret again. All clusters in the namespace share it, so another one may have written to it by now.
    let mut secret = env.read_secret().await?;
    open(&mut secret, cluster)?.finish_restore(&cluster.id)?;
    env.write_secret(secret).await?;
    restore::enable_paused(env, &plan.jobs, Mark::Automatic).await.map(drop)
}

fn open<'a>(secret: &'a mut Secret, cluster: &'a ClusterIdentity) -> Result<ClusterBackup<'a>, JobError> {
    ClusterBackup::open(secret.data.get_or_insert_default(), &cluster.namespace, &cluster.name)
}
