//! Tests that the dkron model behaves like real dkron. The assertion messages quote what was measured with real dkron.

use libtest_mimic::Trial;

use crate::dkron::DkronEvent;
use crate::names::{Slot, ordinal_of};
use crate::plain_cluster::PlainCluster;
use crate::schedule::Schedule;

/// The number of seeds for measuring how often something happens.
const MANY_SEEDS: u64 = 200;
/// The number of seeds for checking something that must always happen.
const FEW_SEEDS: u64 = 25;

/// Creates one trial for each function, named after it.
macro_rules! trials {
    ($($test:ident,)*) => {
        vec![$(Trial::test(stringify!($test), || {
            $test();
            Ok(())
        })),*]
    };
}

pub fn trials() -> Vec<Trial> {
    trials![
        simultaneous_starts_usually_stall_the_bootstrap,
        ordered_starts_never_stall_the_bootstrap,
        restarting_one_server_fixes_a_stalled_bootstrap,
        lone_server_serves_only_if_it_joins_itself,
        leave_frees_the_serf_name_immediately,
        rejoin_after_a_leave_waits_for_the_reconcile_interval,
        sigterm_without_a_leave_blocks_the_serf_name,
        quick_restart_at_a_new_address_creates_a_zombie,
        restart_at_the_same_address_causes_no_name_conflict,
        leave_from_two_servers_loses_the_leader_permanently,
        remove_peer_before_a_leave_from_two_servers_keeps_the_leader,
        leader_that_removes_itself_from_two_servers_leaves_no_leader,
        leadership_transfer_usually_takes_milliseconds,
        only_dkron_4_elects_a_leader_after_all_addresses_change,
        only_dkron_3_bootstraps_an_empty_server_next_to_a_cluster,
        bootstraps_with_a_moved_voter_split_only_if_dkron_3_finds_another_pod,
    ]
}

fn default_settings(_: &mut Schedule) {}

fn use_dkron_3(schedule: &mut Schedule) {
    schedule.params.dkron_3 = true;
}

fn use_slow_reconcile(schedule: &mut Schedule) {
    schedule.params.reconcile_interval = 60_000;
}

fn use_dkron_3_with_slow_reconcile(schedule: &mut Schedule) {
    use_dkron_3(schedule);
    use_slow_reconcile(schedule);
}

/// Starts three servers `start_gap` milliseconds apart, with many seeds. Returns the percentage of runs in which the
/// bootstrap stalls, so that no cluster forms.
fn stall_percentage(start_gap: u64) -> u64 {
    let stalls = |seed: &u64| {
        let mut cluster = PlainCluster::new(*seed, 3, default_settings);
        for slot in 0..3 {
            cluster.start(slot, 3, false);
            cluster.advance(start_gap);
        }
        cluster.wait_for(20_000, PlainCluster::is_formed).is_none()
    };
    (0..MANY_SEEDS).filter(stalls).count() as u64 * 100 / MANY_SEEDS
}

fn simultaneous_starts_usually_stall_the_bootstrap() {
    let [no_gap, gap_200ms, gap_1s, gap_3s] = [0, 200, 1_000, 3_000].map(stall_percentage);
    println!(
        "stalled bootstraps by gap between starts: none {no_gap}%, 0.2 s {gap_200ms}%, 1 s {gap_1s}%, 3 s {gap_3s}%"
    );
    assert!((55..=85).contains(&no_gap), "{no_gap}% stall without a gap; real dkron: 70%");
    assert!((2..=30).contains(&gap_200ms), "{gap_200ms}% stall with a gap of 0.2 s; real dkron: 10%");
    assert!(gap_1s <= 2 && gap_3s == 0, "{gap_1s}% stall with a gap of 1 s, {gap_3s}% with 3 s; real dkron: none");
}

fn ordered_starts_never_stall_the_bootstrap() {
    let time_to_form = |seed: u64| {
        let mut cluster = PlainCluster::new(seed, 3, default_settings);
        cluster.start_in_order();
        cluster.wait_for(10_000, PlainCluster::is_formed).expect("the bootstrap does not stall");
        cluster.world.now
    };
    let mut times: Vec<u64> = (0..MANY_SEEDS).map(time_to_form).collect();
    times.sort_unstable();
    let median = times[times.len() / 2];
    let longest = times[times.len() - 1];
    println!("time to form a cluster with ordered starts: median {median} ms, maximum {longest} ms");
    assert!((1_600..=3_200).contains(&median), "the median is {median} ms; real dkron: 2.2 s");
    assert!(longest <= 8_000, "the slowest bootstrap took {longest} ms");
}

fn restarting_one_server_fixes_a_stalled_bootstrap() {
    let mut fixed_count = 0;
    for seed in 0..FEW_SEEDS {
        let mut cluster = PlainCluster::new(seed, 3, default_settings);
        (0..3).for_each(|slot| cluster.start(slot, 3, false));
        if cluster.wait_for(20_000, PlainCluster::is_formed).is_some() {
            continue;
        }
        cluster.world.kill_dkron(2);
        cluster.start(2, 3, false);
        cluster.wait_for(5_000, PlainCluster::is_formed).expect("the cluster forms after the restart");
        fixed_count += 1;
    }
    assert!(fixed_count > 5, "only {fixed_count} bootstraps stalled, which is too few for this test");
}

fn lone_server_serves_only_if_it_joins_itself() {
    let mut cluster = PlainCluster::new(1, 3, default_settings);
    cluster.start(0, 3, false);
    assert_eq!(cluster.wait_for(60_000, |cluster| cluster.is_serving(0)), None);

    let mut cluster = PlainCluster::new(1, 3, default_settings);
    cluster.start(0, 3, true);
    assert!(cluster.wait_for(2_000, |cluster| cluster.is_serving(0)).is_some());
}

/// Stops a follower with `stop`, and starts it at a new address after `downtime`. Returns how long it then takes to
/// become a voter again, or `None` if it does not.
fn time_to_rejoin(mut cluster: PlainCluster, stop: fn(&mut PlainCluster, Slot), downtime: u64) -> Option<u64> {
    let slot = cluster.follower();
    stop(&mut cluster, slot);
    cluster.advance(downtime);
    cluster.replace_pod(slot);
    cluster.start(slot, 0, false);
    cluster.wait_for(150_000, |cluster| cluster.is_voter(slot))
}

fn leave_and_terminate(cluster: &mut PlainCluster, slot: Slot) {
    assert!(cluster.world.request_leave(slot));
    cluster.advance(1_900);
    cluster.world.terminate_dkron(slot);
    cluster.advance(200);
}

fn terminate(cluster: &mut PlainCluster, slot: Slot) {
    cluster.world.terminate_dkron(slot);
    cluster.advance(150);
}

fn leave_frees_the_serf_name_immediately() {
    for seed in 0..FEW_SEEDS {
        let time = time_to_rejoin(PlainCluster::bootstrapped(seed, 3, default_settings), leave_and_terminate, 2_000);
        assert!(time.is_some_and(|time| time <= 5_000), "rejoining took {time:?} ms; real dkron: 1.0 to 2.4 s");
    }
}

fn rejoin_after_a_leave_waits_for_the_reconcile_interval() {
    let measure = |seed| {
        let cluster = PlainCluster::bootstrapped(seed, 3, use_slow_reconcile);
        time_to_rejoin(cluster, leave_and_terminate, 2_000).expect("the server becomes a voter again")
    };
    let times: Vec<u64> = (0..FEW_SEEDS).map(measure).collect();
    assert!(times.iter().all(|time| *time <= 63_000), "a rejoin took longer than the interval: {times:?} ms");
    assert!(times.iter().any(|time| *time >= 30_000), "no rejoin had to wait for the reconcile: {times:?} ms");
}

fn sigterm_without_a_leave_blocks_the_serf_name() {
    let measure = |seed| time_to_rejoin(PlainCluster::bootstrapped(seed, 3, default_settings), terminate, 6_000);
    let times: Vec<u64> = (0..FEW_SEEDS).filter_map(measure).collect();
    assert!(times.len() as u64 >= FEW_SEEDS - 3, "too few servers rejoined: {times:?} ms");
    assert!(
        times.iter().all(|time| (24_000..=75_000).contains(time)),
        "rejoining took {times:?} ms; real dkron: 39 to 63 s"
    );
}

/// Returns the percentage of killed followers that become zombies if they restart at a new address after `downtime`. A
/// zombie is a dkron that keeps running after its Serf has lost a name conflict and shut down.
fn zombie_percentage(downtime: u64) -> u64 {
    let becomes_zombie = |seed: &u64| {
        let mut cluster = PlainCluster::bootstrapped(*seed, 3, default_settings);
        let slot = cluster.follower();
        cluster.world.kill_dkron(slot);
        cluster.advance(downtime);
        cluster.replace_pod(slot);
        cluster.start(slot, 0, false);
        cluster.advance(8_000);
        cluster.is_zombie(slot)
    };
    let seed_count = MANY_SEEDS / 4;
    (0..seed_count).filter(becomes_zombie).count() as u64 * 100 / seed_count
}

fn quick_restart_at_a_new_address_creates_a_zombie() {
    let [after_300ms, after_2s, after_15s] = [300, 2_000, 15_000].map(zombie_percentage);
    println!("zombies by downtime: 0.3 s {after_300ms}%, 2 s {after_2s}%, 15 s {after_15s}%");
    assert!(after_300ms >= 70, "{after_300ms}% become zombies after 0.3 s; real dkron: 5 of 5");
    assert!(after_2s <= 50, "{after_2s}% become zombies after 2 s; real dkron: 1 of 4");
    assert_eq!(after_15s, 0);
}

fn restart_at_the_same_address_causes_no_name_conflict() {
    for seed in 0..FEW_SEEDS {
        let mut cluster = PlainCluster::bootstrapped(seed, 3, default_settings);
        let slot = cluster.follower();
        cluster.world.kill_dkron(slot);
        cluster.advance(200);
        cluster.start(slot, 0, false);
        let time = cluster.wait_for(10_000, |cluster| cluster.is_voter(slot));
        assert!(time.is_some_and(|time| time <= 2_500), "rejoining took {time:?} ms; real dkron: 0.2 to 1.5 s");
        cluster.advance(10_000);
        assert!(!cluster.is_zombie(slot));
    }
}

fn leave_from_two_servers_loses_the_leader_permanently() {
    for seed in 0..FEW_SEEDS {
        let mut cluster = PlainCluster::bootstrapped(seed, 2, default_settings);
        let slot = cluster.follower();
        leave_and_terminate(&mut cluster, slot);
        cluster.advance(2_000);
        assert_eq!(cluster.wait_for(60_000, PlainCluster::has_leader), None);
    }
}

fn remove_peer_before_a_leave_from_two_servers_keeps_the_leader() {
    for seed in 0..FEW_SEEDS {
        let mut cluster = PlainCluster::bootstrapped(seed, 2, use_slow_reconcile);
        let follower = cluster.follower();
        let leader = cluster.leader().expect("the cluster has a leader");
        let leader_ip = cluster.pod_ip(leader);
        cluster.world.remove_peer(follower, leader_ip, ordinal_of(follower)).expect("remove-peer succeeds");
        leave_and_terminate(&mut cluster, follower);
        cluster.advance(70_000);
        assert_eq!(cluster.leader(), Some(leader));
    }
}

fn leader_that_removes_itself_from_two_servers_leaves_no_leader() {
    let mut cluster = PlainCluster::bootstrapped(3, 2, default_settings);
    let leader = cluster.leader().expect("the cluster has a leader");
    let leader_ip = cluster.pod_ip(leader);
    cluster.world.remove_peer(leader, leader_ip, ordinal_of(leader)).expect("remove-peer succeeds");
    cluster.advance(3_000);
    assert_eq!(cluster.wait_for(60_000, PlainCluster::has_leader), None);
}

fn leadership_transfer_usually_takes_milliseconds() {
    let mut failed = 0;
    for seed in 0..MANY_SEEDS {
        let mut cluster = PlainCluster::bootstrapped(seed, 3, default_settings);
        let target = cluster.follower();
        cluster.world.enqueue_dkron(30, target, DkronEvent::TimeoutNow);
        cluster.advance(40);
        if cluster.leader() != Some(target) {
            failed += 1;
            cluster.wait_for(6_000, PlainCluster::has_leader).expect("an election follows a failed transfer");
        }
    }
    assert!(
        (1..=MANY_SEEDS / 8).contains(&failed),
        "{failed} of {MANY_SEEDS} transfers failed; real dkron: about 1 of 20"
    );
}

fn only_dkron_4_elects_a_leader_after_all_addresses_change() {
    let time_to_elect = |seed: u64, configure: fn(&mut Schedule)| {
        let mut cluster = PlainCluster::bootstrapped(seed, 3, configure);
        (0..3).for_each(|slot| cluster.remove_pod(slot));
        (0..3).for_each(|slot| cluster.add_pod(slot));
        (0..3).for_each(|slot| cluster.start(slot, 0, false));
        cluster.wait_for(60_000, PlainCluster::has_leader)
    };
    for seed in 0..FEW_SEEDS {
        let time = time_to_elect(seed, default_settings);
        assert!(time.is_some_and(|time| time <= 9_000), "the election took {time:?} ms; real dkron: 1.9 to 3.2 s");
        assert_eq!(time_to_elect(seed, use_dkron_3), None);
    }
}

/// A follower loses its disk and restarts with `--bootstrap-expect`, while the rest of its cluster keeps running.
fn only_dkron_3_bootstraps_an_empty_server_next_to_a_cluster() {
    let bootstraps_again = |seed: u64, configure: fn(&mut Schedule)| {
        let mut cluster = PlainCluster::bootstrapped(seed, 3, configure);
        let slot = cluster.follower();
        leave_and_terminate(&mut cluster, slot);
        cluster.replace_pod(slot);
        cluster.world.lose_disk(slot);
        cluster.start(slot, 3, false);
        cluster.advance(4_000);
        cluster.world.clusters.len() > 1
    };
    for seed in 0..FEW_SEEDS {
        assert!(!bootstraps_again(seed, use_slow_reconcile), "dkron 4 bootstrapped a second cluster");
        assert!(bootstraps_again(seed, use_dkron_3_with_slow_reconcile), "dkron 3 did not bootstrap a second cluster");
    }
}

/// Servers 1 and 2 both bootstrap, but server 2 has a stale address for server 0. The two bootstraps must result in a
/// single Raft cluster, unless the servers run dkron 3 and the stale address belongs to another pod.
fn bootstraps_with_a_moved_voter_split_only_if_dkron_3_finds_another_pod() {
    let splits = |seed: u64, configure: fn(&mut Schedule), stale_ip_is_in_use: bool| {
        let mut cluster = PlainCluster::new(seed, 3, configure);
        cluster.advance(6_000);
        cluster.start_in_order();
        // After these 60 ms, all servers know each other, but none has handled its Serf join events yet.
        cluster.advance(60);
        let other_pod_ip = cluster.pod_ip(1);
        let process = cluster.world.dkron[2].as_mut().expect("dkron is running");
        let known_ip = &mut process.serf.members[0].ip;
        *known_ip = if stale_ip_is_in_use { other_pod_ip } else { *known_ip + 10 };
        cluster.world.bootstrap_unchecked(1);
        cluster.world.bootstrap_unchecked(2);
        let first_log = cluster.world.volumes[1].log;
        let second_log = cluster.world.volumes[2].log;
        assert!(!first_log.is_empty() && !second_log.is_empty(), "both servers must have bootstrapped");
        first_log.cluster != second_log.cluster
    };
    for seed in 0..FEW_SEEDS {
        assert!(!splits(seed, default_settings, true), "dkron 4 formed two clusters");
        assert!(!splits(seed, use_dkron_3, false), "dkron 3 formed two clusters although the stale address is unused");
        assert!(splits(seed, use_dkron_3, true), "dkron 3 formed one cluster although the stale address is in use");
    }
}
