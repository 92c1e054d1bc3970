//! Tests runs of a `forbid` job that dkron no longer counts, although they are alive. The job must wait for them.

use anyhow::{Context, Result, ensure};
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::{wait_until, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::job_runs::{AGENTS_MANIFEST, EXAMPLE_MANIFEST, start_agents, start_tagged_servers};
use crate::scenarios::opt_commands::run_until_done;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::audit::reports::JobList;
use super::{
    Crash, SLOW_POLL_INTERVAL, events, executions, expect_cli_error, run_cli, runs_of, sleep_until,
    wait_for_blocked_status, wait_for_event, wait_for_unfinished_execution,
};

const JOB: &str = "bill";

fn wait_for_state(servers: &Servers<'_>, state: &str) -> Result<()> {
    wait_until_with(&format!("{JOB} to be {state}"), STARTUP_TIMEOUT, SLOW_POLL_INTERVAL, || {
        Ok(JobList::read(servers).is_ok_and(|list| list.state(JOB) == Some(state)).then_some(()))
    })
}

/// The leader crashes during a retry, and so does the next one. The job is due twice meanwhile.
pub fn retry_outlives_its_leader(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    start_agents(&servers, 1)?;
    let schedule = Schedule::Every { period: 60, offset: (unix_time().as_secs() + 5) % 60 };
    let mut job = Job::new(JOB, schedule, 150, &Tag::agent());
    job.needs_retry = true;
    let workload = servers.start_workload(vec![job])?;
    wait_until(
        "the retry to be stored",
        STARTUP_TIMEOUT,
        || Ok((executions(&servers, JOB)?.len() == 2).then_some(())),
    )?;
    Crash::Process.cause(&servers, &servers.leader()?)?;
    wait_for_event(&servers, "JobWaiting", JOB)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    Crash::Process.cause(&servers, &servers.leader()?)?;
    wait_for_state(&servers, "waiting")?;
    expect_cli_error(&servers, &["jobs", "run", JOB], "DKHA-603")?;

    let ledger = workload.ledger();
    let next = wait_until("the next run", seconds(300), || Ok(runs_of(ledger, JOB).into_iter().nth(1)))?;
    let retry_ended = ledger.end_time(&runs_of(ledger, JOB)[0]);
    let scenario = "two leaders crash during the retry of a `forbid` job";
    Row::new(cluster, scenario, "the job waits for the retry, whose success is recorded, and then runs again")
        .check(retry_ended.is_some_and(|end| end <= next.started), "the next run overlapped the retry")
        .check(executions(&servers, JOB)?.iter().any(|run| run.success), "the retry's success is not recorded")
        .check(events(&servers, "JobBlocked")?.is_empty(), "a healthy run was reported as blocking")
        .finish()
}

/// The leader crashes during the second attempt of a daily job, which fails. dkron only retries an enabled job.
pub fn failed_retry_is_retried(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    start_agents(&servers, 1)?;
    let workload = servers.start_workload(Vec::new())?;
    let job = Job::new(JOB, Schedule::At(unix_time().as_secs() + 8), 0, &Tag::agent());
    let mut job = job.definition(workload.ledger().address);
    job["retries"] = json!(2);
    job["executor_config"]["command"] =
        json!("mkdir /tmp/first && exit 1; mkdir /tmp/second && sleep 90 && exit 1; true");
    pod_client::jobs::send(servers.leader_address()?, &job)?;
    wait_until("the retry", STARTUP_TIMEOUT, || Ok((executions(&servers, JOB)?.len() == 2).then_some(())))?;
    Crash::Process.cause(&servers, &servers.leader()?)?;
    wait_until_with("the wait", STARTUP_TIMEOUT, SLOW_POLL_INTERVAL, || {
        Ok(run_cli(&servers, &["status"])?.stdout.contains("Waiting: bill").then_some(()))
    })?;
    expect_cli_error(&servers, &["jobs", "run", JOB], "DKHA-603")?;
    wait_until_with("the third attempt's success", seconds(150), SLOW_POLL_INTERVAL, || {
        Ok(executions(&servers, JOB)?.iter().any(|run| run.success).then_some(()))
    })?;
    Row::new(cluster, "the leader crashes during a retry of a daily `forbid` job that fails", "dkron retries it again")
        .check(events(&servers, "JobWaiting")?.is_empty(), "the job was disabled")
        .finish()
}

/// The only server restarts during the last retries of three jobs. Two are unblocked at once, and the cluster is then
/// uninjected while the third waits.
pub fn unblocked_and_uninjected(cluster: &Cluster) -> Result<()> {
    let manifest = EXAMPLE_MANIFEST
        .replace("replicas: 3", "replicas: 1")
        .replace("--bootstrap-expect=3", "--bootstrap-expect=1, --retry-join=dkron");
    let servers = Servers::apply(cluster, "waits", &manifest)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    servers.apply_more(&AGENTS_MANIFEST.replace("replicas: 2", "replicas: 1"))?;
    servers.wait_for_members(2, STARTUP_TIMEOUT)?;
    let (names, due) = (["first", "second", JOB], Schedule::At(unix_time().as_secs() + 8));
    let mut jobs = names.map(|name| Job::new(name, due, 600, &Tag::agent()));
    for job in &mut jobs {
        job.needs_retry = true;
    }
    let workload = servers.start_workload(jobs.into())?;
    wait_until("the retries", STARTUP_TIMEOUT, || Ok(names.iter().all(|job| workload.starts(job) == 1).then_some(())))?;
    sleep_until(unix_time() + seconds(2))?;
    Crash::Process.cause(&servers, &servers.leader()?)?;
    for name in names {
        wait_for_event(&servers, "JobWaiting", name)?;
    }

    let unblock = |job| run_cli(&servers, &["jobs", "unblock", "--force", job])?.ok();
    std::thread::scope(|scope| {
        let other = scope.spawn(|| unblock("first"));
        unblock("second").and(other.join().expect("no panic"))
    })?;
    expect_cli_error(&servers, &["uninject", "dkron"], "would stay disabled: bill;")?;
    run_until_done(&servers, "uninject dkron --force")?;
    unblock(JOB)?;
    let list = JobList::read(&servers)?;
    Row::new(cluster, "a cluster with waiting jobs is uninjected", "that needs --force, and no job stays disabled")
        .check(names.iter().all(|job| !matches!(list.state(job), Some("waiting" | "disabled"))), "a job is disabled")
        .finish()
}

/// An agent is cut off during a run. dkron 4.2 gives that run up after 330 s, and the leader is then replaced. The job
/// must stay blocked until a person decides.
pub fn cut_off_agent(cluster: &Cluster) -> Result<()> {
    let servers = start_tagged_servers(cluster)?;
    start_agents(&servers, 2)?;
    let job = Job::new(JOB, Schedule::Every { period: 10, offset: 0 }, 900, &Tag::agent());
    let workload = servers.start_workload(vec![job])?;
    let node = wait_for_unfinished_execution(&servers, JOB)?;
    let agent = servers.list_agents()?.into_iter().find(|agent| agent.name == node).context("an unknown agent")?;
    let pid = servers.find_dkron_process(&agent)?;
    servers.run_shell(&format!("nsenter --net --target {pid} ip link set eth0 down"))?;
    let cut_off_at = unix_time();
    wait_for_event(&servers, "JobBlocked", JOB)?;

    sleep_until(cut_off_at + seconds(360))?;
    ensure!(workload.starts(JOB) == 1, "the job started beside the run that is cut off");
    servers.replace(&servers.leader()?, &[], STARTUP_TIMEOUT)?;
    wait_for_blocked_status(&servers, JOB)?;
    wait_for_state(&servers, "blocked")?;
    ensure!(workload.starts(JOB) == 1, "the next leader started the job beside the run that is cut off");

    run_cli(&servers, &["jobs", "unblock", JOB])?.ok()?;
    wait_until("the next run", STARTUP_TIMEOUT, || Ok((workload.starts(JOB) == 2).then_some(())))?;
    let expected = "the job stays blocked when dkron gives the run up, and under the next leader, until `jobs unblock`";
    Row::new(cluster, "an agent is cut off during a `forbid` run", expected)
        .check(agent.has_process(&format!("/start/{JOB}"))?, "the first run did not go on")
        .finish()
}
