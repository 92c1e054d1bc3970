//! Backs up the jobs to a Secret, and restores them, while this server is the leader.
//!
//! This module does the I/O. [`crate::job_backup`] decides when to write or restore a backup.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::api::PostParams;
use kube::runtime::events::{Event, EventType};
use kube::{Api, Client};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::metrics::Metrics;
use super::stateful_set::Snapshot;
use super::{SidecarConfig, events};
use crate::common::diagnostics::{self, Code};
use crate::common::k8s::event_limiter::EventLimiter;
use crate::common::names::{injected, object};
use crate::job_backup::store::{BackupAction, ClusterBackup, ListSummary, LiveCluster};
use crate::job_backup::{BackupError, dkron, list, order};
use crate::job_runs::status::{BackupStatus, JobsStatus};

/// How often the backup Secret is read even though no job has changed. This is needed because the Secret may have been
/// deleted, and because old backups in it expire.
const SECRET_RESYNC_INTERVAL: Duration = Duration::from_secs(600);

/// The timeout for reading or writing the backup Secret. It is long enough to transfer a 1 MiB Secret with a tenth of a
/// CPU.
const SECRET_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The state of the backup loop. It is discarded when this server loses leadership.
struct BackupLoop<'a> {
    client: &'a Client,
    config: &'a SidecarConfig,
    metrics: &'a Metrics,
    status: &'a watch::Sender<JobsStatus>,
    /// The number of jobs that were last read from dkron.
    job_count: usize,
    last_sync: Option<LastSync>,
    /// Limits the warning Events, by diagnostic code.
    limiter: EventLimiter,
}

/// The last time that the backup Secret was known to match dkron's jobs.
#[derive(Clone, Copy)]
struct LastSync {
    /// A hash of the dkron cluster's ID and its job list, taken when the backup was last known to be up to date.
    hash: u64,
    at: Instant,
}

/// Runs the backup loop whenever this server is the leader.
pub(super) async fn run(
    client: Client,
    config: SidecarConfig,
    metrics: Arc<Metrics>,
    snapshots: watch::Receiver<Option<Snapshot>>,
    mut is_leader: watch::Receiver<bool>,
    status: watch::Sender<JobsStatus>,
) {
    while is_leader.wait_for(|is_leader| *is_leader).await.is_ok() {
        // Cancel the backup loop as soon as this server loses leadership. That is safe at any point, because the backup
        // Secret holds everything that the next leader needs to continue.
        tokio::select! {
            () = BackupLoop::new(&client, &config, &metrics, &status).run(&snapshots) => {}
            _ = is_leader.wait_for(|is_leader| !*is_leader) => {}
        }
        metrics.set_backup_problem(None);
        status.send_modify(|status| status.backup = BackupStatus::Pending);
    }
}

impl<'a> BackupLoop<'a> {
    fn new(
        client: &'a Client,
        config: &'a SidecarConfig,
        metrics: &'a Metrics,
        status: &'a watch::Sender<JobsStatus>,
    ) -> Self {
        Self { client, config, metrics, status, job_count: 0, last_sync: None, limiter: EventLimiter::default() }
    }

    async fn run(mut self, snapshots: &watch::Receiver<Option<Snapshot>>) {
        let timing = self.config.timing;
        let mut delay = timing.backup_start_delay;
        let mut failing_since = None;
        loop {
            sleep(delay).await;
            let Some(snapshot) = snapshots.borrow().clone() else { continue };
            if !snapshot.backup_enabled {
                self.metrics.set_backup_problem(None);
                self.set_status(BackupStatus::Disabled);
                self.last_sync = None;
                continue;
            }
            let problem = self.reconcile(&snapshot).await.err();
            // Two restore problems are detected only once: the restore was skipped because the cluster already has
            // jobs, or dkron rejected some of the restored jobs. Keep showing such a problem in the metric while
            // its warning Event is recent, so that an alert has time to fire.
            let recent_restore_problem = [diagnostics::CLUSTER_HAS_JOBS, diagnostics::JOBS_REJECTED]
                .into_iter()
                .find(|code| self.has_warned_recently(*code));
            self.metrics.set_backup_problem(problem.as_ref().map(|problem| problem.code).or(recent_restore_problem));
            delay = timing.job_list_interval(self.job_count);
            let is_transient = problem.as_ref().is_some_and(|problem| problem.code == diagnostics::JOBS_INACCESSIBLE);
            failing_since = is_transient.then(|| failing_since.unwrap_or_else(Instant::now));
            match problem {
                // After a transient backup failure, retry sooner than the usual poll interval. Publish a warning Event
                // only once the failure has lasted for `backup_interval`.
                Some(problem) if failing_since.is_some_and(|since| since.elapsed() < timing.backup_interval) => {
                    tracing::info!("{problem}");
                    delay = timing.backup_start_delay;
                }
                Some(problem) => {
                    self.set_status(BackupStatus::Failed { error: problem.to_string() });
                    self.last_sync = None;
                    self.warn(&snapshot, &problem).await;
                }
                None => {}
            }
        }
    }

    /// Compares dkron's jobs with the backup Secret, and writes or restores a backup if necessary.
    async fn reconcile(&mut self, snapshot: &Snapshot) -> Result<(), BackupError> {
        if let Some(container) = &snapshot.token_shared_with {
            let detail = format!("container {container} mounts the ServiceAccount token");
            return Err(BackupError::new(diagnostics::BACKUP_EXPOSED_TO_JOBS, detail));
        }
        let state = events::fetch_wrapper_state(self.config).await;
        let state = state.ok_or_else(|| BackupError::transient("failed to read the wrapper's state"))?;
        // Do not back up or restore jobs until the wrapper reports an ID for the dkron cluster. The ID also shows how
        // the cluster began. A cluster that was bootstrapped on empty disks has a random ID. A cluster that already ran
        // before dkron-ha was installed (an adopted cluster) has no ID at first, and later takes its StatefulSet's UID
        // as its ID.
        let Some(owner) = state.owner else { return Ok(()) };
        let Some(cluster_id) = &owner.cluster_id else { return Ok(()) };
        let was_adopted = owner.set_uid.iter().chain(&owner.former).any(|uid| uid == cluster_id);
        let jobs = dkron::read_jobs(&self.config.dkron, list::MAX_JSON_BYTES).await?;
        let live = LiveCluster { id: cluster_id.to_string(), bootstrapped: !was_adopted, jobs };
        self.job_count = live.jobs.names.len();
        self.metrics.set_backup_size(live.jobs.compressed.len());

        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((&live.id, &live.jobs.compressed));
        if self.last_sync.is_some_and(|sync| sync.hash == hash && sync.at.elapsed() < SECRET_RESYNC_INTERVAL) {
            return Ok(());
        }
        self.last_sync = None;
        let mut secret = self.read_secret().await?;
        let backups = self.open_backups(&mut secret, &owner.cluster)?;
        let latest = backups.latest();
        match backups.reconcile(&live, Timestamp::now(), self.config.timing.backup_interval)? {
            BackupAction::Wait => {
                self.set_saved(latest, false);
                return Ok(());
            }
            BackupAction::UpToDate => self.set_saved(latest, true),
            BackupAction::Write(not_restored) => {
                let written = self.open_backups(&mut secret, &owner.cluster)?.latest();
                self.write_secret(secret).await?;
                self.set_saved(written, true);
                self.metrics.record_backup();
                tracing::info!(jobs = self.job_count, "backed up the jobs to Secret {}", object::JOB_BACKUP_SECRET);
                if let Some(ListSummary { created_at: at, job_count: jobs }) = not_restored {
                    let detail = format!("the backup of {jobs} jobs from {at:.0} is kept for 7 days");
                    self.warn(snapshot, &BackupError::new(diagnostics::CLUSTER_HAS_JOBS, detail)).await;
                }
            }
            BackupAction::Restore(json, summary) => {
                // Record in the Secret that a restore has started before restoring any job, so that the next leader can
                // finish an interrupted restore.
                self.write_secret(secret).await?;
                let rejected =
                    dkron::restore_jobs(&self.config.dkron, &order::parse_in_restore_order(&json)?, &live.jobs.names)
                        .await?;
                drop(json);
                return self.finish_restore(snapshot, &owner.cluster, summary, &rejected).await;
            }
        }
        self.last_sync = Some(LastSync { hash, at: Instant::now() });
        Ok(())
    }

    /// Records in the backup Secret that the restore has finished, and reports the result in the log and in Events.
    /// `rejected` lists the jobs that dkron did not accept.
    async fn finish_restore(
        &mut self,
        snapshot: &Snapshot,
        cluster: &str,
        backup: ListSummary,
        rejected: &[String],
    ) -> Result<(), BackupError> {
        // Read the backup Secret again. All dkron clusters in the namespace share it, so another one may have written
        // to it during the restore.
        let mut secret = self.read_secret().await?;
        self.open_backups(&mut secret, cluster)?.finish_restore(rejected.is_empty(), Timestamp::now())?;
        self.write_secret(secret).await?;
        self.set_saved(Some(backup), rejected.is_empty());
        let restored = backup.job_count.saturating_sub(rejected.len());
        let note = format!("restored {restored} jobs from the backup taken at {:.0}", backup.created_at);
        tracing::info!("{note}");
        self.publish_event(snapshot, EventType::Normal, "JobsRestored", &note).await;
        if let Some(problem) = dkron::rejected_jobs_error(rejected) {
            self.warn(snapshot, &problem).await;
        }
        Ok(())
    }

    fn set_status(&self, backup: BackupStatus) {
        self.status.send_modify(|status| status.backup = backup);
    }

    fn set_saved(&self, latest: Option<ListSummary>, current: bool) {
        let saved = |list: ListSummary| BackupStatus::Saved { at: list.created_at, jobs: list.job_count, current };
        self.set_status(latest.map_or(BackupStatus::Empty, saved));
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.client.clone(), &self.config.namespace)
    }

    fn open_backups<'s>(&self, secret: &'s mut Secret, cluster: &'s str) -> Result<ClusterBackup<'s>, BackupError> {
        ClusterBackup::open(secret.data.get_or_insert_default(), &self.config.namespace, cluster)
    }

    async fn read_secret(&self) -> Result<Secret, BackupError> {
        with_timeout(self.secrets().get(object::JOB_BACKUP_SECRET)).await
    }

    /// Replaces the backup Secret. This fails if its `resourceVersion` has changed since it was read.
    async fn write_secret(&self, secret: Secret) -> Result<(), BackupError> {
        let params = PostParams { field_manager: Some(injected::SIDECAR_CONTAINER.into()), ..PostParams::default() };
        with_timeout(self.secrets().replace(object::JOB_BACKUP_SECRET, &params, &secret)).await.map(drop)
    }

    fn has_warned_recently(&self, code: Code) -> bool {
        !self.limiter.is_due(&code.to_string(), Instant::now())
    }

    /// Logs the problem and publishes a warning Event, unless a problem with the same code was reported recently.
    async fn warn(&mut self, snapshot: &Snapshot, problem: &BackupError) {
        if self.has_warned_recently(problem.code) {
            return;
        }
        let reason = match problem.code {
            diagnostics::BACKUP_EXPOSED_TO_JOBS | diagnostics::BACKUP_TOO_LARGE => "JobsNotCopied",
            diagnostics::CLUSTER_HAS_JOBS | diagnostics::JOBS_REJECTED => "JobsNotRestored",
            diagnostics::BACKUP_FROM_OTHER_CLUSTER | diagnostics::BACKUP_UNREADABLE => "JobsCopyRefused",
            _ => "JobsCopyFailed",
        };
        tracing::warn!("{problem}");
        if self.publish_event(snapshot, EventType::Warning, reason, &problem.to_string()).await {
            self.limiter.record_published(problem.code.to_string(), Instant::now());
        }
    }

    /// Publishes an Event on the StatefulSet, which outlives its pods, or on this pod if it has no StatefulSet. Returns
    /// `false` if the attempt should be retried.
    async fn publish_event(&self, snapshot: &Snapshot, type_: EventType, reason: &str, note: &str) -> bool {
        let note = Some(events::truncate_note(note));
        let event = Event { type_, reason: reason.into(), note, action: "CopyingJobs".into(), secondary: None };
        let recorder = events::new_recorder(self.client, self.config);
        let regarding = snapshot.set.as_ref().unwrap_or(&snapshot.pod);
        events::publish(&recorder, &event, regarding, self.metrics, self.config.timing.api_timeout).await
    }
}

async fn with_timeout(request: impl Future<Output = kube::Result<Secret>>) -> Result<Secret, BackupError> {
    match timeout(SECRET_REQUEST_TIMEOUT, request).await {
        Ok(Ok(secret)) => Ok(secret),
        Ok(Err(kube::Error::Api(status))) => Err(BackupError::transient(status.message)),
        Ok(Err(_)) | Err(_) => Err(BackupError::transient("the API server is not responding")),
    }
}
