//! A server returns on an old disk, and is so far behind that the leader sends it a snapshot. dkron merges that
//! snapshot into its store, so jobs that were deleted meanwhile survive there. The wrapper must make the server rejoin
//! empty.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use test_support::report::{Row, Times};
use test_support::wait::{pause, wait_until_with};
use test_support::workload::jobs::{Job, Schedule, Tag};

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal, in_parallel};
use crate::report::RowExt as _;

use super::{create_idle_jobs, form_cluster, leader_last, seconds};

const TIMEOUT: Duration = seconds(120);
const JOB_COUNT: usize = 20;
const DELETED_JOB: &str = "deleted";

/// Every two to four minutes, dkron takes a snapshot if its log has grown by this many entries since the last one.
const SNAPSHOT_THRESHOLD: u64 = 8192;

/// How many log entries dkron keeps after a snapshot. A server that is further behind is sent the snapshot.
const TRAILING_ENTRIES: u64 = 10_240;

/// The fake dkron has no snapshots, so this test itself places a snapshot directory on a follower that has just
/// restarted, where real dkron would store the leader's. It also places one on a follower that started empty. That
/// server had nothing to merge a snapshot with, and must keep running.
pub fn placed_by_the_test() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "snapshot-placed", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let jobs = create_idle_jobs(cluster, JOB_COUNT)?;
        let order = leader_last(cluster, &servers);
        let (restarted, started_empty) = (order[0], order[1]);
        let starts = cluster.dkron_starts(started_empty)?;
        place_snapshot(cluster, started_empty)?;
        cluster.restart(restarted)?;
        cluster.wait_until_voter(restarted, cluster.now(), TIMEOUT)?;
        let snapshot = place_snapshot(cluster, restarted)?;
        let start = cluster.now();

        let notice = cluster.wait_for_notice(restarted, "SnapshotMerged", TIMEOUT)?;
        cluster.wait_for_notice(restarted, "RaftStateReset", TIMEOUT)?;
        let recovery_time = cluster.wait_until_settled(&servers, start, TIMEOUT * 2)?;
        cluster.wait_for_jobs(restarted, &jobs, TIMEOUT)?;
        let moved = cluster.moved_raft_dirs(restarted)?;
        let is_kept = cluster.data_path(restarted, &format!("raft.removed-0/{snapshot}"))?.is_dir();
        Row::new("a snapshot appears after a follower's restart", &dkron, 1, "DKHA-306; rejoins empty with all jobs")
            .measure("voter again after", Times(vec![recovery_time]))
            .check(notice.text.starts_with("DKHA-306"), &format!("the notice has no code: {}", notice.text))
            .check(moved == ["raft.removed-0"] && is_kept, &format!("the snapshot was not moved once: {moved:?}"))
            .check(is_undisturbed(cluster, started_empty, starts)?, "the server that started empty was restarted")
            .finish()
    })
}

/// Creates a snapshot directory as dkron does, under a temporary name first. Returns its path below `raft`.
fn place_snapshot(cluster: &Cluster, server: Ordinal) -> Result<&'static str> {
    let snapshot = "snapshots/2-20000-1700000000000";
    let path = cluster.data_path(server, "raft")?.join(snapshot);
    let temporary = path.with_extension("tmp");
    fs::create_dir(&temporary).with_context(|| format!("creating {}", temporary.display()))?;
    for file in ["meta.json", "state.bin"] {
        fs::write(temporary.join(file), "")?;
    }
    fs::rename(temporary, path)?;
    Ok(snapshot)
}

/// Whether the server's dkron has been started exactly `starts` times, and the wrapper has seen no merged snapshot.
fn is_undisturbed(cluster: &Cluster, server: Ordinal, starts: u64) -> Result<bool> {
    Ok(cluster.dkron_starts(server)? == starts
        && cluster.notice(server, "SnapshotMerged")?.is_none()
        && cluster.moved_raft_dirs(server)?.is_empty())
}

/// A follower takes a snapshot that contains a job, and is away while the job is deleted and the others compact their
/// logs. It then returns and becomes the leader.
pub fn deleted_job_stays_deleted() -> Result<()> {
    let dkron = Dkron::primary()?;
    Cluster::with(ClusterSpec::new(&dkron, 3), "snapshot-missed", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let mut jobs = create_idle_jobs(cluster, JOB_COUNT)?;
        let job = Job::new(DELETED_JOB, Schedule::Every { period: 2, offset: 0 }, 0, &Tag::server());
        let workload = cluster.workload(vec![job.over_http().allow_overlap()])?;
        let order = leader_last(cluster, &servers);
        let (absent, remaining) = (order[0], &order[1..]);
        // Both followers restart first, so that they take their own snapshots in a dkron that started with Raft state.
        for follower in &order[..2] {
            cluster.restart(*follower)?;
            cluster.wait_until_settled(&servers, cluster.now(), TIMEOUT)?;
        }
        write_until_snapshot(cluster, &[absent], 1, &jobs)?;
        pause(seconds(15))?;
        ensure!(is_undisturbed(cluster, absent, 1)?, "the follower was restarted after a snapshot of its own");

        cluster.delete(absent)?;
        cluster.delete_job(DELETED_JOB)?;
        cluster.create_idle_job("added")?;
        jobs.insert("added".to_owned());
        let deletion_index = cluster.last_log_index(remaining[0])?;
        write_until_snapshot(cluster, remaining, deletion_index + TRAILING_ENTRIES + 100, &jobs)?;
        let runs_before = workload.ledger().runs().len();

        let start = cluster.now();
        cluster.start(absent)?;
        // The later steps show the consequences if the job is still there, so a timeout does not end the scenario.
        let follower_error = cluster.wait_for_jobs(absent, &jobs, TIMEOUT).err().map(|error| format!("{error:#}"));
        let recovery_time = cluster.wait_until_settled(&servers, start, TIMEOUT * 2)?;
        cluster.make_leader(absent)?;
        pause(seconds(20))?;
        let runs = workload.ledger().runs().len() - runs_before;
        let with_wrong_jobs = servers_with_other_jobs(cluster, &servers, &jobs)?;
        let moved = cluster.moved_raft_dirs(absent)?;
        let has_notice = |reason| cluster.notice(absent, reason).map(|notice| notice.is_some());
        Row::new("a server returns after missing a deletion and a snapshot", &dkron, 1, "the job stays deleted")
            .measure("voter again after", Times(vec![recovery_time]))
            .measure("runs of the deleted job", runs)
            .check(follower_error.is_none(), &format!("as a follower: {}", follower_error.unwrap_or_default()))
            .check(cluster.leader() == Some(absent), "the returned server did not stay the leader")
            .check(with_wrong_jobs.is_empty(), &format!("the servers {with_wrong_jobs:?} list the wrong jobs"))
            .check(runs == 0, "the deleted job ran")
            .check(has_notice("SnapshotMerged")? && has_notice("RaftStateReset")?, "a notice is missing")
            .check(moved == ["raft.removed-0"], &format!("the Raft state was not moved once: {moved:?}"))
            .check(is_undisturbed(cluster, remaining[0], 1)?, "the other follower was restarted")
            .finish()
    })
}

/// Saves the `jobs` over and over, until each of the `servers` has a snapshot that includes the log entry `index`.
fn write_until_snapshot(cluster: &Cluster, servers: &[Ordinal], index: u64, jobs: &BTreeSet<String>) -> Result<()> {
    let poll = || {
        let snapshots: Vec<u64> =
            servers.iter().map(|server| cluster.snapshot_index(*server)).collect::<Result<_>>()?;
        let Some(outdated) = snapshots.into_iter().filter(|snapshot| *snapshot < index).max() else {
            return Ok(Some(()));
        };
        if cluster.last_log_index(servers[0])? < index.max(outdated + SNAPSHOT_THRESHOLD) {
            // Eight clients write at once, because dkron commits their entries together.
            in_parallel(&[0; 8], &[], |_| jobs.iter().try_for_each(|name| cluster.create_idle_job(name)))?;
        } else {
            pause(seconds(1))?;
        }
        Ok(None)
    };
    wait_until_with(&format!("snapshots on the servers {servers:?}"), seconds(1200), Duration::ZERO, poll)?;
    cluster.note(&format!("the servers {servers:?} have snapshots"));
    Ok(())
}

fn servers_with_other_jobs(cluster: &Cluster, servers: &[Ordinal], jobs: &BTreeSet<String>) -> Result<Vec<Ordinal>> {
    let mut differing = Vec::new();
    for server in servers {
        if cluster.job_names(*server)? != *jobs {
            differing.push(*server);
        }
    }
    Ok(differing)
}
