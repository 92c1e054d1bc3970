//! Decides which pods back up their jobs, and whether their jobs can read the token that gives access to the backup.

use k8s_openapi::api::core::v1::{Container, Pod, Volume};

use crate::common::config::options::JobBackupMode;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{annotation, injected};

/// Whether the pod's annotation `dkron-ha.io/jobs-copy` enables the job backup. The webhook sets the annotation, and a
/// user may change it.
pub fn is_backup_enabled(pod: &Pod) -> bool {
    pod.metadata.annotation(annotation::JOB_BACKUP) == Some(JobBackupMode::Secret.text())
}

/// Returns the name of the pod's ServiceAccount.
pub fn account_name(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref()?.service_account_name.as_deref()
}

/// Returns the name of a container, other than the sidecar, that mounts a token of the pod's ServiceAccount. With that
/// token, a job could read whatever the ServiceAccount may read, including the backup.
pub fn find_container_with_token(pod: &Pod) -> Option<&str> {
    let spec = pod.spec.as_ref()?;
    let is_token_volume =
        |name: &str| spec.volumes.iter().flatten().any(|volume| volume.name == name && has_api_server_token(volume));
    let mounts_token =
        |container: &&Container| container.volume_mounts.iter().flatten().any(|mount| is_token_volume(&mount.name));
    let mut other_containers = spec.containers.iter().filter(|container| container.name != injected::SIDECAR_CONTAINER);
    other_containers.find(mounts_token).map(|container| container.name.as_str())
}

/// Whether the volume projects a ServiceAccount token for the API server. A token with an explicit audience is meant
/// for another service, such as a cloud provider or a service mesh.
fn has_api_server_token(volume: &Volume) -> bool {
    let sources = volume.projected.iter().flat_map(|projected| projected.sources.iter().flatten());
    let mut tokens = sources.filter_map(|source| source.service_account_token.as_ref());
    tokens.any(|token| token.audience.as_deref().is_none_or(str::is_empty))
}
