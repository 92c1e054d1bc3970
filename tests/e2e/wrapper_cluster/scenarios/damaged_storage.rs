//! dkron cannot start on its data volume. The wrapper must move the Raft state aside only if it is corrupt and the
//! other servers have a quorum, and must leave it as it is in every other case.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use test_support::report::{Row, Times};
use test_support::wait::{pause, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::{Cluster, ClusterSpec, Dkron, Files, Ordinal, VolumeFault, pod_name};
use crate::damage::Damage;
use crate::report::RowExt as _;

use super::{create_idle_jobs, form_cluster, leader_last, repeats_fully, seconds};

const TIMEOUT: Duration = seconds(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const JOB_COUNT: usize = 20;
const DATABASE: &str = "raft/raft.db";

/// dkron's error for a database with an overwritten header.
const INVALID_DATABASE: &str = "error creating new raft store: invalid database";

/// How the server stops before its database is damaged.
#[derive(Clone, Copy)]
enum Stop {
    /// dkron dies, so the server is still a voter when dkron starts again in the same container.
    Crash,
    /// The pod is deleted, so the server leaves the cluster and returns at a new address.
    Deletion,
}

pub fn overwritten_header() -> Result<()> {
    repair_follower("a follower's raft.db has its header overwritten", Damage::Header, Stop::Crash)
}

pub fn overwritten_header_in_a_new_pod() -> Result<()> {
    repair_follower("a follower's new pod finds a corrupt raft.db", Damage::Header, Stop::Deletion)
}

pub fn truncated() -> Result<()> {
    repair_follower("a follower's raft.db is truncated", Damage::Truncated, Stop::Crash)
}

pub fn overwritten_data_pages() -> Result<()> {
    repair_follower("a follower's raft.db has its data pages overwritten", Damage::DataPages, Stop::Crash)
}

fn repair_follower(scenario: &str, damage: Damage, stop: Stop) -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "corrupt", |cluster| {
        let servers = form_ready_cluster(cluster, 3)?;
        let mut jobs = create_idle_jobs(cluster, JOB_COUNT)?;
        let tick = Job::new("tick", Schedule::Every { period: 1, offset: 0 }, 0, &Tag::server());
        jobs.insert(tick.name.clone());
        let mut workload = cluster.workload(vec![tick.over_http().allow_overlap()])?;
        let server = leader_last(cluster, &servers)[0];
        cluster.wait_for_jobs(server, &jobs, TIMEOUT)?;

        match stop {
            Stop::Crash => freeze(cluster, server)?,
            Stop::Deletion => cluster.delete(server).map(|_| ())?,
        }
        damage.apply(&cluster.data_path(server, DATABASE)?)?;
        let damaged = raft_files(cluster, server)?;
        let start = cluster.now();
        match stop {
            Stop::Crash => cluster.kill_dkron(server)?,
            Stop::Deletion => cluster.start(server)?,
        }

        wait_for_warning(cluster, server, "RaftStateCorrupt", "DKHA-305")?;
        cluster.wait_for_notice(server, "RaftStateReset", TIMEOUT)?;
        let recovery_time = cluster.wait_until_settled(&servers, start, TIMEOUT * 2)?;
        servers.iter().try_for_each(|server| cluster.wait_for_jobs(*server, &jobs, TIMEOUT))?;
        cluster.wait_until_ready(server, TIMEOUT)?;
        let report = workload.report()?;
        ensure_kept_as_corrupt(cluster, server, &damaged)?;
        Row::new(scenario, &dkron, 1, "rejoins with all jobs; old files kept; no run duplicated")
            .measure("voter again after", Times(vec![recovery_time]))
            .no_run_duplicated(&report)
            .finish()
    })
}

/// Both followers are corrupt, so the third server has no quorum. With `DKRON_HA_CASES`, one follower then gets its database
/// back. That restores the quorum, so the other must rejoin empty.
pub fn without_a_quorum() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "corrupt-majority", |cluster| {
        let servers = form_ready_cluster(cluster, 3)?;
        let jobs = create_idle_jobs(cluster, JOB_COUNT)?;
        let order = leader_last(cluster, &servers);
        let (repaired, other) = (order[0], order[1]);
        [repaired, other].into_iter().try_for_each(|server| freeze(cluster, server))?;
        let intact_copy = cluster.data_path(repaired, "intact.db")?;
        fs::copy(cluster.data_path(repaired, DATABASE)?, &intact_copy)?;
        let repaired_files = overwrite_header_and_kill(cluster, repaired)?;
        let other_files = overwrite_header_and_kill(cluster, other)?;
        for server in [repaired, other] {
            wait_for_warning(cluster, server, "RaftStateCorrupt", "DKHA-305")?;
        }
        for (server, files) in [(repaired, &repaired_files), (other, &other_files)] {
            wait_for_crash_loop(cluster, server, INVALID_DATABASE)?;
            ensure_unchanged(cluster, server, files)?;
        }
        if repeats_fully() {
            fs::rename(intact_copy, cluster.data_path(repaired, DATABASE)?)?;
            cluster.wait_until_settled(&servers, cluster.now(), TIMEOUT * 2)?;
            servers.iter().try_for_each(|server| cluster.wait_for_jobs(*server, &jobs, TIMEOUT))?;
            ensure_not_moved(cluster, repaired)?;
            ensure_kept_as_corrupt(cluster, other, &other_files)?;
        }
        Ok(())
    })?;
    Row::new("raft.db is corrupt on two of three servers", &dkron, 1, "DKHA-305; nothing moved").finish()
}

pub fn on_the_only_server() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 1), "corrupt-single", |cluster| {
        form_ready_cluster(cluster, 1)?;
        freeze(cluster, 0)?;
        let damaged = overwrite_header_and_kill(cluster, 0)?;
        wait_for_warning(cluster, 0, "RaftStateCorrupt", "DKHA-305")?;
        wait_for_crash_loop(cluster, 0, INVALID_DATABASE)?;
        ensure_unchanged(cluster, 0, &damaged)
    })?;
    Row::new("raft.db is corrupt on the only server", &dkron, 1, "DKHA-305; nothing moved").finish()
}

/// An invalid `peers.json` gives the same exit code and the same log message as a corrupt database, with another cause.
pub fn crash_for_another_reason() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "other-crash", |cluster| {
        let server = form_and_freeze_follower(cluster)?;
        fs::write(cluster.data_path(server, "raft/peers.json")?, "not JSON")?;
        cluster.kill_dkron(server)?;
        wait_for_crash_loop(cluster, server, "failed to parse peers.json")?;
        ensure_not_treated_as_corrupt(cluster, server)
    })?;
    Row::new("a follower crashes on an invalid peers.json", &dkron, 1, "no DKHA-305; nothing moved").finish()
}

/// dkron may keep running on a full volume, so this scenario does not wait for it to crash.
pub fn full_volume() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "volume-full", |cluster| {
        let server = form_and_freeze_follower(cluster)?;
        cluster.break_volume(server, VolumeFault::Full)?;
        cluster.kill_container(server)?;
        wait_for_warning(cluster, server, "VolumeUnusable", "DKHA-307")?;
        // Give dkron more log entries than fit in the space that its database already has.
        create_idle_jobs(cluster, 200)?;
        pause(seconds(10))?;
        ensure_not_treated_as_corrupt(cluster, server)
    })?;
    Row::new("a follower's volume is full", &dkron, 1, "DKHA-307; nothing moved").finish()
}

/// The directory could be renamed, but the full volume would have no room for the new Raft state.
pub fn full_volume_with_corrupt_database() -> Result<()> {
    let scenario = "a follower's volume is full, and its raft.db corrupt";
    crash_on_volume(scenario, VolumeFault::Full, Some(Damage::Header), INVALID_DATABASE)
}

pub fn read_only_volume() -> Result<()> {
    crash_on_volume("a follower's volume is read-only", VolumeFault::ReadOnly, None, "permTest: read-only file system")
}

fn crash_on_volume(scenario: &str, fault: VolumeFault, damage: Option<Damage>, error: &str) -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "volume", |cluster| {
        let server = form_and_freeze_follower(cluster)?;
        if let Some(damage) = damage {
            damage.apply(&cluster.data_path(server, DATABASE)?)?;
        }
        cluster.break_volume(server, fault)?;
        let files = raft_files(cluster, server)?;
        cluster.kill_container(server)?;
        wait_for_warning(cluster, server, "VolumeUnusable", "DKHA-307")?;
        wait_for_crash_loop(cluster, server, error)?;
        ensure_unchanged(cluster, server, &files)?;
        ensure_not_treated_as_corrupt(cluster, server)
    })?;
    Row::new(scenario, &dkron, 1, "DKHA-307; nothing moved").finish()
}

/// Forms a cluster of three, and returns a follower whose dkron is frozen.
fn form_and_freeze_follower(cluster: &Cluster) -> Result<Ordinal> {
    let servers = form_ready_cluster(cluster, 3)?;
    let follower = leader_last(cluster, &servers)[0];
    freeze(cluster, follower)?;
    Ok(follower)
}

/// Forms a cluster, and waits until every wrapper has seen that its server is a voter.
fn form_ready_cluster(cluster: &Cluster, replicas: u32) -> Result<Vec<Ordinal>> {
    let servers = form_cluster(cluster, replicas)?;
    servers.iter().try_for_each(|server| cluster.wait_until_ready(*server, TIMEOUT).map(drop))?;
    Ok(servers)
}

/// Freezes dkron so that its files can be changed, and lets a write that is in progress end.
fn freeze(cluster: &Cluster, server: Ordinal) -> Result<()> {
    cluster.freeze_dkron(server)?;
    pause(Duration::from_millis(300))
}

fn raft_files(cluster: &Cluster, server: Ordinal) -> Result<Files> {
    Files::read(&cluster.data_path(server, "raft")?)
}

/// Damages the database of a frozen dkron, kills that dkron, and returns the Raft files as it left them.
fn overwrite_header_and_kill(cluster: &Cluster, server: Ordinal) -> Result<Files> {
    Damage::Header.apply(&cluster.data_path(server, DATABASE)?)?;
    let damaged = raft_files(cluster, server)?;
    cluster.kill_dkron(server)?;
    Ok(damaged)
}

fn wait_for_warning(cluster: &Cluster, server: Ordinal, reason: &str, code: &str) -> Result<()> {
    let notice = cluster.wait_for_notice(server, reason, TIMEOUT)?;
    ensure!(notice.warning && notice.text.starts_with(code), "expected a warning with {code}: {notice:?}");
    Ok(())
}

fn ensure_kept_as_corrupt(cluster: &Cluster, server: Ordinal, damaged: &Files) -> Result<()> {
    let moved = cluster.moved_raft_dirs(server)?;
    ensure!(moved == ["raft.corrupt-0"], "expected only raft.corrupt-0, but found {moved:?}");
    ensure!(Files::read(&cluster.data_path(server, &moved[0])?)? == *damaged, "the corrupt files have changed");
    Ok(())
}

fn ensure_not_moved(cluster: &Cluster, server: Ordinal) -> Result<()> {
    let moved = cluster.moved_raft_dirs(server)?;
    ensure!(moved.is_empty(), "the Raft state of server {server} was moved to {moved:?}");
    Ok(())
}

fn ensure_unchanged(cluster: &Cluster, server: Ordinal, files: &Files) -> Result<()> {
    ensure_not_moved(cluster, server)?;
    ensure!(raft_files(cluster, server)? == *files, "the Raft files of server {server} have changed");
    Ok(())
}

fn ensure_not_treated_as_corrupt(cluster: &Cluster, server: Ordinal) -> Result<()> {
    ensure_not_moved(cluster, server)?;
    ensure!(cluster.count_in_log(server, "DKHA-305")? == 0, "the wrapper reported corrupt Raft state");
    let read = || Ok(cluster.raft_config());
    let voters = wait_until_with("the Raft configuration", TIMEOUT, POLL_INTERVAL, read)?;
    ensure!(voters.iter().any(|voter| voter.id == pod_name(server)), "the server was removed from Raft: {voters:?}");
    Ok(())
}

/// Waits until dkron has failed four times with `error`, and checks that the Raft state stays in place. The wrapper
/// learns the cause from the second failure, so by then it has twice decided to start dkron on the same state.
fn wait_for_crash_loop(cluster: &Cluster, server: Ordinal, error: &str) -> Result<()> {
    let poll = || {
        ensure_not_moved(cluster, server)?;
        Ok((cluster.count_in_log(server, error)? >= 4).then_some(()))
    };
    wait_until_with(&format!("server {server} to keep failing with {error:?}"), TIMEOUT, POLL_INTERVAL, poll).map(drop)
}
