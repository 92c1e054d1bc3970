//! Tests that stopping or restarting a server does not lose the results of running jobs.

use super::harness::{Harness, after_sigterm, healthy_peer, leader, rpc_address};
use crate::wrapper::state_machine::*;

const ALL: [u32; 3] = [0, 1, 2];
const REMOTE_RUN: Outcome<RunCounts> = Ok(RunCounts { dispatched: 1, local: 0 });
const LOCAL_RUN: Outcome<RunCounts> = Ok(RunCounts { dispatched: 1, local: 1 });
const NEW_RUNS_ONLY: Outcome<RunCounts> = Ok(RunCounts { dispatched: 0, local: 3 });

fn elect_server_1(harness: &mut Harness) {
    harness.peers = [1, 2].map(|peer| (peer, healthy_peer(peer, 1, &ALL))).into();
    let dkron = harness.local_dkron.as_mut().expect("dkron is serving");
    dkron.leader = Some(leader(1));
    dkron.is_leader = false;
    harness.advance(500);
}

fn former_leader(runs: Outcome<RunCounts>) -> Harness {
    let mut harness = Harness::in_cluster(0, 0, &ALL);
    harness.runs = runs;
    elect_server_1(&mut harness);
    harness
}

#[test]
fn a_former_leader_waits_for_the_runs_that_it_dispatched_and_for_no_others() {
    let mut harness = after_sigterm(former_leader(REMOTE_RUN), 100_000);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.reason(), &Reason::WaitingForRuns(1));
    harness.runs = NEW_RUNS_ONLY;
    harness.advance(1_000);
    assert_eq!(harness.take_actions(), [Action::Leave]);
}

#[test]
fn a_server_that_never_led_leaves_at_once() {
    for runs in [NEW_RUNS_ONLY, Err("dkron answers 500".into())] {
        let mut harness = Harness::in_cluster(0, 1, &ALL);
        harness.runs = runs;
        assert_eq!(after_sigterm(harness, 1_000).take_actions(), [Action::Leave]);
    }
}

#[test]
fn the_wait_is_bounded_and_a_failed_request_does_not_count_as_idle() {
    for (runs, limit) in [(REMOTE_RUN, 150_000), (LOCAL_RUN, 270_000), (Err("dkron answers 500".into()), 270_000)] {
        let mut harness = after_sigterm(former_leader(runs), limit - 1_000);
        assert_eq!(harness.take_actions(), []);
        harness.advance(2_000);
        assert_eq!(harness.take_actions(), [Action::Leave]);
    }
}

#[test]
fn one_failed_poll_does_not_end_a_long_wait() {
    let mut harness = after_sigterm(former_leader(REMOTE_RUN), 60_000);
    harness.send(Input::LocalPolled(None));
    harness.advance(1_000);
    assert_eq!(harness.take_actions(), []);
}

#[test]
fn after_sigterm_dkron_has_the_rest_of_the_grace_period() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 1, &ALL), 1_000);
    harness.send(Input::Left(Ok(())));
    harness.serve(None, &ALL);
    harness.advance(295_000);
    assert_eq!(harness.take_actions(), [Action::Leave, Action::Terminate]);
    assert_eq!(harness.machine.state(harness.now).members, [], "peers must not see its outdated member list");
    harness.advance(3_000);
    assert_eq!(harness.take_actions(), [Action::Kill]);
    assert_eq!(harness.reason(), &Reason::Killing);
}

#[test]
fn a_server_that_leaves_as_the_leader_waits_long_only_for_local_runs() {
    let mut harness = Harness::in_cluster(0, 0, &ALL);
    harness.runs = LOCAL_RUN;
    let mut harness = after_sigterm(harness, 60_000);
    harness.send(Input::Left(Err("timed out".into())));
    assert_eq!(harness.take_actions().last(), Some(&Action::Leave));
    harness.runs = REMOTE_RUN;
    harness.advance(4_000);
    assert_eq!(harness.take_actions(), [Action::Terminate]);
}

#[test]
fn a_single_server_finishes_its_runs_before_sigterm() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 0, &[0]), 60_000);
    harness.send(Input::Left(Err("timed out".into())));
    assert_eq!(harness.take_actions(), [Action::Leave]);
    assert_eq!(harness.reason(), &Reason::FinishingRuns);
    harness.serve(None, &[0]);
    harness.advance(250);
    assert_eq!(harness.take_actions().last(), Some(&Action::Terminate));
}

#[test]
fn when_all_stop_the_followers_keep_the_quorum_for_the_leaders_runs() {
    let mut harness = Harness::in_cluster(2, 1, &ALL);
    harness.set_desired(0, &ALL);
    let leaving = WrapperState { phase: Phase::Leaving, ..healthy_peer(1, 1, &ALL) };
    harness.peers.insert(1, leaving.clone());
    let mut harness = after_sigterm(harness, 60_000);
    assert_eq!(harness.take_actions(), []);
    harness.peers.insert(1, WrapperState { leads: false, leader: None, ..leaving });
    harness.advance(250);
    assert_eq!(harness.take_actions(), [Action::Terminate]);
}

#[test]
fn an_unhealthy_leader_is_drained_before_its_restart() {
    let mut harness = Harness::in_cluster(0, 0, &ALL);
    harness.runs = REMOTE_RUN;
    harness.local_dkron.as_mut().expect("dkron is serving").unhealthy = true;
    harness.advance(32_000);
    assert_eq!(harness.take_actions(), [Action::TransferLeadership(rpc_address(1))]);
    elect_server_1(&mut harness);
    harness.advance(60_000);
    assert_eq!(harness.take_actions(), []);
    harness.runs = NEW_RUNS_ONLY;
    harness.advance(290_000);
    assert_eq!(harness.take_actions(), [Action::Terminate]);
    harness.advance(10_000);
    assert_eq!(harness.take_actions(), [Action::Kill]);
}
