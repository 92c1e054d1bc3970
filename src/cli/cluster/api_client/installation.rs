//! Finds the installed webhook.

use k8s_openapi::api::admissionregistration::v1::MutatingWebhookConfiguration;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use crate::cli::cluster::api_client::{ApiResult, get, list_in};
use crate::common::names::object::INSTALLATION;

/// # Errors
/// Fails if dkron-ha is not installed, or the user may not read this object.
pub async fn get_configuration(client: &Client) -> ApiResult<MutatingWebhookConfiguration> {
    get(client, &format!("/apis/admissionregistration.k8s.io/v1/mutatingwebhookconfigurations/{INSTALLATION}")).await
}

/// Returns the namespace that the API server sends its admission requests to, or else the default one.
pub fn namespace(configuration: Option<&MutatingWebhookConfiguration>) -> &str {
    let webhook = configuration.and_then(|configuration| configuration.webhooks.as_ref()?.first());
    webhook
        .and_then(|webhook| webhook.client_config.service.as_ref())
        .map_or(INSTALLATION, |service| &service.namespace)
}

/// # Errors
/// As for [`get_configuration`].
pub async fn get_deployment(client: &Client, namespace: &str) -> ApiResult<Deployment> {
    get(client, &format!("/apis/apps/v1/namespaces/{namespace}/deployments/{INSTALLATION}")).await
}

/// Returns no pods if they cannot be listed.
pub async fn list_pods(client: &Client, namespace: &str) -> Vec<Pod> {
    list_in(client, namespace, &format!("app.kubernetes.io/name={INSTALLATION}")).await.unwrap_or_default()
}
