//! Volumes, their mounts in the dkron container, and what may stand in their way.

use super::container::Container;
use super::edit::Edit;
use super::object::Spec;
use super::verdict::Rejection;
use crate::common::diagnostics;
use crate::common::names::{injected, path};
use crate::injection::json::Pointer;

/// Wrapper and `desired.json`: half a megabyte and little more. A limit keeps a fault from filling the node's disk.
const SHARED: &str = r#"{"name":"dkron-ha","emptyDir":{"sizeLimit":"16Mi"}}"#;
/// Merged configuration of dkron.
const RUN: &str = r#"{"name":"dkron-ha-run","emptyDir":{"sizeLimit":"4Mi"}}"#;
/// The label updater's own token, in no other container. `kube-root-ca.crt` is in every namespace.
const TOKEN: &str = concat!(
    r#"{"name":"dkron-ha-token","projected":{"defaultMode":420,"sources":["#,
    r#"{"serviceAccountToken":{"expirationSeconds":3607,"path":"token"}},"#,
    r#"{"configMap":{"name":"kube-root-ca.crt","items":[{"key":"ca.crt","path":"ca.crt"}]}},"#,
    r#"{"downwardAPI":{"items":[{"path":"namespace","fieldRef":{"apiVersion":"v1","fieldPath":"metadata.namespace"}}]}}]}}"#
);

const VOLUMES: [&str; 3] = [injected::VOLUME, injected::RUN_VOLUME, injected::TOKEN_VOLUME];
const CONTAINERS: [&str; 2] = [injected::INSTALL, injected::LABEL_UPDATER];

const SHARED_MOUNT: &str = r#"{"name":"dkron-ha","mountPath":"/dkron-ha","readOnly":true}"#;
const RUN_MOUNT: &str = r#"{"name":"dkron-ha-run","mountPath":"/dkron-ha-run"}"#;

/// Adds the volumes that are not there yet; the token only where the label updater needs one.
pub fn add(edit: &mut Edit, spec: &Spec<'_>, at: &Pointer, token: bool) {
    let wanted = [(injected::VOLUME, SHARED), (injected::RUN_VOLUME, RUN), (injected::TOKEN_VOLUME, TOKEN)];
    let wanted = &wanted[..if token { 3 } else { 2 }];
    let missing = wanted.iter().filter(|(name, _)| !spec.volumes.iter().any(|volume| *volume.name == **name));
    edit.append(at, "volumes", spec.volumes.is_empty(), "volumes", missing.map(|(name, volume)| (*name, [*volume])));
}

/// The volumes that keep no node from being taken away, in the cluster autoscaler's words: somebody's own, and those that are added.
pub fn evictable(theirs: Option<&str>) -> String {
    let is_theirs = |ours: &str| theirs.is_some_and(|names| names.split(',').any(|name| name == ours));
    let ours = [injected::VOLUME, injected::RUN_VOLUME].into_iter().filter(|ours| !is_theirs(ours));
    let names: Vec<&str> = theirs.into_iter().chain(ours).collect();
    names.join(",")
}

/// Mounts the wrapper (read-only: jobs run in this container) and the configuration volume in the dkron container.
pub fn mount(edit: &mut Edit, container: &Container<'_>) {
    let mounts = &container.json.mounts;
    let wanted = [(injected::VOLUME, [SHARED_MOUNT]), (injected::RUN_VOLUME, [RUN_MOUNT])];
    let missing = wanted.into_iter().filter(|(name, _)| !mounts.iter().any(|mount| *mount.name == **name));
    edit.append(&container.path, "volumeMounts", mounts.is_empty(), "container/volumeMounts", missing);
}

/// Whether a name or a path that dkron-ha needs is used by somebody else.
///
/// # Errors
/// A [`Rejection`] that names the place. Not to be asked of a pod that is already injected.
pub fn free(spec: &Spec<'_>, at: &Pointer, container: &Container<'_>) -> Result<(), Rejection> {
    let volumes = spec.volumes.iter().enumerate().map(|(number, volume)| ("volumes", number, &*volume.name));
    let containers = spec.all_containers().map(|(list, number, container)| (list, number, &*container.name));
    let taken = volumes.filter(|(.., name)| VOLUMES.contains(name));
    if let Some((list, number, name)) = taken.chain(containers.filter(|(.., name)| CONTAINERS.contains(name))).next() {
        let (path, problem) = (at.key(list).index(number), format!("the name {name:?} is needed by dkron-ha"));
        return Err(Rejection { code: diagnostics::NAME_TAKEN, path, problem, fix: "rename it".into() });
    }
    let is_ours = |place: &str| {
        [path::SHARED, path::RUN]
            .iter()
            .any(|ours| place.strip_prefix(ours).is_some_and(|rest| rest.is_empty() || rest.starts_with('/')))
    };
    let mounts = container.json.mounts.iter().map(|mount| mount.path.trim_end_matches('/'));
    match mounts.enumerate().find(|(_, place)| is_ours(place)) {
        None => Ok(()),
        Some((number, place)) => Err(Rejection {
            code: diagnostics::MOUNT_PATH_TAKEN,
            path: container.path.key("volumeMounts").index(number),
            problem: format!("{place:?} is needed by dkron-ha"),
            fix: "mount it elsewhere".into(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_say_what_the_contract_says() {
        let parse = |text| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!([SHARED, RUN, TOKEN].map(|text| parse(text)["name"].clone()), VOLUMES);
        for (text, name, place) in
            [(SHARED_MOUNT, injected::VOLUME, path::SHARED), (RUN_MOUNT, injected::RUN_VOLUME, path::RUN)]
        {
            assert_eq!((&parse(text)["name"], &parse(text)["mountPath"]), (&name.into(), &place.into()));
        }
    }
}
