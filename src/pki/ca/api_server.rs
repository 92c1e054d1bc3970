//! Reads and writes the CA Secret and the webhook configuration. Every request has a timeout, and every write is
//! conditional, so that replicas cannot overwrite each other's changes.

use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client};
use tokio::time::timeout;

use super::ca_set::SecretData;
use super::objects;
use super::webhook_config::WebhookConfigState;
use crate::common::names::object::{CA_BUNDLE_FIELD_MANAGER, CA_SECRET, INSTALLATION};

/// The timeout of each request to the API server. It is generous: a healthy API server responds within a few
/// milliseconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub(super) enum ApiError {
    /// The object was created, changed or deleted since it was read (HTTP 404 or 409).
    #[error("another writer changed the object first: {0}")]
    Conflict(String),
    /// The object failed validation (HTTP 422).
    #[error("the API server rejected the object as invalid: {0}")]
    Invalid(String),
    /// Any error response other than a conflict or a validation failure, or no response at all. The string completes
    /// the sentence "the API server …".
    #[error("the API server {0}")]
    Failed(String),
}

/// A client for the CA Secret and the webhook configuration, which both have fixed names.
pub(super) struct ApiServer {
    webhook_configs: Api<MutatingWebhookConfiguration>,
    secrets: Api<Secret>,
}

impl ApiServer {
    pub(super) fn new(client: Client, namespace: &str) -> Self {
        Self { webhook_configs: Api::all(client.clone()), secrets: Api::namespaced(client, namespace) }
    }

    pub(super) async fn get_webhook_config(&self) -> Result<WebhookConfigState, ApiError> {
        let config = with_timeout(self.webhook_configs.get_opt(INSTALLATION)).await?;
        Ok(config.map(objects::to_webhook_config).map_or(WebhookConfigState::Absent, WebhookConfigState::Present))
    }

    pub(super) async fn get_secret(&self) -> Result<Option<Secret>, ApiError> {
        with_timeout(self.secrets.get_opt(CA_SECRET)).await
    }

    pub(super) async fn create_secret(&self, data: SecretData) -> Result<(), ApiError> {
        with_timeout(self.secrets.create(&PostParams::default(), &objects::new_secret(data))).await.map(drop)
    }

    /// Replaces the CA Secret's data, unless the Secret has changed since `current` was read.
    pub(super) async fn replace_secret(&self, current: Secret, data: SecretData) -> Result<(), ApiError> {
        let secret = objects::with_data(current, data);
        with_timeout(self.secrets.replace(CA_SECRET, &PostParams::default(), &secret)).await.map(drop)
    }

    /// Deletes the CA Secret, if it still has this UID and `resourceVersion`.
    pub(super) async fn delete_secret(&self, uid: String, resource_version: String) -> Result<(), ApiError> {
        let preconditions = Some(Preconditions { uid: Some(uid), resource_version: Some(resource_version) });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        with_timeout(self.secrets.delete(CA_SECRET, &params)).await.map(drop)
    }

    /// Sets the `caBundle` of the named webhooks, if the webhook configuration still has this `resourceVersion`.
    pub(super) async fn apply_ca_bundle(
        &self,
        resource_version: &str,
        webhooks: &[String],
        bundle: &str,
    ) -> Result<(), ApiError> {
        let patch = Patch::Apply(objects::ca_bundle_patch(resource_version, webhooks, bundle));
        let params = PatchParams::apply(CA_BUNDLE_FIELD_MANAGER).force();
        with_timeout(self.webhook_configs.patch(INSTALLATION, &params, &patch)).await.map(drop)
    }
}

async fn with_timeout<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, ApiError> {
    let Ok(response) = timeout(REQUEST_TIMEOUT, request).await else {
        return Err(ApiError::Failed(format!("did not respond within {} s", REQUEST_TIMEOUT.as_secs())));
    };
    response.map_err(|error| match error {
        kube::Error::Api(status) => match status.code {
            // 404 means that the object was deleted since it was read, which is a concurrent change too.
            404 | 409 => ApiError::Conflict(status.message),
            422 => ApiError::Invalid(status.message),
            _ => ApiError::Failed(format!("rejected the request: {}", status.message)),
        },
        error => ApiError::Failed(format!("cannot be reached: {}", format_with_causes(&error))),
    })
}

/// Formats an error with all its causes, because kube's own message can be as vague as "client error (Connect)".
fn format_with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
