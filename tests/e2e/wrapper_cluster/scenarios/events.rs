//! Ordinary events, with and without the wrapper at the same time, and the longest time in which no job starts.
//!
//! There is no sidecar here to restore jobs. If an event loses the job, the scenario creates it again at once.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use std::{fmt, fs, thread};

use anyhow::{Context, Result, anyhow};
use fastrand::Rng;
use test_support::report::Row;
use test_support::wait::{pause, wait_until};

use crate::cluster::{Cluster, ClusterSpec, Dkron, LaunchMode, Ordinal, in_parallel};
use crate::report::RowExt as _;

use super::{leader_last, seconds};

/// How much longer the gap may be with the wrapper.
const ALLOWANCE: Duration = seconds(10);

/// How long after the event a job must start, or the cluster counts as stopped.
const RESUME_TIMEOUT: Duration = seconds(60);

#[derive(Clone, Copy, Debug)]
enum Event {
    KillLeader,
    KillFollower,
    StopLeader,
    Rollout,
    FullRestart,
    ScaleTo(u32),
    ScaleWithNewTemplateTo(u32),
    KillDuringDrain,
    StopDuringDrain,
}

#[derive(Clone, Copy)]
struct Cell {
    event: Event,
    size: u32,
    has_volumes: bool,
}

/// Each event occurs with and without volumes, and so does each size.
fn cells() -> Vec<Cell> {
    let row = |event, with_volumes, without| {
        [Cell { event, size: with_volumes, has_volumes: true }, Cell { event, size: without, has_volumes: false }]
    };
    let rows = [
        row(Event::KillLeader, 3, 5),
        row(Event::KillFollower, 2, 3),
        row(Event::StopLeader, 1, 2),
        row(Event::Rollout, 2, 3),
        row(Event::FullRestart, 5, 1),
        row(Event::ScaleTo(3), 1, 5),
        row(Event::ScaleWithNewTemplateTo(3), 2, 1),
        row(Event::ScaleWithNewTemplateTo(1), 3, 3),
        row(Event::KillDuringDrain, 3, 5),
        row(Event::StopDuringDrain, 5, 3),
    ];
    rows.concat()
}

struct Measurement {
    gap: Duration,
    has_resumed: bool,
    has_lost_job: bool,
}

impl fmt::Display for Measurement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = if self.has_resumed { "" } else { "over " };
        write!(f, "{bound}{:.0} s{}", self.gap.as_secs_f64(), if self.has_lost_job { ", job lost" } else { "" })
    }
}

pub fn beside_plain_dkron() -> Result<()> {
    let results: Vec<Result<()>> = cells().into_iter().map(compare).collect();
    results.into_iter().collect()
}

fn compare(cell: Cell) -> Result<()> {
    let dkron = Dkron::primary()?;
    let title =
        format!("{:?} of {} {} volumes", cell.event, cell.size, if cell.has_volumes { "with" } else { "without" });
    let modes = [LaunchMode::Plain, LaunchMode::WrappedPlainCommand];
    let results = in_parallel(&[0, 1], &[], |index| measure(&dkron, cell, modes[index as usize]));
    let results = results.inspect_err(|error| println!("    {title}: {error:#}"))?;
    let (plain, wrapped) = (&results[0], &results[1]);
    println!("    {title}: plain {plain}; injected {wrapped}");
    Row::new(&title, &dkron, 1, "a gap at most 10 s above plain dkron's")
        .measure("plain", plain)
        .measure("injected", wrapped)
        .check(wrapped.has_resumed, "no job started after the event")
        .check(!wrapped.has_lost_job || !cell.has_volumes, "the job was lost from a volume")
        .check(wrapped.gap <= plain.gap + ALLOWANCE, "the gap is too long")
        .finish()
}

fn measure(dkron: &Dkron, cell: Cell, launch_mode: LaunchMode) -> Result<Measurement> {
    let spec = ClusterSpec { launch_mode, persistent: cell.has_volumes, ..ClusterSpec::new(dkron, cell.size) };
    Cluster::with(spec, &format!("event-{launch_mode:?}"), |cluster| {
        let servers: Vec<Ordinal> = (0..cell.size).collect();
        form(cluster, &servers, launch_mode)?;
        cluster.create_tick_job()?;
        wait_until("the first run", seconds(30), || Ok(cluster.job_file(0).exists().then_some(())))?;
        let has_ended = AtomicBool::new(false);
        thread::scope(|scope| {
            let watcher = scope.spawn(|| watch(cluster, &has_ended));
            let outcome = apply(cluster, cell.event, &servers, launch_mode);
            has_ended.store(true, Ordering::Relaxed);
            outcome.and(watcher.join().map_err(|_| anyhow!("the watcher panicked"))?)
        })
    })
}

/// Plain servers that start together can fail to bootstrap. One that is started again sees all the others at once.
fn form(cluster: &Cluster, servers: &[Ordinal], launch_mode: LaunchMode) -> Result<()> {
    cluster.start_all(Duration::ZERO, &mut Rng::with_seed(1))?;
    if launch_mode == LaunchMode::Plain && cluster.wait_for_leader(Duration::ZERO, seconds(10)).is_err() {
        cluster.kill_container(0)?;
    }
    cluster.wait_until_settled(servers, cluster.now(), seconds(90)).map(drop)
}

/// Records the runs until one starts well after the event has ended.
fn watch(cluster: &Cluster, has_ended: &AtomicBool) -> Result<Measurement> {
    let mut result = Measurement { gap: Duration::ZERO, has_resumed: false, has_lost_job: false };
    let (mut length, mut last_run, mut ended) = (0, Instant::now(), Instant::now());
    while !result.has_resumed && ended.elapsed() < RESUME_TIMEOUT {
        pause(Duration::from_millis(200))?;
        if !has_ended.load(Ordering::Relaxed) {
            ended = Instant::now();
        }
        result.gap = result.gap.max(last_run.elapsed());
        let previous = std::mem::replace(&mut length, fs::metadata(cluster.job_file(0))?.len());
        if length > previous {
            last_run = Instant::now();
            result.has_resumed = ended.elapsed() > seconds(8);
        } else if last_run.elapsed() > seconds(2) && has_no_job(cluster) {
            // A new leader may still be applying its log.
            pause(seconds(1))?;
            result.has_lost_job |= has_no_job(cluster) && cluster.create_tick_job().is_ok();
        }
    }
    Ok(result)
}

fn has_no_job(cluster: &Cluster) -> bool {
    cluster.leader().is_some_and(|leader| cluster.job_names(leader).is_ok_and(|names| names.is_empty()))
}

fn apply(cluster: &Cluster, event: Event, servers: &[Ordinal], launch_mode: LaunchMode) -> Result<()> {
    let order = leader_last(cluster, servers);
    let leader = *order.last().context("no server")?;
    let kill = |server| cluster.kill(server).and_then(|()| pause(seconds(3))).and_then(|()| cluster.start(server));
    let wait_until_ready = |server| match launch_mode {
        LaunchMode::Plain => {
            wait_until("dkron's API", RESUME_TIMEOUT, || Ok(cluster.is_listening(server).then_some(())))
        }
        _ => cluster.wait_until_ready(server, seconds(180)).map(drop),
    };
    let roll = |servers: &[Ordinal]| {
        servers.iter().rev().try_for_each(|server| cluster.restart(*server).and_then(|_| wait_until_ready(*server)))
    };
    match event {
        Event::KillLeader => kill(leader),
        Event::KillFollower => kill(order[0]),
        Event::StopLeader => cluster.restart(leader).map(drop),
        Event::Rollout => roll(servers),
        Event::FullRestart => in_parallel(servers, &[], |server| cluster.restart(server)).map(drop),
        Event::ScaleTo(replicas) | Event::ScaleWithNewTemplateTo(replicas) => {
            cluster.set_replicas(replicas);
            let added: Vec<Ordinal> = (0..replicas).filter(|server| !servers.contains(server)).collect();
            in_parallel(&added, &[], |server| cluster.start(server).and_then(|()| wait_until_ready(server)))?;
            // Kubernetes begins the rollout while the surplus pods are still terminating.
            let kept = &servers[..servers.len().min(replicas as usize)];
            let change = |server| match server {
                0 if matches!(event, Event::ScaleWithNewTemplateTo(_)) => roll(kept),
                _ if server >= replicas => cluster.delete(server).map(drop),
                _ => Ok(()),
            };
            in_parallel(servers, &[], change).map(drop)
        }
        Event::KillDuringDrain | Event::StopDuringDrain => {
            cluster.delete(order[0])?;
            pause(seconds(5))?;
            let act = |server| match event {
                _ if server != leader => pause(seconds(20)).and_then(|()| cluster.start(server)),
                Event::KillDuringDrain => kill(order[1]),
                _ => cluster.restart(leader).map(drop),
            };
            in_parallel(&[order[0], leader], &[], act).map(drop)
        }
    }
}
