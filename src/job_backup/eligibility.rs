//! Which pods keep a copy of their cluster's jobs, and whose account may read it. Pure.

use k8s_openapi::api::core::v1::{Pod, Volume};

use crate::common::config::options::JobsCopy;
use crate::common::names::{annotation, injected};

/// Whether the webhook, or a person since, has said so on the pod.
pub fn wants_copy(pod: &Pod) -> bool {
    let said = pod.metadata.annotations.as_ref().and_then(|all| all.get(annotation::JOBS_COPY));
    said.is_some_and(|said| said == JobsCopy::Secret.text())
}

/// A container beside the label updater that has a token of the pod's account: what the account may read, a job may.
pub fn shares_token_with(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    let is_token = |name: &str| spec.volumes.iter().flatten().any(|volume| volume.name == name && has_token(volume));
    let mut others = spec.containers.iter().filter(|container| container.name != injected::LABEL_UPDATER);
    let sharing = others.find(|container| container.volume_mounts.iter().flatten().any(|mount| is_token(&mount.name)));
    sharing.map(|container| &*container.name)
}

/// A token that names its audience is for a cloud or a mesh, and not for the API server.
fn has_token(volume: &Volume) -> bool {
    let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let mut tokens = sources.filter_map(|source| source.service_account_token.as_ref());
    tokens.any(|token| token.audience.as_deref().is_none_or(str::is_empty))
}
