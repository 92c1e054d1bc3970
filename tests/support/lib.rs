//! Code that several test suites share.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`wait`], [`interrupt`] | wait for a condition, unless the suite is interrupted |
//! | [`http`], [`ports`] | a minimal HTTP client, and free ports to listen on |
//! | [`mock_server`] | an HTTP server that responds as a test tells it to |
//! | [`leaky_client`] | leaks connections to a port that answers probes |
//! | [`kill_with_parent`], [`namespaces`] | make sure that no process or network outlives a suite |
//! | [`kubernetes`] | runs Kubernetes components and `kubectl` |
//! | [`pod_client`], [`workload`] | call dkron in a pod, and count what happens to job runs |
//! | [`leadership`] | measures which server is the leader, and for how long there is none |
//! | [`job_api`] | an in-memory model of dkron's job API |
//! | [`memory`] | the memory use of a process |
//! | [`report`], [`time_limits`] | the table of measurements that a suite prints, and when their limits apply |
//! | [`scenario`], [`cases`] | which scenarios a run includes, and how many random cases |
//! | [`skip`] | reports a test that did not run |
//! | [`markdown`], [`source`] | read the manual and the product's source |
#![allow(clippy::missing_errors_doc, clippy::missing_panics_doc, reason = "an error or a panic fails the test")]

pub mod cases;
pub mod earlier_injection;
pub mod http;
pub mod interrupt;
pub mod job_api;
mod json_names;
pub mod kill_with_parent;
pub mod kubernetes;
pub mod leadership;
pub mod leaky_client;
pub mod markdown;
pub mod memory;
pub mod mock_server;
pub mod namespaces;
pub mod pod_client;
pub mod ports;
pub mod report;
pub mod scenario;
pub mod shard;
pub mod skip;
pub mod source;
pub mod time_limits;
pub mod wait;
pub mod workload;
