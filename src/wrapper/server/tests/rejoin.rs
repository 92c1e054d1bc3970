//! Tests what a server does when its peers have a leader that it does not follow, or seems not to.

use super::harness::{ALL, Harness, after_sigterm, healthy_peer, ip, name, rpc_address, servers};
use crate::common::protocol::state::MemberStatus;
use crate::wrapper::model::{ProcessChange, Restartable};
use crate::wrapper::server::*;

/// Server 0 is alive in Serf, but knows no leader. The others follow server 1.
fn stray_follower() -> Harness {
    let mut harness = Harness::in_cluster(0, 1, &ALL);
    harness.serve(None, &ALL);
    harness
}

/// Waits for the next SIGTERM, lets dkron exit, and returns the seconds until then and the actions until the new start.
/// The new dkron knows no leader either.
fn next_restart(harness: &mut Harness) -> (u64, Vec<Action>) {
    let mut seconds = 0;
    while !harness.take_actions().contains(&Action::Terminate) {
        harness.advance(1_000);
        seconds += 1;
        assert!(seconds < 1_000, "dkron was not restarted");
    }
    harness.exit_dkron(0);
    harness.advance(500);
    harness.send(Input::PeerRemoved(name(0), Ok(())));
    harness.advance(500);
    harness.serve(None, &ALL);
    (seconds, harness.take_actions())
}

fn removal() -> Action {
    Action::RemovePeer { leader: rpc_address(1), id: name(0) }
}

fn keeps_its_state(actions: &[Action]) -> bool {
    actions.iter().any(|action| matches!(action, Action::Start(launch) if launch.disk == DiskPreparation::Keep))
}

#[test]
fn restarts_and_then_also_leaves_raft_but_keeps_its_state() {
    let mut harness = stray_follower();
    let (seconds, actions) = next_restart(&mut harness);
    assert_eq!(seconds, 37);
    assert!(harness.logged.contains(&Reason::Restarting(RestartCause::NotFollowing)));
    assert!(keeps_its_state(&actions) && !actions.contains(&removal()), "{actions:?}");

    let (seconds, actions) = next_restart(&mut harness);
    assert_eq!(seconds, 22);
    assert!(keeps_its_state(&actions) && actions.contains(&removal()), "{actions:?}");
    assert!(harness.logged.contains(&Reason::RemovedToRejoin));
}

#[test]
fn the_attempts_become_rarer_until_the_server_has_rejoined() {
    let mut harness = stray_follower();
    let waits = [(); 7].map(|()| next_restart(&mut harness).0);
    assert_eq!(waits, [37, 22, 75, 150, 300, 600, 600]);

    harness.serve(Some(1), &ALL);
    harness.advance(80_000);
    harness.serve(None, &ALL);
    let (seconds, actions) = next_restart(&mut harness);
    assert!(seconds == 37 && !actions.contains(&removal()), "{seconds} s: {actions:?}");
}

#[test]
fn a_server_that_the_leader_cannot_add_again_stays_in_raft() {
    let mut harness = stray_follower();
    harness.peers.values_mut().for_each(|peer| peer.members.retain(|member| member.name != name(0)));
    let attempts = [(); 4].map(|()| next_restart(&mut harness));
    assert!(attempts.iter().all(|(_, actions)| !actions.contains(&removal())), "{attempts:?}");
    assert_eq!(attempts.map(|(seconds, _)| seconds), [17, 75, 75, 150]);
}

#[test]
fn does_not_restart_unless_the_others_are_a_quorum() {
    let mut harness = stray_follower();
    harness.peers.get_mut(&2).expect("a peer").leader = None;
    assert_eq!(harness.actions_after(200_000), []);
    let reason = harness.reason().to_string();
    assert!(reason.starts_with("DKHA-314: the cluster has a leader") && reason.contains("a-1"), "{reason}");
}

#[test]
fn the_leaders_configuration_decides_and_not_its_own() {
    let mut outdated = stray_follower();
    outdated.raft = servers(&[0, 1]);
    assert_eq!(next_restart(&mut outdated).0, 37);

    let mut not_added_yet = stray_follower();
    not_added_yet.peers.values_mut().for_each(|peer| peer.raft = Some(servers(&[1, 2])));
    assert_eq!(not_added_yet.actions_after(200_000), []);
}

#[test]
fn the_restart_waits_for_a_job_beyond_the_grace_period() {
    let mut harness = stray_follower();
    harness.has_jobs = true;
    assert_eq!(harness.actions_after(1_000_000), [Action::Terminate]);
    harness.has_jobs = false;
    assert_eq!(harness.actions_after(6_000), [Action::Kill]);
}

/// Server 0 follows server 1, which its Serf lists as leaving.
fn follower_with_an_old_leave() -> Harness {
    let mut harness = Harness::in_cluster(0, 1, &ALL);
    harness.local_dkron.as_mut().expect("dkron is serving").members[1].status = MemberStatus::Leaving;
    harness.advance(60_000);
    harness
}

#[test]
fn follows_a_leader_that_only_serf_takes_for_leaving() {
    let mut harness = follower_with_an_old_leave();
    assert!(harness.is_ready());
    assert_eq!(harness.take_actions(), []);

    harness.peers.get_mut(&1).expect("the leader").phase = Phase::Leaving;
    harness.advance(250);
    assert_eq!(harness.machine.state(harness.now).leader, None);
}

#[test]
fn a_leader_with_an_old_leave_stays_and_a_follower_that_it_lists_so_restarts() {
    let actions_of = |server: u32| {
        let mut harness = Harness::in_cluster(server, 1, &ALL);
        let entries = harness.peers.values_mut().flat_map(|peer| &mut peer.members);
        entries.filter(|member| member.name == name(server)).for_each(|member| member.status = MemberStatus::Leaving);
        harness.advance(60_000);
        harness.take_actions()
    };
    assert_eq!(actions_of(1), []);
    assert_eq!(actions_of(0), [Action::Terminate]);
}

#[test]
fn an_old_leave_does_not_delay_a_shutdown() {
    assert_eq!(after_sigterm(follower_with_an_old_leave(), 2_000).take_actions(), [Action::Leave]);
}

#[test]
fn no_server_restarts_if_all_seem_cut_off_under_a_leader() {
    for server in ALL {
        let mut harness = Harness::in_cluster(server, 1, &ALL);
        let own = harness.local_dkron.iter_mut().flat_map(|dkron| &mut dkron.members);
        for member in harness.peers.values_mut().flat_map(|peer| &mut peer.members).chain(own) {
            member.ip = [10, 96, 0, 1].into();
        }
        assert_eq!(harness.actions_after(600_000), []);
        assert_eq!(harness.machine.fault(), Some(&Fault::AllCutOff));
    }
}

#[test]
fn a_restart_that_nothing_would_finish_is_neither_announced_nor_begun() {
    for restartable in [Restartable::No, Restartable::IfKilled] {
        let mut harness = stray_follower();
        harness.restartable = restartable;
        assert_eq!(harness.actions_after(600_000), []);
        assert_eq!(harness.machine.state(harness.now).phase, Phase::Serving);
        assert_eq!(harness.machine.fault(), Some(&Fault::NeedsRestart(RestartCause::NotFollowing.fault())));
    }
}

#[test]
fn the_container_exits_if_the_command_finishes_a_restart_without_the_shim() {
    let mut harness = stray_follower();
    harness.advance(40_000);
    harness.send(Input::Dkron(ProcessChange::Gone));
    harness.send(Input::Dkron(ProcessChange::Replaced));
    assert_eq!(harness.take_actions(), [Action::Terminate, Action::Exit(1)]);
}

#[test]
fn joins_a_peer_of_its_cluster_that_started_at_the_same_moment() {
    let actions_with = |change: fn(&mut WrapperState)| {
        let mut harness = Harness::restarted(0, &ALL);
        harness.raft = servers(&ALL);
        assert_eq!(harness.launch_after(1_000).expect("dkron starts").join, []);
        harness.serve(None, &[0]);
        let mut peer = WrapperState { leads: false, leader: None, ..healthy_peer(1, 1, &ALL) };
        peer.members.retain(|member| member.name == name(1));
        change(&mut peer);
        harness.peers.insert(1, peer);
        harness.advance(2_000);
        let is_introduction = |action: &Action| matches!(action, Action::Introduce(_));
        harness.take_actions().into_iter().filter(is_introduction).collect::<Vec<_>>()
    };
    assert_eq!(actions_with(|_| {}), [Action::Introduce(ip(1))]);
    assert_eq!(actions_with(|peer| peer.members = healthy_peer(1, 1, &ALL).members), [], "the peer has joined");
    assert_eq!(actions_with(|peer| peer.raft = Some(servers(&[1, 2]))), [], "this server was removed");
    let in_other_cluster = |peer: &mut WrapperState| peer.owner.as_mut().unwrap().cluster_id = Some("other".into());
    assert_eq!(actions_with(in_other_cluster), []);
}
