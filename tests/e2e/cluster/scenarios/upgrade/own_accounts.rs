//! Upgrades from the previous release, which has replaced the account `default` and bound its roles to users' accounts.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use dkron_ha::common::names::{label, object};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Tag};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::job_runs::{self, ROLLOUT_LEADER_CHANGES};
use crate::scenarios::loaded_cluster::{LoadedCluster, Operation};
use crate::scenarios::rights::read_rights;
use crate::scenarios::{OWN_ACCOUNT_MANIFEST, STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::previous_release::{Release, with_previous_release};

/// The upgrade must restart no pod, lose no run and take no right away. After a restart of the pods, they must have their
/// own accounts, and none of those may be left in a binding of dkron-ha.
pub fn from_the_previous_release_with_own_accounts(cluster: &Cluster) -> Result<()> {
    with_previous_release(cluster, upgrade)
}

fn upgrade(cluster: &Cluster, previous: &Release) -> Result<()> {
    previous.install(cluster)?;
    let servers = job_runs::start_tagged_servers(cluster)?;
    servers.run_kubectl(&["create", "serviceaccount", "workers"])?;
    let with_account = "      serviceAccountName: workers\n      containers:";
    let (agents, _) = job_runs::AGENTS_MANIFEST.split_once("        - --retry-join").unwrap_or_default();
    servers.apply_more(&agents.replace("      containers:", with_account))?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    // An account that may patch pods gets a binding of its own.
    let chart =
        Servers::apply(cluster, "chart", &OWN_ACCOUNT_MANIFEST.replace("verbs: [list]", "verbs: [list, patch]"))?;
    chart.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_for_grants(&servers, &["dkron-ha-agent: workers"])?;
    let shared = ["dkron-ha-agent: scheduler", "dkron-ha-jobs: scheduler"];
    wait_for_grants(&chart, &[&shared[..], &["dkron-ha-server-no-patch: scheduler"]].concat())?;

    let mut loaded = LoadedCluster::start(&servers, jobs::full(&Tag::agent()))?;
    let before = [servers.incarnations()?, chart.incarnations()?];
    let agent_uids = || anyhow::Ok(servers.list_agents()?.into_iter().map(|agent| agent.uid).collect::<BTreeSet<_>>());
    let agents_before = agent_uids()?;
    loaded.measure(
        &Operation::new("an upgrade from the previous release", 0..=0),
        [Release::current(cluster)],
        |release| {
            release.install(cluster)?;
            wait_for_grants(&chart, &[&shared[..], &["dkron-ha-server: scheduler"]].concat())?;
            wait_for_grants(&servers, &["dkron-ha-agent: workers"])
        },
    )?;
    let restarts = [servers.describe_restarts(&before[0])?, chart.describe_restarts(&before[1])?].concat();
    ensure!(restarts.is_empty() && agent_uids()? == agents_before, "the upgrade has restarted pods: {restarts:?}");

    let rollout = Operation::new("the first restart of the servers after the upgrade", ROLLOUT_LEADER_CHANGES);
    loaded.measure(&rollout, [&servers], job_runs::restart_servers)?;
    loaded.measure(&Operation::new("the first restart of the agents", 0..=0), [&servers], job_runs::restart_agents)?;
    chart.run_kubectl(&["rollout", "restart", "deployment/dkron-agent"])?;
    job_runs::restart_servers(&chart)?;
    wait_for_grants(&servers, &[])?;
    wait_for_grants(&chart, &[])?;
    let rights = read_rights(&servers, &servers.leader()?.pod)?;
    Row::new(cluster, "rights after an upgrade and a restart", "no binding to a user's account; `default` is back")
        .check(rights.account == "default" && !rights.permissions.is_empty(), &format!("a server has {rights:?}"))
        .finish()
}

/// Waits until the controller's bindings name exactly these accounts of the user, each as `BINDING: ACCOUNT`.
fn wait_for_grants(servers: &Servers<'_>, expected: &[&str]) -> Result<()> {
    let mut grants = BTreeSet::new();
    let result = wait_until(&format!("the grants {expected:?}"), seconds(120), || {
        grants.clear();
        for binding in servers.kubectl.list_json("rolebindings", &servers.namespace)? {
            let name = binding["metadata"]["name"].as_str().unwrap_or_default();
            let is_managed = binding["metadata"]["labels"][label::MANAGED_BY] == object::CONTROLLER;
            let accounts = binding["subjects"].as_array().into_iter().flatten().filter_map(|it| it["name"].as_str());
            let of_user = accounts.filter(|account| is_managed && !account.starts_with("dkron-ha-"));
            grants.extend(of_user.map(|account| format!("{name}: {account}")));
        }
        Ok(grants.iter().eq(expected).then_some(()))
    });
    result.map_err(|error| error.context(format!("the grants are {grants:?}")))
}
