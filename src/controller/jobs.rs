//! The Secret with the copies of jobs, and who may read it. Pure.
//!
//! One Secret for all clusters of a namespace: its name stands in a role of the installation. To name one for each cluster the
//! controller would have to write roles, which takes every right that they give.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::world::World;
use crate::contract::label;
use crate::jobs::wish::{shares_token_with, wants_copy};

/// Accounts of servers that keep a copy, but for those whose token jobs have in any pod.
pub fn readers(world: &World) -> BTreeSet<&str> {
    let accounts = |which: fn(&&Pod) -> bool| -> BTreeSet<&str> {
        world.pods.iter().filter(which).filter_map(|pod| pod.spec.as_ref()?.service_account_name.as_deref()).collect()
    };
    let copying = accounts(|pod| pod.labels().contains_key(label::SERVER_OF) && wants_copy(pod));
    &copying - &accounts(|pod| shares_token_with(pod).is_some())
}
