//! Tests that stopping or restarting a server does not lose the results of running jobs.

use std::net::SocketAddr;
use std::time::Duration;

use super::harness::{
    ALL, Harness, after_sigterm, after_sigterm_without_deletion, healthy_peer, leader, leader_with_runs, name,
    remote_run, rpc_address, scaled_to_zero,
};
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::*;

fn local_run() -> DispatchedRun {
    DispatchedRun { is_local: true, ..remote_run() }
}

fn aged(run: DispatchedRun, seconds: u64) -> DispatchedRun {
    DispatchedRun { age: Duration::from_secs(seconds), ..run }
}

/// A long run on an agent, after which dkron starts the job `mail`.
fn first_child() -> DispatchedRun {
    DispatchedRun { later_siblings: vec!["mail".into()], ..aged(remote_run(), 170) }
}

fn elect_server_1(harness: &mut Harness) {
    harness.peers = [1, 2].map(|peer| (peer, healthy_peer(peer, 1, &ALL))).into();
    let dkron = harness.local_dkron.as_mut().expect("dkron is serving");
    dkron.leader = Some(leader(1));
    dkron.is_leader = false;
    harness.advance(500);
}

fn former_leader(runs: RequestResult<Vec<DispatchedRun>>) -> Harness {
    let mut harness = leader_with_runs(runs);
    elect_server_1(&mut harness);
    harness
}

#[test]
fn a_former_leader_waits_only_for_what_its_exit_would_lose() {
    let ended = DispatchedRun { state: RunState::Ended, ..remote_run() };
    let table = [
        ("a young run on an agent", aged(remote_run(), 64), true),
        ("an old run on an agent", aged(remote_run(), 65), false),
        ("an old run on this server", aged(local_run(), 600), true),
        ("an old run with a sibling to start", first_child(), true),
        ("a run whose children may be about to start", ended.clone(), true),
        ("a parent whose last child is old", aged(ended, 60), false),
    ];
    for (description, run, is_awaited) in table {
        let mut harness = after_sigterm(former_leader(Ok(vec![run])), 1_000);
        if is_awaited {
            assert_eq!(harness.actions_after(200_000), [], "{description}");
            assert_eq!(harness.reason(), &Reason::WaitingForRuns(1), "{description}");
            harness.runs = Ok(Vec::new());
            harness.advance(2_500);
        }
        assert_eq!(harness.take_actions(), [Action::Leave], "{description}");
    }
}

fn agent_address() -> SocketAddr {
    "10.9.9.9:6868".parse().expect("an address")
}

/// Makes the agent `worker` and the three servers alive in Serf, each kind with an old or a new dkron.
fn with_agent(mut harness: Harness, are_servers_old: bool, is_agent_old: bool) -> Harness {
    let server = |ordinal| LiveNode {
        name: name(ordinal),
        rpc_address: rpc_address(ordinal),
        is_server: true,
        is_before_4_2: are_servers_old,
    };
    let agent =
        LiveNode { name: "worker".into(), rpc_address: agent_address(), is_server: false, is_before_4_2: is_agent_old };
    harness.local_dkron.as_mut().expect("dkron is serving").live_nodes =
        [ALL.map(server).to_vec(), vec![agent]].concat();
    harness.advance(5_000);
    harness
}

fn let_agent_leave(harness: &mut Harness) {
    harness.local_dkron.as_mut().expect("dkron is serving").live_nodes.retain(|node| node.is_server);
    harness.advance(1_000);
}

/// Gives a peer a new address in the local Serf, as its new pod would have.
fn replace_peer(harness: &mut Harness, ordinal: u32) {
    let members = &mut harness.local_dkron.as_mut().expect("dkron is serving").members;
    let position = members.iter().position(|member| member.name == name(ordinal)).expect("a member");
    let member = members.remove(position);
    harness.advance(500);
    harness.local_dkron.as_mut().expect("dkron is serving").members.insert(position, member);
    harness.advance(5_000);
    harness.take_actions();
}

#[test]
fn a_former_leader_waits_for_an_old_run_on_a_stopping_agent() {
    let mut harness = with_agent(former_leader(Ok(vec![aged(remote_run(), 100)])), false, false);
    let_agent_leave(&mut harness);
    let mut harness = after_sigterm(harness, 100_000);
    assert_eq!((harness.take_actions(), harness.reason()), (vec![], &Reason::WaitingForRuns(1)));
    harness.send(Input::AgentProbed { address: agent_address(), is_listening: false });
    assert_eq!(harness.actions_after(1_000), [Action::Leave], "an agent that has vanished is not waited for");
}

#[test]
fn a_former_leader_waits_for_an_old_run_whose_node_would_repeat_its_result() {
    for (are_servers_old, is_agent_old) in [(true, false), (true, true), (false, true), (false, false)] {
        let harness = with_agent(former_leader(Ok(vec![aged(remote_run(), 100)])), are_servers_old, is_agent_old);
        let expected = if are_servers_old && !is_agent_old { vec![] } else { vec![Action::Leave] };
        assert_eq!(after_sigterm(harness, 2_000).take_actions(), expected, "{are_servers_old} {is_agent_old}");
    }
}

#[test]
fn no_server_waits_for_an_agent_that_has_failed_with_its_port_open() {
    let mut harness = with_agent(Harness::in_cluster(0, 1, &ALL), false, false);
    harness.local_dkron.as_mut().expect("dkron is serving").failed_agents = vec!["worker".into()];
    let_agent_leave(&mut harness);
    for peer in [2, 1] {
        replace_peer(&mut harness, peer);
    }
    assert_eq!(after_sigterm(harness, 2_000).take_actions(), [Action::Leave]);
}

#[test]
fn only_the_last_server_that_a_stopping_agent_knows_waits_for_it() {
    let after_replacing = |peers: &[u32]| {
        let mut harness = with_agent(Harness::in_cluster(0, 1, &ALL), false, false);
        let_agent_leave(&mut harness);
        for peer in peers {
            replace_peer(&mut harness, *peer);
        }
        after_sigterm(harness, 2_000)
    };
    assert_eq!(after_replacing(&[2]).take_actions(), [Action::Leave]);

    let mut until_exit = after_replacing(&[2, 1]);
    assert_eq!(until_exit.actions_after(100_000), []);
    assert_eq!(until_exit.reason(), &Reason::WaitingForAgent("worker".into()));
    until_exit.send(Input::AgentProbed { address: agent_address(), is_listening: false });
    assert_eq!(until_exit.actions_after(1_000), [Action::Leave]);

    let mut until_limit = after_replacing(&[2, 1]);
    assert_eq!(until_limit.actions_after(267_000), []);
    assert_eq!(until_limit.actions_after(2_000), [Action::Leave]);
}

#[test]
fn the_pause_between_two_children_does_not_end_the_wait() {
    let mut harness = after_sigterm(former_leader(Ok(vec![first_child()])), 10_000);
    harness.runs = Ok(Vec::new());
    harness.advance(1_000);
    harness.runs = Ok(vec![remote_run()]);
    assert_eq!(harness.actions_after(10_000), []);
}

#[test]
fn a_server_that_never_led_leaves_at_once() {
    let mut harness = Harness::in_cluster(0, 1, &ALL);
    harness.runs = Err("dkron answers 500".into());
    assert_eq!(after_sigterm(harness, 1_000).take_actions(), [Action::Leave]);
}

#[test]
fn the_wait_is_bounded_and_a_failed_request_does_not_count_as_idle() {
    for runs in [Ok(vec![local_run()]), Err("dkron answers 500".into())] {
        let mut harness = after_sigterm(former_leader(runs), 269_000);
        assert_eq!(harness.take_actions(), []);
        assert_eq!(harness.actions_after(2_000), [Action::Leave]);
        assert!(!harness.logged.iter().any(|reason| matches!(reason, Reason::RunsAbandoned(_))));
    }
}

#[test]
fn a_child_that_does_not_fit_into_the_grace_period_is_named() {
    let mut harness = after_sigterm(former_leader(Ok(vec![first_child()])), 271_000);
    assert_eq!(harness.take_actions(), [Action::Leave]);
    assert!(harness.logged.contains(&Reason::RunsAbandoned(vec!["mail".into()])));
}

#[test]
fn without_a_deletion_a_leader_transfers_and_leaves_within_seconds() {
    let mut harness = after_sigterm_without_deletion(leader_with_runs(Ok(vec![remote_run(), first_child()])), 1_000);
    assert_eq!(harness.take_actions(), [Action::TransferLeadership(rpc_address(1))]);
    elect_server_1(&mut harness);
    assert_eq!(harness.actions_after(4_000), [Action::Leave]);
    assert!(harness.logged.contains(&Reason::RunsAbandoned(vec!["mail".into()])));
}

#[test]
fn without_a_report_from_the_sidecar_the_grace_period_applies() {
    let mut harness = former_leader(Ok(vec![remote_run()]));
    harness.desired = None;
    assert_eq!(after_sigterm_without_deletion(harness, 50_000).take_actions(), []);
}

#[test]
fn one_failed_poll_does_not_end_a_long_wait() {
    let mut harness = after_sigterm(former_leader(Ok(vec![remote_run()])), 60_000);
    harness.send(Input::LocalPolled(None));
    assert_eq!(harness.actions_after(1_000), []);
}

#[test]
fn after_sigterm_dkron_has_the_rest_of_the_grace_period() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 1, &ALL), 1_000);
    harness.send(Input::Left(Ok(())));
    harness.serve(None, &ALL);
    assert_eq!(harness.actions_after(295_000), [Action::Leave, Action::Terminate]);
    assert_eq!(harness.machine.state(harness.now).members, [], "peers must not see its outdated member list");
    assert_eq!(harness.actions_after(3_000), [Action::Kill]);
    assert_eq!(harness.reason(), &Reason::Killing);
}

#[test]
fn a_server_that_leaves_as_the_leader_waits_long_only_for_local_runs() {
    let mut harness = after_sigterm(leader_with_runs(Ok(vec![local_run()])), 60_000);
    harness.send(Input::Left(Err("timed out".into())));
    assert_eq!(harness.take_actions().last(), Some(&Action::Leave));
    harness.runs = Ok(vec![remote_run()]);
    assert_eq!(harness.actions_after(4_000), [Action::Terminate]);
}

#[test]
fn a_single_server_finishes_its_runs_before_sigterm() {
    let mut harness = after_sigterm(Harness::in_cluster(0, 0, &[0]), 60_000);
    harness.send(Input::Left(Err("timed out".into())));
    assert_eq!(harness.take_actions(), [Action::Leave]);
    assert_eq!(harness.reason(), &Reason::FinishingRuns);
    harness.serve(None, &[0]);
    assert_eq!(harness.actions_after(250).last(), Some(&Action::Terminate));
}

/// The only server, in a StatefulSet with these replicas, a minute after SIGTERM came during a long run.
fn last_server_with_a_long_run(replicas: u32) -> Harness {
    let mut harness = Harness::in_cluster(0, 0, &[0]);
    harness.set_desired(replicas, &[0]);
    harness.runs = Ok(vec![DispatchedRun { since_dispatch: Duration::from_secs(600), ..remote_run() }, remote_run()]);
    after_sigterm(harness, 60_000)
}

#[test]
fn the_last_server_schedules_until_the_runs_from_before_sigterm_have_ended() {
    let mut harness = last_server_with_a_long_run(1);
    assert_eq!(harness.take_actions(), []);
    assert_eq!(harness.machine.phase(), Phase::Leaving, "followers of every release wait for a leader in this phase");
    harness.runs = Ok(vec![remote_run()]);
    assert_eq!(harness.actions_after(500), [Action::Leave]);
}

#[test]
fn the_last_server_stops_scheduling_in_time_for_the_later_runs_or_if_it_is_scaled_away() {
    let mut harness = last_server_with_a_long_run(1);
    assert_eq!(harness.actions_after(91_000), [Action::Leave]);
    assert_eq!(last_server_with_a_long_run(0).take_actions(), [Action::Leave]);
}

#[test]
fn when_all_stop_the_followers_keep_the_quorum_for_the_leaders_runs() {
    let leaving = WrapperState { phase: Phase::Leaving, ..healthy_peer(1, 1, &ALL) };
    let mut harness = after_sigterm(scaled_to_zero(2).with_peers([leaving.clone()]), 60_000);
    assert_eq!(harness.take_actions(), []);
    harness.peers.insert(1, WrapperState { leads: false, leader: None, ..leaving });
    assert_eq!(harness.actions_after(250), [Action::Terminate]);
}

#[test]
fn when_all_stop_the_followers_wait_for_a_leader_whose_pod_is_deleted_later() {
    let mut harness = after_sigterm(scaled_to_zero(2), 2_000);
    assert_eq!(harness.take_actions(), []);
    harness.peers.insert(1, WrapperState { phase: Phase::Leaving, ..healthy_peer(1, 1, &ALL) });
    assert_eq!(harness.actions_after(60_000), []);

    let mut harness = after_sigterm(scaled_to_zero(2), 5_000);
    assert_eq!(harness.take_actions(), [Action::Terminate], "the leader has not begun to stop in time");
}

#[test]
fn an_unhealthy_leader_is_drained_before_its_restart() {
    let mut harness = leader_with_runs(Ok(vec![remote_run()]));
    harness.local_dkron.as_mut().expect("dkron is serving").unhealthy = true;
    assert_eq!(harness.actions_after(32_000), [Action::TransferLeadership(rpc_address(1))]);
    elect_server_1(&mut harness);
    assert_eq!(harness.actions_after(60_000), []);
    harness.runs = Ok(Vec::new());
    assert_eq!(harness.actions_after(290_000), [Action::Terminate]);
    assert_eq!(harness.actions_after(10_000), [Action::Kill]);
}

#[test]
fn a_stopping_server_refuses_runs_only_if_its_other_containers_stop_too() {
    for has_other_containers in [false, true] {
        let mut harness = former_leader(Ok(vec![remote_run()]));
        harness.machine.view.local.has_other_containers = has_other_containers;
        harness.take_actions();
        harness.send(Input::Stop);
        assert_eq!(harness.take_actions().contains(&Action::RefuseRuns(rpc_address(1).ip())), has_other_containers);

        let mut only_server = Harness::in_cluster(0, 0, &[0]);
        only_server.machine.view.local.has_other_containers = has_other_containers;
        only_server.runs = Ok(vec![DispatchedRun { since_dispatch: Duration::MAX, ..remote_run() }]);
        let stops_scheduling = after_sigterm(only_server, 5_000).take_actions().contains(&Action::Leave);
        assert_eq!(stops_scheduling, has_other_containers);
    }
}
