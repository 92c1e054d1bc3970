//! Minimises a fault schedule that violates an invariant, so that its timeline is easier to read.

use crate::invariants::ViolationKind;
use crate::runner::run;
use crate::schedule::Schedule;

/// Simplifies `schedule` one step at a time, for as long as it still causes a violation of the same `kind`.
pub fn shrink(schedule: &Schedule, kind: ViolationKind) -> Schedule {
    let still_fails = |candidate: &Schedule| {
        let violation = run(candidate, false).violation;
        violation.is_some_and(|violation| violation.kind == kind)
    };
    let mut smallest = schedule.clone();
    while let Some(simpler) = simplifications(&smallest).into_iter().find(still_fails) {
        smallest = simpler;
    }
    smallest
}

/// Returns the fault schedules that differ from `original` by one removed operation or one simpler setting.
fn simplifications(original: &Schedule) -> Vec<Schedule> {
    let mut candidates = Vec::new();
    let mut add = |simplify: &dyn Fn(&mut Schedule)| {
        let mut candidate = original.clone();
        simplify(&mut candidate);
        if candidate != *original {
            candidates.push(candidate);
        }
    };
    for index in 0..original.operations.len() {
        add(&|schedule| {
            schedule.operations.remove(index);
        });
    }
    add(&|schedule| schedule.has_neighbour = false);
    add(&|schedule| schedule.first_ordinal = 0);
    add(&|schedule| schedule.ordered_ready = false);
    add(&|schedule| schedule.params.dkron_3 = false);
    add(&|schedule| schedule.params.black_hole = false);
    add(&|schedule| schedule.params.runs_jobs = false);
    add(&|schedule| schedule.params.reuse_ips = false);
    add(&|schedule| schedule.params.ephemeral = false);
    add(&|schedule| {
        schedule.params.dns_positive_ttl = 0;
        schedule.params.dns_negative_ttl = 0;
    });
    add(&|schedule| schedule.params.reconcile_interval = 2_000);
    add(&|schedule| schedule.params.max_start_delay = 400);
    add(&|schedule| schedule.params.grace_seconds = 300);
    add(&|schedule| schedule.size = schedule.size.min(3));
    add(&|schedule| schedule.heal_at = schedule.operations.last().map_or(15_000, |last| last.at + 1_000));
    candidates
}
