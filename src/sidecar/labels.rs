//! Maintains the label `dkron-ha.io/leader` on this pod, and resets it on the pods of former leaders.

use std::error::Error;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::SidecarConfig;
use super::metrics::Metrics;
use super::stateful_set::Snapshot;
use crate::common::diagnostics::LEADER_SERVICE_WRONG;
use crate::common::job_error::JobError;
use crate::common::k8s::error::root_cause;
use crate::common::names::{injected, label};

/// The delay between attempts to set this pod's leader label to `"false"` at shutdown.
const SHUTDOWN_RETRY_DELAY: Duration = Duration::from_millis(250);

/// The API server did not confirm a patch of a pod's metadata, although it may still have applied the patch.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatchError {
    #[error("the API server did not respond within {0:?}")]
    TimedOut(Duration),
    #[error("the request failed: {0}")]
    Failed(#[source] kube::Error),
}

struct Failure {
    at: Instant,
    error: JobError,
}

pub(super) struct LeaderLabels<'a> {
    pods: Api<Pod>,
    config: &'a SidecarConfig,
    metrics: &'a Metrics,
    /// The value of this pod's leader label, or `None` if it is unknown.
    own_label: Option<bool>,
    /// When this pod's leader label was last written to or read from the API server.
    own_label_updated: Instant,
    leader_since: Option<Instant>,
    /// The last patch of a leader label, if it has failed and is still needed.
    last_failure: Option<Failure>,
    /// Identifies, by its start time, the last read of the pods (`Snapshot`) after which this sidecar set every other
    /// pod's `"true"` leader label to `"false"`. It keeps the sidecar from patching those pods again based on the same
    /// read.
    handled_snapshot: Option<Instant>,
}

impl<'a> LeaderLabels<'a> {
    /// Creates the state with this pod's leader label marked as unknown, because a previous sidecar process may have
    /// left any value in it.
    pub fn new(client: Client, config: &'a SidecarConfig, metrics: &'a Metrics) -> Self {
        Self {
            pods: Api::namespaced(client, &config.namespace),
            config,
            metrics,
            own_label: None,
            own_label_updated: Instant::now(),
            leader_since: None,
            last_failure: None,
            handled_snapshot: None,
        }
    }

    /// Sets this pod's leader label to `is_leader` if it differs. On the leader, also resets the leader labels of other
    /// pods to `"false"`.
    pub async fn reconcile(&mut self, is_leader: bool, snapshot: Option<&Snapshot>) {
        self.leader_since = if is_leader { self.leader_since.or(Some(Instant::now())) } else { None };
        // If the pod has been read since this sidecar last wrote or read its leader label, take the label's value from
        // that read. A user or another sidecar may have changed the label in the meantime.
        if let Some(snapshot) = snapshot.filter(|snapshot| snapshot.read_started > self.own_label_updated) {
            self.own_label = snapshot.leader_label;
            self.own_label_updated = snapshot.read_started;
        }
        if self.last_failure.as_ref().is_some_and(|failure| failure.at.elapsed() < self.config.timing.retry_delay) {
            return;
        }
        let started = Instant::now();
        if self.own_label != Some(is_leader) && !self.set_own_label(is_leader).await {
            return;
        }
        if let Some(snapshot) = snapshot {
            self.reset_stale_labels(snapshot).await;
        }
        self.last_failure.take_if(|failure| failure.at < started);
    }

    pub fn error(&self) -> Option<JobError> {
        self.last_failure.as_ref().map(|failure| failure.error.clone())
    }

    /// Sets the leader label to `"false"` on other pods that still have `"true"`, as the pod of a crashed leader does.
    /// Does nothing unless this server has been the leader for `stale_label_delay`, and `snapshot` was read after it
    /// became the leader.
    async fn reset_stale_labels(&mut self, snapshot: &Snapshot) {
        let Some(leader_since) = self.leader_since else { return };
        let is_established = leader_since.elapsed() >= self.config.timing.stale_label_delay;
        let is_new_snapshot =
            snapshot.read_started >= leader_since && self.handled_snapshot != Some(snapshot.read_started);
        if !is_established || !is_new_snapshot {
            return;
        }
        for pod in &snapshot.other_labeled_leaders {
            if !self.set_label(pod, false).await {
                return;
            }
        }
        self.handled_snapshot = Some(snapshot.read_started);
    }

    /// Sets this pod's leader label to `"false"`, retrying for up to `label_reset_timeout`.
    pub async fn reset_on_shutdown(&mut self) {
        let limit = self.config.timing.label_reset_timeout;
        let attempts = async {
            while !self.set_own_label(false).await {
                sleep(SHUTDOWN_RETRY_DELAY).await;
            }
        };
        if timeout(limit, attempts).await.is_err() {
            tracing::error!("timed out resetting the leader label at shutdown; the next leader will reset it");
        }
    }

    /// Sets this pod's leader label, and returns whether the API server confirmed the patch. If it did not, `own_label`
    /// becomes unknown.
    async fn set_own_label(&mut self, is_leader: bool) -> bool {
        let succeeded = self.set_label(&self.config.pod, is_leader).await;
        self.metrics.record_patch(is_leader, succeeded);
        self.own_label = succeeded.then_some(is_leader);
        self.own_label_updated = Instant::now();
        succeeded
    }

    /// Sets the leader label of `pod`, and returns whether the API server confirmed the patch.
    async fn set_label(&mut self, pod: &str, is_leader: bool) -> bool {
        let metadata = json!({ "labels": { label::LEADER: is_leader.to_string() } });
        match patch_metadata(&self.pods, pod, metadata, self.config.timing.api_timeout).await {
            Ok(()) => {
                tracing::info!(pod, leader = is_leader, "updated the leader label");
                self.last_failure = None;
                true
            }
            Err(error) => {
                let cause = match &error {
                    PatchError::Failed(kube::Error::Api(status)) => status.message.clone(),
                    error => root_cause(error),
                };
                let detail = format!("the sidecar cannot set the leader label of {pod}: {cause}");
                let failure = Failure { at: Instant::now(), error: JobError::new(LEADER_SERVICE_WRONG, detail) };
                let is_first_failure = self.last_failure.replace(failure).is_none();
                if is_first_failure {
                    // Log the error as a `dyn Error`, so that the log includes its causes. kube's own message is only
                    // "client error (Connect)".
                    let error: &dyn Error = &error;
                    tracing::warn!(
                        error,
                        pod,
                        leader = is_leader,
                        "failed to update the leader label, retrying; the leader Service may not point to the leader; \
                         run dkron-ha check"
                    );
                }
                false
            }
        }
    }
}

/// Merges `metadata` into a pod's metadata.
///
/// The patch goes to the subresource `status`. A platform's mutating webhook can add its own labels to a patch of the pod
/// itself, and the policy `dkron-ha-server` would then refuse it. An earlier release's role does not allow that
/// subresource, and a user's own role may not either.
pub(super) async fn patch_metadata(
    pods: &Api<Pod>,
    pod: &str,
    metadata: Value,
    limit: Duration,
) -> Result<(), PatchError> {
    let params = PatchParams { field_manager: Some(injected::SIDECAR_CONTAINER.into()), ..PatchParams::default() };
    let patch = Patch::Merge(json!({ "metadata": metadata }));
    let request = async {
        match pods.patch_status(pod, &params, &patch).await {
            Err(kube::Error::Api(status)) if status.code == 403 => {
                // Unless RBAC has refused the first patch, that refusal is the one to correct.
                let choose =
                    |error| if status.message.contains("cannot patch") { error } else { kube::Error::Api(status) };
                pods.patch_metadata(pod, &params, &patch).await.map(drop).map_err(choose)
            }
            result => result.map(drop),
        }
    };
    timeout(limit, request).await.map_err(|_| PatchError::TimedOut(limit))?.map_err(PatchError::Failed)
}
