//! An opt-in stalls on a quota, and the team backs out.

use anyhow::{Result, ensure};
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::scenarios::adoption::{DATA_VOLUME, ROLLOUT_LIMIT, RUNNING_MANIFEST, start_uninjected, wait_for_leader};
use crate::scenarios::job_recovery::run_cli;
use crate::servers::Servers;

use super::{FINDING_TIMEOUT, wait_for_event, wait_for_output};

/// Returns two plain servers, and a StatefulSet whose injected third pod exceeds the quota.
fn stall_opt_in(cluster: &Cluster) -> Result<Servers<'_>> {
    let manifest = format!("{RUNNING_MANIFEST}        resources: {{limits: {{memory: 200Mi}}}}\n{DATA_VOLUME}");
    let servers = start_uninjected(cluster, &manifest)?;
    wait_for_leader(&servers, ROLLOUT_LIMIT)?;
    servers.run_kubectl(&["create", "quota", "team", "--hard=limits.memory=600Mi"])?;
    servers.run_kubectl(&["label", "namespace", &servers.namespace, "dkron-ha.io/injection=enabled"])?;
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
    wait_for_event(&servers, "FailedCreate", "exceeded quota")?;
    Ok(servers)
}

pub fn undone_opt_in(cluster: &Cluster) -> Result<()> {
    let servers = stall_opt_in(cluster)?;
    ensure_plain_leader_is_reported(&servers)?;
    let healthy =
        || servers.run_kubectl(&["get", "pod/dkron-0", "pod/dkron-1", "-o=jsonpath={.items[*].metadata.uid}"]);
    let before = healthy()?.stdout;
    let plan = run_cli(&servers, &["uninject", "dkron", "--dry-run"])?.stderr;
    ensure!(plan.contains("its pods keep running"), "the dry run printed: {plan}");
    run_cli(&servers, &["uninject", "dkron"])?.ok()?;
    wait_until("the third server", FINDING_TIMEOUT, || Ok((servers.list()?.len() == 3).then_some(())))?;
    servers.wait_for_rollout(ROLLOUT_LIMIT)?;
    ensure!(healthy()?.stdout == before, "a healthy server was replaced");
    wait_for_output(&servers, "status dkron", 0, &["is the leader, and is not injected"]).map(drop)
}

fn ensure_plain_leader_is_reported(servers: &Servers<'_>) -> Result<()> {
    let output = wait_for_output(servers, "status", 0, &["is the leader, and is not injected"])?
        + &wait_for_output(servers, "check", 1, &["DKHA-509", "is not injected, so missed runs"])?;
    ensure!(!output.contains("DKHA-610"), "the leader is said to be missing");
    Ok(())
}
