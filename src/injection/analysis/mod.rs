//! Works out what a pod or pod template means for dkron: its cluster, its size and how it finds the other members.
//!
//! [`workload`] collects the result, which injection, the warnings and `inject --explain` all read.

pub mod annotations;
pub mod cluster_size;
pub mod discovery;
pub mod identity;
pub mod join_targets;
pub mod labels;
pub mod platform;
pub mod workload;
