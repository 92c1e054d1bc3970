//! Tests when the wrapper considers dkron to be hung.

use super::harness::{Harness, after_sigterm, healthy_peer, marker};
use crate::wrapper::state_machine::*;

/// A follower whose dkron has just stopped responding.
fn frozen() -> Harness {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    harness.local_dkron = None;
    harness.probes_time_out = true;
    harness.send(Input::LocalPolled(None));
    harness
}

#[test]
fn a_hung_dkron_is_killed_and_started_again() {
    let mut harness = frozen();
    harness.advance(24_000);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.reason(), &Reason::ApiUnreachable);
    harness.advance(7_000);
    assert_eq!(harness.take_actions(), [Action::Kill]);
    assert_eq!(harness.reason(), &Reason::Hung);
    harness.send(Input::DkronExited(137));
    harness.advance(1_000);
    assert!(harness.take_launch().is_some());
}

#[test]
fn a_hung_dkron_does_not_use_up_the_grace_period() {
    assert_eq!(after_sigterm(frozen(), 31_000).take_actions(), [Action::Terminate, Action::Kill]);
}

#[test]
fn any_response_resets_the_count() {
    let mut harness = frozen();
    for _ in 0..10 {
        harness.advance(20_000);
        harness.send(Input::Probed { timed_out: false, has_jobs: false });
    }
    assert_eq!(harness.take_actions(), []);
}

#[test]
fn an_absent_sidecar_is_not_a_hang() {
    let mut harness = frozen();
    harness.probes_time_out = false;
    harness.advance(600_000);
    assert_eq!(harness.take_actions(), []);
}

#[test]
fn a_slow_start_is_not_a_hang() {
    let mut harness = Harness::new(0, 3, Some(marker(&[0, 1, 2])));
    harness.peers.insert(1, healthy_peer(1, 1, &[1, 2]));
    harness.probes_time_out = true;
    harness.advance(500);
    assert!(harness.take_launch().is_some());
    harness.advance(600_000);
    assert_eq!(harness.take_actions(), []);
}
