//! Tests the misses that Serf does not explain: the node is alive, but the leader cannot send it the run.

use anyhow::{Context, Result};
use serde_json::json;
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::sleep_until;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::single_server::{SingleServer, daily, in_seconds, on_an_agent};

/// Drops the packets to the only agent's gRPC port, as a network policy that forgets this port does.
pub fn unreachable_node(cluster: &Cluster) -> Result<()> {
    check_broken_port(cluster, "a live agent's gRPC port cannot be reached", "INPUT -p tcp --dport 6868 -j DROP")
}

/// Lets another program accept the connections, as a proxy with a broken configuration does.
pub fn node_without_grpc(cluster: &Cluster) -> Result<()> {
    let rule = "PREROUTING -t nat -p tcp --dport 6868 -j REDIRECT --to-ports 8947";
    check_broken_port(cluster, "a live agent's port accepts connections, but gRPC fails", rule)
}

fn check_broken_port(cluster: &Cluster, scenario: &str, rule: &str) -> Result<()> {
    const JOB: &str = "export";
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let servers = &server.servers;
    server.start_agents(1)?;
    let agent = servers.find_dkron_process(&servers.list_agents()?.pop().context("no agent")?)?;
    let change_rule = |command| servers.run_shell(&format!("nsenter --target {agent} --net iptables {command} {rule}"));
    change_rule("--append")?;
    let due = in_seconds(NEW_JOB_DELAY);
    server.save_with(JOB, &daily(due), &json!({"tags": on_an_agent()}))?;
    sleep_until(seconds(due))?;
    let reported = server.await_report(|missed| !missed.of(JOB).is_empty())?;
    let causes: Vec<_> = reported.of(JOB).into_iter().map(|miss| &miss.cause).collect();
    let starts_while_blocked = server.starts(JOB).len();
    servers.wait_for_members(2, STARTUP_TIMEOUT).context("the agent must stay alive in Serf")?;

    change_rule("--delete")?;
    let missed =
        server.await_report(|missed| missed.outcomes(JOB) == ["caughtUp"] && !server.starts(JOB).is_empty())?;
    let starts = server.starts(JOB).len();
    Row::new(cluster, scenario, "the cause is `nodeGone`; caught up afterwards")
        .measure("causes", format!("{causes:?}"))
        .check(starts_while_blocked == 0, "the job ran although the port was blocked")
        .check(causes == ["nodeGone"], "the miss has the wrong cause")
        .check(missed.outcomes(JOB) == ["caughtUp"], &format!("listed {:?}", missed.misses))
        .check(starts == 1, &format!("the job started {starts} times"))
        .finish()
}
