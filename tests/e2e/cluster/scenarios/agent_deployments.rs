//! Redeploys and scales the agents while a job is due on them every second. No run may be missed, killed or unrecorded.

use std::time::Instant;

use anyhow::Result;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Job, Tag};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{STARTUP_TIMEOUT, job_runs, repetitions, seconds};

const EXPECTED: &str = "no run missed, killed, duplicated or unrecorded";

/// No job keeps these agents running after SIGTERM. Each must still leave the cluster, and exit within 5 s.
pub fn idle(cluster: &Cluster) -> Result<()> {
    deploy_and_scale(cluster, "idle", Vec::new())
}

pub fn busy(cluster: &Cluster) -> Result<()> {
    deploy_and_scale(cluster, "busy", jobs::staggered(&Tag::agent()))
}

/// With these settings too, a new agent must have an RPC address from the moment in which it joins.
pub fn with_other_settings(cluster: &Cluster) -> Result<()> {
    let one_agent = job_runs::AGENTS_MANIFEST.replace("replicas: 2", "replicas: 1");
    let tags_in_a_file = one_agent.replace("        - --tag=worker=cron\n", "")
        + "        volumeMounts: [{name: settings, mountPath: /etc/dkron}]\n      \
           volumes: [{name: settings, configMap: {name: settings}}]\n---\n\
           apiVersion: v1\nkind: ConfigMap\nmetadata: {name: settings}\ndata: {dkron.yml: 'tags: {worker: cron}'}\n";
    let own_address = one_agent
        + "        - --advertise-addr=$(OWN):8946\n        \
           env: [{name: OWN, valueFrom: {fieldRef: {fieldPath: status.podIP}}}]\n";
    for (setting, manifest) in [("tags in a file", tags_in_a_file), ("--advertise-addr", own_address)] {
        let servers = job_runs::start_tagged_servers(cluster)?;
        servers.kubectl.apply(&manifest, &[])?.ok()?;
        servers.wait_for_members(4, STARTUP_TIMEOUT)?;
        let mut workload = servers.start_workload(vec![jobs::tick("tick", &Tag::agent())])?;
        (0..20).try_for_each(|_| redeploy(&servers))?;
        let row = Row::new(cluster, &format!("20 deployments of an agent with {setting}"), EXPECTED);
        row.no_run_lost(&workload.report()?).finish()?;
    }
    Ok(())
}

fn deploy_and_scale(cluster: &Cluster, load: &str, mut jobs: Vec<Job>) -> Result<()> {
    let are_idle = jobs.is_empty();
    jobs.push(jobs::tick("tick", &Tag::agent()));
    let servers = job_runs::start_tagged_servers(cluster)?;
    job_runs::start_agents(&servers, 1)?;
    let mut workload = servers.start_workload(jobs)?;
    let deployments = repetitions(1, 20);
    let mut results = Vec::new();
    for (agents, description) in [(1, "one agent"), (3, "three agents")] {
        scale(&servers, agents)?;
        let times = job_runs::time_each(0..deployments, |_| redeploy(&servers))?;
        let row = Row::new(cluster, &format!("{deployments} deployments of {description}, {load}"), EXPECTED);
        results.push(row.measure("took", times).no_run_lost(&workload.report()?).finish());
    }

    let old_agents = servers.list_agents()?;
    let scaled_at = Instant::now();
    scale(&servers, 1)?;
    wait_until("two agents to exit", STARTUP_TIMEOUT, || {
        let running = old_agents.iter().map(|agent| agent.has_process("\0agent\0")).collect::<Result<Vec<_>>>()?;
        Ok((running.into_iter().filter(|is_running| *is_running).count() == 1).then_some(()))
    })?;
    let stop_time = scaled_at.elapsed();
    scale(&servers, 3)?;
    servers.wait_for_members(6, STARTUP_TIMEOUT)?;
    let mut row = Row::new(cluster, &format!("scaling the agents from 3 to 1 to 3, {load}"), EXPECTED);
    if are_idle {
        row = row.at_most(stop_time, seconds(5), "the exit of an idle agent");
    }
    results.push(row.measure_time("exit after", stop_time).no_run_lost(&workload.report()?).finish());
    results.into_iter().collect()
}

/// Returns as soon as the new agents are ready. The ones that are no longer needed may still be terminating.
fn scale(servers: &Servers<'_>, agents: usize) -> Result<()> {
    servers.run_kubectl(&["scale", "deployment/dkron-agent", &format!("--replicas={agents}")])?;
    wait_until_ready(servers)
}

fn wait_until_ready(servers: &Servers<'_>) -> Result<()> {
    wait_until("the agents' rollout", seconds(300), || {
        let status = servers.run_kubectl(&["rollout", "status", "deployment/dkron-agent", "--watch=false"])?;
        Ok(status.stdout.contains("successfully rolled out").then_some(()))
    })
}

/// Restarts the agents, and waits until the old ones are gone.
pub fn redeploy(servers: &Servers<'_>) -> Result<()> {
    let old_agents = servers.list_agents()?;
    servers.run_kubectl(&["rollout", "restart", "deployment/dkron-agent"])?;
    wait_until_ready(servers)?;
    wait_until("the old agents to be gone", seconds(300), || {
        let agents = servers.list_agents()?;
        Ok(agents.iter().all(|agent| old_agents.iter().all(|old| old.uid != agent.uid)).then_some(()))
    })
}
