//! Changes dkron's HTTP and RPC ports in a rollout of their own, as `docs/install.md` advises.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::leader_watcher::LeaderWatcher;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::job_runs::start_agents;
use super::{STARTUP_TIMEOUT, seconds};

pub fn change_in_a_rollout(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "ports", MANIFEST_WITH_VOLUMES)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    start_agents(&servers, 2)?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    pod_client::jobs::send(servers.leader_address()?, &jobs::tick("tick", &Tag::agent()).definition(ledger.address))?;
    let first = wait_until("the first run", STARTUP_TIMEOUT, || Ok(ledger.runs().first().map(|run| run.started)))?;
    let watcher = LeaderWatcher::via_service(&servers)?;

    let add = |flag| json!({"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": flag});
    let patch = json!([add("--http-addr=:8090"), add("--rpc-port=6870")]).to_string();
    servers.run_kubectl(&["patch", "statefulset/dkron", "--type=json", "--patch", &patch])?;
    servers.wait_for_rollout(seconds(400))?;
    wait_until("all servers to be ready", STARTUP_TIMEOUT, || {
        Ok((servers.list()?.iter().filter(|server| server.is_ready).count() == 3).then_some(()))
    })?;
    let (leader, end) = (watcher.finish()?, unix_time());

    // Runs can start late, so only their number shows a missed one.
    let last = wait_until("a later run", STARTUP_TIMEOUT, || {
        Ok(ledger.runs().iter().map(|run| run.started).find(|at| *at > end))
    })?;
    let starts: BTreeSet<_> = ledger.runs().iter().map(|run| run.started).filter(|at| *at <= last).collect();
    let missed = (last.as_secs() - first.as_secs() + 1).saturating_sub(starts.len() as u64);
    Row::new(cluster, "the HTTP and RPC ports change in a rollout", "no run is missed; leader Service gap <= 3 s")
        .measure("runs", starts.len())
        .check(missed == 0, &format!("{missed} runs were missed"))
        .check_leader_gap(&leader)
        .check(leader.longest_gap < seconds(15), &format!("the leader Service failed for {:.0?}", leader.longest_gap))
        .finish()
}
