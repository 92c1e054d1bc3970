//! The leadership transfer of a stopping leader.

use super::scene::{Scene, follows};
use super::stop::{at, stopped};
use crate::wrapper::state_machine::*;

const ALL: [u32; 3] = [0, 1, 2];

/// Server 0 has asked server 1 to take over, and has stepped down.
fn during_election(members: &[u32]) -> Scene {
    let mut scene = stopped(Scene::in_cluster(0, 0, members), 750);
    assert_eq!(scene.wants(), [Action::HandOver(at(1))]);
    scene.term += 1;
    scene.serve(None, members);
    scene
}

#[test]
fn among_settled_followers_the_one_that_a_rollout_replaces_last_is_preferred() {
    let mut scene = Scene::in_cluster(2, 2, &ALL);
    scene.others.insert(0, State { voter_for: Some(100_000), ..follows(0, 2, &ALL) });
    scene.others.insert(1, State { voter_for: Some(200_000), ..follows(1, 2, &ALL) });
    assert_eq!(stopped(scene, 750).wants(), [Action::HandOver(at(0))]);
}

#[test]
fn the_transfer_waits_until_the_follower_has_the_whole_log() {
    let mut scene = Scene::in_cluster(0, 0, &ALL);
    scene.lag = [(1, 1), (2, 1)].into();
    let mut scene = stopped(scene, 2_000);
    assert_eq!(scene.wants(), []);
    scene.lag.remove(&1);
    scene.pass(250);
    assert_eq!(scene.wants(), [Action::HandOver(at(1))]);
}

#[test]
fn the_transfer_waits_until_the_leader_has_stopped_writing() {
    let mut scene = stopped(Scene::in_cluster(0, 0, &ALL), 0);
    for _ in 0..40 {
        scene.last_index += 1;
        scene.pass(250);
    }
    assert_eq!(scene.wants(), []);
    scene.pass(250);
    assert_eq!(scene.wants(), [Action::HandOver(at(1))]);
}

#[test]
fn if_the_logs_never_match_a_follower_that_can_win_is_asked() {
    let mut scene = Scene::in_cluster(0, 0, &ALL);
    scene.lag = [(1, 5), (2, 1)].into();
    assert_eq!(stopped(scene, 21_000).wants(), [Action::HandOver(at(2))]);
}

#[test]
fn a_slow_election_is_not_disturbed() {
    let mut scene = during_election(&ALL);
    scene.lag = [(1, 1), (2, 1)].into();
    scene.pass(2_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn after_a_lost_election_the_former_leader_stands_again_at_once() {
    for members in [&ALL[..], &[0, 1]] {
        let mut scene = during_election(members);
        scene.lag = [(1, 1)].into();
        scene.pass(250);
        assert_eq!(scene.wants(), [Action::HandOver(at(0))]);
    }
}

#[test]
fn a_few_lost_elections_do_not_end_the_transfer() {
    let mut scene = during_election(&ALL);
    for _ in 0..4 {
        scene.lag = [(1, 1)].into();
        scene.pass(250);
        assert_eq!(scene.wants(), [Action::HandOver(at(0))]);
        scene.term += 1;
        scene.lag.clear();
        scene.serve(Some(0), &ALL);
        scene.pass(3_000);
        assert_eq!(scene.wants(), [Action::HandOver(at(1))]);
        scene.term += 1;
        scene.serve(None, &ALL);
    }
}

#[test]
fn logs_of_another_term_say_nothing_about_the_election() {
    for term in [1, 3] {
        let mut scene = during_election(&ALL);
        (scene.term, scene.lag) = (term, [(1, 1)].into());
        scene.pass(1_000);
        assert_eq!(scene.wants(), []);
    }
}

#[test]
fn a_transfer_that_has_no_effect_is_given_up() {
    let mut scene = stopped(Scene::in_cluster(0, 0, &ALL), 9_000);
    assert_eq!(scene.wants().last(), Some(&Action::Leave));
    assert!(scene.said.contains(&Reason::TransferFailed));
}

#[test]
fn a_rejected_transfer_goes_to_the_next_follower() {
    let mut scene = stopped(Scene::in_cluster(0, 0, &ALL), 750);
    for target in [1, 2] {
        assert_eq!(scene.wants(), [Action::HandOver(at(target))]);
        scene.hear(Input::HandedOver(at(target), Err("raft closed the connection".into())));
    }
    assert_eq!(scene.wants(), [], "a leader does not ask itself");
}
