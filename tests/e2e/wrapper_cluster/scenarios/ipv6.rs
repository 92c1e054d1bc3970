//! Clusters whose pods have IPv6 addresses.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_support::pod_client::jobs::EACH_SECOND;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, ClusterSpec, Dkron, IpStack, LaunchMode, Ordinal, agent_name, pod_name};
use crate::report::RowExt as _;

use super::{form_cluster, seconds};

const SERVERS: [Ordinal; 3] = [0, 1, 2];

/// Replacing a server without the wrapper can take two minutes: Serf blocks its name for a minute, and a leader without
/// the wrapper adds returning servers only once a minute.
const TIMEOUT: Duration = seconds(240);

const JOB: &str = "on-the-agent";

/// Injected servers and an injected agent must form a cluster without any IPv4 address, and survive a rolling restart.
pub fn only() -> Result<()> {
    let dkron = Dkron::primary()?;
    let spec = ClusterSpec { ip_stack: IpStack::Ipv6, ..ClusterSpec::new(&dkron, 3) };
    let elapsed = Cluster::with(spec, "ipv6-only", |cluster| {
        form_cluster(cluster, 3)?;
        roll_with_a_job(cluster, LaunchMode::Wrapped)
    })?;
    report("rolling restart, IPv6 only", &dkron, elapsed)
}

/// Plain dkron gossips on IPv4 even if the pod's primary address is IPv6. The injected pods that join such a cluster must
/// use IPv4 too, because a dkron that is bound to an IPv6 address cannot gossip with it.
pub fn dual_stack_opt_in() -> Result<()> {
    let dkron = Dkron::primary()?;
    let spec = ClusterSpec { ip_stack: IpStack::Dual, ..ClusterSpec::new(&dkron, 3) };
    let elapsed = Cluster::with(spec, "dual-stack", |cluster| {
        // The bootstrap of plain dkron often stalls if the servers start at the same time. Setting the tag `port` is the
        // last step of a start.
        for server in SERVERS {
            cluster.start_as(server, LaunchMode::Plain)?;
            let has_started = |member: &Value| member["Name"] == pod_name(server) && member["Tags"]["port"].is_string();
            wait_for_item(cluster, server, "/v1/members", has_started)?;
        }
        roll_with_a_job(cluster, LaunchMode::WrappedPlainCommand)
    })?;
    report("a plain dual-stack StatefulSet is migrated, IPv6 primary", &dkron, elapsed)
}

/// Adds an agent and a job for it, and replaces the servers as a rolling update does. Before and after that, all servers
/// must be voters, and the job must run. Returns how long the replacement took.
fn roll_with_a_job(cluster: &Cluster, replacement: LaunchMode) -> Result<Duration> {
    wait_for_voters(cluster)?;
    cluster.start_agent(0)?;
    let job = json!({
        "name": JOB, "schedule": EACH_SECOND, "tags": {"worker": "cron:1"}, "executor": "shell",
        "executor_config": {"shell": "true", "command": "true"},
    });
    wait_until("the job to be created", TIMEOUT, || Ok(cluster.call_api(0, "POST", "/v1/jobs", Some(&job)).ok()))?;
    wait_for_new_run(cluster)?;
    let start = cluster.now();
    for server in SERVERS.into_iter().rev() {
        ensure!(cluster.delete(server)?.code.is_some(), "server {server} did not stop within its grace period");
        cluster.start_as(server, replacement)?;
        cluster.wait_until_ready(server, TIMEOUT)?;
    }
    wait_for_voters(cluster)?;
    let elapsed = cluster.since(start);
    wait_for_new_run(cluster)?;
    ensure!(cluster.container_restarts() == 0, "a container has exited by itself");
    Ok(elapsed)
}

/// Waits until every server lists all servers as voters, at the addresses that plain dkron would choose.
fn wait_for_voters(cluster: &Cluster) -> Result<()> {
    cluster.wait_until_settled(&SERVERS, cluster.now(), TIMEOUT)?;
    cluster.wait_for_same_raft_config(&SERVERS, TIMEOUT)
}

/// Waits until every server has recorded a successful run on the agent that was dispatched after this call.
fn wait_for_new_run(cluster: &Cluster) -> Result<()> {
    let now = u64::try_from(SystemTime::now().duration_since(UNIX_EPOCH)?.as_nanos())?;
    // The group of an execution is the time of its dispatch, in nanoseconds.
    let is_new_success =
        |run: &Value| run["group"].as_u64() > Some(now) && run["node_name"] == agent_name(0) && run["success"] == true;
    let path = format!("/v1/jobs/{JOB}/executions");
    SERVERS.into_iter().try_for_each(|server| wait_for_item(cluster, server, &path, is_new_success))
}

/// Waits until the list that this server returns for `path` has a matching item.
fn wait_for_item(cluster: &Cluster, server: Ordinal, path: &str, matches: impl Fn(&Value) -> bool) -> Result<()> {
    wait_until(&format!("the expected item in {path} of server {server}"), TIMEOUT, || {
        let list = cluster.call_api(server, "GET", path, None).unwrap_or_default();
        Ok(list.as_array().into_iter().flatten().any(&matches).then_some(()))
    })
}

fn report(scenario: &str, dkron: &Dkron, elapsed: Duration) -> Result<()> {
    Row::new(scenario, dkron, 1, "three voters; the agent runs its job before and after")
        .measure("servers replaced in", format!("{:.1} s", elapsed.as_secs_f64()))
        .finish()
}
