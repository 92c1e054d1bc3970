//! Assigns a ServiceAccount to a dkron pod, and keeps a server's ServiceAccount token out of the container in which
//! dkron runs jobs.

use std::collections::BTreeSet;

use super::Edit;
use crate::common::config::options::Role;
use crate::common::dkron_args::parse_go_bool;
use crate::common::names::{object, path};
use crate::injection::analysis::workload::Workload;
use crate::injection::json::Pointer;
use crate::injection::object::{ContainerEntry, Metadata, Spec, Volume, VolumeMount};

/// The name prefix of the token volume that the API server adds to a pod before it calls webhooks.
const AUTOMOUNTED_VOLUME_PREFIX: &str = "kube-api-access-";

/// The labels and annotations that make another injector log in somewhere as the pod's ServiceAccount.
const LOGIN_MARKERS: [LoginMarker; 4] = [
    LoginMarker { key: "vault.hashicorp.com/agent-inject", product: "Vault" },
    LoginMarker { key: "vault.security.banzaicloud.io/vault-role", product: "Vault" },
    LoginMarker { key: "consul.hashicorp.com/connect-inject", product: "Consul" },
    LoginMarker { key: "azure.workload.identity/use", product: "Azure" },
];

struct LoginMarker {
    key: &'static str,
    product: &'static str,
}

/// Returns the product that the pod asks to be logged in to as its ServiceAccount, if it is a known one.
pub fn login_product(metadata: &Metadata<'_>) -> Option<&'static str> {
    let is_enabled = |marker: &&LoginMarker| {
        let value = metadata.annotations.get(marker.key).or_else(|| metadata.labels.get(marker.key));
        value.is_some_and(|value| !value.is_empty() && parse_go_bool(value) != Some(false))
    };
    LOGIN_MARKERS.iter().find(is_enabled).map(|marker| marker.product)
}

/// Returns the name of the ServiceAccount that dkron-ha manages for a role.
pub fn managed_name(role: Role) -> &'static str {
    match role {
        Role::Server => object::SERVER_ACCOUNT,
        Role::Agent => object::AGENT_ACCOUNT,
    }
}

/// Returns the managed ServiceAccount that the pod will use.
///
/// Returns `None` if the user chose another account, or if the pod is an agent that needs no access to the API server.
pub fn required(workload: &Workload<'_>, role: Role) -> Option<&'static str> {
    let uses_managed_account = match workload.service_account.as_deref() {
        Some(name) => name == managed_name(role),
        None => role == Role::Server || workload.may_discover_in_namespace,
    };
    uses_managed_account.then_some(managed_name(role))
}

/// Sets the managed ServiceAccount in the pod spec at `spec_path`, if the pod needs it.
///
/// Only the sidecar may hold a server's token, because jobs run in the dkron container and must not get the server's
/// permissions. So for a server this also turns off automounting, and removes a token that is already mounted.
///
/// Call this before anything is inserted into the lists of volumes or containers, since it removes items by index.
pub fn assign(edit: &mut Edit, workload: &Workload<'_>, spec_path: &Pointer, role: Role) {
    let Some(name) = required(workload, role) else { return };
    let spec = workload.spec();
    edit.set(spec.service_account_name, spec_path, "serviceAccountName", &name);
    if !spec.deprecated_service_account.is_absent() {
        edit.set(spec.deprecated_service_account, spec_path, "serviceAccount", &name);
    }
    if role == Role::Server {
        edit.set(spec.automount_token, spec_path, "automountServiceAccountToken", &false);
        remove_automounted_token(edit, spec, spec_path);
    }
}

/// Removes the `kube-api-access-*` volume and its mounts.
fn remove_automounted_token(edit: &mut Edit, spec: &Spec<'_>, spec_path: &Pointer) {
    let is_automount = |mount: &VolumeMount<'_>| {
        *mount.mount_path == *path::SERVICE_ACCOUNT_DIR && mount.name.starts_with(AUTOMOUNTED_VOLUME_PREFIX)
    };
    for ContainerEntry { list, index, container } in spec.all_containers() {
        let mounts_path = || spec_path.key(list).index(index).key("volumeMounts");
        let record_key = [list, "/", &container.name, "/volumeMounts/", path::SERVICE_ACCOUNT_DIR];
        edit.remove_items(mounts_path, &record_key, &container.volume_mounts, is_automount);
    }
    // Keep a token volume that the user has also mounted at a path other than the standard ServiceAccount directory.
    let still_mounted: BTreeSet<&str> = spec
        .all_containers()
        .flat_map(|entry| entry.container.volume_mounts.iter())
        .filter(|mount| mount.name.starts_with(AUTOMOUNTED_VOLUME_PREFIX) && !is_automount(mount))
        .map(|mount| &*mount.name)
        .collect();
    let is_unused_token = |volume: &Volume<'_>| {
        volume.name.starts_with(AUTOMOUNTED_VOLUME_PREFIX)
            && volume.projected.0
            && !still_mounted.contains(&*volume.name)
    };
    edit.remove_items(|| spec_path.key("volumes"), &["volumes/kube-api-access"], &spec.volumes, is_unused_token);
}
