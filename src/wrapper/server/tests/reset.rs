//! Tests when corrupt or merged Raft state is discarded.

use super::harness::*;
use crate::common::protocol::state::WrapperState;
use crate::wrapper::model::ProcessChange;
use crate::wrapper::server::*;

/// Server 2 of three, whose dkron has just exited with a storage error.
fn corrupt_follower(change_cluster: impl FnOnce(&mut Harness)) -> Harness {
    let mut harness = Harness::in_cluster(2, 0, &ALL);
    change_cluster(&mut harness);
    harness.local_dkron = None;
    harness.advance(500);
    harness.send(Input::StateCorrupt("invalid database".into()));
    harness.send(Input::Dkron(ProcessChange::Exited(1)));
    harness.advance(1_000);
    harness
}

fn removal() -> Action {
    Action::RemovePeer { leader: rpc_address(0), id: name(2) }
}

fn launch_disk(harness: &mut Harness) -> DiskPreparation {
    harness.take_launch().expect("a start").disk
}

/// Reports a new snapshot, and returns whether the server concludes that dkron has merged it.
fn is_merged(harness: &mut Harness) -> bool {
    harness.send(Input::SnapshotSaved);
    harness.take_marker().is_some_and(|marker| marker.has_merged_snapshot)
}

#[test]
fn corrupt_state_is_quarantined_after_the_leader_has_removed_the_server() {
    let mut harness = corrupt_follower(|_| {});
    assert!(harness.take_actions().contains(&removal()));
    assert!(harness.logged.iter().any(|reason| reason.to_string().starts_with("DKHA-305")));
    harness.send(Input::PeerRemoved(name(2), Ok(())));
    assert_eq!(launch_disk(&mut harness), DiskPreparation::Quarantine);
    assert!(harness.logged.contains(&Reason::StateReset(StateFault::Corrupt)));
}

#[test]
fn corrupt_state_stays_if_the_removal_fails_or_times_out() {
    let mut refused = corrupt_follower(|_| {});
    refused.send(Input::PeerRemoved(name(2), Err("node is not the leader".into())));
    assert_eq!(launch_disk(&mut refused), DiskPreparation::Keep);
    let mut unanswered = corrupt_follower(|_| {});
    unanswered.advance(4_000);
    assert_eq!(launch_disk(&mut unanswered), DiskPreparation::Keep);
}

#[test]
fn corrupt_state_stays_without_a_quorum_elsewhere() {
    let lose_peer = |harness: &mut Harness| drop(harness.peers.remove(&1));
    let stop_peer = |harness: &mut Harness| {
        harness.peers.insert(1, WrapperState { phase: Phase::Leaving, ..healthy_peer(1, 0, &ALL) });
    };
    for mut harness in [corrupt_follower(lose_peer), corrupt_follower(stop_peer)] {
        let actions = harness.take_actions();
        assert!(!actions.contains(&removal()), "{actions:?}");
        assert!(
            matches!(actions.last(), Some(Action::Start(Launch { disk: DiskPreparation::Keep, .. }))),
            "{actions:?}"
        );
    }
}

#[test]
fn a_server_that_merged_a_snapshot_rejoins_empty_and_only_once() {
    let mut harness = Harness::in_cluster(2, 0, &ALL);
    assert!(is_merged(&mut harness));
    assert!(!harness.is_ready());
    assert_eq!(harness.actions_after(1_500), [Action::Terminate]);
    harness.exit_dkron(0);
    harness.advance(500);
    harness.send(Input::PeerRemoved(name(2), Ok(())));
    assert_eq!(launch_disk(&mut harness), DiskPreparation::MoveAside);

    harness.serve(Some(0), &ALL);
    harness.advance(2_000);
    assert!(!is_merged(&mut harness), "an empty server has nothing to merge the snapshot into");
    assert!(!harness.actions_after(200_000).contains(&Action::Terminate));
}

#[test]
fn a_merged_snapshot_is_not_worth_the_quorum() {
    let mut harness = Harness::in_cluster(2, 0, &ALL);
    harness.peers.remove(&1);
    harness.advance(1_000);
    assert!(is_merged(&mut harness));
    harness.advance(300_000);
    assert!(harness.is_ready() && !harness.take_actions().contains(&Action::Terminate));
    harness.peers.insert(1, healthy_peer(1, 0, &ALL));
    assert!(harness.actions_after(2_000).contains(&Action::Terminate));
}

#[test]
fn a_merged_snapshot_is_remembered_across_a_pod_restart() {
    let mut harness = Harness::new(2, 3, Some(Marker { has_merged_snapshot: true, ..marker(&ALL) }));
    harness.peers.extend([0, 1].map(|ordinal| (ordinal, healthy_peer(ordinal, 0, &ALL))));
    assert_eq!(harness.actions_after(500), [removal()]);
}

#[test]
fn a_snapshot_after_a_frozen_pod_or_a_full_volume_counts_as_merged() {
    let freeze = |harness: &mut Harness| harness.now.at.0 += 600_000;
    let free_space = |harness: &mut Harness| harness.send(Input::VolumeRecovered);
    for interruption in [freeze, free_space] {
        let mut harness = Harness::in_cluster(2, 0, &ALL);
        harness.advance(120_000);
        interruption(&mut harness);
        harness.advance(5_000);
        assert!(is_merged(&mut harness));
    }
}

#[test]
fn a_later_snapshot_counts_as_merged_only_after_a_loss_of_contact() {
    for (leaderless_millis, expected) in [(0, false), (3_000, false), (12_000, true)] {
        let mut harness = Harness::in_cluster(2, 0, &ALL);
        harness.advance(120_000);
        harness.serve(None, &ALL);
        harness.advance(leaderless_millis);
        harness.serve(Some(0), &ALL);
        harness.advance(5_000);
        assert_eq!(is_merged(&mut harness), expected, "after {leaderless_millis} ms without a leader");
    }
    assert!(!is_merged(&mut Harness::in_cluster(0, 0, &ALL)), "a leader receives no snapshots");
}

#[test]
fn the_snapshot_that_a_peers_json_causes_is_not_taken_for_the_leaders() {
    for has_peers_json in [false, true] {
        let mut harness = Harness::restarted(0, &[0, 1, 2]);
        assert!(harness.launch_after(11_000).is_some());
        if has_peers_json {
            harness.send(Input::PeersJsonFound);
        }
        harness.send(Input::SnapshotSaved);
        assert_eq!(harness.logged.contains(&Reason::SnapshotMerged), !has_peers_json);
    }
}
