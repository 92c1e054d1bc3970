//! What someone on call does about one job: `jobs describe`, `jobs logs` and `jobs stop`.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, ensure};
use dkron_ha::common::names::port::WRAPPER;
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::http;
use test_support::report::Row;
use test_support::wait::wait_until;

use super::fixture::{single_server, start_servers, wait_for_leader};
use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::run_cli;
use crate::scenarios::seconds;
use crate::servers::Servers;

/// A job that hangs. Each sleeps for a time of its own, by which its processes are found.
struct Hung {
    name: &'static str,
    command: &'static str,
    seconds: u32,
    retries: u32,
}

const HUNG: [Hung; 6] = [
    Hung { name: "twin", command: "echo waiting; sleep 9001; true", seconds: 9001, retries: 0 },
    Hung { name: "stubborn", command: "trap '' TERM; sleep 9002; true", seconds: 9002, retries: 2 },
    Hung { name: "forks", command: "(setsid sleep 9003 >/dev/null 2>&1 &); sleep 9003", seconds: 9003, retries: 1 },
    Hung { name: "detached", command: "setsid sleep 9004 &", seconds: 9004, retries: 0 },
    Hung { name: "polite", command: "trap 'exit 0' TERM; sleep 9005 & wait", seconds: 9005, retries: 0 },
    Hung { name: "guest", command: "sleep 9006; true", seconds: 9006, retries: 1 },
];

fn shell_job(name: &str, command: &str, retries: u32) -> Value {
    let config = json!({"shell": "true", "command": command, "su": if name == "guest" { "guest" } else { "" }});
    json!({"name": name, "schedule": "@yearly", "retries": retries, "executor": "shell", "executor_config": config})
}

fn in_container(servers: &Servers<'_>, script: &str) -> Result<String> {
    Ok(servers.run_kubectl(&["exec", "dkron-0", "-c", "dkron", "--", "sh", "-c", script])?.stdout)
}

fn count_sleeping(servers: &Servers<'_>, seconds: u32) -> Result<usize> {
    let command_lines =
        in_container(servers, "for file in /proc/[0-9]*/cmdline; do cat $file; echo; done 2>/dev/null")?;
    Ok(command_lines.lines().filter(|line| *line == format!("sleep\0{seconds}\0")).count())
}

fn describe(servers: &Servers<'_>, job: &str) -> Result<Value> {
    run_cli(servers, &["jobs", "describe", job, "-o", "json"])?.json()
}

fn results(servers: &Servers<'_>, job: &str) -> Result<Vec<String>> {
    let timeline = describe(servers, job)?["timeline"].as_array().cloned().context("no timeline")?;
    Ok(timeline.iter().map(|entry| entry["result"].as_str().unwrap_or("miss").to_owned()).collect())
}

pub fn stop_ends_only_the_named_runs(cluster: &Cluster) -> Result<()> {
    let servers = &start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    in_container(servers, "echo guest:x:405:405::/:/bin/sh >> /etc/passwd")?;
    let mut jobs: Vec<_> = HUNG.iter().map(|job| shell_job(job.name, job.command, job.retries)).collect();
    jobs.push(shell_job("twin-2", HUNG[0].command, 0));
    jobs.push(
        json!({"name": "child", "parent_job": "polite", "executor": "shell", "executor_config": {"command": "true"}}),
    );
    for job in &jobs {
        test_support::pod_client::jobs::send(wait_for_leader(servers)?, job)?;
    }
    for name in HUNG.iter().map(|job| job.name).chain(["twin-2"]) {
        servers.run_shell(&format!("dkron-ha jobs run {name}"))?;
    }
    wait_until("the jobs to hang", seconds(30), || Ok((count_sleeping(servers, 9001)? == 2).then_some(())))?;
    let mut row = Row::new(cluster, "six jobs hang, and each is stopped", "it fails once, and no other job is touched");
    row = row.check(run_cli(servers, &["jobs", "stop", "twin"])?.stderr.contains("--yes"), "it has not asked");

    for Hung { name, seconds, .. } in &HUNG {
        ensure!(count_sleeping(servers, *seconds)? > 0, "{name} is not running");
        let signal = if *name == "stubborn" { "SIGKILL" } else { "SIGTERM" };
        let output = servers.run_shell(&format!("dkron-ha jobs stop {name} --yes"))?.stdout;
        row = row.check(output.contains(signal), &format!("{name} was not stopped with {signal}: {output}")).check(
            count_sleeping(servers, *seconds)? == usize::from(*name == "twin"),
            &format!("{name}: wrong processes"),
        );
    }
    // dkron lists a run until its retries and children have ended.
    wait_until("dkron to be done with the runs", seconds(30), || {
        Ok(run_cli(servers, &["status"])?.stdout.contains("Running: 1 run; the oldest is of twin-2").then_some(()))
    })?;
    for Hung { name, .. } in &HUNG {
        let results = results(servers, name)?;
        row = row
            .check(results == ["stopped"] || results == ["failed"], &format!("{name} has the results {results:?}"))
            .check(describe(servers, name)?["nextRuns"][0].is_string(), &format!("{name} is not scheduled"));
    }
    let output = servers.run_shell("dkron-ha jobs logs twin --failed")?.stdout;
    let repeated = run_cli(servers, &["jobs", "stop", "twin", "--yes"])?.stderr;
    row = row
        .check(results(servers, "twin-2")? == ["running"], "the job with the same command was touched")
        .check(results(servers, "child")?.is_empty(), "the child of a stopped job has run")
        .check(output.contains("waiting"), "the output of the stopped run is lost")
        .check(repeated.contains("no such run in progress"), "a second stop does not say that no run is left");
    servers.run_shell("dkron-ha jobs stop twin-2 --yes")?;
    wait_until("the wrapper to show no run, although a job has changed its user", seconds(30), || {
        let activity = http::get((wait_for_leader(servers)?, WRAPPER), "/v1/runs/any.job", seconds(5))?;
        Ok(activity.body.contains(r#""sockets":[]"#).then_some(()))
    })?;
    row.finish()
}

/// Whichever comes first, the record says what has happened.
pub fn stop_races_with_the_end_of_a_run(cluster: &Cluster) -> Result<()> {
    let servers = &start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let mut row = Row::new(cluster, "a run ends by itself while it is being stopped", "its result is the true one");
    let mut winners = BTreeSet::new();
    for millis in (0..800).step_by(50).chain([30_000]) {
        let name = format!("ends-{millis}");
        let command = format!(
            "until [ -e /tmp/{name} ]; do sleep 0.01; done; busybox usleep {millis}000; exec mkdir /tmp/{name}.done"
        );
        test_support::pod_client::jobs::send(wait_for_leader(servers)?, &shell_job(&name, &command, 1))?;
        servers.run_shell(&format!("dkron-ha jobs run {name}"))?;
        in_container(servers, &format!(": > /tmp/{name}"))?;
        let has_stopped = run_cli(servers, &["jobs", "stop", &name, "--yes"])?.stdout.starts_with("stopped");
        let has_finished = in_container(servers, &format!("[ ! -e /tmp/{name}.done ] || echo yes"))?.contains("yes");
        let results = results(servers, &name)?;
        let is_true = if has_stopped { results == ["stopped"] } else { has_finished && results == ["succeeded"] };
        winners.insert(has_stopped);
        row = row.check(is_true, &format!("{name}: stopped {has_stopped}, finished {has_finished}, {results:?}"));
    }
    row.check(winners.len() == 2, "the same side has always won").finish()
}

pub fn missed_jobs_run_in_turn(cluster: &Cluster) -> Result<()> {
    let servers = &start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let first_due = Timestamp::from_second(Timestamp::now().as_second() + 30)?;
    for (delay, name, result) in [(0, "extract", "true"), (1, "load", "false"), (2, "announce", "true")] {
        let command = format!("echo {name} begins >> /tmp/order; sleep 5; echo {name} ends >> /tmp/order; {result}");
        let mut job = shell_job(name, &command, 0);
        job["schedule"] = format!("@at {}", first_due + seconds(delay)).into();
        job["tags"] = json!({"pool": "absent"});
        test_support::pod_client::jobs::send(wait_for_leader(servers)?, &job)?;
    }
    wait_until("three runs to be lost", seconds(150), || {
        let listed = run_cli(servers, &["jobs", "missed", "-A", "-o", "json"])?.json()?;
        let own = listed["clusters"].as_array().into_iter().flatten().find(|it| it["namespace"] == *servers.namespace);
        Ok((own.and_then(|own| own["misses"].as_array()).map(Vec::len) == Some(3)).then_some(()))
    })?;
    servers.run_shell("dkron-ha jobs export | jq 'map(.tags = null)' | dkron-ha jobs apply -f -")?;
    let run_missed = || run_cli(servers, &["jobs", "run", "--missed", "--wait"]);
    servers.run_shell(
        "dkron-ha jobs run --missed --wait & \
         until dkron-ha jobs describe extract | grep -q ' running '; do sleep 0.1; done; kill $!; wait $! || true",
    )?;
    ensure!(!in_container(servers, "cat /tmp/order")?.contains("load"), "the command has ignored SIGTERM");
    let (first, order_after_failure) = (run_missed()?, in_container(servers, "cat /tmp/order")?);
    let (_, order) = (run_missed()?, in_container(servers, "cat /tmp/order")?);
    let expected = "extract begins\nextract ends\nload begins\nload ends\n";
    let list = run_cli(servers, &["jobs", "list", "-A"])?.stdout;
    Row::new(cluster, "`jobs run --missed --wait`, and the second job fails", "one at a time; a repeat goes on")
        .check(order_after_failure == expected && first.stderr.contains("load has failed"), &first.stderr)
        .check(order == format!("{expected}announce begins\nannounce ends\n"), &order)
        .check(list.lines().any(|row| row.starts_with(&*servers.namespace) && row.contains(" load ")), &list)
        .finish()
}

/// Runs the commands of the manual's section on passwords and variants.
pub fn the_recipes_for_job_files_work(cluster: &Cluster) -> Result<()> {
    let manual = include_str!("../../../../../docs/jobs.md");
    let section = manual.split("\n### ").find(|it| it.starts_with("Passwords and variants")).context("no section")?;
    let commands: Vec<_> = section.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let servers = &start_servers(cluster, &single_server(MANIFEST_WITH_VOLUMES))?;
    let directory = tempfile::tempdir()?;
    let call =
        json!({"name": "call", "schedule": "@yearly", "executor": "http", "executor_config": {"url": "http://a"}});
    std::fs::write(directory.path().join("call.json"), call.to_string())?;
    let template = "name: report\nschedule: \"${SCHEDULE}\"\nexecutor: shell\nexecutor_config: {command: echo $HOME}\n";
    std::fs::write(directory.path().join("report.yaml"), template)?;
    let script = commands.join("\n").replace(" -n billing", "").replace(" -n staging", "");
    servers.run_shell(&format!("set -e; cd {}; export TOKEN='a\"b $c'\n{script}", directory.path().display()))?;
    let jobs: Value = servers.run_shell("dkron-ha jobs export")?.json()?;
    let headers = jobs[0]["executor_config"]["headers"].as_str().context("the job has no headers")?;
    Row::new(cluster, "the manual's recipes for job files", "they fill in a password and a schedule, and nothing else")
        .check(serde_json::from_str::<Value>(headers)? == json!(["Authorization: Bearer a\"b $c"]), "wrong password")
        .check(jobs[1]["schedule"] == "0 0 3 * * *", "wrong schedule")
        .check(jobs[1]["executor_config"]["command"] == "echo $HOME", "a variable of the command was replaced")
        .finish()
}
