//! The first start of a StatefulSet, with empty disks. The cluster must bootstrap quickly, and never stall.

use std::time::Duration;

use anyhow::Result;
use fastrand::Rng;
use test_support::report::{Row, Times};

use crate::cluster::{Cluster, ClusterSpec, Dkron, Ordinal};
use crate::report::RowExt as _;

use super::{repetitions, seconds};

/// A start that takes longer than this counts as stalled.
const STALL_TIMEOUT: Duration = seconds(60);

pub fn three_servers() -> Result<()> {
    measure_starts("first start, 3 servers", 3, repetitions(3, 50), Duration::ZERO)
}

pub fn five_servers() -> Result<()> {
    measure_starts("first start, 5 servers", 5, repetitions(1, 10), Duration::ZERO)
}

pub fn two_servers() -> Result<()> {
    measure_starts("first start, 2 servers", 2, repetitions(1, 10), Duration::ZERO)
}

pub fn one_server() -> Result<()> {
    measure_starts("first start, 1 server", 1, repetitions(1, 3), Duration::ZERO)
}

pub fn staggered() -> Result<()> {
    measure_starts("first start, 3 servers, up to 3 s apart", 3, repetitions(1, 10), seconds(3))
}

fn measure_starts(scenario: &str, size: u32, runs: usize, max_delay: Duration) -> Result<()> {
    let dkron = Dkron::primary()?;
    let ordinals: Vec<Ordinal> = (0..size).collect();
    let mut start_times = Times::default();
    let mut stalls = Vec::new();
    for run in 0..runs {
        let outcome = Cluster::with(ClusterSpec::new(&dkron, size), "first-start", |cluster| {
            cluster.start_all(max_delay, &mut Rng::with_seed(run as u64))?;
            cluster.wait_until_settled(&ordinals, Duration::ZERO, STALL_TIMEOUT)
        });
        match outcome {
            Ok(time) => start_times.push(time),
            Err(error) => stalls.push(format!("{error:#}")),
        }
    }
    // The test starts each container after a random delay of up to `max_delay`. Add `max_delay` to the time limit for
    // the bootstrap, because the wrapper does not cause that delay.
    let limit = seconds(5) + max_delay;
    Row::new(scenario, &dkron, runs, "0 stalls; median to a leader and all voters <= 5 s")
        .measure("stalls", stalls.len())
        .measure("leader and all voters after", &start_times)
        .check(stalls.is_empty(), &stalls.join("; "))
        .at_most(start_times.median(), limit, "the median start")
        .finish()
}
