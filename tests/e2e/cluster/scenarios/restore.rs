//! Restores a cluster as Velero does: kind by kind, without owner references, and skipping the objects that exist.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::{pause, wait_until};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::servers::{Servers, job_names};

use super::job_recovery::run_cli;
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};

const KINDS_IN_ORDER: [&str; 4] = ["pods", "services", "poddisruptionbudgets", "statefulsets"];

const TEAM_SERVICES: &str = "
apiVersion: v1
kind: Service
metadata: {name: dkron}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: dkron}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: dkron-leader}
spec: {selector: {dkron-ha.io/leader: 'true'}, ports: [{port: 80, targetPort: 8080}]}
---
";

pub fn with_the_teams_services(cluster: &Cluster) -> Result<()> {
    back_up_and_restore(cluster, "the team's", &[TEAM_SERVICES, MANIFEST_WITH_VOLUMES].concat())
}

pub fn with_our_services(cluster: &Cluster) -> Result<()> {
    back_up_and_restore(cluster, "dkron-ha's", MANIFEST_WITH_VOLUMES)
}

fn back_up_and_restore(cluster: &Cluster, whose: &str, manifest: &str) -> Result<()> {
    let servers = Servers::apply(cluster, "restore", manifest)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    jobs::create(servers.leader_address()?, "invoices", IDLE_SCHEDULE, "true", &json!({}))?;
    let before = wait_until("the budget", STARTUP_TIMEOUT, || {
        Ok(Some(describe_objects(&servers)?).filter(|objects| objects.contains("dkron.dkron-ha")))
    })?;
    for delay in [seconds(30), seconds(0)] {
        restore(&servers, delay)?;
        let restored_at = Instant::now();
        servers.wait_until_healthy(3, seconds(240))?;
        let healthy_after = restored_at.elapsed();
        // The controller may still have to give the restored objects their owner.
        wait_until("the Services and the budgets to be as before", STARTUP_TIMEOUT, || {
            Ok((describe_objects(&servers)? == before).then_some(()))
        })
        .with_context(|| format!("{before} has become {:?}", describe_objects(&servers)))?;
        Row::new(cluster, &format!("a restore with {whose} Services, {delay:?} after the pods"), "as before")
            .measure_time("healthy after", healthy_after)
            .check(job_names(servers.leader_address()?)? == ["invoices"], "the job is lost")
            .finish()?;
    }
    Ok(())
}

/// The names, ports and owners of the Services and the budgets.
fn describe_objects(servers: &Servers<'_>) -> Result<String> {
    let format = "-ojsonpath={range .items[*]}{.metadata.name} {.spec.ports} {.metadata.ownerReferences[*].name};{end}";
    Ok(servers.run_kubectl(&["get", "services,poddisruptionbudgets", format])?.stdout)
}

/// Saves the objects, deletes them, and creates them again. The volumes stay.
fn restore(servers: &Servers<'_>, delay_after_pods: Duration) -> Result<()> {
    let list = |kind| servers.kubectl.list_json(kind, &servers.namespace);
    let saved = KINDS_IN_ORDER.into_iter().map(list).collect::<Result<Vec<_>>>()?;
    servers.run_kubectl(&["delete", "statefulset/dkron"])?;
    wait_until("the pods to be gone", STARTUP_TIMEOUT, || Ok(list("pods")?.is_empty().then_some(())))?;
    servers.run_kubectl(&["delete", "services,poddisruptionbudgets", "--all"])?;
    for (kind, objects) in KINDS_IN_ORDER.into_iter().zip(saved) {
        for object in objects {
            let output = servers.kubectl.run(&["create", "-f=-"], Some(&as_backed_up(object).to_string()))?;
            ensure!(output.status.success() || output.stderr.contains("AlreadyExists"), "{output}");
        }
        if kind == "pods" {
            pause(delay_after_pods)?;
        } else if kind == "poddisruptionbudgets" && !delay_after_pods.is_zero() {
            let output = run_cli(servers, &["check"])?;
            ensure!(output.stdout.contains("have no StatefulSet"), "check accepts half a restore: {output}");
        }
    }
    Ok(())
}

fn as_backed_up(mut object: Value) -> Value {
    let metadata = &object["metadata"];
    object["metadata"] =
        json!({"name": metadata["name"], "labels": metadata["labels"], "annotations": metadata["annotations"]});
    json_patch::merge(&mut object, &json!({"status": null, "spec": {"nodeName": null, "priority": null}}));
    object
}
