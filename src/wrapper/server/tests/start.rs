//! Tests when the wrapper starts dkron, and with which options.

use super::harness::{ALL, Harness, empty_peer, healthy_peer, ip, marker, name, peer_with_state, rpc_address, servers};
use crate::common::protocol::state::{MemberStatus, SerfMember};
use crate::wrapper::server::*;

/// The launch options for a dkron that keeps its disk, does not bootstrap, and joins the servers with these ordinals.
fn joining(ordinals: &[u32]) -> Launch {
    let join = ordinals.iter().map(|ordinal| ip(*ordinal).to_string().into()).collect();
    Launch { join, bootstrap_expect: None, disk: DiskPreparation::Keep }
}

/// The state of a peer whose dkron is serving with Raft state that lists `members`, but knows no leader.
fn serving_peer(ordinal: u32, members: &[u32]) -> WrapperState {
    WrapperState { phase: Phase::Serving, up: true, ..peer_with_state(ordinal, members) }
}

fn without_serf_members(peer: WrapperState) -> WrapperState {
    WrapperState { members: Vec::new(), ..peer }
}

#[test]
fn lowest_ordinal_bootstraps_alone_once_all_disks_are_confirmed_empty() {
    let mut harness = Harness::new(0, 3, None).with_peers([1, 2].map(empty_peer));
    assert_eq!(harness.actions_after(250), [], "every peer must be polled twice first");
    let actions = harness.actions_after(500);
    let [Action::WriteMarker(marker), Action::Start(launch)] = &actions[..] else { panic!("{actions:?}") };
    assert_eq!(marker.members, servers(&[0]));
    assert_eq!(marker.owner.cluster_id.as_deref(), Some("new"));
    assert_eq!(*launch, Launch { join: Vec::new(), bootstrap_expect: Some(1), disk: DiskPreparation::Keep });
    assert_eq!(*harness.reason(), Reason::Starting(StartMode::Bootstrap));
}

#[test]
fn higher_ordinals_wait_for_the_bootstrap_and_join_as_soon_as_it_serves() {
    let mut harness = Harness::new(1, 3, None).with_peers([0, 2].map(empty_peer));
    assert_eq!(harness.actions_after(60_000), []);
    assert_eq!(harness.reason(), &Reason::WaitingForFirstServer(name(0)));
    harness.peers.insert(0, WrapperState { expecting: true, ..serving_peer(0, &[0]) });
    assert_eq!(harness.launch_after(250), Some(joining(&[0])));
}

#[test]
fn does_not_bootstrap_while_a_peer_is_unreachable_or_incompatible_or_has_raft_state() {
    let incompatible = WrapperState { protocol: PROTOCOL_VERSION + 1, ..empty_peer(2) };
    for peer in [None, Some(peer_with_state(2, &[0, 1, 2])), Some(incompatible)] {
        let mut harness = Harness::new(0, 3, None).with_peers([empty_peer(1)]).with_peers(peer);
        assert_eq!(harness.actions_after(600_000), []);
        let reason = harness.reason();
        assert!(
            matches!(reason, Reason::WaitingForServers(peers) | Reason::NoLeader(peers) if peers.len() == 1),
            "{reason:?}"
        );
        assert!(reason.to_string().contains("a-2 ("), "the message must name the peer: {reason}");
    }
}

#[test]
fn ignores_a_server_of_another_namespace_at_a_peers_address() {
    let mut harness = Harness::new(0, 2, None);
    harness.peers.insert(1, WrapperState { namespace: "m".into(), ..healthy_peer(1, 1, &[1]) });
    assert_eq!(harness.actions_after(20_000), []);
}

#[test]
fn does_not_bootstrap_if_it_is_not_desired() {
    let mut harness = Harness::new(1, 2, None).with_peers([empty_peer(0)]);
    harness.set_desired(1, &[1]);
    assert_eq!(harness.actions_after(20_000), []);
}

#[test]
fn joins_a_leader_at_once_with_raft_state_and_after_a_removal_with_an_empty_disk() {
    // Simulate a replaced pod: the server under test is missing from its peers' Serf member lists.
    let peers = [1, 2].map(|peer| without_serf_members(healthy_peer(peer, 1, &ALL)));
    let mut kept_disk = Harness::restarted(0, &ALL).with_peers(peers.clone());
    let mut lost_disk = Harness::new(0, 3, None).with_peers(peers);
    assert_eq!(kept_disk.launch_after(250), Some(joining(&[1, 2])));
    assert_eq!(lost_disk.actions_after(250), [Action::RemovePeer { leader: rpc_address(1), id: name(0) }]);
    lost_disk.send(Input::PeerRemoved(name(0), Ok(())));
    assert_eq!(lost_disk.take_launch(), Some(joining(&[1, 2])));
}

#[test]
fn starts_even_if_the_leader_does_not_answer_the_removal() {
    let mut harness = Harness::new(0, 2, None).with_peers([without_serf_members(healthy_peer(1, 1, &[1]))]);
    assert_eq!(harness.launch_after(2_000), None);
    assert_eq!(harness.launch_after(2_000), Some(joining(&[1])));
}

#[test]
fn one_server_with_raft_state_starts_first_and_the_others_join_it() {
    let members = &[0, 1, 2];
    let mut first = Harness::restarted(0, members).with_peers([1, 2].map(|peer| peer_with_state(peer, members)));
    assert_eq!(first.launch_after(250), Some(joining(&[])));
    let mut second = Harness::restarted(1, members).with_peers([0, 2].map(|peer| peer_with_state(peer, members)));
    assert_eq!(second.launch_after(5_000), None);
    assert_eq!(second.reason(), &Reason::WaitingForFirstServer(name(0)));
    second.peers.insert(0, serving_peer(0, members));
    assert_eq!(second.launch_after(250), Some(joining(&[0])));
}

#[test]
fn waits_for_its_own_address_to_be_published_before_it_starts_alone() {
    let unpublished = |listed| {
        let mut harness = Harness::restarted(1, &[0, 1, 2]);
        harness.desired.iter_mut().flat_map(|desired| &mut desired.pods).for_each(|pod| pod.ip = listed);
        assert_eq!(harness.launch_after(8_000), None);
        harness
    };
    let mut published = unpublished(Some(ip(50)));
    published.set_desired(3, &[0, 1, 2]);
    published.peers.insert(0, serving_peer(0, &[0, 1, 2]));
    assert_eq!(published.launch_after(500), Some(joining(&[0])));
    let mut never_published = unpublished(None);
    assert_eq!(never_published.launch_after(2_500), Some(joining(&[])));
}

#[test]
fn a_server_that_was_removed_from_raft_starts_after_the_others() {
    let mut harness = Harness::restarted(0, &[0, 1, 2]).with_peers([1, 2].map(|peer| peer_with_state(peer, &[1, 2])));
    assert_eq!(harness.launch_after(59_000), None);
    assert_eq!(harness.launch_after(2_000), Some(joining(&[])));
}

#[test]
fn waits_until_serf_releases_its_node_name() {
    let mut harness = Harness::restarted(0, &[0, 1]);
    let old_entry = SerfMember { seen_for: Some(5_000), ..SerfMember::new(name(0), ip(50), MemberStatus::Failed) };
    harness.peers.insert(1, WrapperState { members: vec![old_entry], ..healthy_peer(1, 1, &[0, 1]) });
    assert_eq!(harness.launch_after(1_000), None);
    assert_eq!(harness.reason(), &Reason::NameConflict(ip(50)));
    harness.peers.get_mut(&1).expect("a peer").members[0].seen_for = Some(35_000);
    assert_eq!(harness.launch_after(250), Some(joining(&[1])));
}

#[test]
fn refuses_to_start_with_raft_state_of_another_cluster() {
    let mut other_namespace = marker(&[0, 1]);
    other_namespace.owner.namespace = "m".into();
    let mut other_id = marker(&[0, 1]);
    other_id.owner.cluster_id = Some("earlier".into());
    let cases = [
        (other_namespace, ": the volume belongs to cluster m/a;"),
        (other_id, ": a-1 is in a cluster that was bootstrapped separately;"),
    ];
    for (marker, expected) in cases {
        let mut harness = Harness::new(0, 2, Some(marker));
        harness.peers.insert(1, without_serf_members(healthy_peer(1, 1, &[0, 1])));
        assert_eq!(harness.actions_after(600_000), []);
        let reason = harness.reason().to_string();
        assert!(reason.starts_with("DKHA-301: ") && reason.contains(expected) && !harness.is_ready(), "{reason}");
    }
}

#[test]
fn only_as_many_empty_servers_vote_as_the_quorum_lacks() {
    let members = &[0, 1, 2, 3, 4];
    let starts_dkron = |ordinal: u32| {
        let empty_peers = (1..5).filter(|peer| *peer != ordinal).map(empty_peer);
        let mut harness = Harness::new(ordinal, 5, None).with_peers(empty_peers.chain([serving_peer(0, members)]));
        assert_eq!(harness.launch_after(9_000), None, "the servers with Raft state first get time for an election");
        harness.advance(2_000);
        harness.take_launch().is_some()
    };
    assert_eq!([1, 2, 3, 4].map(starts_dkron), [true, true, false, false]);
}

#[test]
fn does_not_bootstrap_after_the_peers_that_it_was_joining_are_scaled_away() {
    let mut harness = Harness::new(0, 3, None).with_peers([1, 2].map(|peer| healthy_peer(peer, 1, &[1, 2])));
    harness.advance(250);
    harness.send(Input::PeerRemoved(name(0), Ok(())));
    harness.advance(250);
    assert_eq!(
        harness.take_marker().map(|marker| (marker.members, marker.peers_with_state)),
        Some((vec![], vec![name(1), name(2)]))
    );
    harness.peers.clear();
    harness.set_desired(1, &[0]);
    harness.serve(None, &[0]);
    harness.advance(500);
    harness.exit_dkron(1);
    assert_eq!(harness.launch_after(61_000), None);
    let reason = harness.reason().to_string();
    assert!(reason.contains("DKHA-302") && reason.contains("a-2 (scaled away)"), "{reason}");
}

#[test]
fn without_desired_state_learns_of_new_peers_from_their_polls() {
    let [mut alone, mut polled] = [(); 2].map(|()| {
        let mut harness = Harness::new(0, 1, None).with_peers([1, 2].map(|peer| healthy_peer(peer, 1, &[1, 2])));
        harness.desired = None;
        harness
    });
    alone.advance(5_000);
    assert_eq!(
        alone.take_launch().and_then(|launch| launch.bootstrap_expect),
        Some(1),
        "nothing reveals that there are other servers"
    );
    for stranger in ["b-1", "a-x", "a"] {
        polled.send(Input::PolledBy(stranger.into()));
    }
    assert_eq!(polled.machine.peers(), []);
    polled.send(Input::PolledBy(name(1)));
    polled.advance(250);
    polled.send(Input::PeerRemoved(name(0), Ok(())));
    assert_eq!(polled.launch_after(250).map(|launch| (launch.bootstrap_expect, launch.join.len())), Some((None, 1)));
}

/// A harness for server 0, which has had no leader for 11 s after a stopped cluster of `voters` was scaled down.
fn scaled_while_stopped(voters: &[u32], replicas: u32) -> Harness {
    let mut harness = Harness::new(0, 3, Some(Marker { complete: true, ..marker(voters) }));
    harness.set_desired(replicas, &[0]);
    harness.raft = servers(voters);
    assert!(harness.launch_after(500).is_some());
    harness.serve(None, &[0]);
    harness.advance(11_000);
    harness
}

#[test]
fn a_minority_keeps_the_voters_and_asks_for_all_of_them() {
    let mut harness = scaled_while_stopped(&[0, 1, 2], 1);
    let reason = harness.reason().to_string();
    assert!(reason.starts_with("DKHA-302") && reason.contains("scale statefulset/a --replicas=3 &&"), "{reason}");
    let actions = harness.actions_after(300_000);
    assert!(!actions.contains(&Action::Terminate), "{actions:?}");

    let required = |voters, replicas| scaled_while_stopped(voters, replicas).reason().required_replicas();
    assert_eq!(required(&[0, 1, 2, 3, 4], 2), Some(5));
    assert_eq!(required(&[0, 2], 2), Some(3), "server 1 had left");
    assert_eq!(required(&[0, 1, 2], 2), None, "server 1 is only late");
}

#[test]
fn dkron_3_restarts_without_a_leader_once_a_member_appears_at_a_new_address() {
    let mut harness = Harness::restarted(0, &[0, 1]);
    harness.send(Input::DkronVersion(DkronVersion::V3));
    harness.raft = servers(&[0, 1]);
    harness.raft[1].address = "127.0.0.2:0".into();
    harness.advance(11_000);
    harness.serve(None, &[0]);
    assert!(!harness.actions_after(30_000).contains(&Action::Terminate), "a restart would change nothing");
    harness.peers.insert(1, peer_with_state(1, &[0, 1]));
    harness.advance(11_000);
    assert_eq!(harness.reason(), &Reason::Restarting(RestartCause::OutdatedAddress));
}

#[test]
fn dkron_3_rejoins_with_an_empty_log_after_its_ip_changed() {
    let mut moved = marker(&[0, 1]);
    moved.members[0].address = "10.0.0.77:6868".into();
    let mut harness = Harness::new(0, 2, Some(moved)).with_peers([without_serf_members(healthy_peer(1, 1, &[0, 1]))]);
    harness.send(Input::DkronVersion(DkronVersion::V3));
    harness.advance(250);
    harness.send(Input::PeerRemoved(name(0), Ok(())));
    assert_eq!(harness.take_launch().map(|launch| launch.disk), Some(DiskPreparation::MoveAside));
}

/// Five servers were scaled to one and back. Server 4 left first, and has started with the configuration of five.
#[test]
fn does_not_offer_its_vote_to_a_peer_with_obsolete_raft_state() {
    let candidate = || serving_peer(4, &[0, 1, 2, 3, 4]);
    let beside_a_candidate = || {
        let mut harness =
            Harness::new(1, 5, Some(marker(&[0, 1, 2, 3]))).with_peers([healthy_peer(0, 0, &[0]), candidate()]);
        assert_eq!(harness.launch_after(30_000), None);
        assert!(harness.reason().to_string().contains("before a scale-down"), "{}", harness.reason());
        harness
    };

    let mut added = beside_a_candidate();
    added.peers.insert(0, healthy_peer(0, 0, &[0, 4]));
    assert_eq!(added.launch_after(2_000), None, "the leader lists the candidate, but has not reached it");
    added.peers.insert(4, healthy_peer(4, 0, &[0, 4]));
    assert_eq!(added.launch_after(2_000).map(|launch| launch.disk), Some(DiskPreparation::MoveAside));

    let mut never_added = beside_a_candidate();
    assert_eq!(never_added.launch_after(32_000).map(|launch| launch.disk), Some(DiskPreparation::Keep));

    let mut member = Harness::new(1, 5, Some(marker(&[0, 1]))).with_peers([healthy_peer(0, 0, &[0, 1]), candidate()]);
    assert_eq!(member.launch_after(2_000).map(|launch| launch.disk), Some(DiskPreparation::Keep));
}

#[test]
fn only_one_of_two_servers_with_the_same_node_name_starts() {
    let starts = |ordinal: u32, has_state: bool, peer: WrapperState| {
        let mut harness = Harness::new(ordinal, 2, has_state.then(|| marker(&[ordinal])));
        harness.peers.insert(1 - ordinal, WrapperState { node: name(ordinal), ..peer });
        harness.advance(200_000);
        let is_reported = harness.machine.fault() == Some(&Fault::NameTaken(name(1 - ordinal))) && !harness.is_ready();
        assert_ne!(harness.take_launch().is_some(), is_reported);
        !is_reported
    };
    assert!(starts(0, false, empty_peer(1)) && !starts(1, false, empty_peer(0)));
    assert!(starts(1, true, empty_peer(0)) && !starts(0, false, peer_with_state(1, &[0])));
    assert!(!starts(0, true, healthy_peer(1, 1, &[0])));
}
