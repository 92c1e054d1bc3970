//! Adds dkron-ha's volumes and mounts to a pod, and checks that their names and paths are not already in use.

use super::Edit;
use crate::common::config::options::Role;
use crate::common::diagnostics;
use crate::common::names::{injected, path};
use crate::injection::container::Container;
use crate::injection::json::Pointer;
use crate::injection::object::Spec;
use crate::injection::verdict::Rejection;

/// The volume that holds the wrapper binary and `desired.json`, the file in which the sidecar passes the StatefulSet's
/// desired state to the wrapper. Together they take a little over half a megabyte. The size limit keeps a bug from
/// filling the node's disk.
const SHARED_VOLUME: &str = r#"{"name":"dkron-ha","emptyDir":{"sizeLimit":"16Mi"}}"#;

/// The volume to which the wrapper writes the merged dkron configuration file.
const RUN_VOLUME: &str = r#"{"name":"dkron-ha-run","emptyDir":{"sizeLimit":"4Mi"}}"#;

/// The volume with the ServiceAccount token, which only the sidecar mounts. Its CA certificate comes from the
/// `ConfigMap` `kube-root-ca.crt`, which Kubernetes creates in every namespace.
const TOKEN_VOLUME: &str = concat!(
    r#"{"name":"dkron-ha-token","projected":{"defaultMode":420,"sources":["#,
    r#"{"serviceAccountToken":{"expirationSeconds":3607,"path":"token"}},"#,
    r#"{"configMap":{"name":"kube-root-ca.crt","items":[{"key":"ca.crt","path":"ca.crt"}]}},"#,
    r#"{"downwardAPI":{"items":[{"path":"namespace","#,
    r#""fieldRef":{"apiVersion":"v1","fieldPath":"metadata.namespace"}}]}}]}}"#
);

/// The dkron container's mount of the volume that holds the wrapper. It is read-only, because jobs run in that
/// container and must not be able to change the wrapper.
const SHARED_MOUNT: &str = r#"{"name":"dkron-ha","mountPath":"/dkron-ha","readOnly":true}"#;
const RUN_MOUNT: &str = r#"{"name":"dkron-ha-run","mountPath":"/dkron-ha-run"}"#;

const RESERVED_VOLUME_NAMES: [&str; 3] = [injected::SHARED_VOLUME, injected::RUN_VOLUME, injected::TOKEN_VOLUME];
const RESERVED_CONTAINER_NAMES: [&str; 2] = [injected::INSTALL_CONTAINER, injected::SIDECAR_CONTAINER];

/// Adds the volumes that the pod does not have yet. Only servers have a sidecar, so only they get the token volume.
pub fn add_volumes(edit: &mut Edit, spec: &Spec<'_>, spec_path: &Pointer, role: Role) {
    let common = [(injected::SHARED_VOLUME, [SHARED_VOLUME]), (injected::RUN_VOLUME, [RUN_VOLUME])];
    let token = (role == Role::Server).then_some((injected::TOKEN_VOLUME, [TOKEN_VOLUME]));
    let exists = |name: &str| spec.volumes.iter().any(|volume| *volume.name == *name);
    let missing = common.into_iter().chain(token).filter(|(name, _)| !exists(name));
    edit.append(spec_path, "volumes", spec.volumes.is_empty(), "volumes", missing);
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
    let required = [(injected::SHARED_VOLUME, [SHARED_MOUNT]), (injected::RUN_VOLUME, [RUN_MOUNT])];
    let missing = required.into_iter().filter(|(name, _)| !mounts.iter().any(|mount| *mount.name == **name));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_constants_match_the_shared_names_and_paths() {
        let parse = |json| serde_json::from_str::<serde_json::Value>(json).unwrap();
        let volume_names = [SHARED_VOLUME, RUN_VOLUME, TOKEN_VOLUME].map(|json| parse(json)["name"].clone());
        assert_eq!(volume_names, RESERVED_VOLUME_NAMES);
        for (json, name, mount_path) in [
            (SHARED_MOUNT, injected::SHARED_VOLUME, path::SHARED_DIR),
            (RUN_MOUNT, injected::RUN_VOLUME, path::RUN_DIR),
        ] {
            assert_eq!((&parse(json)["name"], &parse(json)["mountPath"]), (&name.into(), &mount_path.into()));
        }
    }
}
