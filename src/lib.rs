//! dkron-ha: plain dkron manifests become a highly available cluster.
//!
//! This crate is an application and offers no Rust API. Its modules are public only for its own programs and tests, and
//! may change in any release.
//!
//! The tree is the system. Arrows point downwards only; `tests/architecture.rs` checks them.
//!
//! | module | what it is | may do I/O |
//! | --- | --- | --- |
//! | [`cli`] | a person's commands and the programs' command lines | yes |
//! | [`remote`] | a cluster as a terminal reaches it, through the API server | yes |
//! | [`check`] | whether all is well; pure itself, and beside the controller's rules | yes |
//! | [`status`] | how a dkron cluster is, in one table; pure itself, and of the wrapper's types | yes |
//! | [`server`] | the HTTPS admission server and its admin port | yes |
//! | [`client`] | an HTTPS client that behaves as an API server does | yes |
//! | [`controller`] | accounts, Services and budgets around dkron pods, and their rollouts with the leader last | yes |
//! | [`clusters`] | the clusters of this Kubernetes cluster, watched | yes |
//! | [`authority`] | the authority that is kept in a Secret, and the registration that is made to trust it | yes |
//! | [`certs`] | certificates: made, read, judged, served | yes |
//! | [`label`] | the sidecar: the leader label, and what Kubernetes wants | yes |
//! | [`jobs`] | the copy of a cluster's jobs, and the way back | yes |
//! | [`watches`] | watches of the API server that go on | yes |
//! | [`init`] | PID 1 of the dkron container: std and a few small crates | yes |
//! | [`install`] | the manifests that install all this | no |
//! | [`rehearsal`] | the API server and the controllers, played on files | no |
//! | [`documents`] | YAML and JSON files, read as kubectl reads them | no |
//! | [`review`] | `AdmissionReview` in, `AdmissionReview` out | no |
//! | [`inject`] | the decision: what to add to which object, or why not | no |
//! | [`uninject`] | the same undone | no |
//! | [`wrap`] | sentences in the lines of a terminal | no |
//! | [`words`] | a command line, as webhook and wrapper read it | no |
//! | [`json`] | a borrowed JSON document, pointers, patches | no |
//! | [`settings`] | what an operator chose for the whole server | no |
//! | [`options`] | what annotations, flags and variables share | no |
//! | [`quantity`] | Kubernetes quantities | no |
//! | [`code`] | every `DKHA-nnn` with its fix | no |
//! | [`contract`] | every shared name | no |
//!

// A test says what it expects by panicking; a program never does.
#![cfg_attr(not(test), warn(clippy::unwrap_used, clippy::expect_used, clippy::panic))]
#![warn(clippy::print_stdout, clippy::print_stderr)]

pub mod code;
pub mod contract;
pub mod init;
pub mod words;

#[cfg(feature = "webhook")]
pub mod authority;
#[cfg(feature = "webhook")]
pub mod certs;
#[cfg(feature = "webhook")]
pub mod check;
#[cfg(feature = "webhook")]
pub mod cli;
#[cfg(feature = "webhook")]
pub mod client;
#[cfg(feature = "webhook")]
pub mod clusters;
#[cfg(feature = "webhook")]
pub mod controller;
#[cfg(feature = "webhook")]
pub mod documents;
#[cfg(feature = "webhook")]
pub mod inject;
#[cfg(feature = "webhook")]
pub mod install;
#[cfg(feature = "webhook")]
pub mod jobs;
#[cfg(feature = "webhook")]
pub mod json;
#[cfg(feature = "webhook")]
pub mod label;
#[cfg(feature = "webhook")]
pub mod options;
#[cfg(feature = "webhook")]
pub mod quantity;
#[cfg(feature = "webhook")]
pub mod rehearsal;
#[cfg(feature = "webhook")]
pub mod remote;
#[cfg(feature = "webhook")]
pub mod review;
#[cfg(feature = "webhook")]
pub mod server;
#[cfg(feature = "webhook")]
pub mod settings;
#[cfg(feature = "webhook")]
pub mod status;
#[cfg(feature = "webhook")]
pub mod uninject;
#[cfg(feature = "webhook")]
pub mod watches;
#[cfg(feature = "webhook")]
pub mod wrap;
