//! Runs one fault schedule in a new [`World`].

use crate::coverage::Coverage;
use crate::invariants::Violation;
use crate::kubernetes::StatefulSet;
use crate::names::NEIGHBOUR_REPLICAS;
use crate::schedule::Schedule;
use crate::world::{Event, World};

/// The simulated time, in milliseconds, at which a run is cut off.
const TIME_LIMIT: u64 = 2_000_000;

/// The result of one fault schedule.
#[derive(Debug)]
pub struct RunResult {
    pub violation: Option<Violation>,
    /// The cluster did not recover by itself after the failures had ended.
    pub needs_manual_recovery: bool,
    pub coverage: Coverage,
    /// A readable log of the run's events. Empty unless `run` was called with `record_timeline`.
    pub timeline: Vec<String>,
    pub simulated_time: u64,
    /// How long the StatefulSet under test had no leader after its first election.
    pub leaderless_time: u64,
    /// See [`crate::timing::Gaps`].
    pub longest_gap: u64,
}

/// Runs `schedule` until the cluster has recovered, an invariant is violated, or time runs out.
pub fn run(schedule: &Schedule, record_timeline: bool) -> RunResult {
    let neighbour_replicas = if schedule.has_neighbour { NEIGHBOUR_REPLICAS } else { 0 };
    let main_set = StatefulSet::new(schedule.size, schedule.first_ordinal, schedule.ordered_ready, 0);
    let neighbour_set = StatefulSet::new(neighbour_replicas, schedule.first_ordinal, false, 0);
    let mut world =
        World::new(schedule.seed, schedule.params.clone(), [main_set, neighbour_set], schedule.first_ordinal);
    world.timeline = record_timeline.then(Vec::new);
    world.start(schedule.has_neighbour);
    for (index, timed) in schedule.operations.iter().enumerate() {
        world.enqueue(timed.at, Event::Operation(index as u16));
    }
    world.enqueue(schedule.heal_at, Event::Heal);
    world.run_until(TIME_LIMIT, schedule);
    world.coverage.slowest_recovery.seed = schedule.seed;
    RunResult {
        violation: world.violation,
        needs_manual_recovery: world.needs_manual_recovery,
        coverage: world.coverage,
        timeline: world.timeline.unwrap_or_default(),
        simulated_time: world.now,
        leaderless_time: world.leaderless_time,
        longest_gap: world.gaps.longest,
    }
}

impl World {
    /// Creates the simulated StatefulSets, and starts the periodic events by enqueueing the first occurrence of each.
    pub fn start(&mut self, has_neighbour: bool) {
        for set in 0..=u8::from(has_neighbour) {
            let uid = self.new_uid();
            self.sets[usize::from(set)].uid = uid;
            self.enqueue(10, Event::ReconcileSet(set));
        }
        self.enqueue(100, Event::RaftTick);
        self.enqueue(150, Event::GossipTick);
        self.enqueue(500, Event::CheckRecovery);
    }
}
