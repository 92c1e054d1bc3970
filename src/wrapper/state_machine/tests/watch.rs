//! What is done while dkron runs.

use super::scene::{Scene, empty, follows, holds, ip, leader, marker, name, servers};
use crate::common::protocol::state::Leader;
use crate::wrapper::state_machine::*;

#[test]
fn the_marker_follows_the_leaders_configuration() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1]);
    assert_eq!((scene.reason(), scene.is_ready()), (&Reason::Follows(name(1)), true));
    scene.raft = servers(&[0, 1, 2]);
    scene.pass(11_000);
    let marked = Marker { members: servers(&[0, 1, 2]), ..marker(&[]) };
    assert_eq!(scene.wants(), [Action::Mark(marked)]);
}

#[test]
fn an_adopted_cluster_gets_its_sets_uid_once_every_member_says_that_it_has_none() {
    let mut plain = marker(&[0, 1]);
    plain.owner.cluster_id = None;
    let mut scene = Scene::of(0, 2, Some(plain));
    scene.raft = servers(&[0, 1]);
    scene.pass(500);
    scene.serve(Some(0), &[0, 1]);
    scene.pass(2_000);
    let id = |scene: &Scene| scene.procedure.state(scene.now).owner.and_then(|owner| owner.cluster_id);
    assert_eq!(id(&scene), None, "a-1 has no wrapper yet");
    let mut other = follows(1, 0, &[0, 1]);
    other.owner.as_mut().expect("an owner").cluster_id = None;
    scene.others.insert(1, other);
    scene.pass(11_000);
    assert_eq!(id(&scene).as_deref(), Some("set"));
}

#[test]
fn a_raft_with_nothing_in_it_and_no_leader_waits_with_the_others() {
    let mut scene = Scene::of(0, 2, Some(marker(&[0])));
    scene.others.insert(1, empty(1));
    scene.pass(500);
    scene.serve(None, &[0]);
    scene.pass(10_000);
    assert!(!scene.wants().contains(&Action::Term));
    scene.pass(2_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Term], &Reason::Cured(Cure::Empty)));
    assert_eq!(scene.procedure.state(scene.now).disk, Disk::Empty);
}

/// A follower whom the leader does not see any more.
fn unseen(members: &[u32]) -> Scene {
    let mut scene = Scene::in_cluster(0, 1, members);
    scene.others.values_mut().for_each(|other| other.members.retain(|member| member.name != name(0)));
    scene
}

#[test]
fn whom_the_leader_does_not_see_is_restarted_after_it_has_told_so() {
    let mut scene = unseen(&[0, 1, 2]);
    scene.pass(15_500);
    assert_eq!((scene.wants(), scene.procedure.state(scene.now).phase), (vec![], Phase::Going));
    scene.pass(1_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Term], &Reason::Cured(Cure::Unseen)));
}

#[test]
fn one_is_restarted_at_a_time() {
    let mut scene = unseen(&[0, 1, 2]);
    scene.others.insert(2, State { phase: Phase::Going, ..follows(2, 1, &[1, 2]) });
    scene.pass(60_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn who_has_lost_a_plugin_is_restarted_unless_the_others_need_it() {
    let sick = |members: &[u32]| {
        let mut scene = Scene::in_cluster(0, 1, members);
        scene.own.as_mut().expect("it runs").unhealthy = true;
        scene.pass(29_000);
        assert_eq!(scene.wants(), []);
        scene.pass(3_000);
        scene
    };
    let mut scene = sick(&[0, 1, 2]);
    assert_eq!((scene.wants(), scene.reason()), (vec![Action::Term], &Reason::Cured(Cure::Unhealthy)));
    assert_eq!(sick(&[0, 1]).wants(), [], "of two each is needed");
}

#[test]
fn a_dkron_that_dies_is_started_again_and_given_up_at_the_fifth_death() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1, 2]);
    for pause in [0, 2, 4, 6] {
        scene.own = None;
        scene.hear(Input::Ended(1));
        assert!(scene.said.contains(&Reason::Died(1, Duration::from_secs(pause))));
        scene.pass(pause * 1_000 + 500);
        assert!(scene.starts().is_some());
    }
    scene.hear(Input::Ended(7));
    assert_eq!(scene.wants().last(), Some(&Action::Exit(7)));
}

#[test]
fn the_leader_removes_who_is_gone_for_good() {
    let mut scene = Scene::in_cluster(0, 0, &[0, 1, 2]);
    scene.serve(Some(0), &[0, 1]);
    scene.others.remove(&2);
    scene.pass(20_000);
    assert_eq!(scene.wants(), [], "it is wanted");
    scene.want(2, &[0, 1]);
    scene.pass(2_000);
    assert_eq!(scene.wants(), [], "it may only just have joined");
    scene.pass(2_000);
    let at = leader(0).rpc_addr.parse().expect("an address");
    assert_eq!(scene.wants(), [Action::RemovePeer { at, id: name(2) }]);
}

#[test]
fn a_person_is_told_when_nobody_has_led_for_a_minute() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1, 2]);
    scene.others.clear();
    scene.serve(None, &[0]);
    scene.pass(59_000);
    assert_eq!((scene.reason(), scene.is_ready()), (&Reason::Unled, false));
    scene.pass(2_000);
    let reason = scene.reason().to_string();
    assert!(reason.starts_with("DKHA-302: ") && reason.contains("a-1 (no answer"), "{reason}");
    assert_eq!(scene.wants(), [], "a restart does not help");
}

#[test]
fn before_the_first_leader_a_server_is_ready_where_others_wait_for_that() {
    let mut scene = Scene::of(0, 3, None);
    scene.others.insert(1, empty(1));
    scene.want(3, &[0, 1]);
    scene.pass(500);
    assert!(!scene.is_ready(), "a-2 may lead");
    scene.desired.as_mut().expect("it was said").ordered_ready = true;
    scene.pass(500);
    assert!(scene.is_ready(), "a-2 is made once this one is ready");
    scene.others.insert(2, holds(2, &[0, 1, 2]));
    scene.want(3, &[0, 1, 2]);
    scene.pass(500);
    assert!(!scene.is_ready());
}

#[test]
fn a_leader_whose_address_is_not_surely_its_own_is_asked_nothing() {
    let mut scene = Scene::in_cluster(0, 1, &[0, 1]);
    let strange = Leader { rpc_addr: format!("{}:6868", ip(50)).into(), ..leader(1) };
    scene.own.as_mut().expect("it runs").leader = Some(strange);
    scene.pass(250);
    assert_eq!(scene.procedure.known.leader_address(), None);
}

#[test]
fn beside_a_leader_of_another_version_the_own_copy_of_the_configuration_counts() {
    let members = &[0, 1, 2];
    let mut scene = Scene::of(2, 3, Some(marker(members)));
    scene.only_own = Some(ip(2));
    scene.others = [0, 1].map(|other| (other, follows(other, 1, members))).into();
    scene.raft = servers(members);
    scene.pass(500);
    scene.serve(Some(1), members);
    scene.pass(1_000);
    assert_eq!((scene.reason(), scene.is_ready()), (&Reason::Follows(name(1)), true));
}
