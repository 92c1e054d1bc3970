//! Compares dkron with and without dkron-ha. Starts one dkron cluster of each kind from the same manifest, disrupts
//! both in the same way, and prints their measurements side by side.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use test_support::report::Row;
use test_support::wait::TimedOut;
use test_support::workload::Report;
use test_support::workload::jobs::{self, Job, Tag};

use crate::cluster::{Cluster, is_terminating};
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::adoption::{self, DATA_VOLUME, RUNNING_MANIFEST};
use super::job_runs::{self, AGENTS_MANIFEST};
use super::{STARTUP_TIMEOUT, agent_deployments, seconds, stops};

/// Probes for the dkron container. With them, Kubernetes waits for each uninjected server to rejoin during a rollout,
/// and restarts one that hangs.
const PROBES: &str = "        readinessProbe: {httpGet: {path: /v1/leader, port: http}}
        livenessProbe: {httpGet: {path: /health, port: http}}
";

/// One cell of the table that compares uninjected and injected dkron. A lower value is better.
struct Measurement {
    name: &'static str,
    value: u64,
    limit: Limit,
}

/// What a measurement may be with dkron-ha.
#[derive(Clone, Copy)]
enum Limit {
    AtMost(u64),
    NoWorseThanPlain,
    Any,
}

/// Two dkron clusters of three servers, from the same manifest.
pub struct Pair<'c> {
    pub plain: Servers<'c>,
    pub injected: Servers<'c>,
}

impl<'c> Pair<'c> {
    /// Starts both clusters, and waits until each has a leader.
    pub fn start(cluster: &'c Cluster) -> Result<Self> {
        Ok(Self { plain: start_plain(cluster)?, injected: start_injected(cluster)? })
    }
}

fn manifest() -> String {
    format!("{}{PROBES}{DATA_VOLUME}", adoption::with_parallel_policy(RUNNING_MANIFEST))
}

fn start_plain(cluster: &Cluster) -> Result<Servers<'_>> {
    let servers = adoption::start_uninjected(cluster, &manifest())?;
    adoption::wait_for_leader(&servers, STARTUP_TIMEOUT)?;
    Ok(servers)
}

fn start_injected(cluster: &Cluster) -> Result<Servers<'_>> {
    let servers = Servers::apply(cluster, "injected", &manifest())?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    Ok(servers)
}

/// Starts two agents. It finds the leader by asking dkron, so it also works without injection.
pub fn add_agents(servers: &Servers<'_>) -> Result<()> {
    servers.kubectl.apply(AGENTS_MANIFEST, &[])?.ok()?;
    servers.wait_for_members_at(adoption::wait_for_leader(servers, STARTUP_TIMEOUT)?, 5, STARTUP_TIMEOUT)
}

/// Disrupts both clusters at the same time.
fn compare(cluster: &Cluster, name: &str, measure: fn(&Servers<'_>) -> Result<Vec<Measurement>>) -> Result<()> {
    let Pair { plain, injected } = Pair::start(cluster)?;
    let [plain, injected] = thread::scope(|scope| {
        let threads = [&plain, &injected].map(|servers| scope.spawn(move || measure(servers)));
        threads.map(|thread| thread.join().map_err(|_| anyhow!("a measurement panicked"))?)
    });
    report(cluster, name, &plain.context("plain dkron")?, &injected.context("injected dkron")?)
}

/// Prints the rows of the table, and checks the measurements with dkron-ha against their limits.
fn report(cluster: &Cluster, name: &str, plain: &[Measurement], injected: &[Measurement]) -> Result<()> {
    let mut row =
        Row::new(cluster, name, "with dkron-ha no run is lost or damaged, and only the time to stop is worse");
    for (plain, injected) in plain.iter().zip(injected) {
        let line = format!("| {name} | {} | {} | {} |", plain.name, plain.value, injected.value);
        let limit = match injected.limit {
            Limit::AtMost(limit) => limit,
            Limit::NoWorseThanPlain => plain.value,
            Limit::Any => u64::MAX,
        };
        row = row.check(injected.value <= limit, &format!("more than {limit} with dkron-ha: {line}"));
        println!("    {line}");
    }
    row.measure("measurements", plain.len()).finish()
}

pub fn agents_deployed(cluster: &Cluster) -> Result<()> {
    compare(cluster, "five deployments of the agents", |servers| {
        under_workload(servers, vec![jobs::tick("tick", &Tag::agent())], seconds(60), || {
            (0..5).try_for_each(|_| agent_deployments::redeploy(servers)).map(|()| Duration::ZERO)
        })
    })
}

pub fn leader_evicted(cluster: &Cluster) -> Result<()> {
    compare(cluster, "leader evicted", |servers| {
        under_workload(servers, jobs::short(&Tag::agent()), seconds(40), || {
            stops::evict(servers, &find_leader(servers)?)
        })
    })
}

pub fn node_shut_down(cluster: &Cluster) -> Result<()> {
    compare(cluster, "leader's node shut down", |servers| {
        let observed = observe(servers, jobs::short(&Tag::agent()), seconds(40), || {
            stops::shut_down(servers, &find_leader(servers)?)
        })?;
        // The server waits for only 5 s, so a run of this 8 s job can end while it leaves. See docs/guarantees.md.
        // Two of its runs are in progress at any time.
        let excused = observed.report.unrecorded.iter().filter(|run| run.starts_with("overlapping ")).take(2).count();
        Ok(observed.measurements(excused as u64))
    })
}

/// The clusters take turns, because six servers that store or replay a history overload a machine with two cores.
pub fn history_rolled(cluster: &Cluster) -> Result<()> {
    let measure = |servers: Servers<'_>| {
        job_runs::create_history(adoption::wait_for_leader(&servers, STARTUP_TIMEOUT)?)?;
        under_workload(&servers, vec![jobs::tick("tick", &Tag::server())], seconds(240), || start_rollout(&servers))
    };
    let plain = measure(start_plain(cluster)?).context("plain dkron")?;
    cluster.delete_scenario_namespaces();
    let injected = measure(start_injected(cluster)?).context("injected dkron")?;
    report(cluster, "rolling restart with a history", &plain, &injected)
}

pub fn rolling_restart(cluster: &Cluster) -> Result<()> {
    compare(cluster, "rolling restart", |servers| {
        under_workload(servers, jobs::full(&Tag::agent()), seconds(180), || start_rollout(servers))
    })
}

pub fn leader_deleted(cluster: &Cluster) -> Result<()> {
    compare(cluster, "leader's pod deleted", |servers| {
        under_workload(servers, jobs::full(&Tag::agent()), seconds(180), || {
            servers.delete(&find_leader(servers)?, &[]).map(|()| Duration::ZERO)
        })
    })
}

pub fn leader_frozen(cluster: &Cluster) -> Result<()> {
    compare(cluster, "leader frozen", freeze_leader)
}

fn start_rollout(servers: &Servers<'_>) -> Result<Duration> {
    servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"]).map(|_| Duration::ZERO)
}

/// Watches the pods for `period`, and returns the longest time for which one of them was terminating.
fn watch_terminations(servers: &Servers<'_>, period: Duration) -> Result<Duration> {
    let started = Instant::now();
    let mut terminating_since = BTreeMap::new();
    let mut longest = Duration::ZERO;
    while started.elapsed() < period {
        let pods = servers.kubectl.list_json("pods", &servers.namespace)?;
        thread::sleep(seconds(1));
        for pod in pods.iter().filter(|pod| is_terminating(pod)) {
            let since = terminating_since.entry(pod["metadata"]["uid"].to_string()).or_insert_with(Instant::now);
            longest = longest.max(since.elapsed() + seconds(1));
        }
    }
    Ok(longest)
}

fn under_workload(
    servers: &Servers<'_>,
    jobs: Vec<Job>,
    period: Duration,
    disrupt: impl FnOnce() -> Result<Duration>,
) -> Result<Vec<Measurement>> {
    Ok(observe(servers, jobs, period, disrupt)?.measurements(0))
}

/// Observes the jobs for `period` after the disruption begins. The period is fixed, so that the same number of runs is
/// due in both clusters. If `disrupt` has waited for a container to stop, it returns how long that took.
fn observe(
    servers: &Servers<'_>,
    jobs: Vec<Job>,
    period: Duration,
    disrupt: impl FnOnce() -> Result<Duration>,
) -> Result<Observed> {
    add_agents(servers)?;
    let mut workload = servers.start_workload(jobs)?;
    let time_to_stop = thread::scope(|scope| {
        let watcher = scope.spawn(|| watch_terminations(servers, period));
        anyhow::Ok(disrupt()?.max(watcher.join().map_err(|_| anyhow!("the watcher panicked"))??))
    })?;
    let recovered =
        servers.wait_for_rollout(seconds(2)).and_then(|()| servers.wait_for_voters(&servers.list()?, seconds(2)));
    let unfinished = match recovered {
        Err(error) if !error.is::<TimedOut>() => return Err(error),
        recovered => recovered.is_err(),
    };
    let report = workload.report()?;
    println!("    {}: {report}", servers.namespace);
    // Plain dkron may never recover. An injected cluster may only be late.
    if servers.list()?.iter().any(Server::is_injected) {
        servers.wait_for_rollout(seconds(400))?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    }
    Ok(Observed { report, unfinished, time_to_stop })
}

struct Observed {
    report: Report,
    /// Whether a server was still outdated, or no voter, at the end.
    unfinished: bool,
    time_to_stop: Duration,
}

impl Observed {
    fn measurements(self, max_unrecorded: u64) -> Vec<Measurement> {
        let Self { report, unfinished, time_to_stop } = self;
        let count = |name, runs: &[String]| Measurement { name, value: runs.len() as u64, limit: Limit::AtMost(0) };
        let limit = Limit::NoWorseThanPlain;
        vec![
            count("runs missed", &report.missed),
            count("runs duplicated", &report.duplicated),
            count("runs killed", &report.killed),
            Measurement { limit: Limit::AtMost(max_unrecorded), ..count("runs unrecorded", &report.unrecorded) },
            count("jobs left blocked", &report.blocked),
            Measurement { name: "longest scheduling gap, seconds", value: report.longest_gap.as_secs(), limit },
            Measurement { name: "restarts unfinished at the end", value: unfinished.into(), limit },
            // dkron-ha spends this time on saving runs.
            Measurement { name: "longest time to stop, seconds", value: time_to_stop.as_secs(), limit: Limit::Any },
        ]
    }
}

/// Freezes the leader's dkron with SIGSTOP, and measures how long it takes until that server is a Raft voter again. Job
/// runs are not measured, because a frozen leader loses the results of the runs that it dispatched, with or without
/// injection.
fn freeze_leader(servers: &Servers<'_>) -> Result<Vec<Measurement>> {
    let pid = servers.find_dkron_process(&find_leader(servers)?)?;
    let frozen_at = Instant::now();
    servers.run_shell(&format!("kill -STOP {pid}"))?;
    adoption::wait_for_leader(servers, seconds(300))?;
    servers.wait_for_voters(&servers.list()?, seconds(120))?;
    let value = frozen_at.elapsed().as_secs();
    Ok(vec![Measurement { name: "seconds until it is a voter again", value, limit: Limit::NoWorseThanPlain }])
}

/// Asks dkron for the leader, because uninjected pods have no leader label.
pub fn find_leader(servers: &Servers<'_>) -> Result<Server> {
    let address = adoption::wait_for_leader(servers, STARTUP_TIMEOUT)?;
    servers.list()?.into_iter().find(|server| server.address == Some(address)).context("the leader has no pod")
}
