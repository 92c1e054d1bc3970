//! One of three servers is deleted, and returns with a new address. It must quickly become a voter again.

use std::time::Duration;

use anyhow::{Context, Result};
use test_support::report::{Row, Times};
use test_support::time_limits;
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, leader_last, repetitions, seconds};

const RECOVERY_TIMEOUT: Duration = seconds(120);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Variant {
    DiskKept,
    /// The StatefulSet has no persistent volumes.
    NoVolume,
    /// The persistent volume is erased while the pod is down.
    VolumeLost,
    /// As if there were no sidecar, `desired.json` is no longer updated. That file tells the wrapper the state of the
    /// StatefulSet and its pods.
    NoSidecar,
}

pub fn follower_with_disk_kept() -> Result<()> {
    restart_follower("follower restart, disk kept", Variant::DiskKept)
}

pub fn follower_without_volume() -> Result<()> {
    restart_follower("follower restart, no volume", Variant::NoVolume)
}

pub fn follower_with_volume_lost() -> Result<()> {
    restart_follower("follower restart, volume lost", Variant::VolumeLost)
}

pub fn follower_without_sidecar() -> Result<()> {
    restart_follower("follower restart, no sidecar", Variant::NoSidecar)
}

fn restart_follower(scenario: &str, variant: Variant) -> Result<()> {
    let dkron = Dkron::primary()?;
    let spec = ClusterSpec { persistent: variant != Variant::NoVolume, ..ClusterSpec::new(&dkron, 3) };
    let runs = repetitions(1, 10);
    let mut recovery_times = Times::default();
    let mut stop_times = Times::default();
    let mut leaderless = Times::default();
    let mut exit_codes = Vec::new();
    Cluster::with(spec, "follower-restart", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        if variant == Variant::NoSidecar {
            cluster.stop_sidecars();
        }
        for run in 0..runs {
            let start = cluster.now();
            let server = leader_last(cluster, &servers)[run % 2];
            let stopped = cluster.delete(server)?;
            stop_times.push(stopped.elapsed);
            exit_codes.push(stopped.code);
            if variant == Variant::VolumeLost {
                cluster.lose_disk(server)?;
            }
            cluster.recreate(server)?;
            recovery_times.push(cluster.wait_until_voter(server, start, RECOVERY_TIMEOUT)?);
            leaderless.push(cluster.leadership_since(start).leaderless());
            cluster.wait_until_settled(&servers, start, RECOVERY_TIMEOUT)?;
        }
        Ok(())
    })?;
    // Without a sidecar, a wrapper still has the old address of the peer that restarted in the previous run. Each of its
    // two polls before it leaves tries that address for 0.8 s, and only then asks DNS.
    let has_old_address = variant == Variant::NoSidecar && runs > 1;
    let limit = Duration::from_millis(if has_old_address { 7600 } else { 6000 });
    Row::new(scenario, &dkron, runs, &format!("voter again <= {} s after SIGTERM", limit.as_secs_f32()))
        .measure("voter again", &recovery_times)
        .measure("stop", &stop_times)
        .measure("leaderless", &leaderless)
        .at_most(recovery_times.0[0], seconds(6), "the first recovery")
        .at_most(recovery_times.longest(), limit, "the slowest recovery")
        .check(exit_codes.iter().all(|code| *code == Some(0)), &format!("not all exit codes are 0: {exit_codes:?}"))
        .finish()
}

pub fn leader() -> Result<()> {
    let dkron = Dkron::primary()?;
    // A limit on nine of ten restarts needs at least ten.
    let runs = repetitions(if time_limits::are_checked() { 10 } else { 2 }, 20);
    let mut leaderless = Times::default();
    let mut recovery_times = Times::default();
    let mut stop_times = Times::default();
    Cluster::with(ClusterSpec::new(&dkron, 3), "leader-restart", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for _ in 0..runs {
            let start = cluster.now();
            let leader = cluster.leader().context("no leader")?;
            stop_times.push(cluster.restart(leader)?.elapsed);
            recovery_times.push(cluster.wait_until_voter(leader, start, RECOVERY_TIMEOUT)?);
            leaderless.push(cluster.leadership_since(start).leaderless());
            cluster.wait_until_settled(&servers, start, RECOVERY_TIMEOUT)?;
            pause(seconds(1))?;
        }
        let transfers = servers.iter().map(|server| cluster.count_in_log(*server, "transferring leadership to"));
        anyhow::ensure!(transfers.sum::<Result<usize>>()? > 0, "no leader tried to transfer its leadership");
        Ok(())
    })?;
    let fast_runs = leaderless.within(Duration::from_millis(100));
    Row::new("leader restart", &dkron, runs, "leaderless <= 0.1 s in 9 of 10; <= 3 s always")
        .measure("leaderless", &leaderless)
        .measure("within 0.1 s:", format!("{fast_runs} of {runs}"))
        .measure("stop", &stop_times)
        .measure("voter again", &recovery_times)
        .check(time_limits::allow(fast_runs * 10 >= runs * 9), "leaderless for more than 0.1 s in more than 1 of 10")
        .at_most(leaderless.longest(), seconds(3), "the longest leaderless period")
        .finish()
}
