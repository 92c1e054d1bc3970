//! Reads the probes and metrics that the webhook and the sidecar serve on loopback.

use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Result;

pub use test_support::http::Response;

pub fn get(port: u16, path: &str) -> Result<Response> {
    test_support::http::get((Ipv4Addr::LOCALHOST, port), path, Duration::from_secs(15))
}
