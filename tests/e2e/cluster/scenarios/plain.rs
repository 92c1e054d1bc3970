//! Applies an ordinary dkron manifest, with nothing specific to dkron-ha, in a namespace that has injection enabled.
//! Then checks the resulting dkron cluster.

use std::time::Instant;

use anyhow::Result;
use serde_json::json;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// A single `kubectl apply` of the namespace and its workloads must produce a healthy cluster within 20 s, without any
/// container restart. The agents must also join and run a job.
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
