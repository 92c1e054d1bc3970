//! A cluster stays injected until someone opts it out, and its backup is not trusted after that.

use anyhow::{Result, ensure};
use dkron_ha::common::names::label::{INJECT, INJECTION};
use serde_json::json;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;

use super::adoption::{ROLLOUT_LIMIT, RUNNING_MANIFEST, wait_for_leader};
use super::job_recovery::audit::reports::JobList;
use super::job_recovery::{executions, run_cli, scale, stop_all_servers, wait_for_backup, wait_for_heartbeat};
use super::{IDLE_SCHEDULE, STARTUP_TIMEOUT};
use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

const AGENTS: &str = include_str!("../manifests/agents.yaml");

/// Without injection, these pods would not find each other.
fn without_join_settings(manifest: &str) -> String {
    manifest.lines().filter(|line| !line.contains("--retry-join")).flat_map(|line| [line, "\n"]).collect()
}

fn with_size(count: usize) -> String {
    RUNNING_MANIFEST
        .replace("replicas: 3", &format!("replicas: {count}"))
        .replace("expect=3", &format!("expect={count}"))
}

pub fn label_of_three_servers(cluster: &Cluster) -> Result<()> {
    drop_the_label(cluster, 3)
}

pub fn label_of_one_server(cluster: &Cluster) -> Result<()> {
    drop_the_label(cluster, 1)
}

/// A tool applies the Namespace without the label in each of kubectl's ways, and all pods are then restarted.
fn drop_the_label(cluster: &Cluster, count: usize) -> Result<()> {
    let servers = Servers::apply(cluster, "unlabelled", &without_join_settings(&with_size(count)))?;
    servers.wait_until_healthy(count, STARTUP_TIMEOUT)?;
    servers.apply_more(&without_join_settings(AGENTS))?;
    servers.wait_for_members(count + 2, STARTUP_TIMEOUT)?;
    let namespace = |labels| {
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": servers.namespace, "labels": labels}})
            .to_string()
    };
    let (labelled, bare) = (namespace(json!({INJECTION: "enabled"})), namespace(json!({})));
    servers.kubectl.apply(&labelled, &[])?.ok()?;
    let mut refusals = Vec::new();
    for command in ["apply -f-", "replace -f-", "apply --server-side -f-"] {
        let manifest =
            if command.contains("server-side") { namespace(json!({INJECTION: "disabled"})) } else { bare.clone() };
        let force = command.contains("server-side").then_some("--force-conflicts");
        let arguments: Vec<_> = command.split(' ').chain(force).collect();
        refusals.push(servers.kubectl.run(&arguments, Some(&manifest))?.stderr);
    }

    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron", "deployment/dkron-agent"])?;
    servers.run_kubectl(&["rollout", "status", "deployment/dkron-agent", "--timeout=200s"])?;
    servers.wait_for_rollout(ROLLOUT_LIMIT)?;
    servers.wait_until_healthy(count, ROLLOUT_LIMIT)?;
    jobs::create(servers.leader_address()?, "bill", "@every 2s", "true", &json!({"worker": "cron:1"}))?;
    wait_until("a run on an agent", STARTUP_TIMEOUT, || Ok(executions(&servers, "bill")?.pop()))?;
    let pods: Vec<_> = servers.list()?.into_iter().chain(servers.list_agents()?).collect();
    Row::new(cluster, &format!("the Namespace of {count} servers is applied without its label"), "they stay injected")
        .check(refusals.iter().all(|text| text.contains("dkron-ha opt-out")), &format!("not refused: {refusals:?}"))
        .check(pods.iter().all(Server::is_injected), "a pod is plain")
        .finish()
}

pub fn canary_that_opts_out(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "canary", &without_join_settings(RUNNING_MANIFEST))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let template = json!({"metadata": {"labels": {INJECT: "false"}}});
    let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 3}}, "template": template}});
    servers.run_kubectl(&["patch", "statefulset/dkron", "-p", &patch.to_string()])?;
    servers.replace(&servers.get("dkron-0")?, &[], STARTUP_TIMEOUT)?;
    ensure!(servers.get("dkron-0")?.is_injected(), "the pod of the old revision has come back plain");
    Ok(())
}

pub fn backup_after_a_plain_leader(cluster: &Cluster) -> Result<()> {
    check_backup_is_held(cluster, false)
}

/// No sidecar sees this opt-out.
pub fn backup_after_an_opt_out_while_stopped(cluster: &Cluster) -> Result<()> {
    check_backup_is_held(cluster, true)
}

/// A single server without a volume opts out by label, runs as plain dkron without the job, and opts in again.
fn check_backup_is_held(cluster: &Cluster, is_stopped: bool) -> Result<()> {
    let servers = Servers::apply(cluster, "stale", &with_size(1))?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    jobs::create(servers.leader_address()?, "old", IDLE_SCHEDULE, "true", &json!({}))?;
    wait_for_backup(&servers, 1)?;
    wait_for_heartbeat(&servers)?;
    let set_label = |value: Option<&str>| {
        let patch = json!({"spec": {"template": {"metadata": {"labels": {INJECT: value}}}}});
        servers.run_kubectl(&["patch", "statefulset/dkron", "-p", &patch.to_string()])
    };
    if is_stopped {
        stop_all_servers(&servers)?;
    }
    set_label(Some("false"))?;
    scale(&servers, 1)?;
    servers.wait_for_rollout(ROLLOUT_LIMIT)?;
    wait_for_leader(&servers, STARTUP_TIMEOUT)?;
    stop_all_servers(&servers)?;
    set_label(None)?;
    scale(&servers, 1)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    let state =
        wait_until("the restore", STARTUP_TIMEOUT, || Ok(JobList::read(&servers)?.state("old").map(str::to_owned)))?;
    Row::new(
        cluster,
        &format!("plain dkron has led since the backup; stopped first: {is_stopped}"),
        "the jobs are held",
    )
    .check(state == "held", &format!("the job is {state}"))
    .finish()
}

/// A command for the stopped injected cluster must not turn to the plain one beside it.
pub fn jobs_command_beside_a_plain_cluster(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "beside", &with_size(1))?;
    let legacy = with_size(1).replace("name: dkron}", "name: legacy}").replace("app: dkron", "app: legacy");
    let legacy = legacy.replace("serviceName: dkron", "serviceName: legacy");
    let legacy = legacy.replace("labels: {app: legacy}", &format!("labels: {{app: legacy, {INJECT}: 'false'}}"));
    servers.apply_more(&without_join_settings(&legacy))?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    wait_until("the plain cluster", STARTUP_TIMEOUT, || {
        Ok(run_cli(&servers, &["jobs", "export", "legacy"])?.ok().ok())
    })?;
    stop_all_servers(&servers)?;
    let error = run_cli(&servers, &["jobs", "restore", "--discard"])?.expect_failure()?;
    ensure!(error.contains("cluster dkron has no server"), "{error}");
    Ok(())
}
