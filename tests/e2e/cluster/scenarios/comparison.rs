//! Applies the same manifest with and without injection, disrupts both clusters alike, and prints one table.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};

use crate::figures::Row;
use crate::installed::Cluster;
use crate::kubernetes::wait::Overdue;
use crate::servers::{Server, Servers};
use crate::workload::jobs::{self, Tag};

use super::adoption::{self, MOUNT, RUNNING};
use super::job_runs::AGENTS;
use super::{FORMED_WITHIN, seconds};

/// With these, Kubernetes waits for each plain server to rejoin during a roll, and restarts one that hangs.
const PROBES: &str = "        readinessProbe: {httpGet: {path: /v1/leader, port: http}}
        livenessProbe: {httpGet: {path: /health, port: http}}
";

/// Both clusters are observed for this long after a restart begins, so that the same number of runs is due in each.
const OBSERVATION: Duration = seconds(180);

/// One cell of the table. Lower is better.
struct Measurement {
    name: &'static str,
    value: u64,
}

struct Disruption {
    name: &'static str,
    measure: fn(&Servers<'_>) -> Result<Vec<Measurement>>,
}

const DISRUPTIONS: [Disruption; 3] = [
    Disruption { name: "rolling restart", measure: rolling_restart },
    Disruption { name: "leader's pod deleted", measure: leader_deleted },
    Disruption { name: "leader frozen", measure: leader_frozen },
];

pub fn plain_and_injected(cluster: &Cluster) -> Result<()> {
    let manifest = format!("{}{PROBES}{MOUNT}", adoption::in_parallel(RUNNING));
    let mut table = vec!["| disruption | measurement | plain dkron | dkron-ha |\n| --- | --- | --- | --- |".to_owned()];
    let mut row = Row::new(cluster, "plain and injected dkron side by side", "no row is worse with dkron-ha");
    for Disruption { name, measure } in DISRUPTIONS {
        // Fresh clusters, because a job that one disruption has blocked stays blocked.
        cluster.clear();
        let plain = adoption::plain(cluster, &manifest)?;
        let injected = Servers::apply(cluster, "injected", &manifest)?;
        injected.until_whole(3, FORMED_WITHIN)?;
        adoption::until_led(&plain, FORMED_WITHIN)?;
        let [plain, injected] = thread::scope(|scope| {
            let threads = [&plain, &injected].map(|servers| scope.spawn(move || measure(servers)));
            threads.map(|thread| thread.join().map_err(|_| anyhow!("a measurement panicked"))?)
        });
        for (plain, injected) in plain.context("plain dkron")?.iter().zip(injected.context("injected dkron")?) {
            let line = format!("| {name} | {} | {} | {} |", plain.name, plain.value, injected.value);
            row = row.claim(injected.value <= plain.value, &format!("worse: {line}"));
            table.push(line);
        }
    }
    println!("\n{}\n", table.join("\n"));
    row.shows("rows", table.len() - 1).finish()
}

fn rolling_restart(servers: &Servers<'_>) -> Result<Vec<Measurement>> {
    under_workload(servers, || servers.run(&["rollout", "restart", "statefulset/dkron"]).map(drop))
}

fn leader_deleted(servers: &Servers<'_>) -> Result<Vec<Measurement>> {
    under_workload(servers, || servers.delete(&leader(servers)?, &[]))
}

fn under_workload(servers: &Servers<'_>, disrupt: impl FnOnce() -> Result<()>) -> Result<Vec<Measurement>> {
    servers.kubectl.apply(AGENTS, &[])?.ok()?;
    servers.until_members_at(adoption::until_led(servers, FORMED_WITHIN)?, 5, FORMED_WITHIN)?;
    let mut workload = servers.workload(jobs::full(&Tag::agent()))?;
    disrupt()?;
    thread::sleep(OBSERVATION);
    let recovered =
        servers.until_rolled_out(seconds(2)).and_then(|()| servers.until_voting(&servers.all()?, seconds(2)));
    let unfinished = match recovered {
        Err(error) if !error.is::<Overdue>() => return Err(error),
        recovered => recovered.is_err(),
    };
    let report = workload.report()?;
    println!("    {}: {report}", servers.namespace);
    let count = |name, runs: &[String]| Measurement { name, value: runs.len() as u64 };
    Ok(vec![
        count("runs missed", &report.missed),
        count("runs duplicated", &report.duplicated),
        count("runs killed", &report.killed),
        count("runs unrecorded", &report.unrecorded),
        count("jobs left blocked", &report.blocked),
        Measurement { name: "longest scheduling gap, seconds", value: report.longest_gap.as_secs() },
        Measurement { name: "restarts unfinished after 3 minutes", value: unfinished.into() },
    ])
}

/// Measures the recovery only. A frozen leader loses the results of the runs that it dispatched, with or without injection.
fn leader_frozen(servers: &Servers<'_>) -> Result<Vec<Measurement>> {
    let dkron = servers.dkron_process(&leader(servers)?)?;
    let frozen = Instant::now();
    servers.type_in(&format!("kill -STOP {dkron}"))?;
    adoption::until_led(servers, seconds(300))?;
    servers.until_voting(&servers.all()?, seconds(120))?;
    Ok(vec![Measurement { name: "seconds until it is a voter again", value: frozen.elapsed().as_secs() }])
}

/// Asks dkron, because plain pods have no leader label.
fn leader(servers: &Servers<'_>) -> Result<Server> {
    let address = adoption::until_led(servers, FORMED_WITHIN)?;
    servers.all()?.into_iter().find(|server| server.address == Some(address)).context("the leader has no pod")
}
