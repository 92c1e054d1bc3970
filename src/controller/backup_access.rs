//! Decides which `ServiceAccount`s may access the Secret that holds the job backup. Does no I/O.
//!
//! All dkron clusters in a namespace share one backup Secret, so that the `ClusterRole` `dkron-ha-jobs` can grant
//! access to it by a fixed name. With one Secret per cluster, the controller would have to create a Role for each, and
//! RBAC only lets a user create a Role if that user already has every permission that the Role grants.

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
