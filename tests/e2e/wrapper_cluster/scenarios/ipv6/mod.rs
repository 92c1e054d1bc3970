//! Clusters whose pods have IPv6 addresses. They use their own pod network, because that of [`crate::cluster`] is IPv4.

mod client;
mod network;
mod pods;
mod sandbox;
mod specs;
mod watch;

#[allow(dead_code, clippy::duplicate_mod, reason = "shared with `cluster`, which uses the rest")]
#[path = "../../cluster/container.rs"]
mod container;
#[allow(clippy::duplicate_mod, reason = "shared with `cluster`")]
#[path = "../../cluster/log.rs"]
mod log;
#[allow(dead_code, clippy::duplicate_mod, reason = "shared with `cluster`, which uses the rest")]
#[path = "../../cluster/sidecar.rs"]
mod sidecar;

use std::time::{Duration, Instant};

use anyhow::Result;
use test_support::report::Row;

use crate::cluster::{Dkron, LaunchMode};
use crate::report::RowExt as _;

pub use network::is_available;

use network::{Family, Stack};
use pods::Pods;

const SERVERS: u32 = 3;

/// Injected servers and an injected agent must form a cluster without any IPv4 address, and survive a rolling restart.
pub fn only() -> Result<()> {
    let dkron = Dkron::primary()?;
    let mut pods = Pods::new(&dkron, Stack::Ipv6Only, "ipv6-only")?;
    for server in 0..SERVERS {
        pods.start_server(server, LaunchMode::Wrapped)?;
    }
    let elapsed = roll_with_a_job(&mut pods, Family::Ipv6, LaunchMode::Wrapped)?;
    report("rolling restart, IPv6 only", &dkron, elapsed)
}

/// Plain dkron gossips on IPv4 even if the pod's primary address is IPv6. The injected pods that join such a cluster must
/// use IPv4 too, because a dkron that is bound to an IPv6 address cannot gossip with it.
pub fn dual_stack_opt_in() -> Result<()> {
    let dkron = Dkron::primary()?;
    let mut pods = Pods::new(&dkron, Stack::Dual, "dual-stack")?;
    // The bootstrap of plain dkron often stalls if the servers start at the same time.
    for server in 0..SERVERS {
        pods.start_server(server, LaunchMode::Plain)?;
        pods.wait_for_plain_start(server)?;
    }
    let elapsed = roll_with_a_job(&mut pods, Family::Ipv4, LaunchMode::WrappedPlainCommand)?;
    report("a plain dual-stack StatefulSet is migrated, IPv6 primary", &dkron, elapsed)
}

/// Adds an agent and a job for it, and replaces the servers as a rolling update does. Before and after that, all servers
/// must be voters at their addresses of `family`, and the job must run. Returns how long the replacement took.
fn roll_with_a_job(pods: &mut Pods, family: Family, replacement: LaunchMode) -> Result<Duration> {
    pods.wait_for_voters(family)?;
    pods.start_agent()?;
    pods.create_job()?;
    pods.wait_for_run_on_agent("before the servers are replaced")?;
    let started = Instant::now();
    for server in (0..SERVERS).rev() {
        pods.delete_server(server)?;
        pods.start_server(server, replacement)?;
        pods.wait_until_ready(server)?;
    }
    pods.wait_for_voters(family)?;
    let elapsed = started.elapsed();
    pods.wait_for_run_on_agent("after the servers were replaced")?;
    Ok(elapsed)
}

fn report(scenario: &str, dkron: &Dkron, elapsed: Duration) -> Result<()> {
    Row::new(scenario, dkron, 1, "three voters; the agent runs its job before and after")
        .measure("servers replaced in", format!("{:.1} s", elapsed.as_secs_f64()))
        .finish()
}
