//! Tests when the wrapper considers dkron to be hung, and what it does if the command outlives dkron.

use super::harness::{Harness, after_sigterm, healthy_peer};
use crate::wrapper::model::{ProcessChange, Restartable};
use crate::wrapper::server::*;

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
    assert_eq!(harness.actions_after(24_000), []);
    assert_eq!(harness.reason(), &Reason::ApiUnreachable);
    assert_eq!(harness.actions_after(7_000), [Action::Kill]);
    assert_eq!(harness.reason(), &Reason::Hung);
    harness.send(Input::Dkron(ProcessChange::Exited(137)));
    assert!(harness.launch_after(1_000).is_some());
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
    assert_eq!(harness.actions_after(600_000), []);
}

#[test]
fn a_slow_start_is_not_a_hang() {
    let mut harness = Harness::restarted(0, &[0, 1, 2]).with_peers([healthy_peer(1, 1, &[1, 2])]);
    harness.probes_time_out = true;
    assert!(harness.launch_after(500).is_some());
    assert_eq!(harness.actions_after(600_000), []);
}

#[test]
fn a_hung_dkron_that_nothing_would_restart_is_left_to_the_teams_probe() {
    let mut harness = frozen();
    harness.restartable = Restartable::No;
    assert_eq!(harness.actions_after(600_000), []);
    assert_eq!(harness.logged.iter().filter(|reason| **reason == Reason::Fault(Fault::Hung)).count(), 1);
    assert!(harness.machine.health().live.is_err());
    harness.serve(Some(1), &[0, 1, 2]);
    harness.advance(1_000);
    assert!(harness.is_ready() && harness.machine.health().live.is_ok());
}

#[test]
fn a_replacement_is_supervised_like_the_first_dkron() {
    let mut harness = frozen();
    harness.restartable = Restartable::IfKilled;
    for change in [ProcessChange::Held, ProcessChange::Replaced, ProcessChange::Held] {
        harness.local_dkron = None;
        assert_eq!(harness.actions_after(31_000), [Action::Kill]);
        harness.send(Input::Dkron(ProcessChange::Gone));
        harness.send(Input::Dkron(change));
        assert_eq!(harness.launch_after(1_000).is_some(), change == ProcessChange::Held);
        harness.serve(Some(1), &[0, 1, 2]);
        assert_eq!(harness.actions_after(600_000), []);
    }
    assert_eq!(after_sigterm(harness, 2_000).take_actions(), [Action::Leave]);
}

#[test]
fn no_crash_ends_a_command_that_is_still_running() {
    let mut harness = frozen();
    for _ in 0..10 {
        harness.send(Input::Dkron(ProcessChange::Gone));
        harness.send(Input::Dkron(ProcessChange::Held));
        assert!(harness.launch_after(13_000).is_some());
    }
    harness.send(Input::Dkron(ProcessChange::Gone));
    assert_eq!(harness.actions_after(600_000), []);
    assert_eq!(harness.machine.fault(), Some(&Fault::NotRunning));
}

#[test]
fn a_dead_plugin_that_needs_a_person_fails_the_teams_probe() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    harness.restartable = Restartable::IfKilled;
    harness.local_dkron.as_mut().expect("dkron is serving").unhealthy = true;
    assert_eq!(harness.actions_after(40_000), []);
    assert!(harness.machine.health().live.is_err());
}
