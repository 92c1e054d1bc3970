//! How a server stops.

use super::scene::{Scene, follows, holds, ip, leader, marker, name, servers};
use crate::wrapper::state_machine::*;

pub fn at(ordinal: u32) -> std::net::SocketAddr {
    leader(ordinal).rpc_addr.parse().expect("an address")
}

/// It hears TERM, and goes as far as it can for so many milliseconds.
pub fn stopped(mut scene: Scene, time: u64) -> Scene {
    scene.hear(Input::Stop);
    assert_eq!(scene.wants(), [Action::Look]);
    assert!(!scene.is_ready());
    scene.pass(time);
    scene
}

/// dkron ends, and the wrapper with it.
fn ends(mut scene: Scene) {
    scene.own = None;
    scene.hear(Input::Ended(0));
    assert_eq!(scene.wants(), [Action::EndPlugins, Action::Exit(0)]);
}

#[test]
fn a_wait_ends_at_once() {
    let mut scene = Scene::of(0, 3, None);
    scene.pass(500);
    scene.hear(Input::Stop);
    assert_eq!(scene.wants(), [Action::Exit(TERMINATED)]);
}

#[test]
fn a_follower_leaves_and_ends() {
    let mut scene = stopped(Scene::in_cluster(0, 1, &[0, 1, 2]), 1_000);
    assert_eq!(scene.wants(), [Action::Leave]);
    scene.hear(Input::Left(Ok(())));
    assert_eq!(scene.wants(), [Action::Term]);
    ends(scene);
}

#[test]
fn a_leader_hands_over_to_who_has_voted_longest_and_then_leaves() {
    let mut scene = Scene::in_cluster(0, 0, &[0, 1, 2]);
    scene.others.insert(2, State { voter_for: Some(9_000), ..follows(2, 0, &[0, 1, 2]) });
    scene.now.in_second = 100;
    let mut scene = stopped(scene, 2_000);
    assert_eq!(scene.wants(), [], "jobs begin now");
    scene.now.in_second = 700;
    scene.pass(500);
    assert_eq!(scene.wants(), [Action::HandOver(at(2))]);
    scene.others = [1, 2].map(|other| (other, follows(other, 2, &[0, 1, 2]))).into();
    scene.serve(Some(2), &[0, 1, 2]);
    scene.pass(1_000);
    assert_eq!(scene.wants(), [Action::Leave]);
}

#[test]
fn who_is_needed_for_a_majority_stays_until_the_grace_period_is_nearly_over() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1, 2]);
    scene.others.remove(&2);
    let mut scene = stopped(scene, 200_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![], &Reason::Holding(1, 2)));
    scene.pass(71_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Term], &Reason::GraceOver));
    ends(scene);
}

#[test]
fn of_two_voters_one_is_removed_before_it_leaves_and_looks_whether_it_was_taken_up_again() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1]);
    scene.hear(Input::Stop);
    scene.pass(1_000);
    assert_eq!(scene.wants()[1..], [Action::RemovePeer { at: at(1), id: name(0) }]);
    scene.raft = servers(&[1]);
    scene.hear(Input::Removed(name(0), Ok(())));
    scene.pass(500);
    scene.raft = servers(&[0, 1]);
    scene.pass(500);
    assert_eq!(scene.wants(), [Action::RemovePeer { at: at(1), id: name(0) }], "the leader has looked");
    scene.raft = servers(&[1]);
    scene.hear(Input::Removed(name(0), Ok(())));
    assert_eq!(scene.wants(), [Action::Leave], "now there is most time for it");
    scene.raft = servers(&[0, 1]);
    scene.hear(Input::Left(Ok(())));
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Term], &Reason::TakenUpAgain));
    scene.own = None;
    scene.hear(Input::Ended(0));
    assert!(scene.starts().is_some(), "the leader needs its vote");
}

#[test]
fn where_nobody_is_wanted_any_more_all_keep_their_seats() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1, 2]);
    scene.want(0, &[0, 1, 2]);
    let mut scene = stopped(scene, 2_000);
    assert_eq!(scene.wants(), [], "the highest goes first");
    scene.others.remove(&2);
    scene.pass(250);
    let complete = Marker { complete: true, ..marker(&[0, 1, 2]) };
    assert_eq!(scene.wants(), [Action::Mark(complete), Action::Term]);
    assert_eq!(*scene.reason(), Reason::NobodyStays);
    ends(scene);
}

#[test]
fn who_ends_before_the_others_does_not_say_that_it_has_everything() {
    let mut highest = Scene::in_cluster(2, 1, &[0, 1, 2]);
    highest.want(0, &[0, 1, 2]);
    assert_eq!(stopped(highest, 500).wants(), [Action::Term], "its marker stays as it was");
    let mut lowest = Scene::in_cluster(0, 1, &[0, 1, 2]);
    lowest.want(0, &[0, 1, 2]);
    assert_eq!(stopped(lowest, 4_500).wants(), [Action::Term], "the others did not end in time");
}

#[test]
fn who_has_joined_a_moment_ago_takes_the_names_of_the_others_along_or_says_nothing() {
    let goes_with_all = |raft: &[u32]| {
        let mut scene = Scene::of(1, 3, None);
        scene.others = [0, 2].map(|other| (other, follows(other, 0, &[0, 2]))).into();
        scene.pass(500);
        scene.hear(Input::Removed(name(1), Ok(())));
        scene.pass(500);
        assert!(scene.starts().is_some());
        scene.serve(Some(0), &[0, 1, 2]);
        scene.hear(Input::Own(scene.own.clone()));
        scene.raft = servers(raft);
        scene.want(0, &[0, 1, 2]);
        stopped(scene, 500).marked().map(|marker| marker.members)
    };
    assert_eq!(goes_with_all(&[0, 1, 2]), Some(servers(&[0, 1, 2])));
    assert_eq!(goes_with_all(&[0, 2]), None, "its raft may have them a moment later");
}

#[test]
fn who_was_elected_a_moment_ago_knows_that_nobody_has_more() {
    let mut scene = Scene::of(0, 3, Some(marker(&[0, 1, 2])));
    scene.others = [1, 2].map(|other| (other, holds(other, &[0, 1, 2]))).into();
    scene.raft = servers(&[0, 1, 2]);
    scene.pass(4_000);
    scene.serve(None, &[0, 1, 2]);
    scene.pass(1_000);
    scene.serve(Some(0), &[0, 1, 2]);
    scene.others = [1, 2].map(|other| (other, follows(other, 0, &[0, 1, 2]))).into();
    scene.want(0, &[0, 1, 2]);
    scene.hear(Input::Stop);
    scene.hear(Input::Own(scene.own.clone()));
    scene.others.remove(&2);
    scene.pass(500);
    scene.hear(Input::Left(Ok(())));
    let marked = scene.marked().expect("a marker");
    assert!(marked.complete, "it may come back alone");
}

#[test]
fn who_is_scaled_away_stays_for_the_one_that_comes_back() {
    let mut scene = Scene::in_cluster(1, 1, &[0, 1]);
    scene.others.insert(0, State { phase: Phase::Leaving, ..follows(0, 1, &[0, 1]) });
    scene.want(1, &[0, 1]);
    let mut scene = stopped(scene, 60_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn a_dkron_that_does_not_serve_is_not_waited_for_and_one_that_does_not_end_is_killed() {
    let mut scene = Scene::of(0, 3, Some(marker(&[0, 1, 2])));
    scene.others.insert(1, follows(1, 1, &[1, 2]));
    scene.pass(500);
    scene.wants();
    let mut scene = stopped(scene, 9_000);
    assert_eq!(scene.wants(), []);
    scene.pass(2_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Term], &Reason::Silent));
    scene.pass(285_000);
    assert_eq!(scene.wants(), []);
    scene.pass(2_000);
    assert_eq!(scene.wants(), [Action::Kill]);
}

#[test]
fn a_grace_period_is_what_kubernetes_says() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1, 2]);
    scene.others.remove(&2);
    scene.desired.as_mut().expect("it was said").grace_seconds = Some(30);
    let mut scene = stopped(scene, 14_000);
    assert_eq!(scene.wants(), []);
    scene.pass(2_000);
    assert_eq!(scene.wants(), [Action::Term]);
    assert_eq!(scene.procedure.peers().len(), 2);
    assert_eq!(scene.procedure.state(scene.now).ip, Some(ip(0)));
}
