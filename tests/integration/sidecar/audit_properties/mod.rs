//! Runs the real auditor against a model of dkron and the API server, through seeded random failures: changes of leader
//! after which the old sidecar goes on, write conflicts, lost requests and responses, API server outages, erased
//! histories, and crashes between the start of a run and its record.
//!
//! No due time may be started twice, and none may be dropped silently.

mod sidecar;
mod world;

use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Mutex;
use std::task::{Context, Waker};

use dkron_ha::common::protocol::run_log::job_key;
use dkron_ha::job_runs::report::{Miss, Outcome};
use test_support::cases;

use crate::backup_properties::lock;
use sidecar::Sidecar;
use world::{Defect, END, Remains, Situation, World};

const DEFAULT_CASES: u64 = 20;

/// Runs one case to its end.
fn run(seed: u64, defect: Option<Defect>) -> World {
    run_to_end(World::new(seed, defect))
}

fn run_to_end(world: World) -> World {
    let world = Mutex::new(world);
    let mut sidecars: Vec<Pin<Box<dyn Future<Output = ()>>>> = Vec::new();
    while lock(&world).second() < END {
        let new_scheduler = lock(&world).advance();
        if let Some(start) = new_scheduler {
            sidecars.push(Box::pin(Sidecar::new(&world).run(start)));
        }
        // Each poll lets a sidecar make one request.
        sidecars.retain_mut(|sidecar| {
            let requests = lock(&world).random.usize(..12);
            (0..requests).all(|_| sidecar.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending())
        });
    }
    drop(sidecars);
    world.into_inner().expect("an unpoisoned lock")
}

/// Compares the stored report with what really happened. Returns the first job for which they disagree.
fn find_violation(world: &mut World) -> Option<String> {
    let report = world.config_map.decode().expect("a valid report");
    for job in &world.jobs {
        let outcomes: Vec<_> = report
            .misses
            .iter()
            .filter(|miss| miss.job == job.name)
            .map(dkron_ha::job_runs::report::Miss::outcome)
            .collect();
        let is_cleared = job.executions.iter().any(|execution| execution.remains <= Remains::Status);
        let may_start = job.has_catch_up || world.has_people;
        let situation = match (job.scheduled_starts, job.requested_starts, &outcomes[..]) {
            (1, 0, []) => continue,
            (0, 0, [Outcome::Lost]) if !job.has_catch_up => Situation::Lost,
            (0, 1, [Outcome::CaughtUp { .. }]) if may_start => Situation::CaughtUp,
            (0, 0, [Outcome::Unconfirmed { .. }]) if may_start => Situation::Unconfirmed,
            (0, 1, [Outcome::Unconfirmed { .. }]) if is_cleared => Situation::Unconfirmed,
            (0, 0, [Outcome::Unknown { .. }]) => Situation::Unknown,
            (1, 0, [Outcome::Unknown { .. }]) if is_cleared => Situation::Unknown,
            _ => {
                let key = job_key(&job.name);
                let lines: Vec<_> =
                    world.leader_logs.iter().flatten().chain(&world.node_log).filter(|line| line.job == key).collect();
                return Some(format!("{job:?} has the outcomes {outcomes:?}, with {lines:?} and {:?}", report.gaps));
            }
        };
        let is_alerted = report.misses.iter().any(|miss| miss.job == job.name && miss.lost_at().is_some());
        if job.scheduled_starts + job.requested_starts == 0 && !is_alerted {
            return Some(format!("{job:?} never started, and fires no alert: {outcomes:?}"));
        }
        world.situations.insert(situation);
    }
    None
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_no_due_time_is_started_twice_or_dropped_silently() {
    let seeds = cases::seeds(DEFAULT_CASES);
    let cases = seeds.end - seeds.start;
    let mut situations = BTreeSet::new();
    let (mut missed, mut unknown) = (0, 0);
    for seed in seeds {
        let mut world = tokio::task::unconstrained(async { run(seed, None) }).await;
        let violation = find_violation(&mut world);
        assert_eq!(violation, None, "replay it with DKRON_HA_SEED={seed}");
        let was_missed = |miss: &&Miss| world.jobs.iter().any(|job| job.name == miss.job && job.scheduled_starts == 0);
        let misses = world.config_map.decode().expect("a valid report").misses;
        missed += misses.iter().filter(was_missed).count();
        unknown += misses.iter().filter(was_missed).filter(|miss| miss.is_unknown()).count();
        situations.extend(world.situations);
    }
    if cases >= DEFAULT_CASES {
        assert_eq!(situations, Situation::ALL.into(), "the cases do not reach every situation");
        assert!(unknown * 10 < missed, "{unknown} of {missed} missed runs were only reported as unknown");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_two_people_who_run_the_missed_jobs_start_none_twice() {
    let (mut started, mut left) = (0, 0);
    for seed in cases::seeds(DEFAULT_CASES) {
        let mut world = World::new(seed, None);
        world.has_people = true;
        let mut world = tokio::task::unconstrained(async { run_to_end(world) }).await;
        assert_eq!(find_violation(&mut world), None, "replay it with DKRON_HA_SEED={seed}");
        let misses = world.config_map.decode().expect("a valid report").misses;
        started += world.jobs.iter().filter(|job| !job.has_catch_up && job.requested_starts > 0).count();
        left += misses.iter().filter(|miss| *miss.outcome() == Outcome::Lost).count();
    }
    assert!(
        cases::replayed_seed().is_some() || left < started,
        "{started} lost jobs were started, and {left} were not"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_no_job_is_started_for_a_miss_that_was_made_up_or_closed() {
    let seeds = cases::seeds(DEFAULT_CASES);
    let cases = seeds.end - seeds.start;
    let mut outcomes = BTreeSet::new();
    for seed in seeds {
        let mut world = World::new(seed, None);
        (world.has_people, world.has_owners) = (true, true);
        let world = tokio::task::unconstrained(async { run_to_end(world) }).await;
        let wrong =
            world.jobs.iter().find(|job| job.was_started_wrongly || job.scheduled_starts + job.requested_starts > 1);
        assert!(wrong.is_none(), "{wrong:?}; replay it with DKRON_HA_SEED={seed}");
        outcomes.extend(world.config_map.decode().expect("a valid report").misses.iter().map(Miss::outcome_text));
    }
    let expected = ["cancelled", "dismissed", "ran since", "run by hand"].into();
    assert!(cases < DEFAULT_CASES || outcomes.is_superset(&expected), "the cases only reach {outcomes:?}");
}

#[tokio::test]
#[ignore = "slow"]
async fn slow_the_test_detects_a_broken_assumption() {
    for defect in [Defect::FormerLeaderCanWrite, Defect::AnswerComesBeforeTheStart, Defect::LogLacksRuns] {
        let detect = async { (0..200).any(|seed| find_violation(&mut run(seed, Some(defect))).is_some()) };
        assert!(tokio::task::unconstrained(detect).await, "{defect:?}");
    }
}
