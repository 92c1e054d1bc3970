//! The scenarios. Each one runs a cluster of wrappers, and adds one row to the results table.

mod agents;
mod all_at_once;
mod damaged_storage;
mod events;
mod first_start;
mod full_restart;
mod ipv6;
mod job_runs;
mod kill;
mod long_job;
mod merged_snapshot;
mod missing_peer;
mod moved_leader;
mod plain;
mod plugins;
mod process_ends;
mod quorum;
mod restart;
mod roll;
mod scale;
mod start_styles;
mod stray_follower;
mod two_servers;
mod uncommitted_entries;
mod versions;

use std::collections::BTreeSet;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::Result;
use fastrand::Rng;
use libtest_mimic::{Completion, Failed, Trial};
use test_support::cases;
use test_support::scenario::Level::{Default, Nightly, Release};
use test_support::scenario::Need::{self, Alone, Shared};
use test_support::scenario::Run;
use test_support::skip::NotApplicable;

use crate::cluster::{Cluster, IpStack, Ordinal, log_dirs};

/// A scenario fails if the cluster misbehaves or a measurement exceeds its limit.
type Scenario = test_support::scenario::Scenario<fn() -> Result<()>>;

/// All scenarios except those in the lists below.
const SCENARIOS: &[Scenario] = &[
    Scenario::new(Release, Shared, "incidents_server_in_a_loop", start_styles::incidents::server_in_a_loop),
    Scenario::new(Default, Shared, "incidents_detached_agent", start_styles::incidents::detached_agent),
    Scenario::new(Release, Shared, "stray_follower_healed_by_a_removal", stray_follower::healed_by_a_removal).timed(),
    Scenario::new(Release, Shared, "stray_follower_healed_by_a_restart", stray_follower::healed_by_a_restart).timed(),
    Scenario::new(Default, Shared, "first_start_of_3", first_start::three_servers).timed(),
    Scenario::new(Release, Shared, "first_start_of_5", first_start::five_servers).timed(),
    Scenario::new(Release, Shared, "first_start_of_2", first_start::two_servers).timed(),
    Scenario::new(Default, Shared, "first_start_of_1", first_start::one_server).timed(),
    Scenario::new(Default, Shared, "first_start_within_3s", first_start::staggered).timed(),
    Scenario::new(Default, Shared, "follower_restart_disk_kept", restart::follower_with_disk_kept).timed(),
    Scenario::new(Default, Shared, "follower_restart_disk_lost", restart::follower_without_volume).timed(),
    Scenario::new(Release, Shared, "follower_restart_volume_lost", restart::follower_with_volume_lost).timed(),
    Scenario::new(Release, Shared, "follower_restart_no_sidecar", restart::follower_without_sidecar).timed(),
    Scenario::new(Default, Shared, "leader_restart", restart::leader).timed(),
    Scenario::new(Default, Shared, "two_servers", two_servers::restart_follower_and_leader).timed(),
    Scenario::new(Default, Shared, "scale_3_to_1", scale::three_to_one).timed(),
    Scenario::new(Release, Shared, "scale_5_to_2", scale::five_to_two).timed(),
    Scenario::new(Default, Shared, "scale_3_to_5_to_3", scale::up_and_down).timed(),
    Scenario::new(Release, Shared, "scale_by_killing", scale::down_by_killing).timed(),
    Scenario::new(Default, Shared, "roll_while_one_is_down", quorum::roll_while_one_is_down).timed(),
    Scenario::new(Release, Shared, "two_stopped_half_a_second_apart", quorum::two_stopped_half_a_second_apart).timed(),
    Scenario::new(Default, Shared, "long_job_on_the_leader", long_job::on_the_leader),
    Scenario::new(Default, Shared, "agents_after_all_servers_moved", agents::after_all_servers_moved).timed(),
    Scenario::new(Release, Shared, "agents_after_all_servers_moved_v3", agents::after_all_servers_moved_v3).timed(),
    Scenario::new(Release, Shared, "agents_with_encrypted_gossip", agents::with_encrypted_gossip).timed(),
    Scenario::new(Release, Shared, "agents_started_before_the_servers", agents::started_before_the_servers).timed(),
    Scenario::new(Default, Shared, "agents_stop", agents::stopping),
    Scenario::new(Release, Shared, "all_at_once_scaled", all_at_once::scaled).timed(),
    Scenario::new(Default, Shared, "all_at_once_deleted", all_at_once::deleted).timed(),
    Scenario::new(Default, Shared, "all_at_once_killed", all_at_once::killed).timed(),
    Scenario::new(Default, Shared, "all_at_once_disk_lost", all_at_once::scaled_with_one_disk_lost).timed(),
    Scenario::new(Nightly, Shared, "all_at_once_disk_lost_v3", all_at_once::scaled_with_one_disk_lost_v3).timed(),
    Scenario::new(Nightly, Shared, "all_at_once_scaled_v3", all_at_once::scaled_v3).timed(),
    Scenario::new(Release, Shared, "all_at_once_deleted_v3", all_at_once::deleted_v3).timed(),
    Scenario::new(Release, Shared, "all_at_once_late_addresses", all_at_once::addresses_published_late).timed(),
    Scenario::new(Default, Shared, "full_restart_stale_of_3", full_restart::stale_server_of_three),
    Scenario::new(Release, Shared, "full_restart_stale_of_5", full_restart::stale_servers_of_five),
    Scenario::new(Default, Shared, "full_restart_swapped", full_restart::swapped_addresses),
    Scenario::new(Release, Shared, "reused_beside_a_survivor", full_restart::address_reused_beside_a_survivor),
    Scenario::new(Release, Shared, "full_restart_late_server", full_restart::late_server).timed(),
    Scenario::new(Default, Shared, "full_restart_below_quorum", full_restart::scaled_below_quorum).timed(),
    Scenario::new(Release, Shared, "full_restart_no_volumes", full_restart::scaled_below_quorum_without_volumes)
        .timed(),
    Scenario::new(Nightly, Shared, "full_restart_no_volumes_v3", full_restart::scaled_below_quorum_without_volumes_v3)
        .timed(),
    Scenario::new(Default, Shared, "kill_same_address", kill::with_the_same_address).timed(),
    Scenario::new(Default, Shared, "kill_needed_voter", kill::of_a_needed_voter).timed(),
    Scenario::new(Release, Shared, "kill_new_address", kill::with_a_new_address).timed(),
    Scenario::new(Release, Shared, "frozen_leader", job_runs::frozen_leader).timed(),
    Scenario::new(Release, Shared, "frozen_follower", job_runs::frozen_follower).timed(),
    Scenario::new(Release, Shared, "roll_idle", roll::idle).timed(),
    Scenario::new(Release, Shared, "plugins_exit", plugins::exit_everywhere).timed(),
    Scenario::new(Release, Shared, "dkron_upgrade", versions::rolling_upgrade).timed(),
    Scenario::new(Nightly, Shared, "plain_stalled_set", plain::stalled_set_gets_the_wrapper).timed(),
    Scenario::new(Release, Shared, "mixed_start", plain::mixed_start).timed(),
    Scenario::new(Release, Shared, "start_styles", start_styles::plain_and_injected),
    Scenario::new(Default, Shared, "running_dkron", start_styles::same_behaviour),
    Scenario::new(Default, Shared, "beside_application", start_styles::beside::application_gets_its_signal).timed(),
    Scenario::new(Release, Shared, "beside_trap", start_styles::beside::script_runs_its_trap),
    Scenario::new(Release, Shared, "beside_detached", start_styles::beside::detached_dkron_is_stopped_first),
    Scenario::new(Release, Shared, "beside_supervisord", start_styles::beside::supervisord_stops_its_programs),
    Scenario::new(Release, Shared, "neighbours_agent_by_path", start_styles::neighbours::agent_by_its_path),
    Scenario::new(Default, Shared, "neighbours_two_agents", start_styles::neighbours::two_agents),
    Scenario::new(Default, Shared, "neighbours_hook", start_styles::neighbours::hook_stops_dkron),
    Scenario::new(Default, Shared, "ends_crash", process_ends::jobs_end_with_a_crashed_dkron),
    Scenario::new(Release, Shared, "ends_hang", process_ends::jobs_end_with_a_hung_dkron),
    Scenario::new(Release, Shared, "ends_only_server", process_ends::jobs_end_with_the_only_server),
    Scenario::new(Default, Shared, "ends_waiting_cost", process_ends::waiting_for_jobs_is_cheap).timed(),
    Scenario::new(Default, Shared, "peer_never_starts", missing_peer::never_starts).timed(),
    Scenario::new(Default, Shared, "storage_corrupt_header", damaged_storage::overwritten_header),
    Scenario::new(Release, Shared, "storage_corrupt_in_new_pod", damaged_storage::overwritten_header_in_a_new_pod),
    Scenario::new(Default, Shared, "storage_corrupt_without_quorum", damaged_storage::without_a_quorum),
    Scenario::new(Release, Shared, "storage_corrupt_only_server", damaged_storage::on_the_only_server),
    Scenario::new(Release, Shared, "storage_intact_other_crash", damaged_storage::crash_for_another_reason),
    Scenario::new(Release, Shared, "storage_full", damaged_storage::full_volume),
    Scenario::new(Release, Shared, "storage_full_and_corrupt", damaged_storage::full_volume_with_corrupt_database),
    Scenario::new(Release, Shared, "storage_read_only", damaged_storage::read_only_volume),
    Scenario::new(Default, Shared, "snapshot_placed_after_restart", merged_snapshot::placed_by_the_test),
];

/// Scenarios that depend on real dkron's Serf, its database format or its snapshots.
const REAL_DKRON_SCENARIOS: &[Scenario] = &[
    Scenario::new(Release, Alone, "uncommitted_entries_new_addresses", uncommitted_entries::with_new_addresses).timed(),
    Scenario::new(Nightly, Alone, "uncommitted_entries_scale_down", uncommitted_entries::with_a_scale_down),
    Scenario::new(Nightly, Alone, "uncommitted_entries_v3", uncommitted_entries::with_dkron_3),
    Scenario::new(Release, Alone, "stray_follower_while_the_network_stays_cut", stray_follower::network_stays_cut)
        .timed(),
    Scenario::new(Nightly, Alone, "stray_follower_after_an_old_leave", stray_follower::old_leave_of_the_leader).timed(),
    Scenario::new(Nightly, Alone, "incidents_every_layout", start_styles::incidents::every_layout),
    Scenario::new(Release, Shared, "every_setting", start_styles::every_setting),
    Scenario::new(Nightly, Alone, "events_beside_plain_dkron", events::beside_plain_dkron).timed(),
    Scenario::new(Nightly, Alone, "many_full_restarts", stray_follower::many_full_restarts),
    // The fake creates its Raft database before the wrapper can find it. dkron first loads its plugins.
    Scenario::new(Release, Shared, "neighbours_server_by_path", start_styles::neighbours::server_by_its_path),
    Scenario::new(Release, Shared, "ends_removed_leader", process_ends::removed_leader_stops).timed(),
    Scenario::new(Release, Alone, "ends_early_sigterm", process_ends::agent_is_stopped_as_it_starts),
    Scenario::new(Nightly, Alone, "all_at_once_busy", all_at_once::deleted_with_a_job_every_second).timed(),
    Scenario::new(Release, Shared, "moved_leader", moved_leader::logs_its_address),
    Scenario::new(Release, Shared, "storage_corrupt_truncated", damaged_storage::truncated),
    Scenario::new(Release, Shared, "storage_corrupt_data_pages", damaged_storage::overwritten_data_pages),
    Scenario::new(Release, Alone, "snapshot_missed_deletion", merged_snapshot::deleted_job_stays_deleted),
];

/// Scenarios that need a kernel with IPv6.
const IPV6_SCENARIOS: &[Scenario] = &[
    Scenario::new(Release, Shared, "ipv6_only", ipv6::only),
    Scenario::new(Nightly, Shared, "dual_stack_opt_in", ipv6::dual_stack_opt_in),
];

/// Scenarios that count lost and duplicated job runs. Their jobs call `wget`. They run alone, because an election on an
/// overloaded machine loses job results whatever the wrapper does.
const JOB_RUN_SCENARIOS: &[Scenario] = &[
    Scenario::new(Nightly, Alone, "job_runs_leader_with_children_to_start", job_runs::leader_with_children_to_start),
    Scenario::new(Release, Alone, "job_runs_dispatcher_restarts_first", job_runs::dispatcher_restarts_first),
    Scenario::new(Release, Alone, "job_runs_rolling_restart", job_runs::rolling_restart).timed(),
    Scenario::new(Release, Alone, "job_runs_last_server_with_a_long_run", job_runs::last_server_with_a_long_run)
        .timed(),
    Scenario::new(Release, Alone, "job_runs_transfer_rejected", job_runs::transfer_rejected).timed(),
    Scenario::new(Default, Alone, "job_runs_single_server", job_runs::single_server),
    Scenario::new(Default, Alone, "job_runs_leader_last_roll", roll::with_a_job_every_second).timed(),
    Scenario::new(Release, Alone, "job_runs_all_servers_together", job_runs::all_servers_together),
    Scenario::new(Default, Alone, "job_runs_leader_with_remote_runs", job_runs::leader_with_remote_runs).timed(),
    Scenario::new(Release, Alone, "job_runs_node_shutdown", job_runs::node_shutdown).timed(),
    Scenario::new(Nightly, Alone, "job_runs_rolling_restart_with_a_history", job_runs::rolling_restart_with_a_history)
        .timed(),
];

/// Whether the slow parts of the scenarios run too.
fn repeats_fully() -> bool {
    cases::multiplier() > 1
}

/// The scenarios of this run that have this need. With an `obstacle`, all are reported as skipped for that reason.
pub fn trials(run: Run, need: Need, obstacle: Option<&str>) -> Vec<Trial> {
    let mut trials = Vec::new();
    let mut add = |scenarios, missing: Option<&str>| {
        trials.extend(run.batch(scenarios, need).map(|scenario: Scenario| match obstacle.or(missing) {
            Some(reason) => skipped(scenario.name, reason),
            None => runnable(scenario),
        }));
    };
    add(SCENARIOS, None);
    add(IPV6_SCENARIOS, (!IpStack::has_ipv6()).then_some("the kernel has no IPv6"));
    add(REAL_DKRON_SCENARIOS, std::env::var_os("DKRON_BIN").is_none().then_some("DKRON_BIN does not name real dkron"));
    add(JOB_RUN_SCENARIOS, Command::new("wget").arg("--help").output().is_err().then_some("wget is not installed"));
    if run.batch(SCENARIOS, need).any(|scenario| scenario.name == "start_styles") {
        trials.extend(start_styles::unavailable_styles().iter().map(|style| skipped(style.name, style.reason)));
    }
    trials
}

fn runnable(scenario: Scenario) -> Trial {
    let name = scenario.name;
    Trial::ignorable_test(format!("scenario {name}"), move || {
        let started = Instant::now();
        let outcome = scenario.run(|body| body());
        println!("    {name}: {:.0} s", started.elapsed().as_secs_f64());
        match outcome {
            Ok(()) => log_dirs::remove().map(|()| Completion::Completed).map_err(|error| format!("{error:#}").into()),
            Err(error) if error.is::<NotApplicable>() => Ok(Completion::ignored_with(format!("SKIPPED: {error}"))),
            Err(error) => Err(Failed::from(format!("{error:#}\nlogs: {}", log_dirs::keep()))),
        }
    })
}

/// For a scenario that this machine cannot run. See [`test_support::skip`].
fn skipped(name: &str, reason: &str) -> Trial {
    let message = format!("SKIPPED: {reason}");
    Trial::ignorable_test(format!("scenario {name}"), move || Ok(Completion::ignored_with(message)))
}

/// Chooses a repetition count, or another size such as a number of agents: `DKRON_HA_CASES`, within `few..=full`.
fn repetitions(few: usize, full: usize) -> usize {
    usize::try_from(cases::multiplier()).unwrap_or(full).clamp(few, full)
}

const fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

/// Starts all pods, and waits until every server is a voter.
fn form_cluster(cluster: &Cluster, replicas: u32) -> Result<Vec<Ordinal>> {
    let ordinals: Vec<Ordinal> = (0..replicas).collect();
    cluster.start_all(Duration::ZERO, &mut Rng::with_seed(1))?;
    cluster.wait_until_settled(&ordinals, Duration::ZERO, seconds(90))?;
    Ok(ordinals)
}

/// Creates `count` jobs that never run, and returns their names.
fn create_idle_jobs(cluster: &Cluster, count: usize) -> Result<BTreeSet<String>> {
    let names: BTreeSet<String> = (0..count).map(|number| format!("idle-{number}")).collect();
    names.iter().try_for_each(|name| cluster.create_idle_job(name))?;
    Ok(names)
}

/// Orders the servers with the followers first and the leader last.
fn leader_last(cluster: &Cluster, ordinals: &[Ordinal]) -> Vec<Ordinal> {
    let leader = cluster.leader();
    let mut order: Vec<Ordinal> = ordinals.iter().copied().filter(|ordinal| Some(*ordinal) != leader).collect();
    order.extend(leader.filter(|leader| ordinals.contains(leader)));
    order
}
