//! The backup, the audit and the commands claim no more than they know, when a sidecar is cut off or the servers are gone.

use std::thread;

use anyhow::{Context as _, Result, ensure};
use dkron_ha::common::names::port::{DKRON_HTTP, SIDECAR, WRAPPER};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::http;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger::{self, MANIFEST_WITH_VOLUMES};
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{executions, run_cli, scale};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::definitions::{custom_job, names, record_run};
use super::fixture::{BackedUpCluster, job_definitions, single_server, wait_for_leader};
use super::withdrawn::tick;

/// Longer than a heartbeat of the backup is valid.
const OUTLIVING_SECONDS: u64 = 45;

/// Runs a shell command in the network of a pod.
fn run_in_network(servers: &Servers<'_>, pod: &str, command: &str) -> Result<String> {
    let pid = servers.find_process(pod, "ha-init\0run")?;
    Ok(servers.run_shell(&format!("nsenter --target {pid} --net {command}"))?.stdout)
}

fn cut_off_from_api_server(servers: &Servers<'_>, pod: &str) -> Result<()> {
    run_in_network(servers, pod, "iptables -w -A OUTPUT -p tcp --dport 443 -j DROP").map(drop)
}

fn wait_until_stopped(servers: &Servers<'_>) -> Result<()> {
    wait_until("the servers to be gone", seconds(200), || Ok(servers.list()?.is_empty().then_some(())))
}

fn one_server_without_a_volume<'c>(cluster: &'c Cluster, job: &str) -> Result<BackedUpCluster<'c>> {
    let fixture =
        BackedUpCluster::with_jobs(cluster, &single_server(&ledger::manifest_without_volumes()?), [tick(job)])?;
    let created_by = Timestamp::now();
    wait_until("the audit to know the job", seconds(90), || {
        let checked_until = read_missed(&fixture.servers)?["checkedUntil"].as_str().map(str::parse::<Timestamp>);
        Ok((checked_until.transpose()? > Some(created_by)).then_some(()))
    })?;
    Ok(fixture)
}

/// The kubelet gives a terminating pod no new token, so the stop waits in vain.
pub fn a_revoked_token_runs_no_deleted_job(cluster: &Cluster) -> Result<()> {
    let fixture = one_server_without_a_volume(cluster, "deleted")?;
    let servers = &fixture.servers;
    servers.run_kubectl(&["delete", "secret/dkron-ha-token"])?;
    wait_until("the backup to fail", seconds(60), || {
        Ok(run_cli(servers, &["status"])?.stdout.contains("Backup: FAILING").then_some(()))
    })?;
    fixture.delete_job("deleted")?;
    jobs::send(wait_for_leader(servers)?, &tick("added"))?;
    scale(servers, 0)?;
    wait_until_stopped(servers)?;
    let runs_before = fixture.run_times("deleted");
    scale(servers, 1)?;
    let restored = wait_until("the restore", seconds(120), || Ok(job_definitions(servers)?.pop()))?;
    // The new token can arrive just before the stop.
    if restored["name"] == "added" {
        fixture.wait_for_more_runs("added")?;
    } else {
        fixture.wait_for_finding(true)?;
    }
    Row::new(cluster, "jobs are changed while the token is revoked, and the server stops", "saved, or else held")
        .check(fixture.run_times("deleted") == runs_before, "the deleted job ran")
        .finish()
}

pub fn a_stop_waits_for_the_api_server(cluster: &Cluster) -> Result<()> {
    let mut fixture = one_server_without_a_volume(cluster, "deleted")?;
    let servers = &fixture.servers;
    cut_off_from_api_server(servers, "dkron-0")?;
    fixture.delete_job("deleted")?;
    jobs::send(wait_for_leader(servers)?, &tick("added"))?;
    fixture.jobs = job_definitions(servers)?;
    scale(servers, 0)?;
    wait_until("the stop to be delayed", seconds(60), || {
        let log = servers.run_kubectl(&["logs", "dkron-0", "-c", "dkron-ha-label-updater"])?.stdout;
        Ok(log.contains("delaying the stop").then_some(()))
    })?;
    run_in_network(servers, "dkron-0", "iptables -w -F OUTPUT")?;
    wait_until_stopped(servers)?;
    scale(servers, 1)?;
    fixture.wait_for_jobs()?;
    fixture.wait_for_more_runs("added")?;
    Row::new(cluster, "a server stops while its sidecar cannot save a change", "it waits, and no change is lost")
        .check(names(&job_definitions(servers)?) == ["added"], "the restored jobs are not the latest")
        .finish()
}

pub fn a_sidecar_without_the_api_server_leaves_a_held_backup(cluster: &Cluster) -> Result<()> {
    outlive_the_backup(cluster, "cannot reach the API server", |servers| cut_off_from_api_server(servers, "dkron-0"))
}

pub fn a_frozen_sidecar_leaves_a_held_backup(cluster: &Cluster) -> Result<()> {
    outlive_the_backup(cluster, "is frozen", |servers| {
        servers.run_shell(&format!("kill -STOP {}", servers.find_process("dkron-0", "ha-sidecar\0label")?)).map(drop)
    })
}

fn outlive_the_backup(cluster: &Cluster, fault: &str, cause: impl Fn(&Servers<'_>) -> Result<()>) -> Result<()> {
    let fixture = one_server_without_a_volume(cluster, "deleted")?;
    cause(&fixture.servers)?;
    fixture.delete_job("deleted")?;
    thread::sleep(seconds(OUTLIVING_SECONDS));
    let runs_before = fixture.run_times("deleted");
    fixture.crash_all_pods()?;
    fixture.wait_for_finding(true)?;
    let misses = wait_for_misses(&fixture.servers)?;
    Row::new(cluster, &format!("the sidecar {fault}, a job is deleted, and the server crashes"), "the job is held")
        .check(fixture.run_times("deleted") == runs_before, "the deleted job ran")
        .check(misses.iter().all(|miss| miss["outcome"]["state"] == "unknown"), "a run counts as proven to be lost")
        .finish()
}

fn read_missed(servers: &Servers<'_>) -> Result<Value> {
    thread::sleep(seconds(1));
    Ok(serde_json::from_str(&run_cli(servers, &["jobs", "missed", "-o", "json"])?.stdout)?)
}

fn wait_for_misses(servers: &Servers<'_>) -> Result<Vec<Value>> {
    wait_until("the runs of the outage to be listed", seconds(85), || {
        Ok(read_missed(servers)?["misses"].as_array().filter(|misses| !misses.is_empty()).cloned())
    })
}

/// Only the controller knows when the servers stopped, because their pods are gone.
pub fn a_crash_and_a_long_outage_need_no_person(cluster: &Cluster) -> Result<()> {
    let fixture = one_server_without_a_volume(cluster, "invoices")?;
    let servers = &fixture.servers;
    servers.run_shell(&format!("kill -STOP {}", servers.find_process("dkron-0", "ha-init\0run")?))?;
    servers.run_kubectl(&["delete", "pod/dkron-0", "--grace-period=1", "--wait=false"])?;
    scale(servers, 0)?;
    wait_until_stopped(servers)?;
    thread::sleep(seconds(OUTLIVING_SECONDS));
    scale(servers, 1)?;
    fixture.wait_for_jobs()?;
    fixture.wait_for_more_runs("invoices")?;
    let listed: u64 = wait_for_misses(servers)?.iter().filter_map(|miss| miss["runs"].as_u64()).sum();
    let list = run_cli(servers, &["jobs", "list"])?.stdout;
    Row::new(cluster, "a server without a volume crashes, and stays down", "the job runs again; its misses are listed")
        .measure("runs listed", listed)
        .check(listed >= OUTLIVING_SECONDS, "runs of the outage are not listed")
        .check(list.contains("lost a run"), "`jobs list` does not show the lost runs")
        .finish()
}

/// Stops the only server, and after a long outage crashes the next one, whose sidecar is frozen for `run_time`.
fn crash_after_a_stop(cluster: &Cluster, run_time: u64) -> Result<BackedUpCluster<'_>> {
    let fixture = one_server_without_a_volume(cluster, "invoices")?;
    let servers = &fixture.servers;
    scale(servers, 0)?;
    wait_until_stopped(servers)?;
    thread::sleep(seconds(OUTLIVING_SECONDS));
    scale(servers, 1)?;
    wait_until("the wrapper", STARTUP_TIMEOUT, || Ok(servers.find_process("dkron-0", "ha-init\0run").ok()))?;
    servers.run_shell(&format!("kill -STOP {}", servers.find_process("dkron-0", "ha-sidecar\0label")?))?;
    thread::sleep(seconds(run_time));
    fixture.crash_all_pods()?;
    Ok(fixture)
}

pub fn a_crash_during_the_next_start_needs_no_person(cluster: &Cluster) -> Result<()> {
    let fixture = crash_after_a_stop(cluster, 3)?;
    fixture.wait_for_jobs()?;
    fixture.wait_for_more_runs("invoices").map(drop)
}

pub fn a_final_heartbeat_does_not_cover_the_next_servers(cluster: &Cluster) -> Result<()> {
    crash_after_a_stop(cluster, OUTLIVING_SECONDS)?.wait_for_finding(true).map(drop)
}

pub fn a_stop_waits_for_a_run_by_hand(cluster: &Cluster) -> Result<()> {
    let command = format!("{}; sleep 20", record_run("export"));
    let job = custom_job("export", &json!({"schedule": "@manually", "executor_config": {"command": command}}));
    let fixture = BackedUpCluster::with_jobs(cluster, MANIFEST_WITH_VOLUMES, [job])?;
    let servers = &fixture.servers;
    // dkron only answers when the run has ended.
    let _ = http::post((wait_for_leader(servers)?, DKRON_HTTP), "/v1/jobs/export/run", &json!({}), seconds(1));
    wait_until("the run to start", seconds(30), || Ok(fixture.run_times("export").pop()))?;
    scale(servers, 0)?;
    wait_until_stopped(servers)?;
    scale(servers, 3)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    Row::new(cluster, "the servers are scaled to zero during a run by hand", "its success is recorded")
        .check(executions(servers, "export")?.iter().any(|execution| execution.success), "the result was lost")
        .finish()
}

pub fn commands_need_no_leader_label(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::with_jobs(cluster, MANIFEST_WITH_VOLUMES, [custom_job("invoices", &json!({}))])?;
    let servers = &fixture.servers;
    let (leader, follower) = (servers.leader()?.name, servers.follower()?.name);
    let mut shows_pauses = true;
    for (command, is_paused) in [("pause", true), ("resume", false)] {
        servers.run_shell(&format!("dkron-ha jobs {command} --all"))?;
        shows_pauses &= run_cli(servers, &["status"])?.stdout.contains("Paused:") == is_paused;
    }
    for server in servers.list()? {
        cut_off_from_api_server(servers, &server.name)?;
    }
    for (pod, label) in [(&leader, "dkron-ha.io/leader-"), (&follower, "dkron-ha.io/leader=true")] {
        servers.run_kubectl(&["label", "--overwrite", "pod", pod, label])?;
        servers.run_shell(r#"dkron-ha jobs export | sed 's/"billing"/"sales"/' | dkron-ha jobs apply -f -"#)?;
        for (command, is_paused) in [("pause", true), ("resume", false)] {
            servers.run_shell(&format!("dkron-ha jobs {command} --all"))?;
            ensure!(job_definitions(servers)?[0]["disabled"] == is_paused, "`jobs {command}` has changed nothing");
        }
    }
    Row::new(cluster, "the leader label is missing, and then on a follower", "`export`, `apply` and `pause` work")
        .check(job_definitions(servers)?[0]["owner"] == "sales", "`jobs apply` has changed nothing")
        .check(shows_pauses, "`status` lags behind a pause")
        .finish()
}

pub fn a_closed_api_hides_the_names_of_jobs(cluster: &Cluster) -> Result<()> {
    let manifest = single_server(MANIFEST_WITH_VOLUMES).replace("--bootstrap-expect=1", "--http-addr=127.0.0.1:8080");
    let servers = Servers::apply(cluster, "closed", &manifest)?;
    let job = custom_job("payroll", &json!({"tags": {"pool": "absent"}}));
    let create = format!("curl -sSf -H 'Content-Type: application/json' -d '{job}' http://127.0.0.1:8080/v1/jobs");
    wait_until("the job to be created", STARTUP_TIMEOUT, || Ok(run_in_network(&servers, "dkron-0", &create).ok()))?;
    wait_until("`status` to name the job", seconds(90), || {
        thread::sleep(seconds(1));
        Ok(run_cli(&servers, &["status"])?.stdout.contains("payroll").then_some(()))
    })?;
    let server = servers.get("dkron-0")?;
    let address = server.address.context("the server has no address")?;
    let has_name =
        |port, path: &str| anyhow::Ok(http::get((address, port), path, seconds(5))?.body.contains("payroll"));
    let mut row = Row::new(cluster, "dkron's API is on the loopback address", "no other port names a job");
    for path in ["/v1/state", "/v1/notices", "/v1/diagnosis", "/v1/run-log", "/v1/jobs-status", "/metrics"] {
        row = row.check(!has_name(WRAPPER, path)? && !has_name(SIDECAR, path)?, &format!("{path} names the job"));
    }
    row.check(has_name(SIDECAR, &format!("/metrics?pod_uid={}", server.uid))?, "Prometheus has lost the job's series")
        .finish()
}
