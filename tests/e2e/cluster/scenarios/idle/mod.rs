//! A benchmark of the CPU time that idle servers use, with and without dkron-ha.

mod counters;
mod usage;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::annotation::HEARTBEAT_PREFIX;
use dkron_ha::common::names::object::SCHEDULER_LEASE;
use serde_json::{Value, json};
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::{interrupt, pod_client};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::comparison::{Pair, find_leader};
use super::jobs::{BackedUpCluster, custom_job, wait_for_leader};
use super::{STARTUP_TIMEOUT, seconds};

use usage::{Meter, Usage};

/// How many times as much CPU time an injected server may use as a plain one.
const MAX_RATIO: f64 = 1.5;

const PERIOD: Duration = seconds(120);

/// How long the clusters are left alone before the measurement, so that it includes none of the work of starting up.
const SETTLING_TIME: Duration = seconds(30);

/// How often the Raft configuration is checked during the measurement. The check costs both leaders the same CPU time,
/// so frequent checks would make the ratio look better than it is.
const RAFT_CHECK_INTERVAL: Duration = seconds(30);

/// Runs the same manifest with and without injection at the same time, with jobs that are not due. The job backup and
/// the job monitor are on, as they are by default.
pub fn cpu(cluster: &Cluster) -> Result<()> {
    let Pair { plain, injected } = Pair::start(cluster)?;
    let plain_leader = wait_for_leader(&plain)?;
    idle_jobs().try_for_each(|job| pod_client::jobs::send(plain_leader, &job))?;
    let mut backed_up = BackedUpCluster { servers: injected, jobs: Vec::new() };
    backed_up.write_jobs(idle_jobs())?;
    let injected = &backed_up.servers;
    wait_until("the scheduler's heartbeat", STARTUP_TIMEOUT, || heartbeat(injected))?;
    plain.wait_for_voters(&plain.list()?, STARTUP_TIMEOUT)?;
    thread::sleep(SETTLING_TIME);

    let first_heartbeat = heartbeat(injected)?;
    let [plain_usage, injected_usage] = measure([&plain, injected], PERIOD)?;
    let last_heartbeat = heartbeat(injected)?;
    println!("\n{}\n", table(&plain_usage, &injected_usage));
    let plain_mean = plain_usage.mean(|usage| usage.total);
    let injected_mean = injected_usage.mean(|usage| usage.total);
    let ratio = injected_mean / plain_mean;
    let scenario = format!("plain and injected servers are idle side by side for {} s", PERIOD.as_secs());
    Row::new(cluster, &scenario, &format!("an injected server uses at most {MAX_RATIO} times the CPU time"))
        .measure("plain", format!("{plain_mean:.1} millicores"))
        .measure("injected", format!("{injected_mean:.1} millicores"))
        .measure("ratio", format!("{ratio:.2}"))
        .check(ratio <= MAX_RATIO, &format!("an injected server uses {ratio:.2} times the CPU time of a plain one"))
        .check(last_heartbeat.is_some() && last_heartbeat != first_heartbeat, "the scheduler's heartbeat stopped")
        .check(backed_up.backup("latest")?.len() == idle_jobs().count(), "the backup does not hold every job")
        .finish()
}

/// Six jobs that are not due. The job monitor watches the half of them that has `concurrency: forbid`.
fn idle_jobs() -> impl Iterator<Item = Value> {
    let concurrencies = ["forbid", "allow"].into_iter().cycle().take(6).enumerate();
    concurrencies
        .map(|(number, concurrency)| custom_job(&format!("idle-{number}"), &json!({"concurrency": concurrency})))
}

/// Returns the last heartbeat that the leader's sidecar wrote, if there is one.
fn heartbeat(servers: &Servers<'_>) -> Result<Option<String>> {
    let lease = servers.kubectl.find("lease", &servers.namespace, SCHEDULER_LEASE)?.unwrap_or_default();
    let annotation = format!("{HEARTBEAT_PREFIX}{}", servers.set_name);
    Ok(lease["metadata"]["annotations"][annotation].as_str().map(str::to_owned))
}

/// Measures both clusters during the same period. Fails unless each keeps its leader and its three voters.
fn measure(clusters: [&Servers<'_>; 2], period: Duration) -> Result<[ClusterUsage; 2]> {
    let [first, second] = clusters.map(MeteredCluster::start);
    let clusters = [first?, second?];
    let started_at = Instant::now();
    while let Some(remaining) = period.checked_sub(started_at.elapsed()) {
        thread::sleep(remaining.min(RAFT_CHECK_INTERVAL));
        interrupt::check()?;
        clusters.iter().try_for_each(MeteredCluster::check_voters)?;
    }
    let [first, second] = clusters.each_ref().map(MeteredCluster::usage);
    clusters.iter().try_for_each(MeteredCluster::check_no_election)?;
    Ok([first?, second?])
}

/// A dkron cluster whose servers are being measured.
struct MeteredCluster<'s> {
    servers: &'s Servers<'s>,
    pods: Vec<Server>,
    /// The number of lines about leadership that the servers had logged when the measurement started.
    leadership_lines: usize,
    leader: Meter,
    followers: [Meter; 2],
}

impl<'s> MeteredCluster<'s> {
    fn start(servers: &'s Servers<'s>) -> Result<Self> {
        let leadership_lines = count_leadership_lines(servers)?;
        ensure!(leadership_lines > 0, "dkron's log does not show the election in {}", servers.namespace);
        let leader = find_leader(servers)?;
        let pods = servers.list()?;
        let followers: Vec<_> = pods.iter().filter(|pod| pod.name != leader.name).collect();
        let [first, second] = <[_; 2]>::try_from(followers).ok().context("expected two followers")?;
        Ok(Self {
            leader: Meter::start(servers, &leader)?,
            followers: [Meter::start(servers, first)?, Meter::start(servers, second)?],
            servers,
            pods,
            leadership_lines,
        })
    }

    fn check_voters(&self) -> Result<()> {
        self.servers.wait_for_voters(&self.pods, Duration::ZERO).with_context(|| self.servers.namespace.clone())
    }

    fn check_no_election(&self) -> Result<()> {
        let is_unchanged = count_leadership_lines(self.servers)? == self.leadership_lines;
        ensure!(is_unchanged, "the leader in {} changed during the measurement", self.servers.namespace);
        Ok(())
    }

    fn usage(&self) -> Result<ClusterUsage> {
        let [first, second] = &self.followers;
        Ok(ClusterUsage { leader: self.leader.usage()?, followers: [first.usage()?, second.usage()?] })
    }
}

/// Counts the lines in which a server's dkron reports that it has acquired or lost the leadership.
fn count_leadership_lines(servers: &Servers<'_>) -> Result<usize> {
    let logs = servers.run_kubectl(&["logs", "--selector=app=dkron", "--container=dkron", "--tail=-1"])?;
    Ok(logs.stdout.matches("dkron: cluster leadership ").count())
}

struct ClusterUsage {
    leader: Usage,
    followers: [Usage; 2],
}

impl ClusterUsage {
    fn follower_mean(&self, part: fn(&Usage) -> f64) -> f64 {
        self.followers.iter().map(part).sum::<f64>() / 2.0
    }

    fn mean(&self, part: fn(&Usage) -> f64) -> f64 {
        (part(&self.leader) + 2.0 * self.follower_mean(part)) / 3.0
    }

    fn table_line(&self, name: &str, part: fn(&Usage) -> f64) -> String {
        format!("| {name} | {:.1} | {:.1} | {:.1} |", part(&self.leader), self.follower_mean(part), self.mean(part))
    }
}

fn table(plain: &ClusterUsage, injected: &ClusterUsage) -> String {
    [
        "| millicores per server | leader | follower | mean |\n| --- | --- | --- | --- |".to_owned(),
        plain.table_line("plain dkron", |usage| usage.total),
        injected.table_line("injected, total", |usage| usage.total),
        injected.table_line("dkron and its plugins", |usage| usage.dkron),
        injected.table_line("wrapper", |usage| usage.wrapper),
        injected.table_line("processes that the wrapper starts", |usage| usage.spawned),
        injected.table_line("sidecar", |usage| usage.sidecar),
        injected.table_line("unattributed", Usage::unattributed),
    ]
    .join("\n")
}
