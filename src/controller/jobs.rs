//! The Secret with the copies of jobs, and who may read it. Pure.
//!
//! One Secret for all clusters of a namespace: its name stands in a role of the installation. To name one for each cluster the
//! controller would have to write roles, which takes every right that they give.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::world::World;
use crate::common::names::label;
use crate::job_backup::eligibility::{shares_token_with, wants_copy};

/// Accounts of servers that are to keep a copy.
pub fn copying(world: &World) -> BTreeSet<&str> {
    accounts(world.pods.iter().filter(|pod| pod.labels().contains_key(label::SERVER_OF) && wants_copy(pod)))
}

/// The same, but for those whose token jobs have in any pod.
pub fn readers(world: &World) -> BTreeSet<&str> {
    &copying(world) - &accounts(world.pods.iter().filter(|pod| shares_token_with(pod).is_some()))
}

fn accounts<'a>(pods: impl Iterator<Item = &'a Pod>) -> BTreeSet<&'a str> {
    pods.filter_map(|pod| pod.spec.as_ref()?.service_account_name.as_deref()).collect()
}
