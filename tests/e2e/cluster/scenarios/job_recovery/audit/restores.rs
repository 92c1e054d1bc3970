//! Tests that a cluster which comes back from a backup does not repeat the runs that it has forgotten.

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use serde_json::{Value, json};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{scale, stop_all_servers};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;
use crate::snapshot::Snapshot;

use super::periods::TOLERANCE;
use super::reports::{DECISION_DELAY, Missed};
use super::single_server::{SingleServer, daily, in_seconds};

/// Restores the namespace's objects and its volume, as Velero does.
pub fn restored_namespace(cluster: &Cluster) -> Result<()> {
    const JOBS: [&str; 2] = ["invoices", "digest"];
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let servers = &server.servers;
    let due = in_seconds(60);
    server.save("invoices", &daily(due))?;
    server.save_with("digest", &daily(due), &json!({"metadata": {"dkron-ha.io/catch-up": "0"}}))?;
    server.wait_for_audit(unix_time())?;
    let objects = export_objects(servers)?;
    let snapshot = Snapshot::take(servers, 0, "snapshot")?;
    ensure!(unix_time() < seconds(due), "the backup was only complete after the jobs were due");
    JOBS.into_iter().try_for_each(|job| server.wait_for_successes(job, 1, due))?;

    recreate_namespace(servers)?;
    let items = [snapshot.as_new_volume(&servers.namespace).as_slice(), &objects].concat();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    servers.kubectl.run(&["create", "-f", "-"], Some(&list.to_string()))?.ok()?;
    server.wait_until_ready()?;
    server.api()?.get("invoices").context("the restored volume lacks the jobs")?;
    let is_decided = |missed: &Missed, job| !matches!(missed.outcomes(job)[..], [] | ["waiting" | "claimed"]);
    server.await_report(|missed| JOBS.into_iter().all(|job| is_decided(missed, job)))?;
    server.wait_for_audit(unix_time())?;

    let missed = Missed::read(servers)?;
    let mut row =
        Row::new(cluster, "the namespace is restored from a backup", "later runs are unknown; none is repeated");
    for job in JOBS {
        let (starts, outcomes) = (server.starts(job).len(), missed.outcomes(job));
        let failure = format!("{job} started {starts} times, and is listed as {outcomes:?}");
        row = row.measure(&format!("starts of {job}"), starts).check(starts == 1 && outcomes == ["unknown"], &failure);
    }
    row.finish()
}

/// Restores only the volume. The Lease and the report are newer than it.
pub fn restored_volume(cluster: &Cluster) -> Result<()> {
    const PERIOD: u64 = 90;
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let servers = &server.servers;
    let due = in_seconds(PERIOD);
    // The audit sees the run of `audited`, but the server stops right after that of `just-ran`.
    let last_due = due + 25;
    server.save("periodic", &format!("@every {PERIOD}s"))?;
    server.api()?.run("periodic")?;
    server.save("audited", &daily(due))?;
    server.save("just-ran", &daily(last_due))?;
    server.wait_for_audit(unix_time())?;
    let snapshot = Snapshot::take(servers, 0, "snapshot")?;
    ensure!(unix_time() < seconds(due), "the snapshot was only complete after the jobs were due");
    server.wait_for_successes("periodic", 2, due)?;
    server.wait_for_successes("audited", 1, due)?;
    server.wait_for_successes("just-ran", 1, last_due)?;

    stop_all_servers(servers)?;
    snapshot.put_back(servers)?;
    scale(servers, 1)?;
    server.wait_until_ready()?;
    server.api()?.get("audited").context("the restored volume lacks the jobs")?;
    server.wait_for_audit(unix_time() + DECISION_DELAY)?;

    let missed = Missed::read(servers)?;
    // The first start was the one by hand. A catch-up one period after the second is right.
    let periodic = server.starts("periodic").split_off(1);
    let pauses: Vec<_> = periodic.windows(2).map(|pair| pair[1].saturating_sub(pair[0])).collect();
    let ran_until = seconds(last_due) + TOLERANCE;
    let misreported: Vec<_> =
        missed.misses.iter().filter(|miss| miss.first_due.0 <= ran_until && miss.outcome.state != "unknown").collect();
    let mut row = Row::new(cluster, "the volume is restored from a snapshot", "no run is repeated or reported as lost")
        .measure("pauses of the `@every` job", format!("{pauses:.0?}"))
        .check(pauses.iter().all(|pause| *pause + TOLERANCE >= seconds(PERIOD)), "periodic ran twice within its period")
        .check(misreported.is_empty(), &format!("runs that took place are listed: {misreported:?}"));
    for job in ["audited", "just-ran"] {
        let starts = server.starts(job).len();
        row = row.check(starts == 1, &format!("{job} started {starts} times"));
    }
    row.finish()
}

/// Returns the objects that hold the cluster's state, without the fields that the API server assigns.
fn export_objects(servers: &Servers<'_>) -> Result<Vec<Value>> {
    let find = |kind, name| servers.kubectl.find(kind, &servers.namespace, name);
    let get = |kind, name| servers.kubectl.get_json(kind, &servers.namespace, name);
    // The first backup of the jobs may not have been written yet.
    let mut objects = Vec::from_iter(find("secret", "dkron-ha-jobs")?);
    objects.push(get("lease", "dkron-ha-scheduler")?);
    objects.push(get("configmap", "dkron-ha-missed-runs")?);
    objects.push(get("statefulset", "dkron")?);
    let assigned = json!({"uid": null, "resourceVersion": null, "creationTimestamp": null, "generation": null});
    for object in &mut objects {
        json_patch::merge(object, &json!({"metadata": assigned, "status": null}));
    }
    Ok(objects)
}

fn recreate_namespace(servers: &Servers<'_>) -> Result<()> {
    let namespace = &servers.namespace;
    // If the namespace controller finds a pod, it only looks again after half of the pod's grace period.
    stop_all_servers(servers)?;
    servers.run_kubectl(&["delete", "namespace", namespace, "--wait=false"])?;
    wait_until("the namespace to be gone", 2 * STARTUP_TIMEOUT, || {
        Ok(servers.kubectl.find("namespace", "", namespace)?.is_none().then_some(()))
    })?;
    let manifest = Cluster::namespace_manifest(namespace, &[(INJECTION, INJECTION_ENABLED)]);
    servers.kubectl.apply(&manifest.to_string(), &[])?.ok().map(drop)
}
