//! The known ways in which a job on an agent can stop, and the healthy runs that resemble them.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::job_runs::overview::response::BlockCause;
use nix::sys::signal::Signal;
use serde_json::json;
use test_support::report::Row;
use test_support::wait::{wait_until, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::audit::agents::{drain, far_tag, start_far_agent, vanish};
use crate::scenarios::job_recovery::audit::reports::{Missed, is_alerting};
use crate::scenarios::job_recovery::audit::single_server::{POLL_INTERVAL, SingleServer, in_seconds};
use crate::scenarios::job_recovery::{
    Execution, events, executions, expect_cli_error, runs_of, send_signal, wait_for_unfinished_execution,
};
use crate::scenarios::jobs::start_servers;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::{Server, Servers};

use super::{
    JOB, LIMIT, TIMEOUT, block_cause, end_runs, expecting_30_seconds, held_job, is_blocked_alerting, jobs_status,
    runs_too_long, start_run, time_until,
};

/// An evicted agent waits for its runs, and then its machine vanishes. Serf does not notice, because the agent has left.
pub fn vanished_in_a_drain(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let SingleServer { servers, ledger } = &server;
    server.start_agents(1)?;
    let (api, due) = (server.api()?, Schedule::At(in_seconds(10)));
    let mut parent = Job::new("export", due, 600, &Tag::agent()).allow_overlap().definition(ledger.address);
    parent["retries"] = json!(2);
    api.save(&parent)?;
    api.save(&Job::new("upload", due, 0, &Tag::agent()).child_of("export", 0).definition(ledger.address))?;
    wait_for_unfinished_execution(servers, "export")?;
    let agent = start_run(servers, servers, &expecting_30_seconds(held_job(ledger, &Tag::agent(), "")))?;
    drain(servers, &agent)?;
    vanish(servers, &agent)?;
    let vanished_at = unix_time();

    let row = Row::new(cluster, "an agent's machine vanishes during a drain", "each job runs or is reported <= 120 s");
    let has_run_again = |job| server.starts(job).len() > 1;
    let forbid = time_until(vanished_at, || {
        Ok(has_run_again(JOB) || (block_cause(servers)?.is_some() && is_blocked_alerting(servers)?))
    })?;
    let retried = time_until(vanished_at, || {
        Ok(has_run_again("export") || (Missed::read(servers)?.has_alerted_for("export") && is_alerting(servers)?))
    })?;
    let too_long = time_until(vanished_at, || Ok(has_run_again(JOB) || runs_too_long(servers)?))?;
    let row = check_delay(row, "a run or report of the `forbid` job", forbid);
    check_delay(row, "a retry or report of the other job", retried)
        .measure("DKHA-623", too_long.is_some())
        .check(too_long.is_some(), "the run is not reported as too long")
        .finish()
}

/// An agent without a wrapper has left Serf and answers no question about its runs, just like one that has vanished.
pub fn plain_agent_is_drained(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let SingleServer { servers, ledger } = &server;
    server.start_plain_agent()?;
    let agent = start_run(servers, servers, &held_job(ledger, &Tag::agent(), ""))?;
    drain(servers, &agent)?;
    // The sidecar treats a run differently once it is a minute old.
    ensure_never_blocked(servers, seconds(80))?;
    end_runs(servers, &agent)?;
    wait_for_success(servers, JOB)?;
    server.wait_for_audit(unix_time())?;
    let missed = Missed::read(servers)?;
    Row::new(cluster, "an uninjected agent finishes a long run after it has left", "nothing is reported")
        .check(missed.misses.is_empty(), &format!("listed {:?}", missed.misses))
        .check(!is_alerting(servers)?, "the alert about runs fires")
        .finish()
}

pub fn far_agent_loses_a_result(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let home = start_far_agent(&server.servers)?;
    let agent = start_run(&server.servers, &home, &held_job(&server.ledger, &far_tag(), ""))?;
    let crashed_at = lose_result(&server, &home, &agent)?;
    let delay = time_until(crashed_at, || Ok(server.starts(JOB).len() > 1))?;
    let is_closed = executions(&server.servers, JOB)?.iter().any(Execution::was_closed_by_dkron_ha);
    let row = Row::new(cluster, "a crash loses the result of an agent in another namespace", "runs again <= 120 s");
    check_delay(row, "the next run", delay).check(is_closed, "dkron-ha did not close the execution").finish()
}

/// After a restart of the server that dispatched a run, only the agent's wrapper knows that the run is healthy.
pub fn far_agent_outlasts_a_leader(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    let (home, ledger) = (start_far_agent(&servers)?, Ledger::start(CONTROL_PLANE_IP)?);
    let agent = start_run(&servers, &home, &held_job(&ledger, &far_tag(), ""))?;
    servers.replace(&servers.leader()?, &[], TIMEOUT)?;
    wait_until_with("the new leader to find the run", TIMEOUT, POLL_INTERVAL, || {
        let status = jobs_status(&servers)?;
        Ok((status.running == [JOB] || !status.blocked.is_empty()).then_some(()))
    })?;
    ensure_never_blocked(&servers, seconds(20))?;
    expect_cli_error(&servers, &["jobs", "unblock", JOB], "DKHA-603")?;
    let runs = runs_of(&ledger, JOB).len();
    end_runs(&home, &agent)?;
    wait_for_success(&servers, JOB)?;
    let scenario = "the leader is restarted during a run on an agent in another namespace";
    Row::new(cluster, scenario, "not blocked; `jobs unblock` refuses; the run succeeds")
        .check(runs == 1, "two runs overlapped")
        .check(events(&servers, "JobUnblocked")?.is_empty(), "a healthy run was closed")
        .finish()
}

/// The daemon names the job in its environment, so it cannot be told from a run whose plugin has died.
pub fn daemon_left_behind(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let SingleServer { servers, ledger } = &server;
    server.start_agents(1)?;
    let job = held_job(ledger, &Tag::agent(), "busybox setsid sleep 9999 >/dev/null 2>&1 &");
    let agent = start_run(servers, servers, &expecting_30_seconds(job))?;
    let crashed_at = lose_result(&server, servers, &agent)?;
    let blocked = time_until(crashed_at, || {
        Ok(block_cause(servers)? == Some(BlockCause::Ambiguous) && is_blocked_alerting(servers)?)
    })?;
    let too_long = time_until(crashed_at, || runs_too_long(servers))?;
    let runs = server.starts(JOB).len();
    send_signal(&servers.find_process(&agent.name, concat!("sleep\0", "9999"))?, Signal::SIGKILL)?;
    let resumed = time_until(unix_time(), || Ok(server.starts(JOB).len() > runs))?;
    let expected = "reported as blocked and ambiguous <= 120 s; runs again once the daemon has ended";
    let row = Row::new(cluster, "a job leaves a daemon behind, and a crash loses its result", expected);
    check_delay(check_delay(row, "the report", blocked), "a run after the daemon's end", resumed)
        .measure("DKHA-623", too_long.is_some())
        .check(too_long.is_some(), "the run is not reported as too long")
        .check(runs == 1, "the job was unblocked without proof")
        .finish()
}

/// dkron never starts a plugin again. The wrapper must restart dkron, but not during the run of a shell job.
pub fn plugin_killed(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, MANIFEST_WITH_VOLUMES)?;
    let SingleServer { servers, ledger } = &server;
    server.start_agents(1)?;
    let (api, agent) = (server.api()?, servers.list_agents()?.pop().context("no agent")?);
    let ping = Job::new("ping", Schedule::Every { period: 5, offset: 0 }, 0, &Tag::agent()).over_http();
    api.save(&ping.definition(ledger.address))?;
    // This run outlasts two of the wrapper's checks.
    api.save(&Job::new("export", Schedule::At(in_seconds(8)), 50, &Tag::agent()).definition(ledger.address))?;
    wait_for_unfinished_execution(servers, "export")?;
    wait_for_success(servers, "ping")?;
    send_signal(&servers.find_process(&agent.name, "dkron\0http")?, Signal::SIGKILL)?;
    let killed_at = unix_time();
    // A request that was sent just before the kill may reach the ledger after it.
    let delay = time_until(killed_at, || Ok(server.starts("ping").last() > Some(&(killed_at + seconds(2)))))?;
    wait_for_success(servers, "export").context("the healthy run was killed")?;
    let expected = "HTTP jobs run again <= 120 s; a shell job's run is not killed";
    check_delay(Row::new(cluster, "an agent's HTTP plugin is killed", expected), "the next HTTP run", delay)
        .measure("failed runs", &api.get("ping")?["error_count"])
        .check(matches!(&runs_of(ledger, "export")[..], [only] if only.ended), "the shell job did not run exactly once")
        .finish()
}

fn check_delay(row: Row, what: &str, delay: Option<Duration>) -> Row {
    match delay {
        Some(delay) => row.measure_time(&format!("{what} after"), delay).at_most(delay, LIMIT, what),
        None => row.check(false, &format!("{what} did not come")),
    }
}

/// Ends the run of [`JOB`] while the server is frozen, and kills the server before it has read the result. Returns the
/// Unix time of the kill, once the server is back.
fn lose_result(server: &SingleServer<'_>, home: &Servers<'_>, agent: &Server) -> Result<Duration> {
    let dkron = server.servers.find_dkron_process(&server.servers.get("dkron-0")?)?;
    send_signal(&dkron, Signal::SIGSTOP)?;
    end_runs(home, agent)?;
    wait_until("the run to end", STARTUP_TIMEOUT, || Ok((!agent.has_process("/tmp/end ]")?).then_some(())))?;
    send_signal(&dkron, Signal::SIGKILL)?;
    let killed_at = unix_time();
    server.wait_until_ready()?;
    wait_for_unfinished_execution(&server.servers, JOB).context("the result was not lost")?;
    Ok(killed_at)
}

fn ensure_never_blocked(servers: &Servers<'_>, duration: Duration) -> Result<()> {
    let end = unix_time() + duration;
    let mut was_examined = false;
    wait_until_with("the observation to end", Duration::MAX, POLL_INTERVAL, || {
        let status = jobs_status(servers)?;
        was_examined |= status.count.is_some() && status.blocked_error.is_none();
        let blocked = status.blocked;
        ensure!(blocked.is_empty(), "a healthy run is called blocked: {blocked:?}");
        Ok((unix_time() >= end).then_some(()))
    })?;
    ensure!(was_examined, "`status` never showed whether a job is blocked");
    ensure!(events(servers, "JobBlocked")?.is_empty(), "an Event calls a healthy run blocked");
    Ok(())
}

fn wait_for_success(servers: &Servers<'_>, job: &str) -> Result<()> {
    wait_until(&format!("a success of {job}"), STARTUP_TIMEOUT, || {
        Ok(executions(servers, job)?.iter().any(|execution| execution.is_finished() && execution.success).then_some(()))
    })
}
