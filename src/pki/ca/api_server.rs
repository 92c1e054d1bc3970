//! The six requests, each with a deadline and, where it writes, with a condition.

use std::time::Duration;

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams, Preconditions};
use kube::{Api, Client};
use tokio::time::timeout;

use super::authorities::Data;
use super::objects;
use super::registration::RegistrationState;
use crate::common::names::object::{AUTHORITY_SECRET, BUNDLE_MANAGER, INSTALLATION};

/// For one request; an API server answers in a few milliseconds.
const DEADLINE: Duration = Duration::from_secs(10);

/// Why something was not done.
#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    /// The condition does not hold: somebody else was first.
    #[error("somebody else was first: {0}")]
    Conflict(String),
    /// The object would not be valid.
    #[error("it would not be valid: {0}")]
    Invalid(String),
    /// Anything else that the API server says, or no answer.
    #[error("the API server {0}")]
    Failed(String),
}

impl Refusal {
    pub(super) fn outcome(&self) -> &'static str {
        if let Self::Conflict(_) = self { "conflict" } else { "failed" }
    }
}

/// Both objects, by name.
pub(super) struct ApiServer {
    registrations: Api<MutatingWebhookConfiguration>,
    secrets: Api<Secret>,
}

impl ApiServer {
    pub(super) fn new(client: Client, namespace: &str) -> Self {
        Self { registrations: Api::all(client.clone()), secrets: Api::namespaced(client, namespace) }
    }

    pub(super) async fn registration(&self) -> Result<RegistrationState, Refusal> {
        let found = within(self.registrations.get_opt(INSTALLATION)).await?;
        Ok(found.map_or(RegistrationState::Absent, |registration| RegistrationState::Seen(objects::live(registration))))
    }

    pub(super) async fn secret(&self) -> Result<Option<Secret>, Refusal> {
        within(self.secrets.get_opt(AUTHORITY_SECRET)).await
    }

    pub(super) async fn create(&self, data: Data) -> Result<(), Refusal> {
        within(self.secrets.create(&PostParams::default(), &objects::secret(data))).await.map(drop)
    }

    /// Over the Secret as it was read: its version is the condition.
    pub(super) async fn replace(&self, read: Secret, data: Data) -> Result<(), Refusal> {
        let secret = objects::replaced(read, data);
        within(self.secrets.replace(AUTHORITY_SECRET, &PostParams::default(), &secret)).await.map(drop)
    }

    pub(super) async fn discard(&self, uid: String, version: String) -> Result<(), Refusal> {
        let preconditions = Some(Preconditions { uid: Some(uid), resource_version: Some(version) });
        let params = DeleteParams { preconditions, ..DeleteParams::default() };
        within(self.secrets.delete(AUTHORITY_SECRET, &params)).await.map(drop)
    }

    pub(super) async fn publish(&self, version: &str, webhooks: &[String], bundle: &str) -> Result<(), Refusal> {
        let patch = Patch::Apply(objects::bundles(version, webhooks, bundle));
        let params = PatchParams::apply(BUNDLE_MANAGER).force();
        within(self.registrations.patch(INSTALLATION, &params, &patch)).await.map(drop)
    }
}

async fn within<T>(request: impl Future<Output = kube::Result<T>>) -> Result<T, Refusal> {
    let Ok(answer) = timeout(DEADLINE, request).await else {
        return Err(Refusal::Failed(format!("has not answered within {} s", DEADLINE.as_secs())));
    };
    answer.map_err(|error| match error {
        kube::Error::Api(status) => match status.code {
            // What was to be changed is gone: as good as changed by somebody else.
            404 | 409 => Refusal::Conflict(status.message),
            422 => Refusal::Invalid(status.message),
            _ => Refusal::Failed(format!("refuses it: {}", status.message)),
        },
        error => Refusal::Failed(format!("cannot be reached: {}", whole(&error))),
    })
}

/// With what led to it: kube alone says no more than "client error (Connect)".
fn whole(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}
