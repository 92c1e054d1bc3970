//! The reconcile loop: reads the webhook configuration and the CA Secret, asks [`Rotation`] for the next step, and
//! carries it out.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1 as corev1;
use kube::api::PartialObjectMeta;
use kube::{Api, Client};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::api_server::{ApiError, ApiServer};
use super::step::{ObservedState, SecretState, Step};
use super::{ClockReading, ReconcileMetrics, Rotation, TrustStatus, WebhookConfigState, objects};
use crate::common::k8s::{list, watch};
use crate::common::names::object::INSTALLATION;
use crate::pki::{CertResolver, IssueError, Jitter};

/// How often the webhook configuration is read when the built-in CA is not in use. A watch normally reports changes,
/// and this periodic read catches any that the watch missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before a failed reconcile is retried for the first time. It doubles with each further failure.
const INITIAL_RETRY_DELAY: Duration = Duration::from_millis(500);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);
/// The basis of the delay after a write conflict. A webhook replica waits for a tenth of this duration, plus this
/// duration multiplied by the replica's own random fraction (`Jitter`). Replicas therefore retry at different times,
/// and do not collide again.
const CONFLICT_DELAY: Duration = Duration::from_millis(200);

/// What the reconciler needs to maintain the built-in CA, the `caBundle` and the serving certificate.
pub struct BuiltInCa {
    pub rotation: Rotation,
    /// Holds the certificate that the TLS server presents. The reconciler stores each new serving certificate in it.
    pub resolver: Arc<CertResolver>,
}

/// Tracks the webhook configuration for the readiness check, and maintains the built-in CA if it is in use.
pub struct Reconciler {
    api: ApiServer,
    client: Client,
    status: Arc<TrustStatus>,
    built_in_ca: Option<BuiltInCa>,
    observer: Arc<dyn ReconcileMetrics>,
    jitter: Jitter,
    consecutive_failures: u32,
}

/// When to reconcile again.
enum Requeue {
    /// Reconcile again at once, because the last step changed the CA Secret, the `caBundle` or the serving certificate.
    Immediately,
    /// Another writer changed the object first. Reconcile again after a short delay that differs between replicas.
    AfterConflict,
    /// Reconcile again after this duration, or as soon as the webhook configuration changes.
    After(Duration),
}

#[derive(Debug, thiserror::Error)]
enum ReconcileError {
    #[error(transparent)]
    Api(#[from] ApiError),
    #[error(transparent)]
    Issue(#[from] IssueError),
}

impl Reconciler {
    /// Creates a reconciler for the dkron-ha installation in `namespace`. The reconciler stores the webhook
    /// configuration and the CA's validity period in `status`. Without `built_in_ca`, it never writes to the API
    /// server.
    pub fn new(
        client: Client,
        namespace: &str,
        status: Arc<TrustStatus>,
        built_in_ca: Option<BuiltInCa>,
        observer: Arc<dyn ReconcileMetrics>,
        jitter: Jitter,
    ) -> Self {
        let api = ApiServer::new(client.clone(), namespace);
        Self { api, client, status, built_in_ca, observer, jitter, consecutive_failures: 0 }
    }

    /// Watches the webhook configuration and reconciles. Never returns.
    pub async fn run(mut self) {
        let config_changed = Notify::new();
        let webhook_configs = Api::<PartialObjectMeta<MutatingWebhookConfiguration>>::all(self.client.clone());
        let selector = list::named(INSTALLATION);
        let watching = watch::watch_forever(webhook_configs, selector, |_| config_changed.notify_one());
        let reconciling = async {
            loop {
                let requeue = match self.reconcile().await {
                    Ok(requeue) => requeue,
                    Err(error) => Requeue::After(self.record_failure(&error)),
                };
                self.wait(requeue, &config_changed).await;
            }
        };
        tokio::select! {
            () = watching => {}
            () = reconciling => {}
        }
    }

    async fn wait(&self, requeue: Requeue, config_changed: &Notify) {
        match requeue {
            Requeue::Immediately => {}
            Requeue::AfterConflict => sleep(CONFLICT_DELAY / 10 + self.jitter.scale(CONFLICT_DELAY)).await,
            Requeue::After(delay) => tokio::select! {
                () = sleep(delay) => {}
                () = config_changed.notified() => {}
            },
        }
    }

    /// Reads the webhook configuration. If the built-in CA is in use, also reads the CA Secret, and carries out the one
    /// step that `Rotation` chooses.
    async fn reconcile(&mut self) -> Result<Requeue, ReconcileError> {
        // Read the webhook configuration before the CA Secret, so that a `caBundle` built from an older Secret can
        // never replace one built from a newer Secret. `ObservedState` has the details.
        let config_result = self.api.get_webhook_config().await;
        self.observer.record_api_request("read_registration", outcome_label(&config_result));
        let (config, config_error) = match config_result {
            Ok(config) => (config, None),
            Err(error) => (WebhookConfigState::Unread(error.to_string()), Some(error)),
        };
        self.status.record_webhook_config(config);
        let Some(built_in_ca) = &mut self.built_in_ca else {
            if let Some(error) = config_error {
                return Err(error.into());
            }
            self.record_success();
            return Ok(Requeue::After(RESYNC_INTERVAL));
        };
        let secret_result = self.api.get_secret().await;
        self.observer.record_api_request("read_secret", outcome_label(&secret_result));
        let secret = match &secret_result {
            Ok(Some(secret)) => SecretState::Present(objects::to_stored_secret(secret)),
            Ok(None) => SecretState::Absent,
            Err(_) => SecretState::Unread,
        };
        // Use the last known webhook configuration, so that certificates are renewed even while the API server is down.
        let observed =
            ObservedState { webhook_config: WebhookConfigState::clone(&self.status.webhook_config()), secret };
        let step = built_in_ca.rotation.next_step(&observed, ClockReading::now())?;
        self.status.set_ca_validity(built_in_ca.rotation.ca_validity());
        match step {
            Step::Serve(cert) => {
                let names = cert.names().join(" ");
                let not_after = cert.validity().not_after;
                tracing::info!(names, not_after, "serving a new certificate");
                built_in_ca.resolver.replace(cert);
                self.observer.record_certificate_swap();
                Ok(Requeue::Immediately)
            }
            Step::Wait(delay) => {
                if let Some(error) = config_error.or(secret_result.err()) {
                    return Err(error.into());
                }
                self.record_success();
                Ok(Requeue::After(delay))
            }
            step => self.write(step, secret_result.ok().flatten()).await,
        }
    }

    /// Carries out a step that writes the CA Secret or the `caBundle`. `secret` is the CA Secret as it was read when
    /// the step was chosen.
    async fn write(&mut self, step: Step, secret: Option<corev1::Secret>) -> Result<Requeue, ReconcileError> {
        let (request, result, success_message) = match step {
            Step::CreateSecret { data } => {
                let result = self.api.create_secret(data).await;
                ("write_secret", result, "created the CA Secret with a new CA".to_owned())
            }
            Step::ReplaceSecret { version, data, reason } => {
                let result = self.api.replace_secret(secret.unwrap_or_default(), data).await;
                if let (Err(ApiError::Invalid(_)), Some(built_in_ca)) = (&result, &mut self.built_in_ca) {
                    built_in_ca.rotation.record_rejected_update(&version);
                }
                ("write_secret", result, format!("updated the CA Secret: {reason}"))
            }
            Step::DeleteSecret { uid, version, reason } => {
                let result = self.api.delete_secret(uid, version).await;
                let message = format!("deleted the CA Secret to recreate it, because it cannot be updated: {reason}");
                ("write_secret", result, message)
            }
            Step::PublishBundle { version, webhooks, bundle } => {
                let result = self.api.apply_ca_bundle(&version, &webhooks, &bundle).await;
                ("write_registration", result, "updated the caBundle of the MutatingWebhookConfiguration".to_owned())
            }
            Step::Serve(_) | Step::Wait(_) => return Ok(Requeue::Immediately),
        };
        self.observer.record_api_request(request, outcome_label(&result));
        match result {
            Ok(()) => {
                tracing::info!("{success_message}");
                Ok(Requeue::Immediately)
            }
            Err(ApiError::Conflict(reason)) => {
                tracing::debug!(why = reason, "another writer changed the object first; reading it again");
                Ok(Requeue::AfterConflict)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Logs a failed reconcile, and returns the delay before the retry. Only the first failure of an outage is logged
    /// as a warning.
    fn record_failure(&mut self, error: &ReconcileError) -> Duration {
        let doublings = self.consecutive_failures.min(6);
        self.consecutive_failures += 1;
        if doublings == 0 {
            tracing::warn!(%error, "failed to reconcile the webhook certificate; serving the current one and retrying");
        } else {
            tracing::debug!(%error, "failed to reconcile the webhook certificate; retrying");
        }
        let delay = (INITIAL_RETRY_DELAY * (1 << doublings)).min(MAX_RETRY_DELAY);
        delay.saturating_sub(self.jitter.scale(delay / 3))
    }

    fn record_success(&mut self) {
        if std::mem::take(&mut self.consecutive_failures) > 0 {
            tracing::info!("reconciled the webhook certificate after earlier failures");
        }
    }
}

/// Returns the value of the metric label `outcome` for a request.
fn outcome_label<T>(result: &Result<T, ApiError>) -> &'static str {
    match result {
        Ok(_) => "done",
        Err(ApiError::Conflict(_)) => "conflict",
        Err(_) => "failed",
    }
}
