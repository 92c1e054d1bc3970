//! The mutating admission webhook.
//!
//! [`server`] receives a request over HTTPS, and [`admission`] turns it into a response by calling
//! [`injection`](crate::injection). [`cluster_cache`] keeps a list of the dkron clusters, so that no request has to
//! wait for the API server.

pub mod admission;
pub mod cluster_cache;
pub mod server;
