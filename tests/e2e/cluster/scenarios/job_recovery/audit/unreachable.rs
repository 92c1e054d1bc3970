//! Tests the misses that Serf does not explain: the node is alive, but the leader cannot send it the run.

use anyhow::{Context, Result};
use serde_json::json;
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{run_cli, sleep_until};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::reports::{JobList, Missed, is_alerting};
use super::single_server::{SingleServer, await_checks, daily, in_seconds, on_an_agent, with_flags};

const JOB: &str = "export";

const DROP_GRPC: &str = "INPUT -p tcp --dport 6868 -j DROP";

/// Drops the packets to the only agent's gRPC port, as a network policy that forgets this port does.
pub fn unreachable_node(cluster: &Cluster) -> Result<()> {
    check_broken_port(cluster, "a live agent's gRPC port cannot be reached", DROP_GRPC)
}

/// Lets another program accept the connections, as a proxy with a broken configuration does.
pub fn node_without_grpc(cluster: &Cluster) -> Result<()> {
    let rule = "PREROUTING -t nat -p tcp --dport 6868 -j REDIRECT --to-ports 8947";
    check_broken_port(cluster, "a live agent's port accepts connections, but gRPC fails", rule)
}

fn check_broken_port(cluster: &Cluster, scenario: &str, rule: &str) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let servers = &server.servers;
    server.start_agents(1)?;
    change_firewall(&server, "--append", rule)?;
    let due = in_seconds(NEW_JOB_DELAY);
    server.save_with(JOB, &daily(due), &json!({"tags": on_an_agent()}))?;
    sleep_until(seconds(due))?;
    let reported = server.await_report(|missed| !missed.of(JOB).is_empty())?;
    let causes: Vec<_> = reported.of(JOB).into_iter().map(|miss| &miss.cause).collect();
    let starts_while_blocked = server.starts(JOB).len();
    servers.wait_for_members(2, STARTUP_TIMEOUT).context("the agent must stay alive in Serf")?;

    let missed = open_port(&server, rule)?;
    let starts = server.starts(JOB).len();
    Row::new(cluster, scenario, "the cause is `nodeGone`; caught up afterwards")
        .measure("causes", format!("{causes:?}"))
        .check(starts_while_blocked == 0, "the job ran although the port was blocked")
        .check(causes == ["nodeGone"], "the miss has the wrong cause")
        .check(missed.outcomes(JOB) == ["caughtUp"], &format!("listed {:?}", missed.misses))
        .check(starts == 1, &format!("the job started {starts} times"))
        .finish()
}

/// The agent is not injected, so only the leader's log can prove that the run did not arrive.
pub fn undelivered_catch_up(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, &with_flags(MANIFEST_WITH_VOLUMES, &["--agent-run-max-retries=0"])?)?;
    server.start_plain_agent()?;
    change_firewall(&server, "--append", DROP_GRPC)?;
    let due = in_seconds(NEW_JOB_DELAY);
    server.save_with(JOB, &daily(due), &json!({"tags": on_an_agent()}))?;
    sleep_until(seconds(due))?;
    let first = server.await_report(|missed| !missed.of(JOB).is_empty())?;
    server.await_report(|missed| missed.has_alerted_for(JOB))?;
    let row = await_checks(|| {
        let jobs = JobList::read(&server.servers)?;
        Ok(Row::new(cluster, "dkron cannot deliver a catch-up", "the alert fires; caught up afterwards")
            .check(is_alerting(&server.servers)?, "no alert fires")
            .check(jobs.state(JOB) == Some("undelivered"), &format!("`jobs list` says {:?}", jobs.state(JOB))))
    })?;
    let missed = open_port(&server, DROP_GRPC)?;
    row.check(!first.has_alerted_for(JOB), "the alert fired before a catch-up had failed")
        .check(missed.outcomes(JOB) == ["caughtUp"], &format!("listed {:?}", missed.misses))
        .check(server.starts(JOB).len() == 1, "the job did not start exactly once")
        .finish()
}

pub fn one_of_two_nodes(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    server.start_agents(2)?;
    change_firewall(&server, "--append", DROP_GRPC)?;
    let due = in_seconds(NEW_JOB_DELAY);
    server.save_with(JOB, &daily(due), &json!({"tags": {"worker": "cron"}}))?;
    sleep_until(seconds(due))?;
    let missed = server.await_report(|missed| missed.has_alerted_for(JOB))?;
    change_firewall(&server, "--delete", DROP_GRPC)?;
    let summary = run_cli(&server.servers, &["jobs", "run", "--missed"])?.stdout;
    let is_partial = missed.of(JOB).iter().any(|miss| miss.outcome.reason.contains("only some of its nodes"));
    Row::new(cluster, "a run reaches one of its two nodes", "it is reported, and not started again")
        .check(is_partial && missed.misses.len() == 1, &format!("listed {:?}", missed.misses))
        .check(summary.starts_with("In doubt about 1 job") && server.starts(JOB).len() == 1, &summary)
        .finish()
}

/// Runs iptables in the network namespace of the last agent.
fn change_firewall(server: &SingleServer<'_>, command: &str, rule: &str) -> Result<()> {
    let agent = server.servers.find_dkron_process(&server.servers.list_agents()?.pop().context("no agent")?)?;
    server.servers.run_shell(&format!("nsenter --target {agent} --net iptables {command} {rule}")).map(drop)
}

/// Removes the rule, and waits for the catch-up.
fn open_port(server: &SingleServer<'_>, rule: &str) -> Result<Missed> {
    change_firewall(server, "--delete", rule)?;
    server.await_report(|missed| missed.outcomes(JOB) == ["caughtUp"] && !server.starts(JOB).is_empty())
}
