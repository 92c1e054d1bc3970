//! The service account of a pod, and who gets its token.

use super::edit::Edit;
use super::object::{Mount, Spec, Volume};
use super::workload::Workload;
use crate::common::config::options::Role;
use crate::common::names::{object, path};
use crate::injection::json::{Pointer, quoted};
use std::collections::BTreeSet;

/// The account that dkron-ha uses for a role.
pub fn ours(role: Role) -> &'static str {
    match role {
        Role::Server => object::SERVER_ACCOUNT,
        Role::Agent => object::AGENT_ACCOUNT,
    }
}

/// The account of ours that a pod will have, unless its author chose another, or it is an agent that has no use for one.
pub fn needed(workload: &Workload<'_>, role: Role) -> Option<&'static str> {
    let wants = role == Role::Server || workload.asks_here;
    workload.account.as_deref().map_or(wants, |chosen| chosen == ours(role)).then_some(ours(role))
}

/// Gives the pod spec at `at` the account of its role where the user chose none.
///
/// A server's token is for the label updater alone: jobs run in the dkron container, and must not hold the servers' rights.
/// So automatic mounting goes off with the account, and a token that the API server had already mounted is taken out.
///
/// Removals come by list index: nothing may have been inserted into volumes or containers before.
pub fn swap(edit: &mut Edit, workload: &Workload<'_>, at: &Pointer, role: Role) {
    let Some(ours) = needed(workload, role).map(quoted) else { return };
    let spec = workload.spec();
    edit.set(spec.account, at, "serviceAccountName", &ours);
    if !spec.old_account.0.is_empty() {
        edit.set(spec.old_account, at, "serviceAccount", &ours);
    }
    if role == Role::Server {
        edit.set(spec.mounts_token, at, "automountServiceAccountToken", "false");
        unmount(edit, spec, at);
    }
}

/// Takes out the `kube-api-access-…` volume and its mounts, which the API server adds before webhooks are asked.
fn unmount(edit: &mut Edit, spec: &Spec<'_>, at: &Pointer) {
    const AUTOMATIC: &str = "kube-api-access-";
    let goes = |mount: &Mount<'_>| *mount.path == *path::SERVICE_ACCOUNT && mount.name.starts_with(AUTOMATIC);
    for (list, number, container) in spec.all_containers() {
        let place = [list, "/", &container.name, "/volumeMounts/", path::SERVICE_ACCOUNT];
        edit.remove_items(|| at.key(list).index(number).key("volumeMounts"), &place, &container.mounts, goes);
    }
    // One that a person has mounted elsewhere is that person's.
    let mounts = spec.all_containers().flat_map(|(.., container)| container.mounts.iter());
    let used: BTreeSet<&str> =
        mounts.filter(|mount| mount.name.starts_with(AUTOMATIC) && !goes(mount)).map(|mount| &*mount.name).collect();
    let goes =
        |volume: &Volume<'_>| volume.name.starts_with(AUTOMATIC) && volume.projected.0 && !used.contains(&*volume.name);
    edit.remove_items(|| at.key("volumes"), &["volumes/kube-api-access"], &spec.volumes, goes);
}
