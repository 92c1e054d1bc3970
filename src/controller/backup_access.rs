//! Decides which `ServiceAccount`s may access the Secret that holds the job backup. Does no I/O.
//!
//! All clusters of a namespace share one Secret, whose name is fixed in the `ClusterRole` `dkron-ha-jobs`. With a
//! Secret per cluster the controller would have to create Roles, and RBAC only allows that to a user who has every
//! permission that those Roles grant.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::observed::ObservedState;
use crate::common::names::label;
use crate::job_backup::eligibility::{find_container_with_token, is_backup_enabled};

/// The `ServiceAccount`s of the server pods that have the job backup enabled.
pub fn requesting_accounts(observed: &ObservedState) -> BTreeSet<&str> {
    account_names(
        observed.pods.iter().filter(|pod| pod.labels().contains_key(label::SERVER_OF) && is_backup_enabled(pod)),
    )
}

/// The `ServiceAccount`s that get access to the job backup.
///
/// These are the `ServiceAccount`s of the server pods that have the job backup enabled, except those whose token is
/// mounted outside the sidecar in any injected pod. A dkron job could use such a token to read the backup.
pub fn allowed_accounts(observed: &ObservedState) -> BTreeSet<&str> {
    let requesting = requesting_accounts(observed);
    let exposed = account_names(observed.pods.iter().filter(|pod| find_container_with_token(pod).is_some()));
    &requesting - &exposed
}

fn account_names<'a>(pods: impl Iterator<Item = &'a Pod>) -> BTreeSet<&'a str> {
    pods.filter_map(|pod| pod.spec.as_ref()?.service_account_name.as_deref()).collect()
}
