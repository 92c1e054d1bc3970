//! Upgrades from the previous release under the job workload.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use test_support::workload::jobs::{self, Tag};

use crate::cluster::Cluster;
use crate::scenarios::job_runs::{self, ROLLOUT_LEADER_CHANGES};
use crate::scenarios::loaded_cluster::Operation;

use super::previous_release::{Release, with_previous_release};

/// The upgrade must restart no pod, and neither it nor the restarts that follow may lose a run.
pub fn from_the_previous_release_under_load(cluster: &Cluster) -> Result<()> {
    with_previous_release(cluster, upgrade)
}

fn upgrade(cluster: &Cluster, previous: &Release) -> Result<()> {
    previous.install(cluster)?;
    let servers = job_runs::start_tagged_servers(cluster)?;
    let mut loaded = job_runs::load_with_agents(&servers, jobs::full(&Tag::agent()))?;
    let before = servers.incarnations()?;
    let agent_uids = || anyhow::Ok(servers.list_agents()?.into_iter().map(|agent| agent.uid).collect::<BTreeSet<_>>());
    let agents_before = agent_uids()?;
    let upgrade = Operation::new("an upgrade from the previous release", 0..=0);
    loaded.measure(&upgrade, [Release::current(cluster)], |release| release.install(cluster))?;
    let restarts = servers.describe_restarts(&before)?;
    ensure!(restarts.is_empty() && agent_uids()? == agents_before, "the upgrade has restarted pods: {restarts:?}");

    let rollout = Operation::new("the first restart of the servers after the upgrade", ROLLOUT_LEADER_CHANGES);
    loaded.measure(&rollout, [&servers], job_runs::restart_servers)?;
    loaded.measure(&Operation::new("the first restart of the agents", 0..=0), [&servers], job_runs::restart_agents)
}
