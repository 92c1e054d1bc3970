//! Tests injection with a simulated Dkron Pro, whose API uses TLS and requires a password.

use std::time::Instant;

use anyhow::{Result, ensure};
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{STARTUP_TIMEOUT, seconds};

const PRO_MANIFEST: &str = include_str!("../manifests/pro.yaml");

/// The password for Dkron Pro's API, which must match the Secret in `manifests/pro.yaml`.
const PASSWORD: &str = "a-secret-of-ops";

/// The cluster must form, accept its agents, and survive a rolling restart. No log may contain the password.
pub fn starts_and_restarts(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "pro", PRO_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let startup_time = servers.applied_at.elapsed();
    let logs = |selector: &str| servers.run_kubectl(&["logs", "--selector", selector, "--all-containers", "--tail=-1"]);
    wait_until("both agents to join the servers", seconds(60), || {
        let joined = logs("role=agent")?.stdout.lines().filter(|line| reports_agent_joined(line)).count();
        Ok((joined >= 2).then_some(()))
    })?;

    let old_leader = servers.leader()?;
    let started_at = Instant::now();
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
    servers.wait_for_rollout(seconds(180))?;
    servers.wait_until_healthy(3, seconds(60))?;
    let rollout_time = started_at.elapsed();
    for selector in ["role=server", "role=agent"] {
        ensure!(!logs(selector)?.stdout.contains(PASSWORD), "the log of a pod with {selector} contains the password");
    }
    ensure!(servers.get(&old_leader.name)?.uid != old_leader.uid, "the leader was not restarted");
    let expected = "a leader and 3 voters <= 20 s; a rolling restart <= 90 s";
    Row::new(cluster, "Dkron Pro with a self-signed certificate and a password", expected)
        .measure_time("healthy after", startup_time)
        .measure_time("rolling restart", rollout_time)
        .at_most(startup_time, seconds(20), "the first start")
        .at_most(rollout_time, seconds(90), "the rolling restart")
        .finish()
}

/// Whether a line of a wrapper's log says that the servers list its agent as a live member.
fn reports_agent_joined(line: &str) -> bool {
    line.contains("the servers see this agent")
}
