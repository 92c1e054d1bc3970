//! Tests runs that look lost, but are still running. Their executions must never be closed.

use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger;
use crate::node::node_name;
use crate::report::RowExt as _;
use crate::scenarios::job_runs::{start_agents, start_tagged_servers, start_with_pod_tags};
use crate::scenarios::nodes::{ensure_three_nodes, node_of};
use crate::scenarios::{is_full_run, seconds};
use crate::servers::{Server, Servers};

use super::{
    Crash, Execution, SLOW_POLL_INTERVAL, events, executions, expect_cli_error, pinned_job, runs_of, sleep_until,
    wait_for_blocked_status, wait_for_event, wait_for_unfinished_execution,
};

const SHELL_JOB: &str = "long-shell";
const HTTP_JOB: &str = "long-http";

/// Kills the leader that has dispatched a long shell job and a long HTTP job to agents. Both executions must stay
/// unfinished while the jobs run, and must then be recorded as successes.
pub fn dispatcher_killed(cluster: &Cluster) -> Result<()> {
    let duration = if is_full_run() { 600 } else { 90 };
    let jobs = [SHELL_JOB, HTTP_JOB];
    let servers = start_tagged_servers(cluster)?;
    start_agents(&servers, 2)?;
    let mut workload = servers.start_workload(Vec::new())?;
    workload.run_once(|schedule| Job::new(SHELL_JOB, schedule, duration, &Tag::agent()))?;
    workload.run_once(|schedule| Job::new(HTTP_JOB, schedule, duration, &Tag::agent()).over_http())?;
    let ledger = workload.ledger();
    jobs.iter().try_for_each(|job| wait_for_unfinished_execution(&servers, job).map(drop))?;
    let killed_at = Crash::Process.cause(&servers, &servers.leader()?)?;

    // Give the new leader's sidecar time to inspect the runs.
    sleep_until(killed_at + seconds(40))?;
    for job in jobs {
        expect_cli_error(&servers, &["jobs", "unblock", job], "DKHA-603")?;
    }
    wait_until("both runs to end", seconds(duration), || {
        thread::sleep(3 * SLOW_POLL_INTERVAL);
        jobs.iter().try_for_each(|job| ensure_unfinished_while_running(&servers, ledger, job))?;
        Ok(ledger.runs().iter().all(|run| run.ended).then_some(()))
    })?;
    let ended_at = unix_time();
    for job in jobs {
        wait_until(&format!("the success of {job} to be recorded"), seconds(30), || {
            Ok(matches!(&executions(&servers, job)?[..], [only] if only.is_finished() && only.success).then_some(()))
        })?;
    }
    let unblocked = events(&servers, "JobUnblocked")?.len();
    let scenario = format!("the leader is killed while agents run a shell job and an HTTP job of {duration} s");
    Row::new(cluster, &scenario, "never closed; `jobs unblock` refuses; both are recorded as successes")
        .measure_time("ran on for", ended_at.saturating_sub(killed_at))
        .measure("JobUnblocked Events", unblocked)
        .measure("JobBlocked Events", events(&servers, "JobBlocked")?.len())
        .check(unblocked == 0, "a healthy run was closed")
        .check(ledger.runs().len() == jobs.len(), "a job ran twice")
        .finish()
}

/// Partitions the leader's node while the leader runs a job, and later force-deletes its pod. The replacement has the
/// same name and no such run, but the old pod still runs the job. The job must be reported as blocked, and stay so.
pub fn node_partitioned(cluster: &Cluster) -> Result<()> {
    ensure_three_nodes(cluster)?;
    // Use no volumes, because a volume would keep the replacement pod from starting in another zone.
    let servers = start_with_pod_tags(cluster, &ledger::manifest_without_volumes()?)?;
    let leader = servers.leader()?;
    let workload = servers.start_workload(vec![pinned_job(SHELL_JOB, &leader, 15, 900)])?;
    wait_for_unfinished_execution(&servers, SHELL_JOB)?;
    let number = node_of(&leader)?;
    let node = node_name(number);
    servers.run_kubectl(&["cordon", &node])?;
    cluster.ensure_node(number)?.disconnect()?;
    let result = observe_partition(&servers, &leader, workload.ledger());
    // Repair the node even after a failure, because later scenarios need it.
    servers.run_kubectl(&["uncordon", &node])?;
    cluster.ensure_node(number)?.reconnect()?;
    servers.run_kubectl(&["wait", "node", &node, "--for=condition=Ready", "--timeout=55s"])?;
    ensure_three_nodes(cluster).and(result)
}

fn observe_partition(servers: &Servers<'_>, isolated: &Server, ledger: &Ledger) -> Result<()> {
    let partitioned_at = unix_time();
    let observe_until = |time: Duration| {
        wait_until("the observation to end", Duration::MAX, || {
            ensure_unfinished_while_running(servers, ledger, SHELL_JOB)?;
            Ok((unix_time() >= time).then_some(()))
        })
    };
    observe_until(partitioned_at + seconds(30))?;
    servers.delete(isolated, &["--force", "--grace-period=0"])?;
    observe_until(partitioned_at + seconds(100))?;
    let event = wait_for_event(servers, "JobBlocked", SHELL_JOB)?;
    wait_for_blocked_status(servers, SHELL_JOB)?;
    ensure_unfinished_while_running(servers, ledger, SHELL_JOB)?;
    let is_replaced = servers.get(&isolated.name).is_ok_and(|pod| pod.uid != isolated.uid && pod.is_ready);
    let scenario = "a node is partitioned while it runs a `forbid` job, and the pod is force-deleted after 30 s";
    Row::new(servers.cluster, scenario, "never closed; reported as blocked")
        .measure_time("observed for", unix_time().saturating_sub(partitioned_at))
        .measure_time("JobBlocked after", event.time.saturating_sub(partitioned_at))
        .measure("replacement pod ready", is_replaced)
        .check(isolated.has_process(&format!("/start/{SHELL_JOB}"))?, "the job did not keep running")
        .check(events(servers, "JobUnblocked")?.is_empty(), "the run was closed")
        .check(runs_of(ledger, SHELL_JOB).len() == 1, "two runs overlapped")
        .finish()
}

/// Fails if dkron shows a finished execution of the job, although no run of it has reported its end.
fn ensure_unfinished_while_running(servers: &Servers<'_>, ledger: &Ledger, job: &str) -> Result<()> {
    // Read the ledger last, so that a run which ends between the two reads does not count.
    let finished = executions(servers, job)?.into_iter().find(Execution::is_finished);
    let has_ended = runs_of(ledger, job).iter().any(|run| run.ended);
    ensure!(finished.is_none() || has_ended, "{job} is still running, but its execution is finished: {finished:?}");
    Ok(())
}
