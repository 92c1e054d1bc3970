//! Applies an ordinary dkron manifest, with nothing specific to dkron-ha, in a namespace that has injection enabled.
//! Then checks the resulting dkron cluster.

use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::path::SERVICE_ACCOUNT_DIR;
use serde_json::json;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, collapse_whitespace};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// A single `kubectl apply` of the namespace and its workloads must produce a healthy cluster within 20 s, without any
/// container restart. With real dkron, the agents must also join and run a job.
pub fn forms_a_cluster(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "plain", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let startup_time = servers.applied_at.elapsed();
    // Check that the wrapper's Events reach Kubernetes. The wrapper only queues the Event `FoundingCluster`, so it can
    // only appear if the sidecar has published it.
    wait_until("the Event FoundingCluster", seconds(30), || {
        let events = servers.kubectl.list_json("events", &servers.namespace)?;
        Ok(events.iter().any(|event| event["reason"] == "FoundingCluster").then_some(()))
    })?;
    let restarts: u64 = servers.list()?.iter().map(|server| server.restarts).sum();
    let expected = "a leader and 3 voters <= 20 s";
    let row = Row::new(cluster, "`kubectl apply` of a namespace, three plain servers and two agents", expected)
        .measure_time("healthy after", startup_time)
        .at_most(startup_time, seconds(20), "the first start")
        .check(restarts == 0, "a dkron container was restarted");
    if !cluster.assets.is_real_dkron {
        return row.measure("agents", "not tested: the fake dkron has no Kubernetes discovery").finish();
    }
    servers.wait_for_members(5, seconds(60))?;
    let join_time = servers.applied_at.elapsed();
    let job_created_at = Instant::now();
    let leader = servers.leader_service()?;
    jobs::create(leader, "on-an-agent", &jobs::in_two_seconds()?, "true", &json!({"worker": "cron:1"}))?;
    wait_until("a run on an agent to be recorded", seconds(30), || {
        let mut executions = jobs::Executions::new();
        jobs::executions(leader, "on-an-agent", &mut executions)?;
        Ok(jobs::succeeded_exactly_once(&executions).then_some(()))
    })?;
    row.measure_time("agents joined after", join_time)
        .measure_time("a job due in 2 s on an agent recorded after", job_created_at.elapsed())
        .finish()
}

/// Jobs run in dkron's container, so they can read any token that is mounted there. A server must have no token, and an
/// agent's token must only allow listing pods.
pub fn limits_service_account_tokens(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "tokens", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let token_file = format!("{SERVICE_ACCOUNT_DIR}/token");
    let script = format!("if [ -e {token_file} ]; then echo found; fi");
    let server_has_token =
        servers.run_kubectl(&["exec", "dkron-0", "-c=dkron", "--", "sh", "-c", &script])?.stdout.contains("found");
    let agent = servers.find_agent()?;
    let agent_token = servers.run_kubectl(&["exec", &agent, "-c=dkron", "--", "cat", &token_file])?.stdout;
    let agent_kubectl = servers.kubectl.with_token(&agent_token)?;
    let pods = agent_kubectl.run(&["get", "pods", "-o=name"], None)?;
    let can_i = agent_kubectl.run(&["auth", "can-i", "--list", "--no-headers"], None)?.ok()?.stdout;
    // Ignore the permissions that every user has: creating self-subject reviews, and reading non-resource URLs such as
    // `/version`.
    let is_granted_to_all = |line: &str| line.starts_with("self") || line.trim_start().starts_with('[');
    let permissions: Vec<&str> = can_i.lines().filter(|line| !is_granted_to_all(line)).collect();
    let may_only_list_pods = matches!(permissions[..], [only] if only.starts_with("pods ") && only.contains("[list]"));
    let compact_permissions: Vec<_> = permissions.iter().copied().map(collapse_whitespace).collect();
    Row::new(cluster, "tokens in dkron's containers", "a server has none; an agent's only allows listing pods")
        .measure("a server has", if server_has_token { "a token" } else { "no token" })
        .measure("an agent's permissions", format!("{compact_permissions:?}"))
        .check(!server_has_token, "a token is mounted in a server")
        .check(pods.status.success() && pods.stdout.lines().count() == 5, "an agent cannot list pods")
        .check(may_only_list_pods, "an agent's permissions are not limited to listing pods")
        .finish()?;
    ensure!(!agent_token.is_empty(), "the agent's token is empty");
    Ok(())
}
