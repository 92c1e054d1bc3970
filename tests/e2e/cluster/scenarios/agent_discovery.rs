//! Agents must find their servers if those start later, or if all of them get new addresses.

use std::time::Instant;

use anyhow::{Context, Result, ensure};
use test_support::report::{Row, Times};
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Job, Tag};
use test_support::workload::{Workload, unix_time};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers, is_leader};

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, job_runs, repetitions, seconds, shapes};

/// Applies a manifest like the official chart's, with the agents first. Their discovery query selects agents too, so
/// they join each other and dkron stops looking for servers.
pub fn official_chart(cluster: &Cluster) -> Result<()> {
    let chart = shapes::official_chart_manifest();
    let mut documents: Vec<&str> = chart.split("\n---\n").collect();
    let last = documents.len() - 1;
    documents.swap(last - 1, last);
    ensure!(documents[last].contains("kind: StatefulSet"), "the servers are not the last document");
    let mut times = Times::default();
    for _ in 0..repetitions(2, 10) {
        let servers =
            Servers::apply(cluster, "chart", &documents.join("\n---\n"))?.with_set_name("scheduler-dkron-server");
        let leader = wait_until("a leader", STARTUP_TIMEOUT, || {
            Ok(servers.list()?.iter().filter_map(|server| server.address).find(|address| is_leader(*address)))
        })?;
        let elected_at = Instant::now();
        servers.wait_for_members_at(leader, 5, STARTUP_TIMEOUT)?;
        times.push(elected_at.elapsed());
        cluster.delete_scenario_namespaces();
    }
    Row::new(cluster, &format!("the official chart with its agents first, {} times", times.0.len()), "members <= 30 s")
        .measure("all agents are members after the first leader by", &times)
        .at_most(times.longest(), seconds(30), "joining")
        .finish()
}

/// Replaces all servers at once, while a long run keeps one of the agents busy.
pub fn servers_replaced(cluster: &Cluster) -> Result<()> {
    let servers = job_runs::start_tagged_servers(cluster)?;
    job_runs::start_agents(&servers, 1)?;
    let mut workload = servers.start_workload(ticks())?;
    workload.run_once(|schedule| Job::new("long", schedule, 3600, &Tag::agent()))?;
    let agent = servers.list_agents()?.pop().context("no agent")?;
    replace_servers(&servers, &workload, "all servers are replaced, and the agent is busy")?
        .check(agent.has_process("sleep\u{0}3600")?, "the agent's job was killed")
        .finish()
}

/// The same for agents that find the servers through the Kubernetes API, and cannot resolve any name.
pub fn without_dns(cluster: &Cluster) -> Result<()> {
    let (servers, agents) = PLAIN_MANIFEST.rsplit_once("      containers:\n").context("the manifest has no agents")?;
    let no_dns = "      dnsPolicy: None\n      dnsConfig: {nameservers: [127.0.0.1]}\n      containers:\n";
    let servers = Servers::apply(cluster, "no-dns", &format!("{servers}{no_dns}{agents}"))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    let workload = servers.start_workload(ticks())?;
    replace_servers(&servers, &workload, "all servers are replaced, and the agents have no DNS")?.finish()
}

fn ticks() -> Vec<Job> {
    vec![jobs::tick("on-server", &Tag::server()), jobs::tick("on-agent", &Tag::agent())]
}

/// Measures how much later than the new servers the agents run their first job.
fn replace_servers(servers: &Servers<'_>, workload: &Workload, scenario: &str) -> Result<Row> {
    let mut delays = Times::default();
    for _ in 0..repetitions(1, 5) {
        let old = servers.list()?;
        let names: Vec<&str> = old.iter().map(|server| server.name.as_str()).collect();
        servers.run_kubectl(&[&["delete", "pods", "--wait=false"], names.as_slice()].concat())?;
        wait_until("the old servers to exit", seconds(400), || Ok((!is_any_running(&old)?).then_some(())))?;
        let since = unix_time();
        let first_start = |job: &str| {
            wait_until(&format!("a run of {job}"), seconds(200), || {
                Ok(workload
                    .ledger()
                    .runs()
                    .iter()
                    .find(|run| run.job == job && run.started > since)
                    .map(|run| run.started))
            })
        };
        delays.push(first_start("on-agent")?.saturating_sub(first_start("on-server")?));
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    }
    let row = Row::new(servers.cluster, scenario, "agents run jobs <= 10 s after the servers do");
    Ok(row.measure("later by", &delays).at_most(delays.longest(), seconds(10), "the first run on an agent"))
}

fn is_any_running(servers: &[Server]) -> Result<bool> {
    servers.iter().try_fold(false, |found, server| Ok(found || server.has_process("\0agent\0")?))
}
