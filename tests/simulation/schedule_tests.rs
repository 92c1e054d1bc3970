//! The tests that run many random fault schedules, and the limits on how many of those may violate an invariant or need
//! manual recovery.

use std::time::Instant;

use crate::bug_detection;
use crate::bugs::Bug;
use crate::cases;
use crate::invariants::ViolationKind;
use crate::report;
use crate::runner::run;
use crate::schedule::{Profile, Schedule};
use crate::statistics::Statistics;

/// The number of fault schedules. `cargo test` runs fewer, because it builds without
/// optimisation.
const DEFAULT_SCHEDULE_COUNT: u64 = if cfg!(debug_assertions) { 40 } else { 300 };
/// The violation limits in `Limits` are counts per this many fault schedules. It is also the smallest number of
/// schedules for which the mean time without a leader is checked, because the means of smaller samples are too noisy.
const SAMPLE_SIZE: u64 = 10_000;
/// The upper limit on the time that a dkron 4 cluster spends without a leader, averaged over the fault schedules of
/// `Profile::Ordinary`.
const MAX_LEADERLESS_SECONDS_DKRON_4: f64 = 12.1;
/// The upper limit on the time that a dkron 3 cluster spends without a leader, averaged over the fault schedules of
/// `Profile::Ordinary`.
const MAX_LEADERLESS_SECONDS_DKRON_3: f64 = 19.3;

/// How many fault schedules may end in a split brain, in lost log entries, or in a cluster that needs manual recovery.
/// The violations `Diverged`, `SilentFailure`, `SilentWait` and `EndlessLoop` are never allowed.
struct Limits {
    /// How many fault schedules may end in a split brain, out of every [`SAMPLE_SIZE`] schedules.
    split_brain: u64,
    /// How many fault schedules may lose committed log entries, out of every [`SAMPLE_SIZE`] schedules.
    entries_lost: u64,
    manual_recovery_percent: u64,
}

const INTACT_DISK_LIMITS: Limits = Limits { split_brain: 0, entries_lost: 0, manual_recovery_percent: 1 };
const EXTREME_LIMITS: Limits = Limits { split_brain: 20, entries_lost: 4, manual_recovery_percent: 10 };

/// Runs fault schedules with restarts, crashes, scaling, network partitions, node failures and API server outages.
pub fn run_ordinary() -> Result<(), String> {
    run_schedules(Profile::Ordinary, &INTACT_DISK_LIMITS)
}

/// Runs the schedules of `run_ordinary`, each followed by a restart of all servers.
pub fn run_full_restarts() -> Result<(), String> {
    run_schedules(Profile::FullRestart, &INTACT_DISK_LIMITS)
}

/// Runs fault schedules that, in addition to the failures of `run_ordinary`, have lost disks, servers without a
/// wrapper, and wrappers with an incompatible protocol version.
///
/// The test tolerates a limited number of these known invariant violations, which `docs/recovery.md` covers:
///
/// - A StatefulSet is scaled down to a server that has just lost its disk, and that server bootstraps a new cluster.
/// - A dkron without a wrapper bootstraps, or joins an address that now belongs to another StatefulSet.
/// - The vote of a server with an empty disk elects a leader with an outdated log.
pub fn run_extreme() -> Result<(), String> {
    run_schedules(Profile::Extreme, &EXTREME_LIMITS)
}

/// Runs fault schedules with the failures of `run_ordinary`, while wrappers of dkron-ha's previous release and current
/// wrappers share a cluster.
#[cfg(feature = "released")]
pub fn run_mixed() -> Result<(), String> {
    run_schedules(Profile::Mixed, &Limits { entries_lost: 1, ..INTACT_DISK_LIMITS })
}

/// Every cluster heals from a stray follower by itself, within 90 s.
pub fn run_stray_followers() -> Result<(), String> {
    let count = cases::count(DEFAULT_SCHEDULE_COUNT).min(SAMPLE_SIZE) / 4;
    for schedule in (0..count).map(Schedule::with_only_a_stray_follower) {
        let result = run(&schedule, false);
        // The model's leader adds a removed server again only at its next periodic reconcile.
        let limit = 86_000 + schedule.params.reconcile_interval;
        let duration = result.coverage.slowest_recovery.duration;
        if result.needs_manual_recovery || result.violation.is_some() || duration > limit {
            let timeline = run(&schedule, true).timeline.join("\n");
            return Err(format!("{}\n{timeline}\ndid not heal in time", report::describe_schedule(&schedule)));
        }
    }
    Ok(())
}

fn run_schedules(profile: Profile, limits: &Limits) -> Result<(), String> {
    if let Some(seed) = cases::replayed_seed() {
        return replay(seed, profile);
    }
    let count = cases::count(DEFAULT_SCHEDULE_COUNT);
    let started = Instant::now();
    let statistics =
        Statistics::collect(cases::seeds(DEFAULT_SCHEDULE_COUNT), |seed| Schedule::new(seed, profile, Bug::None));
    println!("{}\n{statistics}", report::describe_coverage(&statistics, started.elapsed()));
    for (schedule, violation) in &statistics.violations {
        println!("seed {}: {}: {}", schedule.seed, violation.kind, violation.details);
    }
    let manual_seeds = &statistics.manual_recovery_seeds;
    println!("first seeds that need manual recovery: {:?}", &manual_seeds[..manual_seeds.len().min(20)]);

    check_violations(&statistics, limits)?;
    // The bound does not apply to servers that have lost their disks.
    if let Some(gap) = statistics.gaps.iter().find(|gap| gap.duration > gap.limit && profile != Profile::Extreme) {
        return Err(format!("there was no leader for too long after the failures had ended: {gap:?}"));
    }
    let manual_count = manual_seeds.len() as u64;
    let manual_limit = (limits.manual_recovery_percent * count).div_ceil(100) + 2;
    if manual_count > manual_limit {
        return Err(format!("{manual_count} of {count} schedules need manual recovery; the limit is {manual_limit}"));
    }
    let is_too_slow = statistics.leaderless_dkron_4.mean_seconds() > MAX_LEADERLESS_SECONDS_DKRON_4
        || statistics.leaderless_dkron_3.mean_seconds() > MAX_LEADERLESS_SECONDS_DKRON_3;
    if profile == Profile::Ordinary && count >= SAMPLE_SIZE && is_too_slow {
        return Err(format!(
            "the mean time without a leader exceeds its limit of {MAX_LEADERLESS_SECONDS_DKRON_4} s for dkron 4 or \
             {MAX_LEADERLESS_SECONDS_DKRON_3} s for dkron 3"
        ));
    }
    Ok(())
}

/// The allowances are rounded down, so a small run allows no violation. Its seeds are fixed, and have none.
fn check_violations(statistics: &Statistics, limits: &Limits) -> Result<(), String> {
    for (position, (schedule, violation)) in statistics.violations.iter().enumerate() {
        let per_sample = match violation.kind {
            ViolationKind::SplitBrain => limits.split_brain,
            ViolationKind::EntriesLost => limits.entries_lost,
            ViolationKind::Diverged
            | ViolationKind::SilentFailure
            | ViolationKind::SilentWait
            | ViolationKind::EndlessLoop => 0,
        };
        let earlier = statistics.violations[..position].iter().filter(|(_, other)| other.kind == violation.kind);
        if earlier.count() as u64 >= per_sample * statistics.schedule_count / SAMPLE_SIZE {
            return Err(report::describe_violation(schedule, violation));
        }
    }
    Ok(())
}

/// Even the smallest run, with the widest limits, must fail if a bug splits the cluster in one schedule in twenty.
pub fn run_rare_split_brain() -> Result<(), String> {
    let bug = Bug::AssumesMissingPeerIsEmpty;
    let statistics = Statistics::collect(0..40, |seed| match seed % 20 {
        1 => bug_detection::schedule(seed, bug, bug_detection::targeted_operations(bug).as_deref()),
        _ => Schedule::new(seed, Profile::Extreme, Bug::None),
    });
    match check_violations(&statistics, &EXTREME_LIMITS) {
        Err(report) if report.contains(&ViolationKind::SplitBrain.to_string()) => Ok(()),
        other => Err(format!("the split brain was not reported: {other:?}")),
    }
}

/// Runs one fault schedule, and prints its operations and its timeline.
fn replay(seed: u64, profile: Profile) -> Result<(), String> {
    let schedule = Schedule::new(seed, profile, Bug::None);
    println!("{}", report::describe_schedule(&schedule));
    let result = run(&schedule, true);
    for line in &result.timeline {
        println!("{line}");
    }
    result.violation.map_or(Ok(()), |violation| Err(report::describe_violation(&schedule, &violation)))
}
