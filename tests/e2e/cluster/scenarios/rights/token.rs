//! Takes the sidecars' token away from a running cluster.

use std::time::Instant;

use anyhow::{Context, Result};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::names::label::LEADER;
use dkron_ha::common::names::object::TOKEN_SECRET;
use dkron_ha::common::names::{path, port};
use test_support::http;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{self, Tag};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds, start_with_agents};
use crate::servers::{REQUEST_TIMEOUT, Servers, is_leader};

/// The kubelet updates a mounted Secret at its next pass over the pod, which comes within 90 s.
const DELIVERY_TIMEOUT: std::time::Duration = seconds(150);

/// Deleting the Secret must revoke the token, and the sidecars must work again with its successor.
pub fn is_replaced_without_a_restart(cluster: &Cluster) -> Result<()> {
    let servers = start_with_agents(cluster, "revoked")?;
    let mut workload = servers.start_workload(vec![jobs::tick("tick", &Tag::agent())])?;
    let before = servers.incarnations()?;
    let secret = servers.kubectl.get_json("secret", &servers.namespace, TOKEN_SECRET)?;
    let token = String::from_utf8(STANDARD.decode(secret["data"]["token"].as_str().context("no token")?)?)?;
    let holder = servers.kubectl.with_token(&token)?;
    holder.run(&["get", "pods"], None)?.ok()?;

    servers.run_kubectl(&["delete", "secret", TOKEN_SECRET])?;
    let deleted_at = Instant::now();
    wait_until("the old token to be refused", seconds(60), || {
        Ok(holder.run(&["get", "pods"], None)?.stderr.contains("Unauthorized").then_some(()))
    })?;
    let revocation_time = deleted_at.elapsed();
    servers.run_kubectl(&["label", "pods", "--all", &format!("{LEADER}-")])?;
    servers.wait_until_healthy(3, DELIVERY_TIMEOUT)?;
    let restarts = servers.describe_restarts(&before)?;
    Row::new(cluster, "the Secret with the sidecars' token is deleted", "a new token; no restart; no run lost")
        .measure_time("old token refused after", revocation_time)
        .measure_time("leader labelled again after", deleted_at.elapsed())
        .check(restarts.is_empty(), &restarts.join("; "))
        .jobs_undisturbed(&workload.report()?)
        .finish()
}

/// With a quota that forbids the Secret, the cluster must form, its agents must run jobs, and the fault must be reported.
pub fn is_not_needed_to_run_jobs(cluster: &Cluster) -> Result<()> {
    let quota = "apiVersion: v1\nkind: ResourceQuota\nmetadata: {name: none}\nspec: {hard: {secrets: 0}}";
    let servers = Servers::apply(cluster, "no-token", &format!("{quota}\n---\n{PLAIN_MANIFEST}"))?;
    let leader = wait_until("a leader", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.iter().filter_map(|server| server.address).find(|address| is_leader(*address)))
    })?;
    servers.wait_for_members_at(leader, 5, STARTUP_TIMEOUT)?;
    let workload = servers.start_workload(vec![jobs::tick("tick", &Tag::agent())])?;
    wait_until("a run on an agent", seconds(30), || Ok((workload.starts("tick") > 0).then_some(())))?;
    let wait_for_gauge = |value: u8| {
        wait_until(&format!("the gauge for the token to be {value}"), DELIVERY_TIMEOUT, || {
            let metrics = http::get((leader, port::SIDECAR), path::METRICS, REQUEST_TIMEOUT)?.body;
            Ok(metrics.contains(&format!("dkron_ha_label_token_problem {value}\n")).then_some(()))
        })
    };
    wait_for_gauge(1)?;
    let status = servers.run_shell("dkron-ha status || true")?.stdout;

    servers.run_kubectl(&["delete", "quota", "none"])?;
    servers.run_kubectl(&["annotate", "namespace", &servers.namespace, "example.com/retry=now"])?;
    wait_for_gauge(0)?;
    servers.wait_until_healthy(3, DELIVERY_TIMEOUT)?;
    Row::new(
        cluster,
        "a quota forbids the Secret with the sidecars' token",
        "jobs run; DKHA-518; heals without the quota",
    )
    .check(status.contains("DKHA-518"), &format!("`status` does not name the cause:\n{status}"))
    .finish()
}
