//! What counts as a hung dkron.

use super::scene::{Scene, follows, marker};
use super::stop::stopped;
use crate::wrapper::state_machine::*;

fn frozen() -> Scene {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1, 2]);
    scene.own = None;
    scene.probes_time_out = true;
    scene.hear(Input::Own(None));
    scene
}

#[test]
fn a_hung_dkron_is_killed_and_started_again() {
    let mut scene = frozen();
    scene.pass(24_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![], &Reason::Unreachable));
    scene.pass(7_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Kill], &Reason::Hung));
    scene.hear(Input::Ended(137));
    scene.pass(1_000);
    assert!(scene.starts().is_some());
}

#[test]
fn a_hung_dkron_does_not_use_up_the_grace_period() {
    assert_eq!(stopped(frozen(), 31_000).wants(), [Action::Term, Action::Kill]);
}

#[test]
fn any_response_resets_the_count() {
    let mut scene = frozen();
    for _ in 0..10 {
        scene.pass(20_000);
        scene.hear(Input::Probed { timed_out: false });
    }
    assert_eq!(scene.wants(), []);
}

#[test]
fn an_absent_sidecar_is_not_a_hang() {
    let mut scene = frozen();
    scene.probes_time_out = false;
    scene.pass(600_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn a_slow_start_is_not_a_hang() {
    let mut scene = Scene::of(0, 3, Some(marker(&[0, 1, 2])));
    scene.others.insert(1, follows(1, 1, &[1, 2]));
    scene.probes_time_out = true;
    scene.pass(500);
    assert!(scene.starts().is_some());
    scene.pass(600_000);
    assert_eq!(scene.wants(), []);
}
