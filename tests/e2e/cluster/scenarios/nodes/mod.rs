//! Nodes come and go: what operators do to them, and what happens to them. Each scenario has one cluster with disks, which any node of
//! their zone can have, and one without.

mod subject;

use std::collections::BTreeSet;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, anyhow, ensure};

use crate::console;
use crate::figures::Row;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::ledger::Run;
use crate::markdown;
use crate::servers::{Server, Servers};

use super::{FORMED_WITHIN, PLAIN, seconds, times};

pub use subject::have_three_nodes;
use subject::{Disruption, GIVEN_UP, Subject, both, must, node_of, server_on};

const RECOVERY: &str = include_str!("../../../../../docs/recovery.md");

/// Long enough for Kubernetes to notice.
const CUT_OFF_FOR: Duration = seconds(60);

/// Three nodes have one server each; two have all three.
pub fn spread(cluster: &Cluster) -> Result<()> {
    have_three_nodes(cluster)?;
    let servers = Servers::apply(cluster, "spread", PLAIN)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let on_three = nodes_of(&servers)?;
    cluster.kubectl().run(&["cordon", "node-3"], None)?.ok()?;
    let two = Servers::apply(cluster, "spread", PLAIN)?;
    let formed = two.until_whole(3, FORMED_WITHIN);
    let took = two.applied.elapsed();
    cluster.kubectl().run(&["uncordon", "node-3"], None)?.ok()?;
    formed?;
    let on_two = nodes_of(&two)?;
    Row::new(
        cluster,
        "three servers and three nodes in zones of their own; then two nodes",
        "one on each; all three start",
    )
    .shows("nodes with a server: of three", on_three.len())
    .shows("of two", on_two.len())
    .took("leader and 3 voters on two", took)
    .claim(on_three.len() == 3, "two servers share a node")
    .finish()
}

fn nodes_of(servers: &Servers<'_>) -> Result<BTreeSet<u8>> {
    servers.all()?.iter().map(node_of).collect()
}

/// `kubectl drain`, maintenance, `kubectl uncordon`, one node after the other.
pub fn drained(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "drain")?;
    let mut longest = [Duration::ZERO; 2];
    // The short run drains only the first node, so that is the one with the leaders.
    let (mut order, leaders) = (numbers(cluster), node_of(&subjects[0].servers.leader()?)?);
    order.sort_by_key(|number| *number != leaders);
    for number in order.into_iter().take(times(1, 3)) {
        drain_and_uncordon(cluster, number)?;
        let since = Instant::now();
        for (subject, longest) in subjects.iter().zip(&mut longest) {
            *longest = subject.until_whole(since, GIVEN_UP)?.max(*longest);
        }
    }
    let limits = "<= 1 s without a leader; whole <= 60 s after the pod may run";
    report(
        cluster,
        "`kubectl drain` of each node in turn",
        limits,
        subjects,
        &longest,
        Disruption::Graceful,
        seconds(60),
    )
}

/// The node of a leader dies without a word, and comes back.
pub fn dies_and_is_back(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "death")?;
    let node = cluster.node(node_of(&subjects[0].servers.leader()?)?)?;
    node.cut_power();
    thread::sleep(away());
    node.restore_power(&cluster.control)?;
    let since = Instant::now();
    let took = whole(&subjects, since)?;
    let what = format!("the node of a leader dies, and is back after {} s", away().as_secs());
    report(
        cluster,
        &what,
        "<= 5 s without a leader; whole <= 120 s after it is back",
        subjects,
        &took,
        Disruption::NodeFailure,
        seconds(120),
    )
}

/// The node of a leader dies for good: a person says so to Kubernetes, and lets the server come back without its disk.
pub fn given_up(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "given-up")?;
    // The one with disks has lost one of them, and is told so; the other knows no better.
    let servers = &subjects[0].servers;
    let lost = servers.leader()?;
    let number = node_of(&lost)?;
    cluster.node(number)?.cut_power();
    thread::sleep(seconds(60));
    cluster.scrap_node(number)?;
    let since = Instant::now();
    for command in markdown::commands(RECOVERY, "lost-node")? {
        let command = command.replace("worker-1", &crate::node::name(number));
        let command = command.replace("billing", &servers.namespace).replace("dkron-1", &lost.name);
        console::type_in(cluster, &servers.kubectl, &command)?;
    }
    let took = whole(&subjects, since);
    cluster.node(number)?;
    report(
        cluster,
        "the node of a leader dies, and a person gives it up after 60 s",
        "<= 5 s without a leader; whole <= 120 s after that",
        subjects,
        &took?,
        Disruption::NodeFailure,
        seconds(120),
    )
}

/// In seconds since 1970.
fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs())
}

/// The node of a leader hears nobody and is heard by nobody for a while, and runs on.
pub fn cut_off(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "cut-off")?;
    let number = node_of(&subjects[0].servers.leader()?)?;
    let alone: Vec<Option<Server>> =
        subjects.iter().map(|subject| server_on(&subject.servers, number)).collect::<Result<_>>()?;
    let node = cluster.node(number)?;
    let cut = now()?;
    node.unplug()?;
    thread::sleep(CUT_OFF_FOR);
    let healed = now()?;
    node.plug_in()?;
    let took = whole(&subjects, Instant::now())?;
    let what = format!("the node of a leader is cut off for {} s", CUT_OFF_FOR.as_secs());
    let limits =
        "<= 5 s without a leader for the majority; the other side runs no job; whole <= 120 s after it is healed";
    let rows = subjects.into_iter().zip(took).zip(alone).map(|((subject, took), alone)| {
        let kind = subject.kind;
        let noticed = subject.noticed()?;
        // A leader that nobody follows any more finds out within two seconds.
        let there = |run: &&Run| {
            alone.as_ref().is_some_and(|server| server.name == run.server) && (cut + 3..healed).contains(&run.second)
        };
        let runs = noticed.runs.iter().filter(there).count();
        noticed
            .row(
                Row::new(cluster, &format!("{what}; {kind}"), &must(limits)),
                Disruption::NodeFailure,
                (took, seconds(120)),
            )
            .shows("runs on the other side", runs)
            .claim(alone.is_some_and(|server| server.leads), "the node that was cut off did not have the leader")
            .claim(noticed.seen.changes() >= 1, "the leader did not change")
            .claim(runs == 0, "the other side ran jobs")
            .finish()
    });
    all_of(rows)
}

/// Nobody can ask Kubernetes, and meanwhile the container of a leader ends and is started again.
pub fn api_server_away(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "api-away")?;
    let before = subjects.iter().map(|subject| subject.servers.all()).collect::<Result<Vec<_>>>()?;
    cluster.control.kill_component("kube-apiserver")?;
    thread::sleep(away() / 2);
    for leader in before.iter().flatten().filter(|server| server.leads) {
        cluster.node(node_of(leader)?)?.end_container(&leader.uid, "dkron")?;
    }
    thread::sleep(away() / 2);
    let since = Instant::now();
    let voting = subjects.iter().zip(&before).map(|(subject, before)| {
        subject.servers.until_voting(before, GIVEN_UP)?;
        Ok(since.elapsed())
    });
    let took: Vec<Duration> = voting.collect::<Result<_>>()?;
    cluster.control.start_component("kube-apiserver")?;
    cluster.control.wait_for_api_server()?;
    // That a pod is admitted in a new namespace is ours.
    let asked = Instant::now();
    cluster.installer()?;
    let admitted = asked.elapsed();
    let what = format!("no API server for {} s, and each leader's container restarted meanwhile", away().as_secs());
    let limits = "<= 1 s without a leader; whole when it is back";
    let reported = report(cluster, &what, limits, subjects, &pair(took)?, Disruption::Graceful, seconds(5));
    // Controllers and kubelets look for the API server again up to a minute and a half later: whoever comes next finds them awake.
    Servers::apply(cluster, "awake", PLAIN)?.until_whole(3, seconds(240))?;
    Row::new(cluster, "after that, a server in a new namespace", "admitted <= 10 s")
        .took("admitted", admitted)
        .at_most(admitted, seconds(10), "admitting pods")
        .finish()
        .and(reported)
}

/// The power fails everywhere, and whoever comes next finds a webhook that answers.
pub fn all_at_once(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "blackout")?;
    let nodes: Vec<_> = cluster.nodes().values().cloned().collect();
    for node in &nodes {
        node.cut_power();
    }
    thread::sleep(seconds(5));
    nodes.iter().try_for_each(|node| node.restore_power(&cluster.control))?;
    let since = Instant::now();
    let [with, without] = subjects;
    let took = with.until_whole(since, GIVEN_UP)?;
    let formed = without.until_whole(since, GIVEN_UP)?;
    have_three_nodes(cluster)?;
    let what = "the power of all nodes fails";
    // Where each disk was a container's own, there is nothing to come back to.
    let empty = Row::new(cluster, &format!("{what}; {}", without.kind), "an empty cluster <= 60 s after the kubelets")
        .took("whole", formed)
        .at_most(formed, seconds(60), "being whole")
        .finish();
    let row = Row::new(cluster, &format!("{what}; {}", with.kind), &must("whole <= 60 s after the kubelets"));
    with.noticed()?.row(row, Disruption::Blackout, (took, seconds(60))).finish().and(empty)
}

/// A new pool of nodes takes the place of the old one, node by node.
pub fn replaced(cluster: &Cluster) -> Result<()> {
    let subjects = both(cluster, "pool")?;
    let old = numbers(cluster);
    let newest = old.last().context("no node")?;
    (1..=3).try_for_each(|more| cluster.node(newest + more).map(drop))?;
    for number in &old {
        cluster.kubectl().run(&["cordon", &crate::node::name(*number)], None)?.ok()?;
    }
    let mut longest = [Duration::ZERO; 2];
    for number in old {
        drain(cluster, number)?;
        cluster.scrap_node(number)?;
        cluster.kubectl().run(&["delete", "node", &crate::node::name(number)], None)?.ok()?;
        let since = Instant::now();
        for (subject, longest) in subjects.iter().zip(&mut longest) {
            *longest = subject.until_whole(since, GIVEN_UP)?.max(*longest);
        }
    }
    let limits = "<= 1 s without a leader; whole <= 60 s after each";
    report(
        cluster,
        "three new nodes take the place of the old ones",
        limits,
        subjects,
        &longest,
        Disruption::Graceful,
        seconds(60),
    )
}

pub fn numbers(cluster: &Cluster) -> Vec<u8> {
    cluster.nodes().keys().copied().collect()
}

/// As long as an operator needs to notice and to act; less where there is no time for figures.
fn away() -> Duration {
    seconds(if times(0, 1) == 1 { 300 } else { 60 })
}

pub fn drain_and_uncordon(cluster: &Cluster, number: u8) -> Result<()> {
    drain(cluster, number)?;
    cluster.kubectl().run(&["uncordon", &crate::node::name(number)], None)?.ok().map(drop)
}

/// As operators do it, until it ends: the replicas of the webhook need a minute and a half.
fn drain(cluster: &Cluster, number: u8) -> Result<()> {
    let name = crate::node::name(number);
    let words = ["drain", &name, "--ignore-daemonsets", "--delete-emptydir-data"];
    let mut drain = cluster.kubectl().stream(&words)?;
    let ended = wait_until(&format!("the drain of {name}"), GIVEN_UP, || Ok(drain.try_wait()?));
    let _ = drain.kill();
    ensure!(ended?.success(), "the drain of {name} failed");
    Ok(())
}

fn whole(subjects: &[Subject<'_>], since: Instant) -> Result<[Duration; 2]> {
    pair(subjects.iter().map(|subject| subject.until_whole(since, GIVEN_UP)).collect::<Result<_>>()?)
}

fn pair(of_both: Vec<Duration>) -> Result<[Duration; 2]> {
    of_both.try_into().map_err(|_| anyhow!("not two clusters"))
}

fn report(
    cluster: &Cluster,
    what: &str,
    limits: &str,
    subjects: [Subject<'_>; 2],
    took: &[Duration; 2],
    disruption: Disruption,
    whole: Duration,
) -> Result<()> {
    all_of(subjects.into_iter().zip(took).map(|(subject, took)| {
        let row = Row::new(cluster, &format!("{what}; {}", subject.kind), &must(limits));
        subject.noticed()?.row(row, disruption, (*took, whole)).finish()
    }))
}

/// The first fault, when all were reported.
fn all_of(rows: impl Iterator<Item = Result<()>>) -> Result<()> {
    rows.collect::<Vec<_>>().into_iter().collect()
}
