//! Tests which stored Raft addresses are trusted, and what replaces the others.

use super::harness::{
    ALL, Harness, empty_peer, healthy_peer, ip, marker, name, peer_with_state, rpc_address, server, servers,
};
use crate::common::protocol::state::RaftServer;
use crate::wrapper::server::*;

/// Server 0 starts without a leader. Server 1 is reachable, and server 2 is not.
fn starting() -> Harness {
    let mut harness = Harness::restarted(0, &ALL).with_peers([peer_with_state(1, &ALL)]);
    harness.advance(1000);
    harness
}

/// The three members, each stored with the address that the given server has now.
fn stored_at(owners: [u32; 3]) -> Vec<RaftServer> {
    let members = servers(&ALL).into_iter().zip(owners);
    members.map(|(member, owner)| RaftServer { address: server(owner).address, ..member }).collect()
}

#[test]
fn keeps_an_address_only_if_that_very_member_has_it() {
    let mut harness = starting();
    let addresses = |harness: &Harness, owners| {
        let replaced = harness.machine.with_trusted_addresses(&stored_at(owners));
        assert!(replaced.iter().map(|member| &member.id).eq(servers(&ALL).iter().map(|member| &member.id)));
        assert_eq!(harness.machine.with_trusted_addresses(&replaced), replaced, "a second edit writes nothing");
        replaced.iter().map(|member| member.address.to_string()).collect::<Vec<_>>()
    };
    let [own, peer] = [0, 1].map(|ordinal| rpc_address(ordinal).to_string());
    assert_eq!(addresses(&harness, [0, 1, 2]), [&own, &peer, "127.0.0.3:0"]);
    for owners in [[1, 0, 2], [2, 7, 0], [7, 8, 1]] {
        assert_eq!(addresses(&harness, owners), [&own, "127.0.0.2:0", "127.0.0.3:0"]);
    }
    let single = &stored_at([7, 8, 9])[..1];
    assert_eq!(Harness::restarted(0, &[0]).machine.with_trusted_addresses(single), single);
    assert_eq!(harness.machine.with_trusted_addresses(single), [server(0)], "a peer may get the old address");
    harness.send(Input::DkronVersion(DkronVersion::V3));
    assert_eq!(addresses(&harness, [1, 0, 2]), [&own, &peer, "127.0.0.3:0"]);
}

/// If the edit left nothing to correct and this server won the election, the others would keep its old address.
#[test]
fn leaves_a_correction_to_log_after_it_has_moved() {
    let mut harness = starting();
    harness.peers.insert(2, peer_with_state(2, &ALL));
    harness.advance(1000);
    assert_eq!(harness.machine.with_trusted_addresses(&servers(&ALL)), servers(&ALL));
    let replaced = harness.machine.with_trusted_addresses(&stored_at([7, 1, 2]));
    let addresses: Vec<_> = replaced.iter().map(|member| member.address.to_string()).collect();
    assert_eq!(addresses, [&rpc_address(0).to_string(), "127.0.0.2:0", "127.0.0.3:0"]);
    assert_eq!(harness.machine.with_trusted_addresses(&replaced), replaced, "a second edit writes nothing");
    harness.send(Input::DkronVersion(DkronVersion::V3));
    assert_eq!(harness.machine.with_trusted_addresses(&stored_at([7, 1, 2])), servers(&ALL));
}

#[test]
fn leaves_only_its_own_address_to_a_leader() {
    assert!(starting().machine.must_check_addresses());
    let joining = |owners| {
        let mut harness = Harness::new(0, 3, Some(Marker { members: stored_at(owners), ..marker(&ALL) }));
        harness.peers = [1, 2].map(|peer| (peer, healthy_peer(peer, 1, &ALL))).into();
        harness.advance(1000);
        assert_eq!(harness.machine.untrusted_members(None), [], "a failed edit must not keep it from joining");
        harness.machine.must_check_addresses()
    };
    assert!(!joining([7, 1, 2]) && joining([7, 1, 0]) && joining([0, 8, 2]));
}

#[test]
fn waits_while_serf_lists_another_server_at_this_ip() {
    let mut peer = WrapperState { leader: None, leads: false, ..healthy_peer(1, 1, &[1, 2]) };
    peer.raft = Some(servers(&ALL));
    peer.members.iter_mut().filter(|member| member.name == name(2)).for_each(|member| member.ip = ip(0));
    let mut harness = Harness::restarted(0, &ALL).with_peers([peer]);
    harness.advance(99_000);
    assert_eq!((harness.take_launch(), harness.reason()), (None, &Reason::AddressConflict(name(2))));
    assert!(harness.launch_after(2_000).is_some(), "a peer whose Serf has failed never notices");
}

/// The configuration of `count` servers, in which the last one still has the address that `heir` has now.
fn with_reused_address(count: u32, heir: u32) -> Vec<RaftServer> {
    let last = RaftServer { address: server(heir).address, ..server(count - 1) };
    (0..count - 1).map(server).chain([last]).collect()
}

#[test]
fn without_a_leader_waits_while_a_peer_could_count_its_vote_twice() {
    let starting_beside = |count: u32, peer: WrapperState| {
        let mut harness = Harness::restarted(0, &(0..count).collect::<Vec<_>>());
        harness.peers.insert(1, WrapperState { raft: Some(with_reused_address(count, 0)), ..peer });
        harness.advance(20_000);
        harness
    };
    let leaderless = || WrapperState { leader: None, leads: false, ..healthy_peer(1, 1, &[1]) };
    assert!(starting_beside(3, leaderless()).take_launch().is_some(), "two of three are a real majority");
    assert!(starting_beside(5, healthy_peer(1, 1, &[1])).take_launch().is_some(), "a leader corrects the address");

    let mut harness = starting_beside(5, leaderless());
    assert_eq!((harness.take_launch(), harness.reason()), (None, &Reason::AddressConflict(name(4))));
    harness.peers.insert(1, WrapperState { raft: Some(servers(&[0, 1, 2, 3, 4])), ..leaderless() });
    assert!(harness.launch_after(1_000).is_some());
}

#[test]
fn without_a_leader_restarts_if_it_could_count_a_peers_vote_twice() {
    let restarts = |count: u32| {
        let mut harness = Harness::in_cluster(0, 1, &(0..count).collect::<Vec<_>>());
        harness.raft = with_reused_address(count, 1);
        harness.peers = [(1, peer_with_state(1, &[0, 1]))].into();
        harness.serve(None, &[0]);
        harness.advance(13_000);
        harness.logged.contains(&Reason::Restarting(RestartCause::OutdatedAddress))
    };
    assert_eq!([3, 4, 5].map(restarts), [false, true, true]);
}

#[test]
fn without_a_readable_log_the_marker_file_has_the_addresses() {
    let machine = starting().machine;
    assert_eq!(machine.untrusted_members(None), [server(2)]);
    assert_eq!(machine.untrusted_members(Some(stored_at([1, 0, 2]))), stored_at([1, 0, 2])[1..]);
    assert_eq!(machine.untrusted_members(Some(machine.with_trusted_addresses(&stored_at([7, 8, 9])))), []);
}

#[test]
fn an_address_is_taken_only_if_another_server_answers_there() {
    let machine = Harness::in_cluster(0, 0, &ALL).machine;
    let is_taken = |wrapper, dkron| machine.is_address_taken(&server(2), &AddressPoll { ip: ip(2), wrapper, dkron });
    let with_wrapper = |state| is_taken(Some(state), None);
    assert!(with_wrapper(empty_peer(0)) && with_wrapper(empty_peer(1)));
    assert!(with_wrapper(WrapperState { namespace: "staging".into(), ..empty_peer(2) }));
    assert!(with_wrapper(WrapperState { cluster: "blue".into(), ..empty_peer(2) }));
    assert!(with_wrapper(WrapperState { set_uid: Some("elsewhere".into()), ..empty_peer(2) }));
    assert!(is_taken(None, Some(DkronView::default())));
    assert!(!with_wrapper(empty_peer(2)));
    assert!(!is_taken(None, None));
}
