//! Finds out which wrapper the installed webhook injects. Every request here may be forbidden, which is not an error.

use futures_util::future::join;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;

use crate::cli::cluster::api_client::{dry_run_create, installation, list_in};
use crate::cli::cluster::observe_health::may_be_opted_in;
use crate::cli::commands::check::admission::sample_pod;
use crate::cli::commands::status::restarts::{CurrentImage, NamespaceDetails, NamespaceRestarts, Workloads};
use crate::cli::commands::status::webhook::{Webhook, WebhookState};
use crate::common::k8s::pod::PodExt as _;

/// Reads the webhook's Deployment and pods. Returns `None` if dkron-ha is not installed or the user may not read them.
pub async fn fetch_webhook(client: &Client) -> Option<Webhook> {
    let configuration = match installation::get_configuration(client).await {
        Err(error) if error.status != 403 => return None,
        response => response.ok(),
    };
    let namespace = installation::namespace(configuration.as_ref());
    let (deployment, pods) =
        join(installation::get_deployment(client, namespace), installation::list_pods(client, namespace)).await;
    Some(Webhook::new(&deployment.ok()?, &pods))
}

/// Finds the pods of one namespace that need a restart.
///
/// The webhook's Deployment is enough to show that none does. In other cases a dry run is more reliable, because it
/// includes the changes that other webhooks make to image names.
pub async fn fetch_restarts(client: &Client, webhook: Option<&Webhook>, workloads: Workloads<'_>) -> NamespaceRestarts {
    let configured = webhook.and_then(|webhook| webhook.image.as_deref());
    // During a rollout, an old replica may answer the dry run.
    let is_answer_reliable = webhook.is_none_or(|webhook| webhook.state == WebhookState::Ready);
    let mut dry_run = None;
    if is_answer_reliable && configured.is_none_or(|image| workloads.has_other_image_than(image)) {
        dry_run = dry_run_create::<Pod>(client, workloads.namespace, &sample_pod()).await.ok();
    }
    let current = match &dry_run {
        Some(pod) => pod.wrapper_image().map(CurrentImage::Injected),
        None => configured.map(CurrentImage::Configured),
    };
    let found = workloads.find_restarts(current, webhook);
    if found.is_empty() {
        return found;
    }
    let (is_opted_in, daemon_sets) =
        join(may_be_opted_in(client, workloads.namespace), list_in(client, workloads.namespace, "")).await;
    let daemon_sets = daemon_sets.unwrap_or_default();
    let details = NamespaceDetails { is_opted_out: !is_opted_in, daemon_sets: &daemon_sets };
    Workloads { details, ..workloads }.find_restarts(current, webhook)
}
