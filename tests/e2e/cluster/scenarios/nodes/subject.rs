//! A cluster on three nodes that something is done to, and what its people notice.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::port::DKRON_RPC;
use dkron_ha::wrapper::dkron::hand_over::hand_over;
use serde_json::json;

use crate::figures::Row;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::ledger::{self, Ledger, Run};
use crate::node::ZONES;
use crate::pod_client::jobs::{self, EACH_SECOND, Ticks};
use crate::servers::{Server, Servers, names_of_jobs, says_yes};
use crate::watcher::{Seen, Watcher};
use crate::workload::{Report, Workload};

use super::super::{FORMED_WITHIN, seconds};

/// Jobs that do not run before next year, to be counted.
const KEPT: usize = 10;

/// Three servers with a job each second, and somebody who asks for the leader all the time.
pub struct Subject<'c> {
    pub kind: &'static str,
    pub servers: Servers<'c>,
    ledger: Ledger,
    watcher: Watcher,
    workload: Workload,
}

/// Decides how long the cluster may be without a leader, and whether it may lose runs.
#[derive(Clone, Copy)]
pub enum Disruption {
    Graceful,
    NodeFailure,
    Blackout,
}

/// What was seen of it.
pub struct Noticed {
    pub seen: Seen,
    pub ticks: Ticks,
    pub runs: Vec<Run>,
    jobs: usize,
    workload: Report,
}

/// One with disks and one without, so that one drain, or one death, shows both.
pub fn both<'c>(cluster: &'c Cluster, stem: &str) -> Result<[Subject<'c>; 2]> {
    have_three_nodes(cluster)?;
    let servers = [
        ("with disks", Servers::apply(cluster, stem, ledger::WITH_DISKS)?),
        ("without disks", Servers::apply(cluster, stem, &ledger::without_disks()?)?),
    ];
    for (_, servers) in &servers {
        servers.until_whole(3, FORMED_WITHIN)?;
    }
    // The scenarios disrupt one node, which has to hold the leaders of both clusters.
    move_leader(&servers[1].1, node_of(&servers[0].1.leader()?)?)?;
    let [with, without] = servers.map(|(kind, servers)| Subject::begin(kind, servers));
    Ok([with?, without?])
}

/// Transfers leadership to the server on this node.
fn move_leader(servers: &Servers<'_>, node: u8) -> Result<()> {
    wait_until(&format!("the leader to be on node {node}"), FORMED_WITHIN, || {
        let server = server_on(servers, node)?.with_context(|| format!("no server on node {node}"))?;
        let address = server.address.context("a server without an address")?;
        if says_yes(address, "/v1/isleader") {
            return Ok(server.leads.then_some(()));
        }
        // A request that fails is repeated in the next round.
        let _ = hand_over((address, DKRON_RPC).into(), seconds(1));
        thread::sleep(seconds(1));
        Ok(None)
    })?;
    servers.until_whole(3, FORMED_WITHIN)
}

pub fn server_on(servers: &Servers<'_>, number: u8) -> Result<Option<Server>> {
    Ok(servers.all()?.into_iter().find(|server| node_of(server).is_ok_and(|node| node == number)))
}

/// The replicas of the webhook are spread over them, as where they are installed on several nodes.
pub fn have_three_nodes(cluster: &Cluster) -> Result<()> {
    let present: Vec<_> = cluster.nodes().values().cloned().collect();
    present.iter().try_for_each(|node| node.mend(&cluster.control))?;
    if present.len() < ZONES.into() {
        (1..=ZONES).try_for_each(|number| cluster.node(number).map(drop))?;
        cluster.kubectl().run(&["rollout", "restart", "deployment", INSTALLATION, "-n", INSTALLATION], None)?.ok()?;
    }
    cluster.until_rolled_out()?;
    // An API server goes on asking replicas that died without a word, until a review has timed out at each connection to them.
    cluster.installer().map(drop)
}

impl<'c> Subject<'c> {
    fn begin(kind: &'static str, servers: Servers<'c>) -> Result<Self> {
        let leader = servers.leader()?.address.context("a leader without an address")?;
        for number in 0..KEPT {
            jobs::create(leader, &format!("invoices-{number}"), "0 0 0 1 1 *", "true", &json!({}))?;
        }
        jobs::create(leader, "tick", EACH_SECOND, ledger::COMMAND, &json!({"server": "true:1"}))?;
        let ledger = Ledger::of(&servers.namespace);
        wait_until("the first run of the job", seconds(30), || Ok(ledger.runs().ok().filter(|runs| !runs.is_empty())))?;
        let workload = servers.short_workload()?;
        let watcher = Watcher::of_pods(&servers);
        Ok(Self { kind, servers, ledger, watcher, workload })
    }

    /// How long it takes from now until it is whole again.
    pub fn until_whole(&self, since: Instant, within: Duration) -> Result<Duration> {
        self.servers.until_whole(3, within).with_context(|| format!("servers {}", self.kind))?;
        Ok(since.elapsed())
    }

    /// Ends the watching. Somebody leads.
    pub fn noticed(mut self) -> Result<Noticed> {
        let seen = self.watcher.seen()?;
        let leader = self.servers.leader()?.address.context("a leader without an address")?;
        let runs = self.ledger.runs()?;
        let jobs = names_of_jobs(leader)?.len().saturating_sub(self.workload.job_count());
        Ok(Noticed { seen, ticks: ledger::ticks(&runs)?, runs, jobs, workload: self.workload.report()? })
    }
}

impl Noticed {
    /// What holds whatever happened: no tick run twice, no job lost, and whole again in time.
    pub fn row(&self, row: Row, disruption: Disruption, (took, limit): (Duration, Duration)) -> Row {
        let (row, without_leader) = match disruption {
            Disruption::Graceful => (row.jobs_undisturbed(&self.workload), seconds(1)),
            Disruption::NodeFailure => (row.no_run_duplicated(&self.workload), seconds(5)),
            Disruption::Blackout => (row.no_run_duplicated(&self.workload), GIVEN_UP),
        };
        row.took("whole", took)
            .at_most(took, limit, "being whole")
            .took("longest without a leader", self.seen.longest_gap)
            .shows("changes of leaders", self.seen.changes())
            .ticks(&self.ticks)
            .shows("jobs", format!("{} of {}", self.jobs, KEPT + 1))
            .at_most(
                self.seen.longest_gap,
                without_leader,
                &format!("a time without a leader, from {} on,", self.seen.gap_began()),
            )
            .claim(self.ticks.doubled == 0, &format!("a tick was run twice, of {}", ledger::crowded(&self.runs)))
            .claim(self.jobs == KEPT + 1, "jobs are gone")
    }
}

/// Where a server is.
pub fn node_of(server: &Server) -> Result<u8> {
    let name = server.pod["spec"]["nodeName"].as_str().with_context(|| format!("{} is on no node", server.name))?;
    let number = name.rsplit('-').next().and_then(|number| number.parse().ok());
    number.with_context(|| format!("a node called {name}"))
}

/// What both kinds must show.
pub fn must(limits: &str) -> String {
    format!("{limits}; no tick run twice, no job lost")
}

/// Longer than anything may take.
pub const GIVEN_UP: Duration = seconds(420);
