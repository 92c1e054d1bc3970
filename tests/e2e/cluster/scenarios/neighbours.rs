//! Tests that a dkron cluster does no harm to another one: as its copy, at its former address, or with its Service.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::diagnostics::SERVICE_SHARED;
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use dkron_ha::common::names::port::DKRON_RPC;
use dkron_ha::wrapper::dkron::log_position;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Tag};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::servers::{REQUEST_TIMEOUT, Server, Servers, job_names};
use crate::snapshot::Snapshot;

use super::job_recovery::{run_cli, scale, stop_all_servers};
use super::job_runs::AGENTS_MANIFEST;
use super::jobs::wait_for_leader;
use super::nodes::node_of;
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT, repetitions, seconds};

/// A leader dials every member at once, and repeats that several times in this time.
const EXPOSURE: Duration = seconds(5);

fn create_job(servers: &Servers<'_>, name: &str) -> Result<()> {
    pod_client::jobs::create(wait_for_leader(servers)?, name, IDLE_SCHEDULE, "true", &json!({}))
}

/// Fails unless each server has exactly these jobs.
fn ensure_jobs(servers: &Servers<'_>, expected: &[&str]) -> Result<()> {
    for server in servers.list()? {
        let jobs = job_names(server.address.context("a server has no address")?)?;
        ensure!(jobs == expected, "{}/{} has the jobs {jobs:?}", servers.namespace, server.name);
    }
    Ok(())
}

/// Unlike the leader's name, the term also shows an election that the same server has won again.
fn raft_terms(servers: &Servers<'_>) -> Result<Vec<u64>> {
    let read = |server: &Server| {
        let address = server.address.context("a server has no address")?;
        Ok(log_position::read((address, DKRON_RPC).into(), REQUEST_TIMEOUT)?.term)
    };
    servers.list()?.iter().map(read).collect()
}

/// Staging is made from production's volumes, as `docs/recovery.md` describes, and only two of its servers start.
pub fn copy_of_production(cluster: &Cluster) -> Result<()> {
    let production = Servers::apply(cluster, "production", MANIFEST_WITH_VOLUMES)?;
    production.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    create_job(&production, "invoices")?;
    // The third server cannot start in the copies with three replicas.
    let replicas: Vec<_> = [3].repeat(repetitions(1, 10)).into_iter().chain([2].repeat(repetitions(1, 3))).collect();
    let take = |copy: usize| {
        [0, 1].into_iter().map(|ordinal| Snapshot::take(&production, ordinal, &copy.to_string())).collect()
    };
    let snapshots = (0..replicas.len()).map(take).collect::<Result<Vec<Vec<_>>>>()?;
    let mut workload = production.start_workload(vec![jobs::tick("tick", &Tag::server())])?;
    let first_terms = raft_terms(&production)?;

    for (replicas, snapshots) in replicas.iter().zip(&snapshots) {
        let staging = start_copy(
            cluster,
            snapshots,
            &MANIFEST_WITH_VOLUMES.replace("replicas: 3", &format!("replicas: {replicas}")),
        )?;
        create_job(&staging, "staging-only")?;
        std::thread::sleep(EXPOSURE);
        let jobs = job_names(wait_for_leader(&staging)?)?;
        ensure!(jobs == ["invoices", "staging-only"], "the copy has the jobs {jobs:?}");
        ensure_jobs(&production, &["invoices", "tick"])?;
        stop_all_servers(&staging)?;
    }
    let (terms, runs) = (raft_terms(&production)?, workload.report()?);
    production.replace(&production.leader()?, &[], STARTUP_TIMEOUT)?;
    ensure_jobs(&production, &["invoices", "tick"])?;
    let scenario = format!("copies of production start with two servers, and with these replicas: {replicas:?}");
    Row::new(cluster, &scenario, "production has no election, no foreign job and no missed run")
        .jobs_undisturbed(&runs)
        .check(terms == first_terms, &format!("production's Raft terms went from {first_terms:?} to {terms:?}"))
        .finish()
}

pub(super) fn start_copy<'c>(cluster: &'c Cluster, snapshots: &[Snapshot], manifest: &str) -> Result<Servers<'c>> {
    let namespace = cluster.new_namespace_name("staging");
    let staging = Servers::in_namespace(cluster, &namespace)?;
    let unbound = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": "missing"});
    let mut items = vec![
        Cluster::namespace_manifest(&namespace, &[(INJECTION, INJECTION_ENABLED)]),
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-dkron-2"}, "spec": unbound}),
    ];
    for snapshot in snapshots {
        staging.run_shell(&format!("cd '{}' && mv dkron-ha.json dkron-ha.json.of-another", snapshot.copy))?;
        items.extend(snapshot.as_new_volume(&namespace));
    }
    staging.kubectl.apply(&json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string(), &[])?.ok()?;
    staging.kubectl.apply(manifest, &[])?.ok()?;
    Ok(staging)
}

fn manifest_with(ordinals: Range<usize>) -> String {
    let size = format!("ordinals: {{start: {}}}\n  replicas: {}", ordinals.start, ordinals.len());
    MANIFEST_WITH_VOLUMES.replace("replicas: 3", &size).replace("expect=3", &format!("expect={}", ordinals.len()))
}

/// While all servers are down, another namespace's `dkron-2` gets the address of this one's, which does not come back.
pub fn reused_address(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "restarted", MANIFEST_WITH_VOLUMES)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    create_job(&servers, "invoices")?;
    let absent = servers.get("dkron-2")?;
    let address = absent.address.context("dkron-2 has no address")?;
    stop_all_servers(&servers)?;

    let node = cluster.ensure_node(node_of(&absent)?)?;
    node.offer_address(address)?;
    let pinned = format!("      nodeSelector: {{kubernetes.io/hostname: {}}}\n      containers:", node.name);
    let neighbour = Servers::apply(cluster, "neighbour", &manifest_with(2..3).replace("      containers:", &pinned))?;
    neighbour.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    ensure!(neighbour.leader_address()? == address, "the neighbour did not get the address {address}");
    create_job(&neighbour, "reports")?;
    let incarnations = neighbour.incarnations()?;

    scale(&servers, 2)?;
    wait_until("the restarted cluster to accept a job", STARTUP_TIMEOUT, || Ok(create_job(&servers, "later").ok()))?;
    servers.wait_until_healthy(2, STARTUP_TIMEOUT)?;
    ensure_jobs(&servers, &["invoices", "later"])?;
    create_job(&neighbour, "reports-later")?;
    ensure_jobs(&neighbour, &["reports", "reports-later"])?;
    let restarts = neighbour.describe_restarts(&incarnations)?;
    let logs = servers.run_kubectl(&["logs", "-l", "app=dkron", "-c=dkron", "--tail=-1"])?.stdout;
    let has_noticed = logs.contains("replaced the outdated addresses in the stored Raft configuration");
    Row::new(cluster, "after a full restart, a stored address belongs to another cluster", "both keep their own jobs")
        .check(restarts.is_empty(), &format!("{restarts:?}"))
        .check(has_noticed, "no wrapper has replaced the address")
        .finish()
}

/// A team copies its manifest for a blue/green switch, and leaves `serviceName` as it is.
pub fn shared_service(cluster: &Cluster) -> Result<()> {
    let first = Servers::apply(cluster, "twins", &manifest_with(0..1))?;
    first.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    let service = || first.kubectl.get_json("service", &first.namespace, "dkron");
    let before = service()?;
    let copy = manifest_with(0..1).replace("{name: dkron}", "{name: blue}").replace("app: dkron", "app: blue");
    let warning = first.kubectl.apply(&copy, &[])?.ok()?.stderr;
    let second = Servers::in_namespace(cluster, &first.namespace)?.with_set_name("blue");
    second.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    first.kubectl.apply(&AGENTS_MANIFEST.replace("dkron-0.dkron", "dkron"), &[])?.ok()?;
    first.wait_for_members(3, STARTUP_TIMEOUT)?;
    second.wait_for_members(1, STARTUP_TIMEOUT)?;

    let code = SERVICE_SHARED.to_string();
    let status = run_cli(&first, &["status", "-o", "json"])?.json()?;
    let clusters = status["clusters"].as_array().into_iter().flatten();
    let warned: Vec<_> =
        clusters.filter(|it| it["findings"].to_string().contains(&code)).map(|it| &it["name"]).collect();
    Row::new(cluster, "a second StatefulSet has the same serviceName", "it is warned; the agents join the first")
        .check(warning.contains(&code), &format!("kubectl printed {warning:?}"))
        .check(warned == ["blue"], &format!("{warned:?} have the finding"))
        .check(service()? == before, "the Service has changed")
        .finish()
}
