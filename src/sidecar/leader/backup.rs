//! Backs up the jobs to a Secret, and restores them, while this server is the leader and its scheduler is running.
//!
//! This module runs a round of [`crate::job_backup::sync`] for each [job list](super::job_list), and reports its result.

use std::time::{Duration, Instant};

use axum::body::Body;
use hyper::header::{ACCEPT, HeaderValue};
use hyper::{Method, Response};
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use kube::Api;
use kube::api::PostParams;
use kube::runtime::events::EventType;
use serde::de::IgnoredAny;
use tokio::sync::watch;

use super::context::Context;
use super::orphaned_backups;
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::k8s::error::root_cause;
use crate::common::k8s::event_limiter::REPEAT_INTERVAL;
use crate::common::k8s::request::within;
use crate::common::names::{injected, object};
use crate::common::text::{count_of, list_names};
use crate::dkron::direct::DkronSession;
use crate::dkron::{DkronError, DkronTransport};
use crate::job_backup::list::JobList;
use crate::job_backup::store::{ListSummary, Retained};
use crate::job_backup::sync::{ClusterIdentity, Environment, SyncOutcome, Synchronizer};
use crate::job_runs::status::BackupStatus;
use crate::sidecar::events;
use crate::sidecar::stateful_set::Snapshot;

/// The timeout for reading or writing the backup Secret. It is long enough to transfer a 1 MiB Secret with a tenth of a
/// CPU.
const SECRET_REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The media type that makes the API server respond with only an object's metadata.
const ONLY_METADATA: &str = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1";

const EVENT_ACTION: &str = "CopyingJobs";

/// The state of the backup. It is discarded when the scheduler stops.
pub(super) struct Backup<'a> {
    context: &'a Context,
    /// Whether the cluster has the jobs that it is going to get from the backup.
    is_restore_over: &'a watch::Sender<bool>,
    synchronizer: Synchronizer,
    /// Since when every round has failed in a way that a retry may fix.
    failing_since: Option<Instant>,
    losses: Vec<Loss>,
}

/// A problem that is detected only once. It is shown for a while, so that an alert has time to fire.
struct Loss {
    problem: JobError,
    /// If the problem is that these jobs are missing, it ends as soon as they exist again.
    missing: Vec<String>,
    found_at: Instant,
}

impl Loss {
    fn new(problem: JobError, missing: Vec<String>) -> Self {
        Self { problem, missing, found_at: Instant::now() }
    }
}

/// Reports in the status that the backup cannot start, because the scheduler's state cannot be read.
pub(super) fn report_blocked(context: &Context) {
    if context.snapshots.borrow().as_ref().is_some_and(|snapshot| snapshot.backup_enabled) {
        let problem = JobError::transient("dkron does not answer GET /debug/vars");
        let backup = BackupStatus::Failed { error: problem, restoring: false };
        context.show(|status| status.backup = backup);
    }
}

impl<'a> Backup<'a> {
    pub fn new(context: &'a Context, is_restore_over: &'a watch::Sender<bool>) -> Self {
        context.show(|status| status.backup = BackupStatus::Pending);
        let synchronizer = Synchronizer::default();
        Self { context, is_restore_over, synchronizer, failing_since: None, losses: Vec::new() }
    }

    /// Runs and reports one round, for a cluster with `job_count` jobs. Returns the delay before the next round, if it
    /// should come early.
    pub async fn run_round(
        &mut self,
        snapshot: &Snapshot,
        jobs: Result<Option<JobList>, JobError>,
        job_count: usize,
    ) -> Option<Duration> {
        let timing = self.context.config.timing;
        let mut delay = None;
        let result = match jobs {
            Ok(Some(jobs)) => self.sync(snapshot, jobs).await,
            Err(problem) if snapshot.backup_enabled => Err(problem),
            result => {
                self.report_losses().await;
                orphaned_backups::report(self.context, &[]).await;
                self.set_status(BackupStatus::Disabled);
                self.synchronizer = Synchronizer::default();
                self.is_restore_over.send_replace(true);
                return result.is_err().then_some(timing.backup_retry_delay);
            }
        };
        let problem = match result {
            Ok(Some(outcome)) => {
                // The job monitor is waiting for the restored jobs.
                if matches!(outcome, SyncOutcome::Restored { .. } | SyncOutcome::Resumed { .. }) {
                    delay = Some(timing.retry_delay);
                }
                self.is_restore_over.send_replace(true);
                let is_empty = job_count == 0 && !matches!(outcome, SyncOutcome::Restored { .. });
                self.report(outcome).await;
                let others = if is_empty { &self.synchronizer.other_backups[..] } else { &[] };
                if orphaned_backups::report(self.context, others).await {
                    // The user may answer the finding by removing that backup.
                    self.synchronizer.resync();
                }
                None
            }
            Ok(None) => return Some(timing.backup_retry_delay),
            Err(problem) => Some(problem),
        };
        self.report_losses().await;

        // A refusal may be transient too, because the controller grants access only once the first pod exists.
        let is_transient = problem.as_ref().is_some_and(|problem| {
            [diagnostics::JOBS_INACCESSIBLE, diagnostics::BACKUP_EXPOSED_TO_JOBS].contains(&problem.code)
        });
        self.failing_since = is_transient.then(|| self.failing_since.unwrap_or_else(Instant::now));
        match problem {
            Some(problem) if self.failing_since.is_some_and(|since| since.elapsed() < timing.backup_interval) => {
                tracing::info!("{problem}");
                return Some(timing.backup_retry_delay);
            }
            Some(problem) => {
                self.synchronizer.resync();
                let restoring = self.synchronizer.is_restoring;
                self.is_restore_over.send_replace(!restoring && job_count > 0);
                self.set_status(BackupStatus::Failed { error: problem.clone(), restoring });
                self.warn(&problem).await;
            }
            None => {}
        }
        delay
    }

    /// Compares dkron's jobs with the backup Secret. Returns `None` while the cluster has no ID.
    async fn sync(&mut self, snapshot: &Snapshot, jobs: JobList) -> Result<Option<SyncOutcome>, JobError> {
        let Context { config, metrics, .. } = self.context;
        let environment = PodEnvironment {
            context: self.context,
            dkron: config.dkron.session(),
            token_shared_with: &snapshot.token_shared_with,
        };
        // Without the controller, dkron-ha's own ServiceAccount always has access, so RBAC cannot be relied on here.
        if let Some(problem) = environment.exposure().filter(|_| snapshot.uses_managed_account) {
            return Err(problem);
        }
        let state = events::fetch_wrapper_state(config).await;
        let state = state.ok_or_else(|| JobError::transient("failed to read the wrapper's state"))?;
        let Some(owner) = state.owner else { return Ok(None) };
        let Some(id) = &owner.cluster_id else { return Ok(None) };
        // A cluster that already ran before it was injected has no ID at first, and later takes its StatefulSet's UID.
        let was_adopted = owner.set_uid.iter().chain(&owner.former).any(|uid| uid == id);
        let cluster = ClusterIdentity {
            namespace: config.namespace.clone(),
            name: owner.cluster.to_string(),
            id: id.to_string(),
            bootstrapped: !was_adopted,
            predecessor_stopped_by: self.find_predecessor(&owner.cluster, id).await,
        };
        self.losses.retain(|loss| loss.missing.is_empty() || !loss.missing.iter().all(|job| jobs.names.contains(job)));
        let outcome = self.synchronizer.sync(&environment, &cluster, jobs, config.timing.backup_interval).await;
        metrics.set_backup_size(self.synchronizer.compressed_bytes);
        outcome.map(Some)
    }

    /// Reads when the scheduler of an earlier cluster stopped, unless it is too late for a restore to need that.
    async fn find_predecessor(&self, cluster: &str, id: &str) -> Option<Timestamp> {
        if *self.is_restore_over.borrow() {
            return None;
        }
        let heartbeat = self.context.read_heartbeat(cluster).await.ok()??;
        (heartbeat.is_from_other_cluster(Some(id)) && !heartbeat.is_from_backup).then_some(heartbeat.stopped_by)
    }

    async fn report(&mut self, outcome: SyncOutcome) {
        match outcome {
            SyncOutcome::Unchanged => {}
            SyncOutcome::UpToDate(latest) => self.set_saved(latest, true),
            SyncOutcome::Postponed(latest) => self.set_saved(latest, false),
            SyncOutcome::Saved { latest, retained, one_off } => {
                self.set_saved(latest, true);
                self.context.metrics.record_backup();
                let jobs = self.synchronizer.job_count;
                tracing::info!(jobs, "backed up the jobs to Secret {}", object::JOB_BACKUP_SECRET);
                self.losses
                    .extend(retained.map(|retained| describe_retained(retained, &self.context.config.namespace)));
                if !one_off.is_empty() {
                    let names = list_names(one_off.iter().map(String::as_str));
                    let note =
                        format!("one-off jobs that were due are gone, probably because they have succeeded: {names}");
                    self.announce("OneOffJobsGone", &note).await;
                }
            }
            SyncOutcome::Restored { backup, created, held } => {
                self.set_saved(Some(backup), created.count == backup.job_count);
                let rejected = created.rejected.iter().map(|rejected| rejected.job.clone()).collect();
                self.losses.extend(created.rejection().map(|problem| Loss::new(problem, rejected)));
                self.losses.extend(describe_held(&held));
                let restored = count_of(backup.job_count.saturating_sub(created.rejected.len()), "job");
                self.announce(
                    "JobsRestored",
                    &format!("restored {restored} from the backup taken at {:.0}", backup.created_at),
                )
                .await;
            }
            SyncOutcome::Resumed { backup, enabled, held } => {
                self.set_saved(backup, false);
                self.losses.extend(describe_held(&held));
                self.announce(
                    "JobsRestored",
                    &format!("enabled {} of an interrupted restore", count_of(enabled, "job")),
                )
                .await;
            }
        }
    }

    async fn report_losses(&mut self) {
        self.losses.retain(|loss| loss.found_at.elapsed() < REPEAT_INTERVAL);
        self.context
            .show(|status| status.recent_losses = self.losses.iter().map(|loss| loss.problem.clone()).collect());
        for loss in &self.losses {
            self.warn(&loss.problem).await;
        }
    }

    async fn announce(&self, reason: &str, note: &str) {
        tracing::info!("{note}");
        self.context.publish_event(EventType::Normal, EVENT_ACTION, reason, note).await;
    }

    fn set_status(&self, backup: BackupStatus) {
        self.context.show(|status| status.backup = backup);
    }

    fn set_saved(&self, latest: Option<ListSummary>, current: bool) {
        let saved = |list: ListSummary| BackupStatus::Saved { at: list.created_at, jobs: list.job_count, current };
        self.set_status(latest.map_or(BackupStatus::Empty, saved));
    }

    /// Logs the problem and publishes a warning Event, unless a problem with the same code was reported recently.
    async fn warn(&self, problem: &JobError) {
        let reason = match problem.code {
            diagnostics::BACKUP_EXPOSED_TO_JOBS | diagnostics::BACKUP_TOO_LARGE => "JobsNotCopied",
            diagnostics::CLUSTER_HAS_JOBS | diagnostics::JOBS_REJECTED | diagnostics::ONE_OFF_JOBS_DISABLED => {
                "JobsNotRestored"
            }
            diagnostics::BACKUP_FROM_OTHER_CLUSTER | diagnostics::BACKUP_UNREADABLE => "JobsCopyRefused",
            diagnostics::JOBS_VANISHED => "JobsVanished",
            _ => "JobsCopyFailed",
        };
        self.context.warn_once(&[problem.code.to_string()], EVENT_ACTION, reason, &problem.to_string()).await;
    }
}

fn describe_held(names: &[String]) -> Option<Loss> {
    let detail = list_names(names.iter().map(String::as_str));
    (!names.is_empty()).then(|| Loss::new(JobError::new(diagnostics::ONE_OFF_JOBS_DISABLED, detail), Vec::new()))
}

fn describe_retained(retained: Retained, namespace: &str) -> Loss {
    let (code, missing) = match retained {
        Retained::Vanished(names) => (diagnostics::JOBS_VANISHED, names),
        Retained::NotRestored(names) => (diagnostics::CLUSTER_HAS_JOBS, names),
    };
    let names = list_names(missing.iter().map(String::as_str));
    let detail = format!("{names}; `dkron-ha jobs export --copy=kept -n {namespace}` has them for 7 days");
    Loss::new(JobError::new(code, detail), missing)
}

/// This pod's dkron and API server.
struct PodEnvironment<'a> {
    context: &'a Context,
    /// A restore sends up to four requests per job, so they share their connections.
    dkron: DkronSession<'a>,
    token_shared_with: &'a Option<String>,
}

impl PodEnvironment<'_> {
    /// Returns the problem to report if jobs can read the ServiceAccount's token.
    fn exposure(&self) -> Option<JobError> {
        let detail = format!("container {} mounts the ServiceAccount token", self.token_shared_with.as_ref()?);
        Some(JobError::new(diagnostics::BACKUP_EXPOSED_TO_JOBS, detail))
    }

    fn secrets(&self) -> Api<Secret> {
        Api::namespaced(self.context.client.clone(), &self.context.config.namespace)
    }

    async fn send<T>(&self, request: impl Future<Output = kube::Result<T>>) -> Result<T, JobError> {
        match within(SECRET_REQUEST_TIMEOUT, request).await {
            Ok(response) => Ok(response),
            Err(kube::Error::Api(status)) => {
                let lacks_role = status.code == 403 && status.message.contains("cannot ");
                Err(self.exposure().filter(|_| lacks_role).unwrap_or_else(|| JobError::transient(status.message)))
            }
            Err(error) => Err(JobError::transient(format!("cannot reach the API server: {}", root_cause(&error)))),
        }
    }
}

impl DkronTransport for PodEnvironment<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        self.dkron.request(method, path, json).await
    }
}

impl Environment for PodEnvironment<'_> {
    async fn read_secret(&self) -> Result<Secret, JobError> {
        self.send(self.secrets().get(object::JOB_BACKUP_SECRET)).await
    }

    async fn write_secret(&self, secret: Secret) -> Result<(), JobError> {
        let params = PostParams { field_manager: Some(injected::SIDECAR_CONTAINER.into()), ..PostParams::default() };
        let replace = async {
            // `Api::replace` would keep several copies of the Secret in memory, most of them for the response.
            let body = serde_json::to_vec(&secret).map_err(kube::Error::SerdeError)?;
            drop(secret);
            let mut request = kube::core::Request::new(self.secrets().resource_url())
                .replace(object::JOB_BACKUP_SECRET, &params, body)
                .map_err(kube::Error::BuildRequest)?;
            request.headers_mut().insert(ACCEPT, HeaderValue::from_static(ONLY_METADATA));
            self.context.client.request::<IgnoredAny>(request).await
        };
        self.send(replace).await.map(drop)
    }

    async fn confirm_leadership(&self) -> Result<(), JobError> {
        Ok(self.context.confirm_leadership().await?)
    }

    fn now(&self) -> Timestamp {
        Timestamp::now()
    }
}
