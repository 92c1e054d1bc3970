//! Tests the supervision of a running dkron: updates of the marker file (`dkron-ha.json`), readiness, and restarts.

use super::harness::{
    Harness, empty_peer, healthy_peer, ip, leader, marker, name, peer_with_state, rpc_address, servers,
};
use crate::common::protocol::state::{DiskState, Leader, MemberStatus, SerfMember};
use crate::wrapper::model::ProcessChange;
use crate::wrapper::server::*;

#[test]
fn the_marker_file_follows_the_leaders_configuration() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1]);
    assert_eq!(harness.reason(), &Reason::ActiveVoter(name(1)));
    assert!(harness.is_ready());
    harness.raft = servers(&[0, 1, 2]);
    assert_eq!(harness.actions_after(11_000), [Action::WriteMarker(marker(&[0, 1, 2]))]);
}

#[test]
fn an_adopted_cluster_gets_the_set_uid_as_its_id_once_all_members_confirm_having_none() {
    let mut adopted = marker(&[0, 1]);
    adopted.owner.cluster_id = None;
    let mut harness = Harness::new(0, 2, Some(adopted));
    harness.raft = servers(&[0, 1]);
    harness.advance(500);
    harness.serve(Some(0), &[0, 1]);
    harness.advance(2_000);
    let id = |harness: &Harness| harness.machine.state(harness.now).owner.and_then(|owner| owner.cluster_id);
    assert_eq!(id(&harness), None, "a-1 has no wrapper yet");
    let mut peer = healthy_peer(1, 0, &[0, 1]);
    peer.owner.as_mut().expect("an owner").cluster_id = None;
    harness.peers.insert(1, peer);
    harness.advance(11_000);
    assert_eq!(id(&harness).as_deref(), Some("set"));
}

#[test]
fn stops_a_leaderless_dkron_with_an_empty_raft_configuration() {
    let mut harness = Harness::new(0, 2, Some(marker(&[0]))).with_peers([empty_peer(1)]);
    harness.advance(500);
    harness.serve(None, &[0]);
    assert!(!harness.actions_after(10_000).contains(&Action::Terminate));
    assert_eq!(harness.actions_after(2_000), [Action::Terminate]);
    assert_eq!(harness.reason(), &Reason::Restarting(RestartCause::EmptyRaft));
    assert_eq!(harness.machine.state(harness.now).disk, DiskState::Empty);
}

/// A follower that has disappeared from the Serf member lists of its peers.
fn unseen_follower(members: &[u32]) -> Harness {
    let mut harness = Harness::in_cluster(0, 1, members);
    harness.peers.values_mut().for_each(|peer| peer.members.retain(|member| member.name != name(0)));
    harness
}

#[test]
fn announces_the_restart_of_an_unseen_server_and_then_restarts_it() {
    let mut harness = unseen_follower(&[0, 1, 2]);
    assert_eq!(harness.actions_after(15_500), []);
    assert_eq!(harness.machine.state(harness.now).phase, Phase::AboutToRestart);
    assert_eq!(harness.actions_after(1_000), [Action::Terminate]);
    assert_eq!(harness.reason(), &Reason::Restarting(RestartCause::UnseenByPeers));
}

#[test]
fn polls_its_peers_less_often_only_while_all_are_healthy() {
    let seconds_after = |change: fn(&mut Harness)| {
        let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
        change(&mut harness);
        harness.advance(1_000);
        harness.machine.poll_intervals().peers.as_secs_f32().to_string()
    };
    assert_eq!(seconds_after(|_| {}), "3");
    assert_eq!(seconds_after(|harness| drop(harness.peers.remove(&2))), "1");
    assert_eq!(seconds_after(|harness| harness.peers.get_mut(&2).expect("a peer").phase = Phase::Holding), "1");
    assert_eq!(seconds_after(|harness| harness.peers.get_mut(&2).expect("a peer").leader = None), "1");
    assert_eq!(seconds_after(|harness| drop(harness.local_dkron.as_mut().expect("dkron").members.pop())), "1");
    assert_eq!(seconds_after(|harness| harness.local_dkron.as_mut().expect("dkron").leader = None), "0.25");
}

#[test]
fn restarts_one_server_at_a_time() {
    let mut harness = unseen_follower(&[0, 1, 2]);
    harness.peers.insert(2, WrapperState { phase: Phase::AboutToRestart, ..healthy_peer(2, 1, &[1, 2]) });
    assert_eq!(harness.actions_after(60_000), []);
}

/// A peer with a higher ordinal may announce its own restart a moment later, and does not wait for this server.
#[test]
fn polls_its_peers_several_times_between_announcing_a_restart_and_restarting() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    harness.local_dkron.as_mut().expect("dkron is serving").unhealthy = true;
    assert_eq!(harness.actions_after(30_500), []);
    assert_eq!(harness.machine.state(harness.now).phase, Phase::AboutToRestart);
    assert!(harness.machine.poll_intervals().peers * 4 <= times::PROPAGATION_DELAY);
}

#[test]
fn restarts_an_unhealthy_dkron_unless_the_quorum_needs_it() {
    let unhealthy_for_32_s = |members: &[u32]| {
        let mut harness = Harness::in_cluster(0, 1, members);
        harness.local_dkron.as_mut().expect("dkron is serving").unhealthy = true;
        assert_eq!(harness.actions_after(29_000), []);
        harness.advance(3_000);
        harness
    };
    let mut harness = unhealthy_for_32_s(&[0, 1, 2]);
    assert_eq!(harness.take_actions(), [Action::Terminate]);
    assert_eq!(harness.reason(), &Reason::Restarting(RestartCause::Unhealthy));
    assert_eq!(unhealthy_for_32_s(&[0, 1]).take_actions(), [], "with two voters, the quorum needs both");
}

#[test]
fn restarts_a_crashed_dkron_with_backoff_and_gives_up_at_the_fifth_crash() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    for backoff in [0, 2, 4, 6] {
        harness.exit_dkron(1);
        assert!(harness.logged.contains(&Reason::Crashed { code: 1, backoff: Duration::from_secs(backoff) }));
        assert!(harness.launch_after(backoff * 1_000 + 500).is_some());
        harness.serve(Some(1), &[0, 1, 2]);
        harness.advance(1_000);
    }
    harness.send(Input::Dkron(ProcessChange::Exited(7)));
    assert_eq!(harness.take_actions().last(), Some(&Action::Exit(7)));
    assert_eq!(harness.reason(), &Reason::CrashLooping(7));
}

#[test]
fn a_dkron_that_exits_before_it_has_applied_its_log_is_left_to_the_kubelet() {
    for has_answered in [false, true] {
        let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
        harness.leader_jobs = Ok(JobTotals { jobs: 5, results: 0 });
        harness.exit_dkron(137);
        harness.advance(500);
        if has_answered {
            harness.serve(Some(1), &[0, 1, 2]);
        }
        harness.advance(20_000);
        harness.send(Input::Dkron(ProcessChange::Exited(137)));
        assert_eq!(harness.take_actions().last(), Some(&Action::Exit(137)));
        assert_eq!(harness.reason(), &Reason::StartFailed(137));
    }
}

#[test]
fn the_leader_removes_a_server_that_was_scaled_away() {
    let mut harness = Harness::in_cluster(0, 0, &[0, 1, 2]);
    harness.serve(Some(0), &[0, 1]);
    harness.peers.remove(&2);
    assert_eq!(harness.actions_after(20_000), [], "a-2 is still desired");
    harness.set_desired(2, &[0, 1]);
    assert_eq!(harness.actions_after(2_000), [], "a-2 could have joined a moment ago");
    assert_eq!(harness.actions_after(2_000), [Action::RemovePeer { leader: rpc_address(0), id: name(2) }]);
}

#[test]
fn a_report_from_before_a_server_failed_does_not_prove_that_it_was_scaled_away() {
    let mut harness = Harness::in_cluster(0, 0, &[0, 1, 2]);
    harness.set_desired(2, &[0, 1]);
    harness.advance(1_000);
    // The sidecar falls silent, so the StatefulSet may since have been scaled up again.
    harness.desired = None;
    harness.advance(1_000);
    let members = &mut harness.local_dkron.as_mut().expect("dkron is serving").members;
    members[2] = SerfMember::new(name(2), ip(2), MemberStatus::Failed);
    harness.peers.remove(&2);
    assert_eq!(harness.actions_after(10_000), []);
    harness.set_desired(2, &[0, 1]);
    assert_eq!(harness.actions_after(4_000), [Action::RemovePeer { leader: rpc_address(0), id: name(2) }]);
}

#[test]
fn reports_dkha_302_after_a_minute_without_a_leader() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1, 2]);
    harness.peers.clear();
    harness.serve(None, &[0]);
    harness.advance(59_000);
    assert_eq!(harness.reason(), &Reason::WaitingForElection);
    assert!(!harness.is_ready());
    harness.advance(2_000);
    let reason = harness.reason().to_string();
    assert!(reason.starts_with("DKHA-302: ") && reason.contains("a-1 (unreachable"), "{reason}");
    assert_eq!(harness.take_actions(), [], "a restart would not help");
}

#[test]
fn is_ready_without_a_leader_while_it_blocks_the_next_ordered_ready_pod() {
    let mut harness = Harness::new(0, 3, None).with_peers([empty_peer(1)]);
    harness.set_desired(3, &[0, 1]);
    harness.advance(500);
    assert!(!harness.is_ready(), "a-2 could be the leader");
    harness.desired.as_mut().expect("desired.json exists").ordered_ready = true;
    harness.advance(500);
    assert!(harness.is_ready(), "Kubernetes creates a-2 only after this pod is ready");
    harness.peers.insert(2, peer_with_state(2, &[0, 1, 2]));
    harness.set_desired(3, &[0, 1, 2]);
    harness.advance(500);
    assert!(!harness.is_ready());
}

#[test]
fn does_not_use_an_unverified_leader_address() {
    let mut harness = Harness::in_cluster(0, 1, &[0, 1]);
    let unverified = Leader { rpc_addr: format!("{}:6868", ip(50)).into(), ..leader(1) };
    harness.local_dkron.as_mut().expect("dkron is serving").leader = Some(unverified);
    harness.advance(250);
    assert_eq!(harness.machine.view.leader_address(), None);
}

#[test]
fn uses_the_local_raft_configuration_if_the_leader_is_incompatible() {
    let members = &[0, 1, 2];
    let mut harness = Harness::restarted(2, members).with_peers([0, 1].map(|peer| healthy_peer(peer, 1, members)));
    harness.only_compatible_ip = Some(ip(2));
    harness.raft = servers(members);
    harness.advance(500);
    harness.serve(Some(1), members);
    harness.advance(1_000);
    assert_eq!(harness.reason(), &Reason::ActiveVoter(name(1)));
    assert!(harness.is_ready());
}
