//! dkron-ha turns plain dkron manifests into a highly available cluster.
//!
//! This crate is an application and offers no Rust API. Its modules are public only for its own programs and tests, and
//! may change in any release.
//!
//! There are six components. Only [`cli`] may use another component.
//!
//! | component | runs | job |
//! | --- | --- | --- |
//! | [`webhook`] | in the `dkron-ha` Deployment | answers the API server's admission requests |
//! | [`controller`] | in the same process | creates what dkron pods need, and runs leader-last rollouts |
//! | [`token_renewal`] | in the same process, even without the controller | keeps the sidecars' token valid |
//! | [`wrapper`] | as PID 1 of each dkron container | starts, watches and stops dkron |
//! | [`sidecar`] | in each server pod | labels the leader, relays Kubernetes state, and backs up and monitors the jobs |
//! | [`cli`] | everywhere | the command line of `dkron-ha`, including `check`, `status` and `demo` |
//!
//! They build on ten libraries.
//!
//! | library | job |
//! | --- | --- |
//! | [`injection`] | decides what to add to a Pod or StatefulSet, and how to undo it |
//! | [`clusters`] | which dkron clusters a namespace has, and whether they are injected |
//! | [`pki`] | the webhook's certificates and its built-in CA |
//! | [`health`] | what is wrong with a cluster, for `status`, `check`, the alerts and Events |
//! | [`job_backup`] | the format of the job backup, and when to write or restore it |
//! | [`job_definitions`] | job files, and the plans that change a cluster's jobs |
//! | [`job_runs`] | when jobs are due, the audit of their runs, and catch-up |
//! | [`dkron`] | the client for dkron's API |
//! | [`install`] | the manifests that install dkron-ha |
//! | [`common`] | names, error codes, settings and data types that several parts share |
//!
//! `tests/lint/architecture.rs` enforces these boundaries.

// Tests may panic; the programs must not.
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::expect_used, clippy::panic))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

// The wrapper binary `dkron-ha-init` needs only `common` and `wrapper`, so it can be built without the `webhook`
// feature.
pub mod common;
// The wrapper only runs in pods, and needs system calls that only Linux has.
#[cfg(target_os = "linux")]
pub mod wrapper;

#[cfg(feature = "webhook")]
pub mod cli;
#[cfg(feature = "webhook")]
pub mod clusters;
#[cfg(feature = "webhook")]
pub mod controller;
#[cfg(feature = "webhook")]
pub mod dkron;
#[cfg(feature = "webhook")]
pub mod health;
#[cfg(feature = "webhook")]
pub mod injection;
#[cfg(feature = "webhook")]
pub mod install;
#[cfg(feature = "webhook")]
pub mod job_backup;
#[cfg(feature = "webhook")]
pub mod job_definitions;
#[cfg(feature = "webhook")]
pub mod job_runs;
#[cfg(feature = "webhook")]
pub mod pki;
#[cfg(feature = "webhook")]
pub mod sidecar;
#[cfg(feature = "webhook")]
pub mod token_renewal;
#[cfg(feature = "webhook")]
pub mod webhook;
