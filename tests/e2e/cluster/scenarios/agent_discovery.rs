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

/// The same for agents that have no join setting, and cannot resolve any name.
pub fn without_dns(cluster: &Cluster) -> Result<()> {
    let (servers, agents) = PLAIN_MANIFEST.rsplit_once("      containers:\n").context("the manifest has no agents")?;
    let no_dns = "      dnsPolicy: None\n      dnsConfig: {nameservers: [127.0.0.1]}\n      containers:\n";
    let servers = Servers::apply(cluster, "no-dns", &format!("{servers}{no_dns}{agents}"))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    let workload = servers.start_workload(ticks())?;
    replace_servers(&servers, &workload, "all servers are replaced, and the agents have no DNS")?.finish()
}

/// Such an agent has no cluster DNS, and gets no announcements. The Service through which it joins gets a new IP.
pub fn on_the_host_network(cluster: &Cluster) -> Result<()> {
    let (set, agents) = PLAIN_MANIFEST.rsplit_once("\n---\n").context("the manifest has no agents")?;
    let servers = Servers::apply(cluster, "host", set)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let agent = agents.replace("replicas: 2", "replicas: 1");
    servers.apply_more(&agent.replace("      containers:", "      hostNetwork: true\n      containers:"))?;
    servers.wait_for_members(4, STARTUP_TIMEOUT)?;
    servers.run_kubectl(&["delete", "statefulset", "dkron", "--cascade=foreground"])?;
    servers.run_kubectl(&["delete", "service", "dkron-join", "--ignore-not-found"])?;
    servers.apply_more(set)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(4, seconds(180))
}

/// The user's headless Service selects the servers of two clusters. The agents must join only the one that they name.
pub fn beside_a_second_cluster(cluster: &Cluster) -> Result<()> {
    let agent_labels = "      labels: {app: dkron, role: agent}";
    let annotated = format!("      annotations: {{dkron-ha.io/cluster: dkron}}\n{agent_labels}");
    let second_set = PLAIN_MANIFEST.split("\n---\n").nth(1).context("the manifest has no StatefulSet")?;
    let second_set = second_set
        .replace("  name: dkron\nspec:\n  serviceName: dkron", "  name: other\nspec:\n  serviceName: other")
        .replace("role: server}", "role: server, set: other}");
    let servers = Servers::apply(cluster, "second", &second_set)?;
    let other = Servers::in_namespace(cluster, &servers.namespace)?.with_set_name("other");
    other.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.apply_more(&PLAIN_MANIFEST.replace(agent_labels, &annotated))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    servers.run_kubectl(&["scale", "deployment/dkron-agent", "--replicas=6"])?;
    servers.wait_for_members(9, STARTUP_TIMEOUT)?;
    other.wait_for_members(3, seconds(5)).context("the second cluster has gained members")
}

/// An agent's own query fails if its account may not list pods, or if it has no token. The agent must join all the same,
/// even if only the wrapper can see the query.
pub fn query_without_rights(cluster: &Cluster) -> Result<()> {
    let (servers, agents) = PLAIN_MANIFEST.rsplit_once("\n---\n").context("the manifest has no agents")?;
    let servers = Servers::apply(cluster, "query", servers)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let query = format!(r#"provider=k8s namespace={} label_selector="role=server""#, servers.namespace);
    servers.run_kubectl(&["create", "configmap", "join", &format!("--from-literal=DKRON_RETRY_JOIN={query}")])?;
    // dkron reads the flag's value as CSV.
    let visible = agents.replace("cron]", &format!(r#"cron, '--retry-join="{}"']"#, query.replace('"', r#""""#)));
    let hidden = format!(
        "{agents}        envFrom: [{{configMapRef: {{name: join}}}}]\n      automountServiceAccountToken: false\n"
    );
    // Beside an application, the wrapper cannot restart dkron.
    let hidden =
        hidden.replace("args: [agent, --tag=worker=cron]", "command: [sh, -c, 'dkron agent & exec sleep 9999']");
    let mut times = Times::default();
    for (members, manifest) in
        [(5, visible), (7, hidden.replace("dkron-agent", "hidden").replace("role: agent", "role: hidden"))]
    {
        let applied_at = Instant::now();
        servers.apply_more(&manifest)?;
        servers.wait_for_members(members, STARTUP_TIMEOUT)?;
        times.push(applied_at.elapsed());
    }
    let mut workload = servers.start_workload(ticks())?;
    wait_until("runs on the agents", seconds(30), || Ok((workload.starts("on-agent") >= 5).then_some(())))?;
    Row::new(cluster, "agents whose own query may not list pods", "members <= 10 s after they are applied; no run lost")
        .measure("members after", &times)
        .at_most(times.longest(), seconds(10), "joining")
        .no_run_lost(&workload.report()?)
        .finish()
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
