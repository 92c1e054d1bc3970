//! What lies under dkron's data directory.

use super::container::Container;
use super::image;
use super::object::Spec;
use super::said::{By, Said};
use crate::common::config::options::{Options, Storage};

/// Decides by annotation, else by the volume that is mounted at or above the data directory; no volume is the
/// container's own file system. Without a value where the data directory cannot be known here.
pub fn storage(container: &Container<'_>, spec: &Spec<'_>, options: &Options) -> Said<Storage> {
    if let Some(storage) = options.storage {
        return Said::is(storage, By::Annotation);
    }
    let Some(directory) = data_directory(container) else { return Said::unseen(By::File) };
    let above = |place: &str| {
        let rest = directory.strip_prefix(place.trim_end_matches('/'));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let mounts = container.json.mounts.iter().filter(|mount| above(&mount.path));
    let Some(mount) = mounts.max_by_key(|mount| mount.path.len()) else {
        return Said::is(Storage::Ephemeral, By::Nobody);
    };
    // Volumes that live and die with the pod. A claim template's volume is not in the template yet, only in the pod.
    let volume = spec.volumes.iter().find(|volume| volume.name == mount.name);
    let passing = volume.is_some_and(|volume| volume.empty.0 || volume.ephemeral.0 || volume.csi.0);
    Said::is(if passing { Storage::Ephemeral } else { Storage::Persistent }, By::Volume)
}

/// dkron's data directory as an absolute path: the flag or variable, else its own default `dkron.data`; relative ones lie
/// in the working directory.
fn data_directory(container: &Container<'_>) -> Option<String> {
    let directory = match container.setting("data-dir") {
        Said { by: By::Nobody, .. } if container.hides() => return None,
        Said { by: By::Nobody, .. } => "dkron.data".to_owned(),
        Said { value, .. } => value?,
    };
    let directory = directory.trim_end_matches('/');
    if directory.starts_with('/') {
        return Some(directory.into());
    }
    let working = Some(&*container.json.working_directory).filter(|working| !working.is_empty());
    let working = working.unwrap_or_else(|| image::working_directory(&container.json.image));
    Some(format!("{}/{}", working.trim_end_matches('/'), directory.trim_start_matches("./")))
}
