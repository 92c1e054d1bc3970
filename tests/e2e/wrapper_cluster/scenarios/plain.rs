//! Clusters that contain plain dkron servers, without the wrapper, as they do during a migration.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Result, bail};
use test_support::report::{Row, Times};
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron, DkronKind, LaunchMode, in_parallel};
use crate::report::RowExt as _;

use super::{repetitions, seconds};

/// The maximum number of attempts to provoke a stalled bootstrap, in which dkron servers without the wrapper never
/// elect a leader. The bootstrap stalls in up to 7 of 10 starts, but rarely on a fast machine.
const MAX_START_ATTEMPTS: usize = 30;

/// The number of spinning threads that compete with the servers for CPU time.
const CPU_LOAD_THREADS: usize = 8;

/// A start counts as stalled if there is no leader after this time. If dkron without the wrapper elects a leader at
/// all, it does so sooner.
const STALL_TIMEOUT: Duration = seconds(12);

/// Adds the wrapper, pod by pod, to a StatefulSet whose bootstrap has stalled without it. The servers must then elect a
/// leader.
pub fn stalled_set_gets_the_wrapper() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 5);
    let mut election_times = Times::default();
    let mut starts = 0;
    for _ in 0..runs {
        let spec = ClusterSpec { launch_mode: LaunchMode::Plain, grace: seconds(30), ..ClusterSpec::new(&dkron, 3) };
        Cluster::with(spec, "plain", |cluster| {
            starts += start_until_stalled(cluster, dkron.kind())?;
            // Like a rolling update, replace the highest ordinal first, and wait for each pod to be ready before the
            // next.
            for server in [2, 1, 0] {
                cluster.delete(server)?;
                pause(seconds(2))?;
                cluster.start_as(server, LaunchMode::WrappedPlainCommand)?;
                if server > 0 {
                    cluster.wait_until_ready(server, seconds(90))?;
                }
            }
            let start = cluster.now();
            election_times.push(cluster.wait_for_leader(start, seconds(180))?);
            cluster.wait_until_settled(&[0, 1, 2], start, seconds(180)).map(drop)
        })?;
    }
    Row::new("a stalled plain StatefulSet is migrated pod by pod", &dkron, runs, "leader <= 60 s after the last pod")
        .measure("leader after", &election_times)
        .measure("plain starts that stalled:", format!("{runs} of {starts}"))
        .at_most(election_times.longest(), seconds(60), "electing a leader")
        .finish()
}

/// A new cluster must bootstrap even if one of its three servers has no wrapper.
pub fn mixed_start() -> Result<()> {
    let dkron = Dkron::primary()?;
    let runs = repetitions(1, 5);
    let mut settle_times = Times::default();
    for run in 0..runs {
        let plain_server = u32::try_from(run)? % 3;
        Cluster::with(ClusterSpec { grace: seconds(30), ..ClusterSpec::new(&dkron, 3) }, "mixed", |cluster| {
            in_parallel(&[0, 1, 2], &[], |server| {
                cluster.start_as(server, if server == plain_server { LaunchMode::Plain } else { LaunchMode::Wrapped })
            })?;
            settle_times.push(cluster.wait_until_settled(&[0, 1, 2], Duration::ZERO, seconds(180))?);
            Ok(())
        })?;
    }
    Row::new("first start, one of three without the wrapper", &dkron, runs, "leader and all voters <= 60 s")
        .measure("after", &settle_times)
        .at_most(settle_times.longest(), seconds(60), "the start")
        .finish()
}

/// Repeatedly starts the servers from scratch and without the wrapper, until their bootstrap stalls and they elect no
/// leader. Returns the number of attempts. Meanwhile it loads the CPUs, as other pods would, because load makes the
/// race condition that causes the stall more likely.
fn start_until_stalled(cluster: &Cluster, kind: DkronKind) -> Result<usize> {
    // Only real dkron needs CPU load to provoke a stalled bootstrap. The fake dkron's bootstrap stalls without it.
    let load_threads = if kind == DkronKind::Fake { 0 } else { CPU_LOAD_THREADS };
    let done = AtomicBool::new(false);
    thread::scope(|scope| {
        for _ in 0..load_threads {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
        }
        let starts = (1..=MAX_START_ATTEMPTS).find_map(|attempt| match has_stalled(cluster) {
            Ok(false) => None,
            Ok(true) => Some(Ok(attempt)),
            Err(error) => Some(Err(error)),
        });
        done.store(true, Ordering::Relaxed);
        starts.unwrap_or_else(|| bail!("none of {MAX_START_ATTEMPTS} starts of plain dkron stalled"))
    })
}

fn has_stalled(cluster: &Cluster) -> Result<bool> {
    in_parallel(&[0, 1, 2], &[], |server| cluster.start(server))?;
    let start = cluster.now();
    if cluster.wait_for_leader(start, STALL_TIMEOUT).is_err() {
        cluster.note("the bootstrap of plain dkron has stalled");
        return Ok(true);
    }
    for server in [0, 1, 2] {
        cluster.kill(server)?;
        cluster.lose_disk(server)?;
    }
    Ok(false)
}
