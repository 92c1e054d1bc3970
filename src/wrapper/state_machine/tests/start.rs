//! How dkron is started.

use super::scene::{Scene, empty, follows, holds, ip, leader, marker, name, server, servers};
use crate::common::protocol::state::{Member, Server, Status};
use crate::wrapper::state_machine::*;

/// A start that joins these.
fn joining(ordinals: &[u32]) -> Launch {
    let join = ordinals.iter().map(|ordinal| ip(*ordinal).to_string().into()).collect();
    Launch { join, expect: None, disk: Prepare::Keep }
}

#[test]
fn the_lowest_bootstraps_alone_once_all_are_seen_empty() {
    let mut scene = Scene::of(0, 3, None);
    scene.others = [1, 2].map(|other| (other, empty(other))).into();
    scene.pass(250);
    assert_eq!(scene.wants(), [], "all are looked at twice");
    scene.pass(500);
    let wants = scene.wants();
    let [Action::Mark(marker), Action::Start(launch)] = &wants[..] else { panic!("{wants:?}") };
    assert_eq!((&marker.members, marker.owner.cluster_id.as_deref()), (&servers(&[0]), Some("new")));
    assert_eq!(*launch, Launch { join: Vec::new(), expect: Some(1), disk: Prepare::Keep });
    assert_eq!(*scene.reason(), Reason::Starting(Why::Bootstrap));
}

#[test]
fn all_others_wait_for_it_and_join_as_soon_as_it_serves() {
    let mut scene = Scene::of(1, 3, None);
    scene.others = [0, 2].map(|other| (other, empty(other))).into();
    scene.pass(60_000);
    assert_eq!((scene.wants(), scene.reason()), (vec![], &Reason::Turn(name(0))));
    let first = State { phase: Phase::Serving, up: true, expecting: true, ..holds(0, &[0]) };
    scene.others.insert(0, first);
    scene.pass(250);
    assert_eq!(scene.starts(), Some(joining(&[0])));
}

#[test]
fn nobody_bootstraps_while_one_is_missing_or_holds_something_or_speaks_another_language() {
    let foreign = State { protocol: PROTOCOL + 1, ..empty(2) };
    for other in [None, Some(holds(2, &[0, 1, 2])), Some(foreign)] {
        let mut scene = Scene::of(0, 3, None);
        scene.others.insert(1, empty(1));
        scene.others.extend(other.map(|other| (2, other)));
        scene.pass(600_000);
        assert_eq!(scene.wants(), []);
        let one = |reason: &Reason| matches!(reason, Reason::Servers(seen) | Reason::NoLeader(seen) if seen.len() == 1);
        assert!(one(scene.reason()), "{:?}", scene.reason());
        assert!(scene.reason().to_string().contains("a-2 ("), "it is named: {}", scene.reason());
    }
}

#[test]
fn a_server_of_another_namespace_at_a_peers_address_is_nobody() {
    let mut scene = Scene::of(0, 2, None);
    scene.others.insert(1, State { namespace: "m".into(), ..follows(1, 1, &[1]) });
    scene.pass(20_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn nobody_who_is_not_wanted_bootstraps() {
    let mut scene = Scene::of(1, 2, None);
    scene.want(1, &[1]);
    scene.others.insert(0, empty(0));
    scene.pass(20_000);
    assert_eq!(scene.wants(), []);
}

#[test]
fn a_leader_is_joined_at_once_and_by_an_empty_disk_after_its_old_entry_is_removed() {
    let others = || [1, 2].map(|other| (other, follows(other, 1, &[0, 1, 2])));
    let mut kept = Scene::of(0, 3, Some(marker(&[0, 1, 2])));
    kept.others = others().into();
    // They do not show this server, whose pod was replaced.
    kept.others.values_mut().for_each(|other| other.members.clear());
    let mut lost = Scene::of(0, 3, None);
    lost.others = kept.others.clone();
    kept.pass(250);
    assert_eq!(kept.starts(), Some(joining(&[1, 2])));
    lost.pass(250);
    let at = leader(1).rpc_addr.parse().expect("an address");
    assert_eq!(lost.wants(), [Action::RemovePeer { at, id: name(0) }]);
    lost.hear(Input::Removed(name(0), Ok(())));
    assert_eq!(lost.starts(), Some(joining(&[1, 2])));
}

#[test]
fn a_leader_that_does_not_answer_keeps_nobody_from_starting() {
    let mut scene = Scene::of(0, 2, None);
    scene.others.insert(1, State { members: Vec::new(), ..follows(1, 1, &[1]) });
    scene.pass(2_000);
    assert_eq!(scene.starts(), None);
    scene.pass(2_000);
    assert_eq!(scene.starts(), Some(joining(&[1])));
}

#[test]
fn of_several_with_raft_state_one_starts_first_and_the_others_join_it() {
    let members = &[0, 1, 2];
    let mut first = Scene::of(0, 3, Some(marker(members)));
    first.others = [1, 2].map(|other| (other, holds(other, members))).into();
    first.pass(250);
    assert_eq!(first.starts(), Some(joining(&[])));
    let mut second = Scene::of(1, 3, Some(marker(members)));
    second.others = [0, 2].map(|other| (other, holds(other, members))).into();
    second.pass(5_000);
    assert_eq!((second.starts(), second.reason()), (None, &Reason::Turn(name(0))));
    second.others.insert(0, State { phase: Phase::Serving, up: true, ..holds(0, members) });
    second.pass(250);
    assert_eq!(second.starts(), Some(joining(&[0])));
}

#[test]
fn whom_the_others_have_taken_out_comes_after_them() {
    let mut scene = Scene::of(0, 3, Some(marker(&[0, 1, 2])));
    scene.others = [1, 2].map(|other| (other, holds(other, &[1, 2]))).into();
    scene.pass(59_000);
    assert_eq!(scene.starts(), None);
    scene.pass(2_000);
    assert_eq!(scene.starts(), Some(joining(&[])));
}

#[test]
fn a_name_that_others_see_elsewhere_is_waited_for() {
    let mut scene = Scene::of(0, 2, Some(marker(&[0, 1])));
    let shown = Member { seen_for: Some(5_000), ..Member::new(name(0), ip(50), Status::Failed) };
    scene.others.insert(1, State { members: vec![shown], ..follows(1, 1, &[0, 1]) });
    scene.pass(1_000);
    assert_eq!((scene.starts(), scene.reason()), (None, &Reason::NameTaken(ip(50))));
    if let Some(other) = scene.others.get_mut(&1) {
        other.members[0].seen_for = Some(35_000);
    }
    scene.pass(250);
    assert_eq!(scene.starts(), Some(joining(&[1])));
}

#[test]
fn a_disk_of_another_cluster_is_a_persons() {
    let mut elsewhere = marker(&[0, 1]);
    elsewhere.owner.namespace = "m".into();
    let mut before = marker(&[0, 1]);
    before.owner.cluster_id = Some("before".into());
    for (marker, words) in [(elsewhere, "cluster: m/a;"), (before, "cluster: a-1 has one that was bootstrapped")] {
        let mut scene = Scene::of(0, 2, Some(marker));
        scene.others.insert(1, State { members: Vec::new(), ..follows(1, 1, &[0, 1]) });
        scene.pass(600_000);
        assert_eq!(scene.wants(), []);
        let reason = scene.reason().to_string();
        assert!(reason.starts_with("DKHA-301: ") && reason.contains(words) && !scene.is_ready(), "{reason}");
    }
}

#[test]
fn as_many_empty_servers_vote_as_are_missing_for_a_majority() {
    let members = &[0, 1, 2, 3, 4];
    let runs = State { phase: Phase::Serving, up: true, ..holds(0, members) };
    let starts = |own: u32| {
        let mut scene = Scene::of(own, 5, None);
        scene.others = (1..5).filter(|other| *other != own).map(|other| (other, empty(other))).collect();
        scene.others.insert(0, runs.clone());
        scene.pass(9_000);
        assert_eq!(scene.starts(), None, "those who can elect have time to");
        scene.pass(2_000);
        scene.starts().is_some()
    };
    assert_eq!([1, 2, 3, 4].map(starts), [true, true, false, false]);
}

#[test]
fn who_joined_with_nothing_bootstraps_no_other_cluster_once_those_who_had_it_are_scaled_away() {
    let mut scene = Scene::of(0, 3, None);
    scene.others = [1, 2].map(|other| (other, follows(other, 1, &[1, 2]))).into();
    scene.pass(250);
    scene.hear(Input::Removed(name(0), Ok(())));
    scene.pass(250);
    assert_eq!(scene.marked().map(|marker| (marker.members, marker.elsewhere)), Some((vec![], vec![name(1), name(2)])));
    scene.others.clear();
    scene.want(1, &[0]);
    scene.hear(Input::Ended(1));
    scene.pass(61_000);
    assert_eq!(scene.starts(), None);
    let reason = scene.reason().to_string();
    assert!(reason.contains("DKHA-302") && reason.contains("a-2 (no longer wanted)"), "{reason}");
}

#[test]
fn who_was_made_alone_joins_those_who_were_added_and_look_at_it_while_kubernetes_is_silent() {
    let others = || [1, 2].map(|other| (other, follows(other, 1, &[1, 2])));
    let mut alone = Scene::of(0, 1, None);
    alone.desired = None;
    alone.others = others().into();
    alone.pass(5_000);
    assert_eq!(alone.starts().and_then(|launch| launch.expect), Some(1), "nobody says that there are others");
    let mut seen = Scene::of(0, 1, None);
    seen.desired = None;
    seen.others = others().into();
    for stranger in ["b-1", "a-x", "a"] {
        seen.hear(Input::SeenBy(stranger.into()));
    }
    assert_eq!(seen.procedure.peers(), []);
    seen.hear(Input::SeenBy(name(1)));
    seen.pass(250);
    seen.hear(Input::Removed(name(0), Ok(())));
    seen.pass(250);
    assert_eq!(seen.starts().map(|launch| (launch.expect, launch.join.len())), Some((None, 1)));
}

#[test]
fn who_starts_beside_others_no_longer_says_that_it_has_everything() {
    let mut scene = Scene::of(0, 3, Some(Marker { complete: true, ..marker(&[0, 1, 2]) }));
    let electing = |other| State { phase: Phase::Serving, up: true, ..holds(other, &[0, 1, 2]) };
    scene.others = [1, 2].map(|other| (other, electing(other))).into();
    scene.pass(500);
    let wants = scene.wants();
    let [Action::Mark(marked), Action::Start(_)] = &wants[..] else { panic!("{wants:?}") };
    assert!(!marked.complete, "killed now, it would not know what they have committed since");
}

/// Only this server is wanted any more, and dkron has found no majority for a minute.
fn left_alone(complete: bool) -> Scene {
    let mut scene = Scene::of(0, 3, Some(Marker { complete, ..marker(&[0, 1, 2]) }));
    scene.want(1, &[0]);
    scene.raft = servers(&[0, 1, 2]);
    scene.pass(500);
    scene.serve(None, &[0]);
    scene.pass(61_500);
    scene
}

#[test]
fn who_has_everything_goes_on_without_those_who_are_gone_for_good() {
    let mut scene = left_alone(true);
    assert_eq!(scene.wants().last(), Some(&Action::Term));
    scene.own = None;
    scene.hear(Input::Ended(0));
    scene.pass(250);
    assert_eq!(scene.starts().map(|launch| launch.disk), Some(Prepare::Recover(vec![server(0)])));
}

#[test]
fn who_may_lack_something_leaves_that_to_a_person_and_names_the_others() {
    let mut scene = left_alone(false);
    scene.own = None;
    scene.hear(Input::Ended(0));
    scene.wants();
    scene.pass(61_000);
    assert_eq!(scene.starts(), None);
    let reason = scene.reason().to_string();
    assert!(reason.contains("DKHA-302") && reason.contains("a-1 (no longer wanted), a-2 ("), "{reason}");
}

#[test]
fn dkron_3_goes_on_at_once_where_all_have_moved_and_name_the_same_members() {
    let mut moved = marker(&[0, 1]);
    for (server, address) in moved.members.iter_mut().zip(["10.0.0.77:6868", "10.0.0.78:6868"]) {
        server.address = address.into();
    }
    let starts = |other: &[Server]| {
        let mut scene = Scene::of(0, 2, Some(moved.clone()));
        scene.hear(Input::Generation(Generation::Three));
        scene.others.insert(1, State { raft: Some(other.to_vec()), ..holds(1, &[0, 1]) });
        scene.pass(1_000);
        scene.starts().map(|launch| launch.disk)
    };
    assert_eq!(starts(&moved.members), Some(Prepare::Recover(servers(&[0, 1]))));
    assert_eq!(starts(&moved.members[1..]), None, "one of them may lack the last change");
}

#[test]
fn dkron_3_that_has_moved_comes_back_with_nothing() {
    let mut moved = marker(&[0, 1]);
    moved.members[0].address = "10.0.0.77:6868".into();
    let mut scene = Scene::of(0, 2, Some(moved));
    scene.hear(Input::Generation(Generation::Three));
    scene.others.insert(1, State { members: Vec::new(), ..follows(1, 1, &[0, 1]) });
    scene.pass(250);
    scene.hear(Input::Removed(name(0), Ok(())));
    assert_eq!(scene.starts().map(|launch| launch.disk), Some(Prepare::MoveAside));
}
