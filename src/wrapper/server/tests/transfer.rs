//! Tests how a leader that is stopping transfers Raft leadership to a follower.

use std::net::SocketAddr;

use super::harness::{ALL, Harness, after_sigterm, healthy_peer, leader_with_runs, remote_run, rpc_address};
use crate::common::protocol::state::DkronPorts;
use crate::wrapper::server::*;

/// A harness in which the stopping leader, server 0, has asked server 1 to take over and has stepped down.
fn during_election(members: &[u32]) -> Harness {
    let mut harness = after_sigterm(Harness::in_cluster(0, 0, members), 750);
    assert_eq!(harness.take_actions(), [Action::TransferLeadership(rpc_address(1))]);
    harness.term += 1;
    harness.serve(None, members);
    harness
}

/// A cluster whose leader, server 1, is told by the servers 0 and 2 whether they have applied their logs.
fn with_logs_applied(applied: [Option<bool>; 2]) -> Harness {
    let peer = |(ordinal, log_applied)| WrapperState { log_applied, ..healthy_peer(ordinal, 1, &ALL) };
    Harness::in_cluster(1, 1, &ALL).with_peers([0, 2].into_iter().zip(applied).map(peer))
}

#[test]
fn leadership_goes_to_a_server_that_has_applied_its_log_and_that_a_rollout_has_replaced() {
    let table =
        [([Some(true), Some(true)], 2), ([Some(true), Some(false)], 0), ([None, None], 0), ([Some(false), None], 2)];
    for (applied, target) in table {
        let actions = after_sigterm(with_logs_applied(applied), 750).take_actions();
        assert_eq!(actions, [Action::TransferLeadership(rpc_address(target))], "{applied:?}");
    }
}

#[test]
fn among_followers_that_cannot_tell_the_oldest_voter_is_preferred() {
    let mut harness = with_logs_applied([None, None]);
    harness.peers.get_mut(&2).expect("a peer").voter_for = Some(9_000);
    assert_eq!(after_sigterm(harness, 750).take_actions(), [Action::TransferLeadership(rpc_address(2))]);
}

#[test]
fn the_leader_stays_while_all_followers_apply_their_logs_but_not_beyond_its_deadline() {
    let mut harness = after_sigterm(with_logs_applied([Some(false); 2]), 269_000);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.reason(), &Reason::WaitingForSuccessor);
    assert_eq!(harness.actions_after(1_500), [Action::TransferLeadership(rpc_address(0))]);
}

fn awaiting_retry() -> DispatchedRun {
    DispatchedRun { state: RunState::AwaitingRetry, ..remote_run() }
}

#[test]
fn the_transfer_waits_until_a_retry_has_started() {
    let mut harness = after_sigterm(leader_with_runs(Ok(vec![awaiting_retry()])), 10_000);
    assert_eq!(harness.take_actions(), []);
    harness.runs = Ok(vec![remote_run()]);
    assert_eq!(harness.actions_after(500), [Action::TransferLeadership(rpc_address(1))]);
    assert!(!harness.logged.iter().any(|reason| matches!(reason, Reason::RunsAbandoned(_))));
}

#[test]
fn a_retry_that_the_transfer_cannot_wait_for_is_named() {
    let mut harness = after_sigterm(leader_with_runs(Ok(vec![awaiting_retry()])), 21_000);
    assert_eq!(harness.take_actions(), [Action::TransferLeadership(rpc_address(1))]);
    assert!(harness.logged.contains(&Reason::RunsAbandoned(vec!["bill".into()])));
}

#[test]
fn the_transfer_waits_until_the_follower_has_the_whole_log() {
    let mut harness = Harness::in_cluster(0, 0, &ALL);
    harness.lag = [(1, 1), (2, 1)].into();
    let mut harness = after_sigterm(harness, 2_000);
    assert_eq!(harness.take_actions(), []);
    harness.lag.remove(&1);
    assert_eq!(harness.actions_after(250), [Action::TransferLeadership(rpc_address(1))]);
}

#[test]
fn the_transfer_waits_until_the_leader_has_stopped_writing() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 0, &ALL), 0);
    for _ in 0..40 {
        harness.last_index += 1;
        harness.advance(250);
    }
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.actions_after(250), [Action::TransferLeadership(rpc_address(1))]);
}

#[test]
fn if_the_logs_never_match_a_follower_that_can_win_is_asked() {
    let mut harness = Harness::in_cluster(0, 0, &ALL);
    harness.lag = [(1, 5), (2, 1)].into();
    assert_eq!(after_sigterm(harness, 21_000).take_actions(), [Action::TransferLeadership(rpc_address(2))]);
}

#[test]
fn a_slow_election_is_not_disturbed() {
    let mut harness = during_election(&ALL);
    harness.lag = [(1, 1), (2, 1)].into();
    assert_eq!(harness.actions_after(2_000), []);
}

#[test]
fn after_a_lost_election_the_former_leader_stands_again_at_once() {
    for members in [&ALL[..], &[0, 1]] {
        let mut harness = during_election(members);
        harness.lag = [(1, 1)].into();
        assert_eq!(harness.actions_after(250), [Action::TransferLeadership(rpc_address(0))]);
    }
}

#[test]
fn a_few_lost_elections_do_not_end_the_transfer() {
    let mut harness = during_election(&ALL);
    for _ in 0..4 {
        harness.lag = [(1, 1)].into();
        assert_eq!(harness.actions_after(250), [Action::TransferLeadership(rpc_address(0))]);
        harness.term += 1;
        harness.lag.clear();
        harness.serve(Some(0), &ALL);
        assert_eq!(harness.actions_after(3_000), [Action::TransferLeadership(rpc_address(1))]);
        harness.term += 1;
        harness.serve(None, &ALL);
    }
}

#[test]
fn logs_of_another_term_say_nothing_about_the_election() {
    for term in [1, 3] {
        let mut harness = during_election(&ALL);
        harness.term = term;
        harness.lag = [(1, 1)].into();
        assert_eq!(harness.actions_after(1_000), []);
    }
}

#[test]
fn a_transfer_that_has_no_effect_is_given_up() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 0, &ALL), 9_000);
    assert_eq!(harness.take_actions().last(), Some(&Action::Leave));
    assert!(harness.logged.contains(&Reason::TransferFailed));
}

#[test]
fn a_rejected_transfer_goes_to_the_next_follower() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 0, &ALL), 750);
    for target in [1, 2] {
        assert_eq!(harness.take_actions(), [Action::TransferLeadership(rpc_address(target))]);
        harness.send(Input::TransferRequested(rpc_address(target), Err("raft closed the connection".into())));
    }
    assert_eq!(harness.take_actions(), [], "a leader does not ask itself");
}

#[test]
fn the_transfer_goes_to_the_port_that_the_follower_reports() {
    let mut harness = with_logs_applied([Some(true), Some(true)]);
    harness.peers.get_mut(&2).expect("a peer").ports = Some(DkronPorts { http: 8090, rpc: 6870 });
    let target = SocketAddr::new(rpc_address(2).ip(), 6870);
    assert_eq!(after_sigterm(harness, 750).take_actions(), [Action::TransferLeadership(target)]);
}
