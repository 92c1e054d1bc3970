//! Replaces all servers with `kubectl rollout restart`, while they run a workload of short jobs and a job that is due
//! every second.
//!
//! The leader Service may be unavailable for at most 3 s. The runs of the job that is due every second are called
//! ticks. At most 3% of them may be missed, and none may be duplicated.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::Result;
use test_support::pod_client::jobs::Ticks;
use test_support::report::Row;
use test_support::workload::Report;

use crate::cluster::Cluster;
use crate::leader_watcher::{LeaderStats, LeaderWatcher};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// The metadata of the servers' pod template in [`PLAIN_MANIFEST`].
const TEMPLATE_METADATA: &str = "    metadata:\n      labels: {app: dkron, role: server}";
const LEADER_LAST_METADATA: &str =
    "    metadata:\n      annotations: {dkron-ha.io/rollout: leader-last}\n      labels: {app: dkron, role: server}";

/// Restarts the servers with the default rollout. Kubernetes replaces the pods by ordinal, regardless of which is the
/// leader, so the leader may change up to three times.
pub fn rolling_restart(cluster: &Cluster) -> Result<()> {
    let rollout = Rollout::run(cluster, PLAIN_MANIFEST)?;
    let expected = "the leader Service is unavailable <= 3 s; <= 3% of ticks missed, none duplicated; \
                    <= 3 leader changes";
    rollout
        .add_to(Row::new(cluster, "`kubectl rollout restart` while a job runs every second", expected))
        .check(rollout.leader_stats.leader_changes() <= 3, "the leader changed more than three times")
        .finish()
}

/// With the annotation `dkron-ha.io/rollout: leader-last`, dkron-ha's controller replaces the leader's pod last, so the
/// leader must change exactly once during a rollout.
pub fn leader_last(cluster: &Cluster) -> Result<()> {
    let rollout = Rollout::run(cluster, &PLAIN_MANIFEST.replacen(TEMPLATE_METADATA, LEADER_LAST_METADATA, 1))?;
    let expected = "exactly 1 leader change; <= 60 s; <= 3% of ticks missed, none duplicated";
    rollout
        .add_to(Row::new(cluster, "`kubectl rollout restart` with `rollout: leader-last`", expected))
        .at_most(rollout.duration, seconds(60), "the rollout")
        .check(rollout.leader_stats.leader_changes() == 1, "the leader did not change exactly once")
        .finish()
}

/// The measurements of one rollout.
struct Rollout {
    duration: Duration,
    leader_stats: LeaderStats,
    ticks: Ticks,
    workload: Report,
}

impl Rollout {
    fn run(cluster: &Cluster, manifest: &str) -> Result<Self> {
        let servers = Servers::apply(cluster, "rollout", manifest)?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
        servers.create_tick_job("tick")?;
        let mut workload = servers.start_short_workload()?;
        let watcher = LeaderWatcher::via_service(&servers)?;
        let started_at = Instant::now();
        servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
        servers.wait_for_rollout(seconds(180))?;
        servers.wait_until_healthy(3, seconds(60))?;
        let duration = started_at.elapsed();
        thread::sleep(seconds(2));
        Ok(Self {
            duration,
            leader_stats: watcher.finish()?,
            ticks: servers.count_ticks("tick")?,
            workload: workload.report()?,
        })
    }

    /// Adds this rollout's measurements to a row of the results table, together with the checks that apply to every
    /// rollout.
    fn add_to(&self, row: Row) -> Row {
        let stats = &self.leader_stats;
        row.measure_time("rollout", self.duration)
            .measure("leader changes", stats.leader_changes())
            .check_leader_gap(stats)
            .measure_ticks(&self.ticks)
            .jobs_undisturbed(&self.workload)
            .check(self.ticks.missed_at_most(3), "too many ticks were missed")
            .check(self.ticks.duplicated == 0, "a tick ran twice")
    }
}
