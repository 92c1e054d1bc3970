//! Determines whether dkron's data directory outlives the pod.

use std::collections::BTreeMap;

use super::sourced::{Source, Sourced};
use super::{Container, image};
use crate::common::config::options::{Options, Storage};
use crate::injection::object::Spec;

/// Determines whether dkron's storage is persistent or ephemeral: from the annotation `dkron-ha.io/storage`, or else
/// from the volume that contains dkron's data directory.
///
/// Without such a volume, the data is in the container's file system and therefore ephemeral. The value is `None` if
/// the manifest does not show where the data directory is.
pub fn detect(container: &Container<'_>, spec: &Spec<'_>, options: &Options) -> Sourced<Storage> {
    if let Some(storage) = options.storage {
        return Sourced::known(storage, Source::Annotation);
    }
    let Some(directory) = data_directory(container) else { return Sourced::unknown(Source::ConfigFile) };
    let contains_directory = |mount_path: &str| {
        let rest = directory.strip_prefix(mount_path.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mounts = container.spec.volume_mounts.iter().filter(|mount| contains_directory(&mount.mount_path));
    let Some(innermost_mount) = mounts.max_by_key(|mount| mount.mount_path.len()) else {
        return Sourced::known(Storage::Ephemeral, Source::Default);
    };
    // A mount whose volume is not in the pod spec counts as persistent, because volumes from `volumeClaimTemplates`
    // appear only in the pods, and not in the pod template.
    let volume = spec.volumes.iter().find(|volume| volume.name == innermost_mount.name);
    let is_ephemeral = volume.is_some_and(|volume| volume.empty_dir.0 || volume.ephemeral.0 || volume.csi.0);
    Sourced::known(if is_ephemeral { Storage::Ephemeral } else { Storage::Persistent }, Source::Volume)
}

/// Returns the mount path of a writable persistent volume. A volume that the pod spec lacks comes from a StatefulSet's
/// `volumeClaimTemplates`.
pub fn find_persistent_mount<'a>(container: &Container<'a>, spec: &Spec<'_>) -> Option<&'a str> {
    let claims: BTreeMap<&str, bool> = spec.volumes.iter().map(|volume| (&*volume.name, volume.claim.0)).collect();
    let mut writable = container.spec.volume_mounts.iter().filter(|mount| mount.read_only.0 != "true");
    writable.find(|mount| claims.get(&*mount.name) != Some(&false)).map(|mount| &*mount.mount_path)
}

/// Returns the absolute path of dkron's data directory: the setting `data-dir`, or else dkron's default `dkron.data`.
/// A relative path is resolved against the container's working directory.
fn data_directory(container: &Container<'_>) -> Option<String> {
    let directory = match container.setting("data-dir") {
        Sourced { source: Source::Default, .. } if container.may_have_hidden_settings() => return None,
        Sourced { source: Source::Default, .. } => "dkron.data".to_owned(),
        Sourced { value, .. } => value?,
    };
    let directory = directory.trim_end_matches('/');
    if directory.starts_with('/') {
        return Some(directory.into());
    }
    let working_dir = match &*container.spec.working_dir {
        "" => image::working_directory(&container.spec.image),
        configured => configured,
    };
    Some(format!("{}/{}", working_dir.trim_end_matches('/'), directory.trim_start_matches("./")))
}
