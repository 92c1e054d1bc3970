//! Mistakes in jobs, and around their runs.

use std::net::TcpListener;
use std::thread;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::SIDECAR;
use serde_json::{Value, json};
use test_support::pod_client::jobs::Executions;
use test_support::wait::wait_until;
use test_support::{http, pod_client};

use crate::cluster::{Cluster, collapse_whitespace};
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::scenarios::job_recovery::run_cli;
use crate::scenarios::job_runs::{AGENTS_MANIFEST, restart_servers, start_agents};
use crate::scenarios::jobs::{single_server, start_servers};
use crate::scenarios::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};
use crate::servers::{REQUEST_TIMEOUT, Servers};

use super::{FINDING_TIMEOUT, wait_for_error, wait_for_event, wait_for_output};

/// A shell job that is due every five seconds, with `overrides` merged into it.
fn job(name: &str, overrides: &Value) -> Value {
    let mut job = json!({
        "name": name, "schedule": "*/5 * * * * *", "executor": "shell", "executor_config": {"shell": "true", "command": "true"},
    });
    json_patch::merge(&mut job, overrides);
    job
}

fn create(servers: &Servers<'_>, name: &str, overrides: &Value) -> Result<()> {
    pod_client::jobs::send(servers.leader_address()?, &job(name, overrides))
}

fn command(command: &str) -> Value {
    json!({"executor_config": {"command": command}})
}

/// `status`, `check`, `jobs list`, the Event and the metric must all name a job that no node can run, until one can.
/// Servers that are scaled to 0 are only a warning.
pub fn without_a_node(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    create(&servers, "bill", &json!({"schedule": IDLE_SCHEDULE, "tags": {"worker": "cron:1"}}))?;
    let problem = "bill cannot run, because no live node has the tags worker=cron:1; no agent has joined";
    wait_for_error(&servers, &["DKHA-616", problem, "server=true", "restart the agents that are not injected"])?;
    wait_for_output(&servers, "jobs list", 0, &["bill no node 0 0 0 1 1 *"])?;
    wait_for_event(&servers, "JobsWithoutNode", problem)?;
    wait_until("the metric", FINDING_TIMEOUT, || {
        let metrics = http::get((servers.leader_address()?, SIDECAR), "/metrics", REQUEST_TIMEOUT)?.body;
        let series = "dkron_ha_label_findings{code=\"DKHA-616\",severity=\"error\"} 1\n";
        Ok(metrics.contains(series).then_some(()))
    })?;

    servers.kubectl.apply(&AGENTS_MANIFEST.replace("replicas: 2", "replicas: 1"), &[])?.ok()?;
    wait_for_output(&servers, "check", 0, &["ok jobs", "of dkron are healthy"])?;
    wait_for_output(&servers, "jobs list -o json", 0, &["\"state\": \"ok\"", "\"nodes\": 1"])?;
    crate::scenarios::job_recovery::stop_all_servers(&servers)?;
    wait_for_output(&servers, "check", 0, &["warning", "DKHA-612"]).map(drop)
}

/// The finding names the plugin and the pod for as long as a job delays the restart, and does not blame the failing job.
pub fn dead_plugin_of_a_busy_agent(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    start_agents(&servers, 1)?;
    // The agent receives runs a moment before its wrapper has listed the plugins. It becomes ready after that.
    wait_until("the agent to be ready", STARTUP_TIMEOUT, || {
        Ok(servers.list_agents()?.iter().any(|agent| agent.is_ready).then_some(()))
    })?;
    let tags = json!({"worker": "cron:1"});
    let request = json!({"method": "GET", "url": "http://127.0.0.1:8947/probe/live", "expectCode": "200"});
    create(&servers, "ping", &json!({"tags": tags, "executor": "http", "executor_config": request}))?;
    let script = "mkdir /tmp/busy || exit 0; for p in /proc/[0-9]*; do \
        [ \"$(tr '\\0' '\\n' < $p/cmdline | busybox tail -n 1)\" != http ] || kill -9 ${p#/proc/}; done; \
        until [ -e /tmp/busy/done ]; do sleep 1; done";
    create(&servers, "long", &json!({"tags": tags, "executor_config": {"command": script}}))?;

    let pod = servers.list_agents()?.pop().context("the agent has no pod")?.name;
    let problem = format!("{pod}: a plugin of dkron has exited: every run that needs the plugin http fails");
    let output = wait_for_error(&servers, &["DKHA-318", &problem, "waits for any running job", "ping is failing"])?;
    ensure!(!collapse_whitespace(&output).contains("correct the job"), "{output}");
    wait_for_event(&servers, "RestartNeeded", &problem)?;

    create(&servers, "long", &json!({"tags": tags, "executor_config": {"command": "echo > /tmp/busy/done"}}))?;
    wait_for_output(&servers, "jobs list", 0, &["ping ok"])?;
    wait_for_output(&servers, "check", 0, &[]).map(drop)
}

pub fn mistakes(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    create(&servers, "toggled", &json!({"disabled": true}))?;
    wait_for_output(&servers, "check", 0, &["DKHA-618"])?;
    let noise = r"head -c 250000 /dev/zero | tr '\0' x; printf '\033[2J \042quoted\042\n'; exit 3";
    let hostile_tag = "\u{1b}[2J\"".repeat(50_000);
    for (name, overrides) in [
        ("child", json!({"parent_job": "toggled", "schedule": ""})),
        ("leap", json!({"schedule": "0 0 0 30 2 *"})),
        ("late", json!({"schedule": "@at 2020-01-01T00:00:00Z"})),
        ("old", json!({"expires_at": "2020-01-01T00:00:00Z"})),
        ("early", json!({"starts_at": "2099-01-01T00:00:00Z"})),
        ("hangs", json!({"concurrency": "forbid", "executor_config": {"command": "sleep 9999"}})),
        ("typo", command("/usr/bin/invoce")),
        ("noisy", command(noise)),
        ("plugin", json!({"executor": "shel"})),
        ("count", json!({"tags": {"server": "true:one"}})),
        ("role", json!({"tags": {"role": "web"}})),
        ("hostile", json!({"schedule": IDLE_SCHEDULE, "tags": {"pool": hostile_tag}})),
    ] {
        create(&servers, name, &overrides)?;
    }
    let findings = [
        "typo is failing: it has failed",
        "/usr/bin/invoce: not found",
        "xx[2J \"quoted\"",
        "Specified executor is not present",
        "the count after a colon must be a number above 0",
        "dkron overwrites the tag role",
        "hostile cannot run",
    ];
    wait_for_error(&servers, &findings)?;
    let lines = [
        "the oldest is of hangs, on dkron-0",
        "early (starts later); child (parent inactive); late, leap (never due again); old (expired); toggled (disabled)",
    ];
    wait_for_output(&servers, "status", 0, &lines)?;
    wait_for_output(&servers, "jobs list", 0, &["CATCH-UP count no node", "typo failing", "hangs running"])?;
    let events = wait_for_event(&servers, "JobsWithoutNode", "hostile cannot run")?;
    ensure!(!events.contains('\u{1b}'), "an Event has an escape sequence");
    restore_invalid_jobs(&servers)
}

fn restore_invalid_jobs(servers: &Servers<'_>) -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let restore = |text: &str, exit_code, expected: &[&str]| {
        std::fs::write(&file, text)?;
        wait_for_output(servers, &format!("jobs restore --missing -f {}", file.path().display()), exit_code, expected)
    };
    let invalid = json!([
        job("five", &json!({"schedule": "0 9 * * *"})),
        job("orphan", &json!({"parent_job": "absent"})),
        job("typed", &json!({"retries": "3"})),
    ]);
    let reasons =
        ["five was rejected", "with seconds first", "its parent absent is missing", "its field retries", "DKHA-406"];
    restore(&invalid.to_string(), 1, &reasons)?;
    restore("[\n{\"name\": five}]", 1, &["line 2 column"])?;
    restore(
        &json!([job("twin", &json!({})), job("twin", &json!({}))]).to_string(),
        1,
        &["already has a job of this name"],
    )?;
    restore(&job("single", &json!({})).to_string(), 0, &["1 jobs created"]).map(drop)
}

/// The job starts many small processes, so that the kernel chooses dkron as its victim.
pub fn out_of_memory(cluster: &Cluster) -> Result<()> {
    let limit = "        resources: {limits: {memory: 200Mi}}\n        volumeMounts:\n";
    let servers =
        start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES).replace("        volumeMounts:\n", limit))?;
    let mut greedy = command("for i in $(seq 60); do dd if=/dev/zero bs=4M count=1 | sleep 30 & done; wait");
    let leader = servers.leader_address()?;
    greedy["schedule"] = pod_client::jobs::in_two_seconds()?.into();
    pod_client::jobs::send(leader, &job("greedy", &greedy))?;
    wait_for_output(&servers, "status", 0, &["DKHA-613", "its container ran out of memory (limit 200Mi)"]).map(drop)
}

pub fn stuck_notification(cluster: &Cluster) -> Result<()> {
    block_with_notification(cluster, "webhook", |_, endpoint| {
        drop(endpoint);
        Ok(())
    })
}

pub fn stuck_start_notification(cluster: &Cluster) -> Result<()> {
    block_with_notification(cluster, "pre-webhook", |servers, endpoint| {
        // Accept the first connection and leave it open, but refuse any later one.
        let _connection = endpoint.accept()?;
        drop(endpoint);
        restart_servers(servers)?;
        // The job ran on any one server. If the new leader's sidecar started after that server was replaced, it has no
        // proof that the run has ended, and must ask the user to unblock the job.
        wait_until("the job to run again, or `status` to ask for `jobs unblock`", FINDING_TIMEOUT, || {
            thread::sleep(seconds(2));
            let status = collapse_whitespace(&run_cli(servers, &["status"])?.stdout);
            if status.contains("was replaced, and Kubernetes did not confirm that its old container stopped") {
                return wait_for_output(servers, "jobs unblock sync", 0, &["unblocked sync"]).map(|_| Some(()));
            }
            Ok(runs_again(servers)?.then_some(()))
        })
    })
}

fn runs_again(servers: &Servers<'_>) -> Result<bool> {
    let mut executions = Executions::new();
    pod_client::jobs::executions(servers.leader_address()?, "sync", &mut executions)?;
    Ok(executions.values().filter(|execution| execution.success).count() > 2)
}

/// Sends one kind of notification to a port that never answers. The job must be reported, and run again after `cure`.
fn block_with_notification(
    cluster: &Cluster,
    kind: &str,
    cure: impl FnOnce(&Servers<'_>, TcpListener) -> Result<()>,
) -> Result<()> {
    let endpoint = TcpListener::bind((CONTROL_PLANE_IP, 0))?;
    let flags = format!("--data-dir=/data, '--{kind}-endpoint=http://{}/', --{kind}-payload=x", endpoint.local_addr()?);
    let servers = start_servers(cluster, &MANIFEST_WITH_VOLUMES.replace("--data-dir=/data", &flags))?;
    create(&servers, "sync", &json!({"concurrency": "forbid", "tags": {"server": "true:1"}}))?;
    let cause = "dkron is waiting without a timeout for the answer to a notification";
    wait_for_error(&servers, &["DKHA-601", "sync is blocked", cause])?;
    wait_for_event(&servers, "JobBlocked", cause)?;
    wait_for_output(&servers, "jobs unblock sync --force", 1, &[cause])?;

    cure(&servers, endpoint)?;
    wait_until("the job to run again", STARTUP_TIMEOUT, || Ok(runs_again(&servers)?.then_some(())))?;
    wait_for_output(&servers, "check", 0, &[]).map(drop)
}
