//! One module for each command.

pub(super) mod certs;
pub(super) mod check;
pub mod demo;
pub(super) mod explain;
pub(super) mod inject;
pub(super) mod jobs;
pub(super) mod manifests;
pub(super) mod opt_in_out;
pub(super) mod serve;
pub(super) mod sidecar;
pub(super) mod status;
pub(super) mod uninject;
