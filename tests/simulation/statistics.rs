//! Runs many fault schedules on all CPU cores, and aggregates their results.

use std::fmt;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use crate::coverage::Coverage;
use crate::invariants::Violation;
use crate::runner::run;
use crate::schedule::Schedule;
use crate::timing::max_gap;

/// The aggregated results of many simulation runs. They are the same however many threads the runs were spread over.
#[derive(Debug, Default)]
pub struct Statistics {
    pub schedule_count: u64,
    /// The fault schedules that violated an invariant, sorted by seed.
    pub violations: Vec<(Schedule, Violation)>,
    /// The seeds of the fault schedules that did not recover by themselves, sorted.
    pub manual_recovery_seeds: Vec<u64>,
    pub leaderless_dkron_4: LeaderlessTimes,
    pub leaderless_dkron_3: LeaderlessTimes,
    /// The longest gap (see [`crate::timing::Gaps`]) of each schedule, the longest first.
    pub gaps: Vec<Gap>,
    pub coverage: Coverage,
    /// The simulated time of all schedules together.
    pub simulated_time: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Gap {
    pub duration: u64,
    pub seed: u64,
    pub limit: u64,
}

/// For each simulation run, the milliseconds that the cluster had no leader. [`Statistics::collect`] sorts the values.
#[derive(Debug, Default)]
pub struct LeaderlessTimes(Vec<u64>);

impl LeaderlessTimes {
    pub fn mean_seconds(&self) -> f64 {
        self.0.iter().sum::<u64>() as f64 / 1_000.0 / self.0.len().max(1) as f64
    }

    fn percentile_seconds(&self, percentile: usize) -> f64 {
        self.0.get(self.0.len() * percentile / 100).map_or(0.0, |time| *time as f64 / 1_000.0)
    }
}

impl Statistics {
    /// Runs the fault schedule that `generate` returns for each of the `seeds`.
    pub fn collect(seeds: Range<u64>, generate: impl Fn(u64) -> Schedule + Sync) -> Self {
        let next_seed = AtomicU64::new(seeds.start);
        let total = Mutex::new(Self::default());
        let worker = || {
            let mut partial = Self::default();
            loop {
                let seed = next_seed.fetch_add(1, Ordering::Relaxed);
                if seed >= seeds.end {
                    break;
                }
                partial.run_and_record(generate(seed));
            }
            total.lock().expect("no worker thread has panicked").merge(partial);
        };
        thread::scope(|scope| {
            for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
                scope.spawn(worker);
            }
        });
        let mut total = total.into_inner().expect("no worker thread has panicked");
        total.violations.sort_by_key(|(schedule, _)| schedule.seed);
        total.manual_recovery_seeds.sort_unstable();
        total.gaps.sort_unstable_by(|a, b| b.cmp(a));
        total.leaderless_dkron_4.0.sort_unstable();
        total.leaderless_dkron_3.0.sort_unstable();
        total
    }

    fn run_and_record(&mut self, schedule: Schedule) {
        let result = run(&schedule, false);
        self.schedule_count += 1;
        self.coverage.merge(&result.coverage);
        self.simulated_time += result.simulated_time;
        let times = if schedule.params.dkron_3 { &mut self.leaderless_dkron_3 } else { &mut self.leaderless_dkron_4 };
        times.0.push(result.leaderless_time);
        let limit = max_gap(&schedule);
        self.gaps.push(Gap { duration: result.longest_gap, seed: schedule.seed, limit });
        if result.needs_manual_recovery {
            self.manual_recovery_seeds.push(schedule.seed);
        }
        self.violations.extend(result.violation.map(|violation| (schedule, violation)));
    }

    fn merge(&mut self, other: Self) {
        self.schedule_count += other.schedule_count;
        self.violations.extend(other.violations);
        self.manual_recovery_seeds.extend(other.manual_recovery_seeds);
        self.leaderless_dkron_4.0.extend(other.leaderless_dkron_4.0);
        self.leaderless_dkron_3.0.extend(other.leaderless_dkron_3.0);
        self.gaps.extend(other.gaps);
        self.coverage.merge(&other.coverage);
        self.simulated_time += other.simulated_time;
    }
}

impl fmt::Display for Statistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (version, times) in [(4, &self.leaderless_dkron_4), (3, &self.leaderless_dkron_3)] {
            writeln!(
                f,
                "time without a leader, dkron {version}: mean {:.1} s, p90 {:.1} s, p99 {:.1} s",
                times.mean_seconds(),
                times.percentile_seconds(90),
                times.percentile_seconds(99)
            )?;
        }
        let longest: Vec<_> =
            self.gaps.iter().take(10).map(|gap| format!("{} s (seed {})", gap.duration / 1_000, gap.seed)).collect();
        let long_count = self.gaps.partition_point(|gap| gap.duration > 30_000);
        writeln!(f, "gaps after the failures have ended: {long_count} over 30 s; the longest: {}", longest.join(", "))?;
        write!(
            f,
            "{} of {} schedules need manual recovery; invariant violations: {}",
            self.manual_recovery_seeds.len(),
            self.schedule_count,
            self.violations.len()
        )
    }
}
