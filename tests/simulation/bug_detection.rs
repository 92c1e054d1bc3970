//! Tests that the simulation is sensitive enough to detect each deliberate bug in `bugs`.
//!
//! The same fault schedules run with and without the bug. The bug must cause clearly more violations, more manual
//! recoveries, or more time without a leader.

use crate::bugs::Bug;
use crate::kubernetes::PodKind;
use crate::names::MAX_REPLICAS;
use crate::schedule::{Operation, Profile, Schedule, TimedOperation};
use crate::statistics::Statistics;

const SCHEDULES_PER_BUG: u64 = 1_500;

/// Simulates each deliberate wrapper bug and prints its effect. Fails if the results with any bug are not clearly worse
/// than those without it.
pub fn check_all() -> Result<(), String> {
    let random_baseline = measure(Bug::None, None);
    let mut undetected = Vec::new();
    for bug in Bug::ALL {
        let operations = targeted_operations(*bug);
        let with_bug = measure(*bug, operations.as_deref());
        let targeted_baseline = operations.as_ref().map(|operations| measure(Bug::None, Some(operations)));
        let baseline = targeted_baseline.as_ref().unwrap_or(&random_baseline);
        println!("{:<90} {}", bug.description(), describe_effect(&with_bug, baseline));
        if !is_detected(&with_bug, baseline) {
            undetected.push(bug.description());
        }
    }
    if undetected.is_empty() {
        Ok(())
    } else {
        Err(format!("these bugs were not detected in {SCHEDULES_PER_BUG} schedules: {undetected:#?}"))
    }
}

/// Runs fault schedules of `Profile::Extreme` with `bug` in every wrapper. If `operations` are given, they replace the
/// randomly generated failures and changes of each schedule.
fn measure(bug: Bug, operations: Option<&[TimedOperation]>) -> Statistics {
    Statistics::collect(0..SCHEDULES_PER_BUG, |seed| schedule(seed, bug, operations))
}

pub fn schedule(seed: u64, bug: Bug, operations: Option<&[TimedOperation]>) -> Schedule {
    let mut schedule = Schedule::new(seed, Profile::Extreme, bug);
    if let Some(operations) = operations {
        schedule.operations = operations.to_vec();
        schedule.heal_at = operations.last().map_or(0, |last| last.at + 60_000);
        schedule.size = 3;
        schedule.has_neighbour = true;
        schedule.params.ephemeral = false;
        schedule.params.reuse_ips = true;
        schedule.params.dns_positive_ttl = 30_000;
    }
    schedule
}

/// Returns a fixed sequence of failures that triggers `bug`, if random failures would trigger it too rarely. Returns
/// `None` for all other bugs.
pub fn targeted_operations(bug: Bug) -> Option<Vec<TimedOperation>> {
    let timed = |at, operation| TimedOperation { at, operation };
    let force_delete = |at, slot, lose_disk| timed(at, Operation::ForceDeletePod { slot, lose_disk });
    Some(match bug {
        // The first server loses its disk while the servers that have Raft state are down.
        Bug::BootstrapsOnTimeout | Bug::AssumesMissingPeerIsEmpty => vec![
            timed(10_000, Operation::NodeOutage { slot: 1, duration: 90_000 }),
            timed(10_000, Operation::NodeOutage { slot: 2, duration: 90_000 }),
            force_delete(10_100, 0, true),
        ],
        // All servers run a wrapper with an incompatible protocol version, and restart together. Server 0 comes back
        // with an empty disk and the current wrapper.
        Bug::AssumesOtherProtocolIsEmpty => vec![
            timed(0, Operation::SetPodKind(0b111, PodKind::OtherProtocol)),
            timed(15_000, Operation::SetPodKind(0b001, PodKind::Current)),
            force_delete(15_100, 0, true),
            force_delete(15_100, 1, false),
            force_delete(15_100, 2, false),
        ],
        // Pods with the same name in two namespaces repeatedly swap IP addresses. Meanwhile, server 0 in each namespace
        // restarts with an empty disk, and polls its peers at addresses that may now belong to the other namespace.
        Bug::SkipsIdentityCheck => {
            let in_both_sets = |at, ordinal, lose_disk| {
                [force_delete(at, ordinal, lose_disk), force_delete(at, MAX_REPLICAS + ordinal, lose_disk)]
            };
            let swap_addresses =
                |at| [in_both_sets(at, 1, false), in_both_sets(at, 2, false), in_both_sets(at + 100, 0, true)].concat();
            [15_000, 40_000, 65_000, 90_000].into_iter().flat_map(swap_addresses).collect()
        }
        // Server 0, which usually leads, is cut off while it appends entries. Then all servers get new addresses.
        Bug::WritesPeersJson => vec![
            timed(30_000, Operation::Partition(0b001)),
            force_delete(40_000, 0, false),
            force_delete(40_000, 1, false),
            force_delete(40_000, 2, false),
            timed(40_000, Operation::HealNetwork),
        ],
        // Server 1 misses some entries. After a full stop it returns first, and gets the address of server 0.
        Bug::TrustsStoredAddresses => vec![
            timed(30_000, Operation::NodeOutage { slot: 1, duration: 30_000 }),
            timed(40_000, Operation::Scale(0)),
            timed(60_000, Operation::NodeOutage { slot: 0, duration: 20_000 }),
            timed(60_000, Operation::NodeOutage { slot: 2, duration: 20_000 }),
            timed(60_000, Operation::Scale(3)),
        ],
        // Server 2 swaps addresses with a neighbour, and starts while it cannot see that Serf still has its name.
        Bug::IgnoresNameConflict => vec![
            timed(30_000, Operation::Partition(0b100)),
            force_delete(30_000, 2, false),
            force_delete(30_000, MAX_REPLICAS + 2, false),
            timed(33_000, Operation::HealNetwork),
        ],
        _ => return None,
    })
}

/// Whether the simulation results with a deliberate bug are worse than `baseline`, the results without it, by more than
/// random variation.
fn is_detected(with_bug: &Statistics, baseline: &Statistics) -> bool {
    with_bug.violations.len() > baseline.violations.len() + 1
        || with_bug.manual_recovery_seeds.len() > baseline.manual_recovery_seeds.len() * 3 / 2 + 5
        || with_bug.leaderless_dkron_4.mean_seconds() > baseline.leaderless_dkron_4.mean_seconds() * 1.25
}

fn describe_effect(with_bug: &Statistics, baseline: &Statistics) -> String {
    format!(
        "violations {} (baseline {}), manual recoveries {} ({}), time without a leader {:.1} s ({:.1} s)",
        with_bug.violations.len(),
        baseline.violations.len(),
        with_bug.manual_recovery_seeds.len(),
        baseline.manual_recovery_seeds.len(),
        with_bug.leaderless_dkron_4.mean_seconds(),
        baseline.leaderless_dkron_4.mean_seconds()
    )
}
