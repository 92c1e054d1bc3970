//! Adds dkron-ha's volumes and mounts to a pod, and checks that their names and paths are not already in use.

use std::sync::LazyLock;

use serde_json::json;

use super::Edit;
use super::values::{Mount, Serialized};
use crate::common::config::options::Role;
use crate::common::diagnostics;
use crate::common::names::{injected, object, path};
use crate::injection::container::Container;
use crate::injection::json::{Pointer, to_raw};
use crate::injection::object::Spec;
use crate::injection::verdict::Rejection;

/// The volume that holds the wrapper binary and `desired.json`, the file in which the sidecar passes the StatefulSet's
/// desired state to the wrapper. Together they take under 3 MiB. The size limit keeps a bug from
/// filling the node's disk.
static SHARED_VOLUME: LazyLock<Serialized> = LazyLock::new(|| empty_dir(injected::SHARED_VOLUME, "16Mi"));

/// The volume to which the wrapper writes the merged dkron configuration file.
static RUN_VOLUME: LazyLock<Serialized> = LazyLock::new(|| empty_dir(injected::RUN_VOLUME, "4Mi"));

/// The volume with the token of `dkron-ha-server`, which only the sidecar mounts.
static TOKEN_VOLUME: LazyLock<Serialized> = LazyLock::new(token_volume);

/// The dkron container's mounts. The volume that holds the wrapper is read-only, because jobs run in that container and
/// must not be able to change the wrapper.
const MOUNTS: [Mount; 2] = [
    Mount { name: injected::SHARED_VOLUME, path: path::SHARED_DIR, read_only: true },
    Mount { name: injected::RUN_VOLUME, path: path::RUN_DIR, read_only: false },
];

const RESERVED_VOLUME_NAMES: [&str; 3] = [injected::SHARED_VOLUME, injected::RUN_VOLUME, injected::TOKEN_VOLUME];
const RESERVED_CONTAINER_NAMES: [&str; 2] = [injected::INSTALL_CONTAINER, injected::SIDECAR_CONTAINER];

fn empty_dir(name: &'static str, size_limit: &str) -> Serialized {
    Serialized { name, json: to_raw(&json!({"name": name, "emptyDir": {"sizeLimit": size_limit}})) }
}

/// The Secret is optional, so that dkron starts without it. The CA certificate comes from the `ConfigMap`
/// `kube-root-ca.crt`, which Kubernetes creates in every namespace.
fn token_volume() -> Serialized {
    let name = injected::TOKEN_VOLUME;
    let namespace = json!({"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}});
    let sources = json!([
        {"secret": {"name": object::TOKEN_SECRET, "items": [{"key": object::TOKEN_KEY, "path": object::TOKEN_KEY}], "optional": true}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [namespace]}},
    ]);
    Serialized { name, json: to_raw(&json!({"name": name, "projected": {"defaultMode": 0o644, "sources": sources}})) }
}

/// Adds the volumes that the pod does not have yet. Only servers have a sidecar, so only they get the token volume.
pub fn add_volumes(edit: &mut Edit, spec: &Spec<'_>, spec_path: &Pointer, role: Role) {
    let token = (role == Role::Server).then(|| &*TOKEN_VOLUME);
    let exists = |name: &str| spec.volumes.iter().any(|volume| *volume.name == *name);
    let missing = [&*SHARED_VOLUME, &*RUN_VOLUME].into_iter().chain(token).filter(|volume| !exists(volume.name));
    edit.append(spec_path, "volumes", spec.volumes.is_empty(), "volumes", missing);
}

/// Updates the token volume of a pod that an earlier release has injected, and that is created again from a backup or a
/// file. It would give the sidecar the token of the pod's own account, which has none of dkron-ha's roles.
pub fn update_token_volume(edit: &mut Edit, spec: &Spec<'_>) {
    let mut volumes = spec.volumes.iter().enumerate();
    if let Some((index, old)) = volumes.find(|(_, volume)| *volume.name == *injected::TOKEN_VOLUME)
        && old.raw.0.contains(r#""serviceAccountToken""#)
    {
        edit.overwrite(old.raw, &Pointer::new("/spec/volumes"), &index.to_string(), &[], &*TOKEN_VOLUME);
    }
}

/// Returns the value of the cluster autoscaler's annotation `safe-to-evict-local-volumes`: the user's `existing` list,
/// followed by the injected `emptyDir` volumes. Without that annotation, those volumes would keep the node from being
/// scaled down.
pub fn safe_to_evict_volumes(existing: Option<&str>) -> String {
    let is_listed = |volume: &str| existing.is_some_and(|names| names.split(',').any(|name| name == volume));
    let unlisted = [injected::SHARED_VOLUME, injected::RUN_VOLUME].into_iter().filter(|volume| !is_listed(volume));
    let names: Vec<&str> = existing.into_iter().chain(unlisted).collect();
    names.join(",")
}

/// Mounts two volumes in the dkron container, unless they are already mounted: the one that holds the wrapper, and the
/// one to which the wrapper writes dkron's configuration file.
pub fn add_mounts(edit: &mut Edit, container: &Container<'_>) {
    let mounts = &container.spec.volume_mounts;
    let missing = MOUNTS.into_iter().filter(|required| !mounts.iter().any(|mount| *mount.name == *required.name));
    edit.append(&container.path, "volumeMounts", mounts.is_empty(), "container/volumeMounts", missing);
}

/// Checks that an uninjected pod uses none of the volume names, container names and mount paths that dkron-ha needs.
///
/// # Errors
/// The rejection points at the first conflict.
pub fn check_conflicts(spec: &Spec<'_>, spec_path: &Pointer, container: &Container<'_>) -> Result<(), Rejection> {
    for (index, volume) in spec.volumes.iter().enumerate() {
        if RESERVED_VOLUME_NAMES.contains(&&*volume.name) {
            let path = spec_path.key("volumes").index(index);
            return Err(if container.is_wrapped {
                copy_of_injected_pod(path)
            } else {
                reserved_name(path, &volume.name)
            });
        }
    }
    for entry in spec.all_containers() {
        if RESERVED_CONTAINER_NAMES.contains(&&*entry.container.name) {
            return Err(reserved_name(spec_path.key(entry.list).index(entry.index), &entry.container.name));
        }
    }
    for (index, mount) in container.spec.volume_mounts.iter().enumerate() {
        let mount_path = mount.mount_path.trim_end_matches('/');
        if is_reserved_path(mount_path) {
            return Err(Rejection {
                code: diagnostics::MOUNT_PATH_CONFLICT,
                path: container.path.key("volumeMounts").index(index),
                problem: format!("the mount path {mount_path:?} is reserved for dkron-ha"),
                fix: "mount the volume at another path".into(),
            });
        }
    }
    Ok(())
}

/// Rejects a pod that runs the wrapper but lacks the annotation `dkron-ha.io/status`. `kubectl debug --copy-to` creates
/// such pods. The copy of a server would start a second dkron on the original's data volume.
fn copy_of_injected_pod(path: Pointer) -> Rejection {
    Rejection {
        code: diagnostics::NAME_CONFLICT,
        path,
        problem: "this pod is a copy of an injected pod, without its annotations".into(),
        fix: "to debug the original, use `kubectl debug` with --target instead of --copy-to; to run a copy, \
              create it from the output of `kubectl get pod NAME -o yaml | dkron-ha uninject -f -`"
            .into(),
    }
}

fn reserved_name(path: Pointer, name: &str) -> Rejection {
    Rejection {
        code: diagnostics::NAME_CONFLICT,
        path,
        problem: format!("the name {name:?} is reserved for dkron-ha"),
        fix: "choose another name".into(),
    }
}

/// Whether `mount_path` is one of dkron-ha's mount paths, or lies below one.
fn is_reserved_path(mount_path: &str) -> bool {
    [path::SHARED_DIR, path::RUN_DIR]
        .iter()
        .any(|reserved| mount_path.strip_prefix(reserved).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
}
