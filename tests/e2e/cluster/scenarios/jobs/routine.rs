//! What a team does every week: it applies its jobs from Git, and pauses them for maintenance.

use std::fs;
use std::process::Stdio;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::audit::reports::{Missed, is_alerting};
use crate::scenarios::job_recovery::{run_cli, runs_of, sleep_until, wait_for_heartbeat};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::definitions::custom_job;
use super::fixture::{job_definitions, single_server, start_servers};

/// Writes a file of jobs, and returns its path.
fn write_file(servers: &Servers<'_>, text: &str) -> Result<String> {
    let file = servers.cluster.control_plane.state_dir.join(format!("{}.jobs", servers.namespace));
    fs::write(&file, text)?;
    Ok(file.display().to_string())
}

fn jobs(servers: &Servers<'_>, arguments: &[&str]) -> Result<String> {
    Ok(run_cli(servers, &[&["jobs"], arguments].concat())?.ok()?.stdout)
}

fn apply(servers: &Servers<'_>, text: &str) -> Result<String> {
    jobs(servers, &["apply", "--prune", "--yes", "-f", &write_file(servers, text)?])
}

fn on_a_server(name: &str, duration: u64, ledger: &Ledger, fields: &Value) -> Value {
    let every_second = Schedule::Every { period: 1, offset: 0 };
    let mut job = Job::new(name, every_second, duration, &Tag::server()).allow_overlap().definition(ledger.address);
    json_patch::merge(&mut job, fields);
    job
}

pub fn jobs_in_git(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    let periodic = on_a_server("periodic", 0, &ledger, &json!({"schedule": "@every 5s"}));
    let mut random = fastrand::Rng::with_seed(1);
    let mut edit = || {
        let mut file = vec![periodic.clone()];
        for name in ["a", "b", "c", "d", "e"] {
            let parent = random.choice(&file[1..]).filter(|_| random.bool()).map(|job| job["name"].clone());
            let expiry = random.bool().then_some("2099-01-01T01:00:00+01:00");
            let fields = json!({"parent_job": parent, "disabled": random.bool(), "expires_at": expiry});
            file.extend((random.u8(..4) > 0).then(|| custom_job(name, &fields)));
        }
        json!(file).to_string()
    };
    for format in ["json", "yaml"].into_iter().cycle().take(10) {
        let file = edit();
        apply(&servers, &file)?;
        ensure!(
            jobs(&servers, &["diff", "--prune", "-f", &write_file(&servers, &file)?])?.is_empty(),
            "a diff is left"
        );
        let output = apply(&servers, &jobs(&servers, &["export", "-o", format])?)?;
        ensure!(output.starts_with("0 changed"), "the export in {format} has changed jobs: {output}");
        sleep_until(unix_time() + seconds(2))?;
    }
    let runs = runs_of(&ledger, "periodic");
    let longest = runs.windows(2).map(|pair| pair[1].started.saturating_sub(pair[0].started)).max();
    apply(
        &servers,
        &custom_job("fails", &json!({"retries": 1, "executor_config": {"command": "echo no; false"}})).to_string(),
    )?;
    let failed = run_cli(&servers, &["jobs", "run", "fails", "--wait"])?;
    Row::new(cluster, "ten random edits, each applied and exported", "no diff is left; `@every 5s` keeps its rhythm")
        .check(runs.len() >= 3 && longest < Some(seconds(7)), &format!("{} runs, up to {longest:?} apart", runs.len()))
        .check(failed.status.code() == Some(1) && failed.stdout.matches("no\n").count() == 2, &failed.to_string())
        .finish()
}

/// A `forbid` job with a child, under the given name.
fn billing(name: &str, duration: u64, ledger: &Ledger) -> String {
    let fields = json!({"name": name, "concurrency": "forbid"});
    let child = on_a_server("mail", 0, ledger, &json!({"parent_job": name, "schedule": null}));
    json!([on_a_server("billing", duration, ledger, &fields), child]).to_string()
}

pub fn rename_during_a_run(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    apply(&servers, &billing("charge", 12, &ledger))?;
    wait_until("the first run", STARTUP_TIMEOUT, || Ok(runs_of(&ledger, "billing").first().map(drop)))?;
    apply(&servers, &billing("bill", 12, &ledger))?;
    let second = wait_until("the next run", STARTUP_TIMEOUT, || Ok(runs_of(&ledger, "billing").get(1).cloned()))?;
    let children = runs_of(&ledger, "mail");
    ensure!(children.iter().filter(|run| run.started < second.started).count() == 1, "the child's runs: {children:?}");
    Ok(())
}

/// The rename is killed while it waits for a run. Other files of the same owner then undo it.
pub fn killed_apply_alerts(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let ledger = Ledger::start(CONTROL_PLANE_IP)?;
    apply(&servers, &billing("charge", 20, &ledger))?;
    wait_until("the first run", STARTUP_TIMEOUT, || Ok(runs_of(&ledger, "billing").first().map(drop)))?;
    let file = write_file(&servers, &billing("bill", 0, &ledger))?;
    let mut cli = servers.kubectl.with_environment(&cluster.assets.dkron_ha);
    let mut child = cli.args(["jobs", "apply", "--prune", "-f", &file]).stderr(Stdio::null()).spawn()?;
    let marked =
        wait_until("the mark", STARTUP_TIMEOUT, || Ok(jobs(&servers, &["export"])?.contains("applying").then_some(())));
    child.kill()?;
    child.wait()?;
    marked?;
    let has_finding = || anyhow::Ok(run_cli(&servers, &["status"])?.stdout.contains("DKHA-416"));
    ensure!(!has_finding()?, "an apply that may still be running is reported");
    wait_until("the finding", seconds(300), || Ok(has_finding()?.then_some(())))?;

    let output =
        jobs(&servers, &["apply", "-f", &write_file(&servers, &custom_job("other", &json!({})).to_string())?])?;
    ensure!(output.starts_with("charge enabled\nother created\n"), "{output}");
    wait_until("the next run", STARTUP_TIMEOUT, || Ok(runs_of(&ledger, "billing").get(1).map(drop)))?;
    wait_until("the end of the finding", seconds(90), || Ok((!has_finding()?).then_some(())))
}

pub fn pause_with_a_crash(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    wait_for_heartbeat(&servers)?;
    let (ledger, due) = (Ledger::start(CONTROL_PLANE_IP)?, unix_time().as_secs() + 70);
    let file = json!([
        on_a_server("tick", 0, &ledger, &json!({"schedule": "*/5 * * * * *"})),
        on_a_server("periodic", 0, &ledger, &json!({"schedule": "@every 5s"})),
        on_a_server("slow", 12, &ledger, &json!({"concurrency": "forbid", "schedule": "*/15 * * * * *"})),
        on_a_server("child", 0, &ledger, &json!({"parent_job": "tick", "schedule": null})),
        on_a_server("off", 0, &ledger, &json!({"disabled": true})),
        on_a_server(
            "daily",
            0,
            &ledger,
            &json!({"schedule": Schedule::At(due).cron(), "metadata": {"dkron-ha.io/catch-up": "1d"}})
        ),
    ]);
    apply(&servers, &file.to_string())?;
    let before = job_definitions(&servers)?;
    wait_until("the second slow run", STARTUP_TIMEOUT, || Ok(runs_of(&ledger, "slow").get(1).map(drop)))?;
    jobs(&servers, &["pause", "--all", "--for", "30 s", "--reason", "database upgrade", "--wait"])?;
    ensure!(unix_time() < seconds(due), "the pause began only after the daily job was due");
    let paused = ledger.runs();
    servers.kill(&[&servers.leader()?.name])?;
    sleep_until(seconds(due + 5))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    wait_until("the overdue pause", STARTUP_TIMEOUT, || {
        let status = run_cli(&servers, &["status"])?.stdout;
        Ok((status.contains("DKHA-625") && status.contains("Paused:")).then_some(()))
    })?;
    let runs_in_pause = ledger.runs().len() - paused.len();

    let (resumed_at, output) = (unix_time(), jobs(&servers, &["resume", "--all"])?);
    let has_run = |job| runs_of(&ledger, job).iter().any(|run| run.started > resumed_at);
    wait_until("each job to run", STARTUP_TIMEOUT, || {
        Ok(["tick", "periodic", "slow", "child"].into_iter().all(has_run).then_some(()))
    })?;
    sleep_until(resumed_at + seconds(75))?;
    let (missed, was_caught_up) = (Missed::read(&servers)?, has_run("daily"));
    jobs(&servers, &["run", "--missed", "daily"])?;
    wait_until("the daily job", STARTUP_TIMEOUT, || Ok(has_run("daily").then_some(())))?;
    Row::new(cluster, "the leader crashes in a pause", "no job runs; nothing alerts; all is as before afterwards")
        .check(paused.iter().all(|run| run.ended), "`--wait` has returned during a run")
        .check(runs_in_pause == 0 && !was_caught_up && runs_of(&ledger, "off").is_empty(), "a job has run")
        .check(output.contains("dkron-ha jobs run --missed"), &output)
        .check(missed.misses.iter().all(|miss| miss.cause == "paused"), &format!("listed {:?}", missed.misses))
        .check(!is_alerting(&servers)?, "the alert has fired")
        .check(job_definitions(&servers)? == before, "the jobs have changed")
        .finish()
}
