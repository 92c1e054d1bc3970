//! Tests that the kubelet's probes are answered whatever other clients do.

use std::net::TcpStream;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::names::port::{SIDECAR, WRAPPER};
use serde_json::Value;
use test_support::leaky_client::is_open;
use test_support::report::Row;
use test_support::wait::pause;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// The client leaks for at least 20 s. The sidecar's readiness probe makes the pod unready after failing for 6 s.
const LEAKS_PER_PORT: usize = 800;
const LEAK_INTERVAL: Duration = Duration::from_millis(25);

/// Leaks idle connections to the wrapper and the sidecar of a server, which must stay ready. It is the only server, so
/// that no election can make it unready.
pub fn stays_ready_beside_leaked_connections(cluster: &Cluster) -> Result<()> {
    let manifest = PLAIN_MANIFEST.replace("replicas: 3", "replicas: 1").replace("expect=3", "expect=1");
    let servers = Servers::apply(cluster, "leaks", &manifest)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    let before = servers.get("dkron-0")?;
    let address = before.address.context("the server has no IP address")?;

    let started_at = Instant::now();
    let mut leaked = Vec::new();
    for _ in 0..LEAKS_PER_PORT {
        for port in [WRAPPER, SIDECAR] {
            let stream = TcpStream::connect_timeout(&(address, port).into(), seconds(30));
            leaked.push(stream.with_context(|| format!("cannot connect to port {port}"))?);
        }
        pause(LEAK_INTERVAL)?;
        leaked.retain(is_open);
    }

    let after = servers.get("dkron-0")?;
    Row::new(cluster, "a client leaks connections to the wrapper and the sidecar", "the server stays ready")
        .measure_time("leaked for", started_at.elapsed())
        .measure("connections still open", leaked.len())
        .check(after.is_ready && ready_since(&after)? == ready_since(&before)?, "the server became unready")
        .check(leaked.len() < LEAKS_PER_PORT / 2, "the leaked connections pile up")
        .finish()
}

fn ready_since(server: &Server) -> Result<&Value> {
    let mut conditions = server.pod["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.find(|condition| condition["type"] == "Ready");
    ready.and_then(|ready| ready.get("lastTransitionTime")).context("the pod has no condition Ready")
}
