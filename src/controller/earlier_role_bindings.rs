//! Decides which of the users' `ServiceAccount`s stay in dkron-ha's `RoleBinding`s. Does no I/O.
//!
//! Up to 0.8.0, the sidecar and an agent's discovery used the pod's own account, so the controller bound its roles to
//! that. Such a grant stays until the last pod that depends on it has been replaced. No new one is ever made.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;

use super::observed::{ObservedState, is_managed};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{annotation, object};

/// A binding whose role no longer exists. Its accounts move to the binding `dkron-ha-server`.
pub const RETIRED_BINDING: &str = "dkron-ha-server-no-patch";

/// Returns the account of a pod that an earlier release has injected.
pub fn dependent_account(pod: &Pod) -> Option<&str> {
    let account = pod.spec.as_ref()?.service_account_name.as_deref();
    account.filter(|_| pod.metadata.annotation(annotation::OWN_RIGHTS).is_none())
}

/// Returns the users' accounts that stay in the binding of `role`.
pub fn kept_accounts<'a>(observed: &'a ObservedState, role: &str) -> BTreeSet<&'a str> {
    let grants_role = |name: &str| name == role || (name == RETIRED_BINDING && role == object::SERVER_ACCOUNT);
    let bindings = observed.role_bindings.iter().filter(|it| is_managed(*it) && grants_role(it.metadata.name()));
    let bound: BTreeSet<_> = bindings.flat_map(|it| it.subjects.iter().flatten()).map(|it| &*it.name).collect();
    let uses_role = |pod: &&Pod| pod.metadata.server_of().is_none() == (role == object::AGENT_ACCOUNT);
    let accounts = observed.pods.iter().filter(uses_role).filter_map(dependent_account);
    accounts.filter(|name| bound.contains(name) && !object::ACCOUNTS.contains(name)).collect()
}
