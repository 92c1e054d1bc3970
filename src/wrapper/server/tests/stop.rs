//! Tests the graceful shutdown of a server.

use super::harness::{Harness, after_sigterm, healthy_peer, ip, name, rpc_address, scaled_to_zero, servers};
use crate::common::protocol::state::WrapperState;
use crate::wrapper::model::SIGTERM_EXIT_CODE;
use crate::wrapper::server::*;

/// Lets dkron exit, and checks that the wrapper exits too.
fn assert_exits_with_dkron(mut harness: Harness) {
    harness.exit_dkron(0);
    assert_eq!(harness.take_actions(), [Action::Exit(0)]);
}

#[test]
fn exits_at_once_if_dkron_has_not_started() {
    let mut harness = Harness::new(0, 3, None);
    harness.advance(500);
    harness.send(Input::Stop);
    assert_eq!(harness.take_actions(), [Action::Exit(SIGTERM_EXIT_CODE)]);
}

#[test]
fn a_follower_leaves_and_exits() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 1, &[0, 1, 2]), 1_000);
    assert_eq!(harness.take_actions(), [Action::Leave]);
    harness.send(Input::Left(Ok(())));
    assert_eq!(harness.take_actions(), [Action::Terminate]);
    assert_exits_with_dkron(harness);
}

#[test]
fn a_leader_transfers_leadership_and_then_leaves() {
    let mut harness = Harness::in_cluster(0, 0, &[0, 1, 2]);
    harness.peers.insert(1, WrapperState { log_applied: Some(false), ..healthy_peer(1, 0, &[0, 1, 2]) });
    harness.now.subsec_millis = 100;
    let mut harness = after_sigterm(harness, 2_000);
    assert_eq!(harness.take_actions(), [], "no transfer early in the second, when dkron starts jobs");
    harness.now.subsec_millis = 700;
    assert_eq!(harness.actions_after(500), [Action::TransferLeadership(rpc_address(2))]);
    harness.peers = [1, 2].map(|peer| (peer, healthy_peer(peer, 2, &[0, 1, 2]))).into();
    harness.serve(Some(2), &[0, 1, 2]);
    assert_eq!(harness.actions_after(1_000), [Action::Leave]);
}

#[test]
fn a_server_that_the_quorum_needs_stays_until_the_grace_period_is_almost_over() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    harness.peers.remove(&2);
    let mut harness = after_sigterm(harness, 200_000);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.reason(), &Reason::WaitingForQuorum { remaining: 1, required: 2 });
    assert_eq!(harness.actions_after(71_000), [Action::Terminate]);
    assert_eq!(harness.reason(), &Reason::StopForced);
    assert_exits_with_dkron(harness);
}

#[test]
fn a_server_without_a_leader_stays_unless_the_others_have_a_leader_without_it() {
    let actions = |second_peer| {
        let mut harness = Harness::in_cluster(2, 0, &[0, 1, 2]);
        harness.serve(None, &[0, 1, 2]);
        harness.peers = [(0, healthy_peer(0, 0, &[0, 1])), (1, second_peer)].into();
        harness.advance(3_000);
        after_sigterm(harness, 5_000).take_actions()
    };
    assert_eq!(actions(healthy_peer(1, 0, &[0, 1])), [Action::Leave]);
    assert_eq!(actions(healthy_peer(1, 0, &[0, 1, 2])), [Action::Leave], "two of three are a quorum");
    assert_eq!(actions(WrapperState { leader: None, ..healthy_peer(1, 0, &[0, 1, 2]) }), [], "a peer needs its vote");
    assert_eq!(actions(healthy_peer(1, 2, &[0, 1, 2])), [], "a peer still takes this server for the leader");
    assert_eq!(actions(WrapperState { phase: Phase::Leaving, ..healthy_peer(1, 0, &[0, 1]) }), []);
}

#[test]
fn one_of_two_voters_is_removed_before_it_leaves_and_restarts_if_it_was_readded() {
    let removal = || Action::RemovePeer { leader: rpc_address(1), id: name(0) };
    let mut harness = Harness::in_cluster(0, 1, &[0, 1]);
    harness.send(Input::Stop);
    assert_eq!(harness.actions_after(1_000)[1..], [removal()]);
    harness.raft = servers(&[1]);
    harness.send(Input::PeerRemoved(name(0), Ok(())));
    harness.advance(500);
    harness.raft = servers(&[0, 1]);
    assert_eq!(harness.actions_after(500), [removal()], "the leader's reconcile re-added it");
    harness.raft = servers(&[1]);
    harness.send(Input::PeerRemoved(name(0), Ok(())));
    assert_eq!(harness.take_actions(), [Action::Leave], "the leave follows the second removal at once");
    harness.raft = servers(&[0, 1]);
    harness.send(Input::Left(Ok(())));
    assert_eq!(harness.take_actions(), [Action::Terminate]);
    assert_eq!(harness.reason(), &Reason::ReaddedWhileLeaving);
    harness.exit_dkron(0);
    assert!(harness.take_launch().is_some(), "dkron must restart, because the leader needs its vote");
}

/// A follower of a StatefulSet that is scaled to zero, whose leader has finished its runs and stepped down.
fn follower_of_a_stopped_leader(ordinal: u32) -> Harness {
    scaled_to_zero(ordinal).with_peers([WrapperState { leads: false, ..healthy_peer(1, 1, &[0, 1, 2]) }])
}

#[test]
fn all_servers_stay_voters_when_scaled_to_zero() {
    let mut harness = after_sigterm(follower_of_a_stopped_leader(0), 2_000);
    assert_eq!(harness.take_actions(), [], "the highest ordinal must exit first");
    harness.peers.remove(&2);
    assert_eq!(harness.actions_after(250), [Action::Terminate]);
    assert_eq!(*harness.reason(), Reason::NoServerRemains);
    assert_exits_with_dkron(harness);
}

#[test]
fn the_highest_ordinal_exits_at_once_and_the_lowest_after_a_timeout() {
    assert_eq!(after_sigterm(follower_of_a_stopped_leader(2), 500).take_actions(), [Action::Terminate]);
    assert_eq!(
        after_sigterm(follower_of_a_stopped_leader(0), 4_500).take_actions(),
        [Action::Terminate],
        "the peers still have a quorum"
    );
}

#[test]
fn a_server_that_has_just_joined_saves_the_members_only_if_raft_lists_it() {
    let members_after_full_stop = |raft: &[u32]| {
        let mut harness = Harness::new(1, 3, None).with_peers([0, 2].map(|peer| healthy_peer(peer, 0, &[0, 2])));
        harness.advance(500);
        harness.send(Input::PeerRemoved(name(1), Ok(())));
        assert!(harness.launch_after(500).is_some());
        harness.serve(Some(0), &[0, 1, 2]);
        harness.send(Input::LocalPolled(harness.local_dkron.clone()));
        harness.raft = servers(raft);
        harness.set_desired(0, &[0, 1, 2]);
        after_sigterm(harness, 500).take_marker().map(|marker| marker.members)
    };
    assert_eq!(members_after_full_stop(&[0, 1, 2]), Some(servers(&[0, 1, 2])));
    assert_eq!(members_after_full_stop(&[0, 2]), None, "a marker file without members would claim an empty disk");
}

#[test]
fn a_scaled_away_server_waits_for_the_restarting_one() {
    let mut harness = Harness::in_cluster(1, 1, &[0, 1]);
    harness.peers.insert(0, WrapperState { phase: Phase::Leaving, ..healthy_peer(0, 1, &[0, 1]) });
    harness.set_desired(1, &[0, 1]);
    assert_eq!(after_sigterm(harness, 60_000).take_actions(), []);
}

#[test]
fn terminates_a_dkron_that_is_not_serving_and_kills_one_that_does_not_exit() {
    let mut harness = Harness::restarted(0, &[0, 1, 2]).with_peers([healthy_peer(1, 1, &[1, 2])]);
    harness.advance(500);
    harness.take_actions();
    let mut harness = after_sigterm(harness, 9_000);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.actions_after(2_000), [Action::Terminate]);
    assert_eq!(harness.reason(), &Reason::CannotLeave);
    assert_eq!(harness.actions_after(285_000), []);
    assert_eq!(harness.actions_after(2_000), [Action::Kill]);
}

#[test]
fn uses_the_grace_period_from_the_desired_state() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    harness.peers.remove(&2);
    harness.desired.as_mut().expect("desired.json exists").grace_seconds = Some(30);
    let mut harness = after_sigterm(harness, 14_000);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.actions_after(2_000), [Action::Terminate]);
    assert_eq!(harness.machine.peers().len(), 2);
    assert_eq!(harness.machine.state(harness.now).ip, Some(ip(0)));
}
