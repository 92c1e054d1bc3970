//! How stops and restarts protect job runs.

use super::scene::{Scene, follows, leader};
use super::stop::{at, stopped};
use crate::wrapper::state_machine::*;

const ALL: [u32; 3] = [0, 1, 2];
const REMOTE_RUN: Outcome<Runs> = Ok(Runs { dispatched: 1, local: 0 });
const LOCAL_RUN: Outcome<Runs> = Ok(Runs { dispatched: 1, local: 1 });
const NEW_RUNS_ONLY: Outcome<Runs> = Ok(Runs { dispatched: 0, local: 3 });

fn elect_server_1(scene: &mut Scene) {
    scene.others = [1, 2].map(|other| (other, follows(other, 1, &ALL))).into();
    let own = scene.own.as_mut().expect("dkron runs");
    (own.leader, own.leads) = (Some(leader(1)), false);
    scene.pass(500);
}

fn former_leader(runs: Outcome<Runs>) -> Scene {
    let mut scene = Scene::in_cluster(0, 0, &ALL);
    scene.runs = runs;
    elect_server_1(&mut scene);
    scene
}

#[test]
fn a_former_leader_waits_for_the_runs_that_it_dispatched_and_for_no_others() {
    let mut scene = stopped(former_leader(REMOTE_RUN), 100_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![], &Reason::WaitingForRuns(1)));
    scene.runs = NEW_RUNS_ONLY;
    scene.pass(1_000);
    assert_eq!(scene.wants(), [Action::Leave]);
}

#[test]
fn a_server_that_never_led_leaves_at_once() {
    for runs in [NEW_RUNS_ONLY, Err("dkron answers 500".into())] {
        let mut scene = Scene::in_cluster(0, 1, &ALL);
        scene.runs = runs;
        assert_eq!(stopped(scene, 1_000).wants(), [Action::Leave]);
    }
}

#[test]
fn the_wait_is_bounded_and_a_failed_request_does_not_count_as_idle() {
    for (runs, limit) in [(REMOTE_RUN, 150_000), (LOCAL_RUN, 270_000), (Err("dkron answers 500".into()), 270_000)] {
        let mut scene = stopped(former_leader(runs), limit - 1_000);
        assert_eq!(scene.wants(), []);
        scene.pass(2_000);
        assert_eq!(scene.wants(), [Action::Leave]);
    }
}

#[test]
fn one_failed_poll_does_not_end_a_long_wait() {
    let mut scene = stopped(former_leader(REMOTE_RUN), 60_000);
    scene.hear(Input::Own(None));
    scene.pass(1_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn after_sigterm_dkron_has_the_rest_of_the_grace_period() {
    let mut scene = stopped(Scene::in_cluster(0, 1, &ALL), 1_000);
    scene.hear(Input::Left(Ok(())));
    scene.serve(None, &ALL);
    scene.pass(295_000);
    assert_eq!(scene.wants(), [Action::Leave, Action::Term]);
    assert_eq!(scene.procedure.state(scene.now).members, [], "peers must not see its outdated member list");
    scene.pass(3_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Kill], &Reason::Killing));
}

#[test]
fn a_server_that_leaves_as_the_leader_waits_long_only_for_local_runs() {
    let mut scene = Scene::in_cluster(0, 0, &ALL);
    scene.runs = LOCAL_RUN;
    let mut scene = stopped(scene, 60_000);
    scene.hear(Input::Left(Err("timed out".into())));
    assert_eq!(scene.wants().last(), Some(&Action::Leave));
    scene.runs = REMOTE_RUN;
    scene.pass(4_000);
    assert_eq!(scene.wants(), [Action::Term]);
}

#[test]
fn a_single_server_finishes_its_runs_before_sigterm() {
    let mut scene = stopped(Scene::in_cluster(0, 0, &[0]), 60_000);
    scene.hear(Input::Left(Err("timed out".into())));
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Leave], &Reason::FinishingRuns));
    scene.serve(None, &[0]);
    scene.pass(250);
    assert_eq!(scene.wants().last(), Some(&Action::Term));
}

#[test]
fn when_all_stop_the_followers_keep_the_quorum_for_the_leaders_runs() {
    let mut scene = Scene::in_cluster(2, 1, &ALL);
    scene.want(0, &ALL);
    let leaving = State { phase: Phase::Leaving, ..follows(1, 1, &ALL) };
    scene.others.insert(1, leaving.clone());
    let mut scene = stopped(scene, 60_000);
    assert_eq!(scene.wants(), []);
    scene.others.insert(1, State { leads: false, leader: None, ..leaving });
    scene.pass(250);
    assert_eq!(scene.wants(), [Action::Term]);
}

#[test]
fn an_unhealthy_leader_is_drained_before_its_restart() {
    let mut scene = Scene::in_cluster(0, 0, &ALL);
    scene.runs = REMOTE_RUN;
    scene.own.as_mut().expect("dkron runs").unhealthy = true;
    scene.pass(32_000);
    assert_eq!(scene.wants(), [Action::HandOver(at(1))]);
    elect_server_1(&mut scene);
    scene.pass(60_000);
    assert_eq!(scene.wants(), []);
    scene.runs = NEW_RUNS_ONLY;
    scene.pass(290_000);
    assert_eq!(scene.wants(), [Action::Term]);
    scene.pass(10_000);
    assert_eq!(scene.wants(), [Action::Kill]);
}
