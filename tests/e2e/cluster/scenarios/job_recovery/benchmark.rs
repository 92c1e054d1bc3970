//! Measures how the scheduler's start and the sidecar's checks scale with the number of jobs. It needs real dkron.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::{Value, json};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::Schedule;
use test_support::workload::unix_time;
use test_support::{http, pod_client};

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::jobs::{leader_sidecar_usage, single_server, wait_for_leader};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::audit::reports::Missed;
use super::{
    SLOW_POLL_INTERVAL, annotate_template, scale, sleep_until, stop_all_servers, wait_for_backup, wait_for_gap,
    wait_for_heartbeat,
};

const JOB_COUNT: usize = 10_000;

/// All jobs are due this long after the first is created. The server must be down by then, with all jobs created.
const SETUP_TIME: Duration = seconds(240);

const MEMORY_LIMIT_KIB: u32 = 32 << 10;

/// The unit of the CPU times in `/proc/PID/stat`.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// Restarts a single server with 100, 1,000 and 10,000 `forbid` jobs. All jobs are due while it is down for the last
/// time. The sidecar must stay below 32 MiB, and its checks must cost dkron less than 2% of a core.
pub fn many_jobs(cluster: &Cluster) -> Result<()> {
    let manifest = single_server(MANIFEST_WITH_VOLUMES);
    let servers = Servers::apply(cluster, "many", &annotate_template(&manifest, "dkron-ha.io/jobs-copy: none")?)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    wait_for_heartbeat(&servers)?;
    let due = unix_time() + SETUP_TIME;
    let mut row = Row::new(cluster, "a single server restarts with many jobs", "no limit");
    for numbers in [0..100, 100..1_000, 1_000..JOB_COUNT] {
        let count = numbers.end;
        create_jobs(&servers, numbers, due)?;
        if count == JOB_COUNT {
            wait_until_jobs_are_known(&servers, due)?;
        }
        stop_all_servers(&servers)?;
        if count == JOB_COUNT {
            println!(
                "    the server was down {} s before the jobs were due",
                due.saturating_sub(unix_time()).as_secs()
            );
            sleep_until(due + seconds(1))?;
        }
        scale(&servers, 1)?;
        let start_time = measure_scheduler_start(wait_for_leader(&servers)?)?;
        row = row.measure_time(&format!("from leader to scheduler with {count} jobs"), start_time);
    }
    row.finish()?;
    measure_sidecar(&servers, due)
}

/// Gives each of 10,000 daily jobs an execution. They are due evenly over the day, ask for catch-up, and are backed up.
/// The sidecar must stay below 32 MiB, and cost dkron less than 3% of a core.
pub fn many_jobs_with_a_history(cluster: &Cluster) -> Result<()> {
    let manifest = annotate_template(&single_server(MANIFEST_WITH_VOLUMES), "dkron-ha.io/catch-up: 30m")?;
    let servers = Servers::apply(cluster, "many", &manifest)?;
    servers.wait_until_healthy(1, STARTUP_TIMEOUT)?;
    let leader = wait_for_leader(&servers)?;
    for number in 0..JOB_COUNT {
        pod_client::jobs::send(leader, &daily_job(number, (number * 86_400 / JOB_COUNT).try_into()?))?;
    }
    for number in 0..JOB_COUNT {
        http::request((leader, DKRON_HTTP), "POST", &format!("/v1/jobs/{}/run", job_name(number)), None, seconds(60))?
            .json()?;
    }
    wait_for_backup(&servers, JOB_COUNT)?;
    let DkronCpu { with_sidecar, without_sidecar } = measure_dkron_cpu(&servers, seconds(180))?;
    let peak_rss = leader_sidecar_usage(&servers)?.peak_rss_kib;
    Row::new(cluster, "10,000 daily jobs with a history", "the sidecar uses < 32 MiB, and adds < 3% of a core to dkron")
        .measure("dkron's CPU with the sidecar", format!("{with_sidecar:.2}%"))
        .measure("with the sidecar stopped", format!("{without_sidecar:.2}%"))
        .measure("the sidecar's peak RSS in KiB", peak_rss)
        .check(with_sidecar - without_sidecar < 3.0, "the checks cost dkron too much CPU time")
        .check(peak_rss < MEMORY_LIMIT_KIB, "the sidecar used too much memory")
        .finish()
}

fn job_name(number: usize) -> String {
    format!("invoice-{number:05}")
}

/// A `forbid` job that is due daily at the time of day of `due`, which is a Unix time.
fn daily_job(number: usize, due: u64) -> Value {
    json!({
        "name": job_name(number),
        "schedule": Schedule::At(due).cron(),
        "timezone": "UTC",
        "concurrency": "forbid",
        "executor": "shell",
        "executor_config": {"command": "true"},
    })
}

/// Percentages of one core.
struct DkronCpu {
    with_sidecar: f64,
    without_sidecar: f64,
}

/// Measures the leader's dkron for `interval`, and then for a minute while its sidecar is stopped.
fn measure_dkron_cpu(servers: &Servers<'_>, interval: Duration) -> Result<DkronCpu> {
    let server = servers.leader()?;
    let dkron = servers.find_dkron_process(&server)?;
    let with_sidecar = measure_cpu_percent(&dkron, interval)?;
    let sidecar = servers.find_process(&server.name, "ha-sidecar\0label")?;
    servers.run_shell(&format!("kill -STOP {sidecar}"))?;
    let without_sidecar = measure_cpu_percent(&dkron, seconds(60));
    servers.run_shell(&format!("kill -CONT {sidecar}"))?;
    Ok(DkronCpu { with_sidecar, without_sidecar: without_sidecar? })
}

/// Creates jobs that are due daily at the time of day of `due`, which is a Unix time.
fn create_jobs(servers: &Servers<'_>, numbers: Range<usize>, due: Duration) -> Result<()> {
    let leader = wait_for_leader(servers)?;
    for number in numbers {
        ensure!(unix_time() + seconds(15) < due, "only {number} jobs could be created within {SETUP_TIME:?}");
        pod_client::jobs::send(leader, &daily_job(number, due.as_secs()))?;
    }
    Ok(())
}

/// The run of a job that the sidecar has not seen before the outage would be reported as unknown.
fn wait_until_jobs_are_known(servers: &Servers<'_>, due: Duration) -> Result<()> {
    let created_at = unix_time();
    wait_until("the sidecar to see all jobs", due.saturating_sub(created_at + seconds(15)), || {
        thread::sleep(SLOW_POLL_INTERVAL);
        Ok(Missed::read(servers)?.is_checked_until(created_at).then_some(()))
    })
}

/// Returns how long a server that has just become the leader takes to start its scheduler.
fn measure_scheduler_start(leader: Ipv4Addr) -> Result<Duration> {
    let elected_at = Instant::now();
    wait_until("the scheduler to start", seconds(400), || {
        let variables = http::get((leader, DKRON_HTTP), "/debug/vars", seconds(10));
        let is_started = |body: &[u8]| String::from_utf8_lossy(body).contains("\"scheduler_started\": 1");
        Ok(variables.is_ok_and(|response| is_started(response.body.as_bytes())).then(|| elected_at.elapsed()))
    })
}

/// Measures a sidecar whose scheduler has just started, after an outage in which all jobs were due at `due`.
fn measure_sidecar(servers: &Servers<'_>, due: Duration) -> Result<()> {
    let started_at = unix_time();
    let gaps = wait_for_gap(servers, seconds(due.as_secs()), seconds(300))?;
    let report_time = unix_time().saturating_sub(started_at);
    let reported: usize = gaps.iter().map(|gap| gap.missed.len() + gap.omitted).sum();
    let peak_rss = || leader_sidecar_usage(servers).map(|usage| usage.peak_rss_kib);
    let rss_after_outage = peak_rss()?;

    sleep_until(started_at + seconds(20))?;
    let DkronCpu { with_sidecar, without_sidecar } = measure_dkron_cpu(servers, seconds(120))?;
    let rss_after_checks = peak_rss()?;

    let server = servers.leader()?;
    servers.run_kubectl(&["annotate", "pod", &server.name, "--overwrite", "dkron-ha.io/jobs-copy=secret"])?;
    // So many jobs are read only once a minute.
    let is_backed_up = (0..3).any(|_| wait_for_backup(servers, JOB_COUNT).is_ok());
    let rss_with_backup = peak_rss()?;
    let expected = "all are reported; the sidecar uses < 32 MiB, and adds < 2% of a core to dkron";
    Row::new(servers.cluster, "10,000 `forbid` jobs, all of which were due during an outage", expected)
        .measure("jobs reported as missed", reported)
        .measure_time("reported after", report_time)
        .measure("dkron's CPU with the sidecar", format!("{with_sidecar:.2}%"))
        .measure("with the sidecar stopped", format!("{without_sidecar:.2}%"))
        .measure("the sidecar's peak RSS in KiB after the report", rss_after_outage)
        .measure("after 120 s of checks", rss_after_checks)
        .measure("after the backup was turned on", rss_with_backup)
        .check(is_backed_up, "the backup was not written")
        .check(reported == JOB_COUNT, "not all jobs were reported")
        .check(with_sidecar - without_sidecar < 2.0, "the checks cost dkron too much CPU time")
        .check(rss_with_backup < MEMORY_LIMIT_KIB, "the sidecar used too much memory")
        .finish()
}

/// Returns the percentage of one core that all threads of a process use during the next `interval`.
fn measure_cpu_percent(pid: &str, interval: Duration) -> Result<f64> {
    let initial = cpu_time(pid)?;
    thread::sleep(interval);
    Ok(100.0 * cpu_time(pid)?.saturating_sub(initial).div_duration_f64(interval))
}

fn cpu_time(pid: &str) -> Result<Duration> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).context("reading dkron's CPU time")?;
    let (_, after_name) = stat.rsplit_once(')').context("/proc/PID/stat has no process name")?;
    // The user time and the system time are the 12th and 13th fields after the name.
    let ticks = after_name.split_whitespace().skip(11).take(2).map(str::parse::<u32>).sum::<Result<u32, _>>()?;
    Ok(CLOCK_TICK * ticks)
}
