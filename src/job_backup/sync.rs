//! One round of the automatic backup: compares dkron's jobs with the Secret, and then saves or restores them.
//!
//! The entry point is [`Synchronizer::sync`]. It skips a round that has nothing to do, lets [`store`] decide between a
//! backup and a restore, and carries out that decision.
//!
//! A round may be cancelled or fail at any point. The Secret and the paused jobs hold everything that the next round, or
//! the next leader, needs in order to continue. All I/O goes through [`Environment`], so that tests can interleave it
//! with failures.
//!
//! Each round that leaves the backup current renews its [heartbeat](crate::common::k8s::backup_heartbeat), without which
//! a later restore [enables no job](super::restore_proof). A leader that knows of an unsaved change does not wait for the
//! heartbeat to expire, but marks the backup as out of date. The controller sets the same mark when plain dkron may lead
//! the cluster. Both are on the scheduler's Lease, because the Secret may be the very thing that cannot be written.

use std::collections::BTreeSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;

use super::restore::{self, Target};
use super::restore_proof::{self, Doubt, Ending, Proof, Surroundings};
use super::store::{self, BackupAction, ClusterBackup, ListSummary, LiveCluster, Losses, Restore, Retained};
use crate::common::job_error::JobError;
use crate::common::k8s::backup_heartbeat::{BackupHeartbeat, ServerLife, ServersStopped};
use crate::common::names::annotation;
use crate::job_definitions::apply::{Applied, Distance, Progress, Writer};
use crate::job_definitions::list::JobList;
use crate::job_definitions::plan::Origin;
use crate::job_definitions::restore_mark::Mark;
use crate::job_definitions::source::JobSource;
use crate::job_runs::overview::response::OtherBackup;

/// How often the Secret is read even though no job has changed. It may have been deleted, and old jobs in it expire.
const SECRET_RESYNC_INTERVAL: Duration = Duration::from_secs(600);

/// etcd keeps every version of the Secret until it compacts. So each write uses up time: 10 s for each MiB, and at
/// least [`MIN_WRITE_COST`]. A leader may be [`WRITE_BURST`] ahead of the clock, and postpones further writes.
const WRITE_COST_PER_KIB: Duration = Duration::from_millis(10);
const MIN_WRITE_COST: Duration = Duration::from_secs(5);
const WRITE_BURST: Duration = Duration::from_secs(60);

/// The leader's access to its dkron, to the backup Secret and to the time.
pub trait Environment: Target {
    fn read_secret(&self) -> impl Future<Output = Result<Secret, JobError>> + Send;

    /// Replaces the Secret. Fails if its `resourceVersion` has changed since it was read.
    fn write_secret(&self, secret: Secret) -> impl Future<Output = Result<(), JobError>> + Send;

    fn read_lease(&self) -> impl Future<Output = Result<LeaseRecords, JobError>> + Send;

    /// Records that the backup has all changes of `job_count` jobs up to `checked_at`.
    fn renew_heartbeat(
        &self,
        checked_at: Timestamp,
        job_count: usize,
    ) -> impl Future<Output = Result<(), JobError>> + Send;

    /// Marks the backup as out of date in the name of the cluster with this ID. `None` removes the mark.
    fn write_outdated(&self, cluster_id: Option<&str>) -> impl Future<Output = Result<(), JobError>> + Send;

    /// Fails unless this server is still the leader, with a running scheduler.
    fn confirm_leadership(&self) -> impl Future<Output = Result<(), JobError>> + Send;

    fn now(&self) -> Timestamp;
}

/// What the scheduler's Lease says about one cluster's backup.
#[derive(Clone, Debug, Default)]
pub struct LeaseRecords {
    /// The ID of the cluster that has marked the backup as out of date.
    pub outdated_by: Option<String>,
    /// `None` if only 0.9.0 or earlier has kept the backup. The mark alone decides then.
    pub heartbeat: Option<BackupHeartbeat>,
    pub servers_stopped: Option<ServersStopped>,
}

/// Identifies the cluster whose jobs are backed up.
#[derive(Clone, Debug, Default)]
pub struct ClusterIdentity {
    pub namespace: String,
    pub name: String,
    /// See [`LiveCluster::id`].
    pub id: String,
    /// See [`LiveCluster::bootstrapped`].
    pub bootstrapped: bool,
    /// See [`LiveCluster::predecessor_stopped_by`].
    pub predecessor_stopped_by: Option<Timestamp>,
    pub servers: Vec<ServerLife>,
    /// A round adds what it reads from the Secret and the Lease.
    pub surroundings: Surroundings,
}

/// What a round has done.
#[derive(Debug, PartialEq, Eq)]
pub enum SyncOutcome {
    /// No job has changed since an earlier round found the backup up to date.
    Unchanged,
    /// The backup, if there is one, matches the jobs.
    UpToDate(Option<ListSummary>),
    /// The jobs have changed, but too much has been written recently.
    Postponed,
    Saved {
        latest: Option<ListSummary>,
        retained: Option<Retained>,
        /// See [`Losses::one_off`].
        one_off: Vec<String>,
    },
    Restored {
        backup: ListSummary,
        created: Applied,
        /// The one-off jobs that were restored as disabled.
        one_off: Vec<String>,
        /// Why the jobs were not enabled.
        doubt: Option<Doubt>,
    },
    /// This many jobs of an interrupted restore were enabled, and those in `one_off` stay disabled.
    Resumed { backup: Option<ListSummary>, enabled: usize, one_off: Vec<String> },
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
    /// Whether the cluster is empty, although the one before it had jobs that it could not back up.
    pub has_lost_jobs: bool,
    /// Whether this leader has seen the backup match its jobs. From then on, a job that disappears was deleted.
    pub has_synced: bool,
    /// The sorted names of the jobs that dkron rejected in this leader's restore. They have already been reported.
    rejected: Vec<String>,
    last_sync: Option<LastSync>,
    /// The time up to which this leader's writes have been [charged](WRITE_COST_PER_KIB).
    charged_until: Timestamp,
}

/// The last time that the Secret was known to match dkron's jobs.
#[derive(Clone, Copy, Debug)]
struct LastSync {
    /// A hash of the cluster's ID, its StatefulSet's UID and its jobs.
    hash: u64,
    at: Timestamp,
}

impl Synchronizer {
    /// Runs one round with `jobs`, whose read from dkron began at `listed_at`. The last round before a stop is never postponed.
    ///
    /// # Errors
    /// Fails if a request fails, if the Secret cannot be used, or if the jobs do not fit into it.
    pub async fn sync(
        &mut self,
        env: &impl Environment,
        cluster: &ClusterIdentity,
        jobs: JobList,
        listed_at: Timestamp,
        is_last: bool,
    ) -> Result<SyncOutcome, JobError> {
        self.job_count = jobs.names.len();
        self.compressed_bytes = jobs.compressed.len();
        self.is_restoring |= jobs.has_mark(Mark::Automatic);
        let set_uid = &cluster.surroundings.installation.set_uid;
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&cluster.id, set_uid, &jobs.compressed));
        // From here on, `last_sync` is only set if the backup is known to match these very jobs.
        self.last_sync = self.last_sync.filter(|sync| sync.hash == hash && !self.is_restoring);
        let is_recent = |sync: LastSync| env.now().duration_since(sync.at).unsigned_abs() < SECRET_RESYNC_INTERVAL;
        let is_over_budget = self.charged_until > env.now() + WRITE_BURST;
        let result = if self.last_sync.is_some_and(is_recent) {
            Ok(SyncOutcome::Unchanged)
        } else if is_over_budget && !is_last && self.last_sync.is_none() {
            Ok(SyncOutcome::Postponed)
        } else {
            self.reconcile(env, cluster, jobs, hash).await
        };
        let has_unsaved_changes =
            matches!(result, Err(_) | Ok(SyncOutcome::Postponed)) && self.last_sync.is_none() && !self.is_restoring;
        // A former leader cannot tell whether its successor has updated the backup.
        if has_unsaved_changes && (self.has_synced || env.confirm_leadership().await.is_ok()) {
            let marked = mark_outdated(env, &cluster.id).await;
            return result.and_then(|outcome| marked.map(|()| outcome));
        }
        match result? {
            SyncOutcome::Postponed => Ok(SyncOutcome::Postponed),
            idle @ (SyncOutcome::Unchanged | SyncOutcome::UpToDate(_)) => {
                env.renew_heartbeat(listed_at, self.job_count).await.map(|()| idle)
            }
            change => {
                // The caller must learn of the backup or restore even if this fails. The next round reports a lasting
                // failure.
                let _ = env.renew_heartbeat(listed_at, self.job_count).await;
                Ok(change)
            }
        }
    }

    /// Whether the backup had all changes of the jobs that were last listed.
    pub fn is_current(&self) -> bool {
        self.last_sync.is_some()
    }

    /// Reads the Secret and the Lease, and then finishes an interrupted restore, begins one, writes a backup, or finds
    /// that nothing is needed. `hash` is remembered once the backup matches `jobs`.
    async fn reconcile(
        &mut self,
        env: &impl Environment,
        cluster: &ClusterIdentity,
        jobs: JobList,
        hash: u64,
    ) -> Result<SyncOutcome, JobError> {
        let mut secret = env.read_secret().await?;
        // Only a restore needs this answer, so a failure must not hold up a backup.
        let lease = env.read_lease().await;
        let is_outlived = lease.as_ref().is_ok_and(|lease| is_outlived(lease, cluster, env.now()));
        let outdated_by = lease.map(|lease| lease.outdated_by);
        // Confirm leadership after reading the Secret. A successor has then either not written yet, or it makes this
        // round's conditional write fail. So a former leader cannot replace a newer backup with its outdated list.
        env.confirm_leadership().await?;
        self.other_backups =
            store::other_backups(secret.data.get_or_insert_default(), &cluster.namespace, &cluster.name);
        let ClusterIdentity { id, bootstrapped, predecessor_stopped_by, mut surroundings, .. } = cluster.clone();
        surroundings.installation.secret_uid.clone_from(&secret.metadata.uid);
        surroundings.secret_created_at = secret.metadata.creation_timestamp.as_ref().map(|time| time.0);
        surroundings.is_backup_outdated = outdated_by.as_ref().is_ok_and(|by| by.as_ref().is_some_and(|by| *by != id));
        surroundings.is_backup_outlived = is_outlived;
        let backup = open(&mut secret, cluster)?;
        let (latest, backed_up_id) = (backup.latest(), backup.cluster_id().to_owned());
        // A restore was interrupted after it had created all jobs, so they only have to be enabled.
        if jobs.has_mark(Mark::Automatic) && backup.has_created_all_jobs(&id) {
            // An unreadable backup must not keep the paused jobs disabled.
            let one_off = backup.prepare_restore(env.now(), None).map(|restore| restore.one_off).unwrap_or_default();
            let listed = JobSource::from_listing(jobs)?;
            let enabled = enable_proven(env, &listed).await?;
            self.is_restoring = false;
            return Ok(SyncOutcome::Resumed { backup: latest, enabled, one_off: still_disabled(one_off, &listed) });
        }

        // An empty cluster has lost jobs if an earlier cluster could not back up its own. If the mark is due to dkron
        // running without dkron-ha, it is unknown whether there were any.
        let was_plain = outdated_by.as_ref().is_ok_and(|by| by.as_deref() == Some(annotation::OUTDATED_BY_PLAIN_DKRON));
        let has_lost_jobs = surroundings.is_backup_outdated && !was_plain && jobs.names.is_empty();
        let has_new_leader = !self.has_synced;
        let live = LiveCluster { id, bootstrapped, has_new_leader, predecessor_stopped_by, surroundings, jobs };
        let outcome = match backup.reconcile(&live, env.now())? {
            BackupAction::UpToDate => SyncOutcome::UpToDate(latest),
            BackupAction::Write(Losses { retained, one_off }) => {
                // This frees the job list before the write.
                drop(live);
                let latest = open(&mut secret, cluster)?.latest();
                let cost = write_cost(&secret);
                env.write_secret(secret).await?;
                self.charged_until = self.charged_until.max(env.now()) + cost;
                let retained = retained.and_then(|retained| self.without_rejected(retained));
                SyncOutcome::Saved { latest, retained, one_off }
            }
            BackupAction::Restore(restore, verdict) => {
                self.is_restoring = true;
                // The verdict relies on the Lease, so a restore fails if that could not be read.
                outdated_by?;
                // The evidence changes with the pods, and an interrupted restore must not come to another verdict.
                if verdict == Err(Doubt::Outlived) {
                    env.write_outdated(Some(&backed_up_id)).await?;
                }
                env.write_secret(secret).await?;
                return self.restore(env, cluster, restore, verdict, live.jobs).await;
            }
        };
        self.is_restoring = false;
        self.has_synced = true;
        // With no job to hold, the mark is all that tells the next leader of the loss.
        self.has_lost_jobs = has_lost_jobs && latest.is_none_or(|latest| latest.job_count == 0);
        let is_mark_gone = !self.has_lost_jobs && (outdated_by == Ok(None) || env.write_outdated(None).await.is_ok());
        // While the mark remains, an old time makes the next round read the Secret and the Lease again.
        let at = if is_mark_gone { env.now() } else { Timestamp::UNIX_EPOCH };
        self.last_sync = Some(LastSync { hash, at });
        Ok(outcome)
    }

    /// Creates the missing jobs, records that in the Secret, and then enables them if the `verdict` is a proof.
    async fn restore(
        &mut self,
        env: &impl Environment,
        cluster: &ClusterIdentity,
        Restore { source, summary, one_off }: Restore,
        verdict: Result<Proof, Doubt>,
        existing: JobList,
    ) -> Result<SyncOutcome, JobError> {
        let writer = Writer { dkron: env, distance: Distance::Local, progress: &Progress::default() };
        let existing = JobSource::from_listing(existing)?.jobs;
        let created =
            restore::create(&writer, &source, &existing, Origin::Dkron, restore_proof::mark_for(verdict)).await?;
        drop((source, existing));
        // Read the Secret again. All clusters in the namespace share it, so another one may have written to it by now.
        let mut secret = env.read_secret().await?;
        open(&mut secret, cluster)?.finish_restore(&cluster.id)?;
        env.write_secret(secret).await?;
        let listed = restore::list(env).await?;
        enable_proven(env, &listed).await?;
        self.is_restoring = false;
        let created = created.applied;
        // Rejected jobs are missing without having been deleted, so the next round must retain them.
        self.has_synced = created.rejected.is_empty();
        self.rejected = created.rejected.iter().map(|rejected| rejected.job.clone()).collect();
        let one_off = still_disabled(one_off, &listed);
        Ok(SyncOutcome::Restored { backup: summary, created, one_off, doubt: verdict.err() })
    }

    /// Makes the next round read the Secret, even if no job has changed.
    pub fn resync(&mut self) {
        self.last_sync = self.last_sync.map(|sync| LastSync { at: Timestamp::UNIX_EPOCH, ..sync });
    }

    /// Leaves out of the vanished jobs those that dkron rejected in the restore, so that they are not reported twice.
    fn without_rejected(&self, retained: Retained) -> Option<Retained> {
        let Retained::Vanished(mut names) = retained else { return Some(retained) };
        names.retain(|name| self.rejected.binary_search(name).is_err());
        (!names.is_empty()).then_some(Retained::Vanished(names))
    }
}

/// Marks the backup as out of date. The mark of an earlier cluster stays, because this one may have yet to restore it.
///
/// # Errors
/// Fails if a request fails.
pub async fn mark_outdated(env: &impl Environment, cluster_id: &str) -> Result<(), JobError> {
    if env.read_lease().await?.outdated_by.is_none() { env.write_outdated(Some(cluster_id)).await } else { Ok(()) }
}

/// Whether the earlier servers may have run on after the backup's last heartbeat had expired.
fn is_outlived(lease: &LeaseRecords, cluster: &ClusterIdentity, now: Timestamp) -> bool {
    let stopped_by = store::creation_time(&cluster.id).unwrap_or(now);
    let ending = Ending { recorded: lease.servers_stopped, servers: &cluster.servers, stopped_by };
    lease.heartbeat.is_some_and(|last| ending.has_outlived(last))
}

fn write_cost(secret: &Secret) -> Duration {
    let bytes: usize = secret.data.iter().flatten().map(|(_, value)| value.0.len()).sum();
    MIN_WRITE_COST.max(WRITE_COST_PER_KIB * u32::try_from(bytes >> 10).unwrap_or(u32::MAX))
}

/// Enables the jobs that an automatic restore has created with a proof, and returns their number.
async fn enable_proven(env: &impl Environment, listed: &JobSource) -> Result<usize, JobError> {
    let writer = Writer { dkron: env, distance: Distance::Local, progress: &Progress::default() };
    Ok(restore::enable(&writer, listed, |mark, _| mark == Mark::Automatic).await?.count)
}

/// Leaves out the one-off jobs that a client has created or enabled since the backup.
fn still_disabled(one_off: Vec<String>, listed: &JobSource) -> Vec<String> {
    let disabled: BTreeSet<_> = listed.jobs.iter().filter(|job| job.disabled).map(|job| &*job.name).collect();
    one_off.into_iter().filter(|name| disabled.contains(&**name)).collect()
}

fn open<'a>(secret: &'a mut Secret, cluster: &'a ClusterIdentity) -> Result<ClusterBackup<'a>, JobError> {
    ClusterBackup::open(secret.data.get_or_insert_default(), &cluster.namespace, &cluster.name)
}
