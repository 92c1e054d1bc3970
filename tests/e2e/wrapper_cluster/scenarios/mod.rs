//! The scenarios. Each one runs a cluster of wrappers, and adds one row to the results table.

mod agents;
mod all_at_once;
mod damaged_storage;
mod first_start;
mod ipv6;
mod job_runs;
mod kill;
mod long_job;
mod merged_snapshot;
mod missing_peer;
mod plain;
mod plugins;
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
use test_support::skip::NotApplicable;

use crate::cluster::{Cluster, IpStack, Ordinal, log_dirs};

/// A scenario fails if the cluster misbehaves or a measurement exceeds its limit.
type Scenario = fn() -> Result<()>;

/// All scenarios except those in the lists below.
const SCENARIOS: [(&str, Scenario); 55] = [
    ("stray_follower_healed_by_a_removal", stray_follower::healed_by_a_removal),
    ("stray_follower_healed_by_a_restart", stray_follower::healed_by_a_restart),
    ("first_start_of_3", first_start::three_servers),
    ("first_start_of_5", first_start::five_servers),
    ("first_start_of_2", first_start::two_servers),
    ("first_start_of_1", first_start::one_server),
    ("first_start_within_3s", first_start::staggered),
    ("follower_restart_disk_kept", restart::follower_with_disk_kept),
    ("follower_restart_disk_lost", restart::follower_without_volume),
    ("follower_restart_volume_lost", restart::follower_with_volume_lost),
    ("follower_restart_no_sidecar", restart::follower_without_sidecar),
    ("leader_restart", restart::leader),
    ("two_servers", two_servers::restart_follower_and_leader),
    ("scale_3_to_1", scale::three_to_one),
    ("scale_5_to_2", scale::five_to_two),
    ("scale_3_to_5_to_3", scale::up_and_down),
    ("scale_by_killing", scale::down_by_killing),
    ("roll_while_one_is_down", quorum::roll_while_one_is_down),
    ("two_stopped_half_a_second_apart", quorum::two_stopped_half_a_second_apart),
    ("long_job_on_the_leader", long_job::on_the_leader),
    ("agents_after_all_servers_moved", agents::after_all_servers_moved),
    ("agents_after_all_servers_moved_v3", agents::after_all_servers_moved_v3),
    ("agents_with_encrypted_gossip", agents::with_encrypted_gossip),
    ("agents_started_before_the_servers", agents::started_before_the_servers),
    ("agents_stop", agents::stopping),
    ("all_at_once_scaled", all_at_once::scaled),
    ("all_at_once_deleted", all_at_once::deleted),
    ("all_at_once_killed", all_at_once::killed),
    ("all_at_once_disk_lost", all_at_once::scaled_with_one_disk_lost),
    ("all_at_once_disk_lost_v3", all_at_once::scaled_with_one_disk_lost_v3),
    ("all_at_once_scaled_v3", all_at_once::scaled_v3),
    ("all_at_once_deleted_v3", all_at_once::deleted_v3),
    ("all_at_once_late_addresses", all_at_once::addresses_published_late),
    ("all_at_once_one_returns", all_at_once::one_returns),
    ("kill_same_address", kill::with_the_same_address),
    ("kill_new_address", kill::with_a_new_address),
    ("frozen_leader", job_runs::frozen_leader),
    ("frozen_follower", job_runs::frozen_follower),
    ("roll_idle", roll::idle),
    ("plugins_exit", plugins::exit_everywhere),
    ("dkron_upgrade", versions::rolling_upgrade),
    ("plain_stalled_set", plain::stalled_set_gets_the_wrapper),
    ("mixed_start", plain::mixed_start),
    ("start_styles", start_styles::plain_and_injected),
    ("running_dkron", start_styles::same_behaviour),
    ("peer_never_starts", missing_peer::never_starts),
    ("storage_corrupt_header", damaged_storage::overwritten_header),
    ("storage_corrupt_in_new_pod", damaged_storage::overwritten_header_in_a_new_pod),
    ("storage_corrupt_without_quorum", damaged_storage::without_a_quorum),
    ("storage_corrupt_only_server", damaged_storage::on_the_only_server),
    ("storage_intact_other_crash", damaged_storage::crash_for_another_reason),
    ("storage_full", damaged_storage::full_volume),
    ("storage_full_and_corrupt", damaged_storage::full_volume_with_corrupt_database),
    ("storage_read_only", damaged_storage::read_only_volume),
    ("snapshot_placed_after_restart", merged_snapshot::placed_by_the_test),
];

/// Scenarios that depend on real dkron's Serf, its database format or its snapshots. They only run with `--full`, and
/// take up to ten minutes.
const REAL_DKRON_SCENARIOS: [(&str, Scenario); 9] = [
    ("uncommitted_entries_taken_address", uncommitted_entries::with_a_taken_address),
    ("uncommitted_entries_scale_down", uncommitted_entries::with_a_scale_down),
    ("uncommitted_entries_v3", uncommitted_entries::with_dkron_3),
    ("stray_follower_while_the_network_stays_cut", stray_follower::network_stays_cut),
    ("stray_follower_after_an_old_leave", stray_follower::old_leave_of_the_leader),
    ("many_full_restarts", stray_follower::many_full_restarts),
    ("storage_corrupt_truncated", damaged_storage::truncated),
    ("storage_corrupt_data_pages", damaged_storage::overwritten_data_pages),
    ("snapshot_missed_deletion", merged_snapshot::deleted_job_stays_deleted),
];

/// Scenarios that need a kernel with IPv6.
const IPV6_SCENARIOS: [(&str, Scenario); 1] = [("ipv6_only", ipv6::only)];

/// Scenarios that need a kernel with IPv6, and only run with `--full` because they take about three minutes.
const SLOW_IPV6_SCENARIOS: [(&str, Scenario); 1] = [("dual_stack_opt_in", ipv6::dual_stack_opt_in)];

/// Scenarios that count lost and duplicated job runs. `.ci/run` selects them by the prefix `job_runs_`. The long
/// ones come first, so that the threads end at about the same time.
const JOB_RUN_SCENARIOS: [(&str, Scenario); 11] = [
    ("job_runs_leader_with_children_to_start", job_runs::leader_with_children_to_start),
    ("job_runs_dispatcher_restarts_first", job_runs::dispatcher_restarts_first),
    ("job_runs_rolling_restart", job_runs::rolling_restart),
    ("job_runs_last_server_with_a_long_run", job_runs::last_server_with_a_long_run),
    ("job_runs_transfer_rejected", job_runs::transfer_rejected),
    ("job_runs_single_server", job_runs::single_server),
    ("job_runs_leader_last_roll", roll::with_a_job_every_second),
    ("job_runs_all_servers_together", job_runs::all_servers_together),
    ("job_runs_leader_with_remote_runs", job_runs::leader_with_remote_runs),
    ("job_runs_agent_deployments", job_runs::agent_deployments),
    ("job_runs_node_shutdown", job_runs::node_shutdown),
];

/// Scenarios that count job runs and keep the processors busy. They would delay the results of the other scenarios' jobs
/// into a leadership transfer, which loses them.
const BUSY_JOB_RUN_SCENARIOS: [(&str, Scenario); 1] =
    [("job_runs_rolling_restart_with_a_history", job_runs::rolling_restart_with_a_history)];

/// The scenarios that `cargo test` runs. `tests/e2e/wrapper_cluster/run` also runs all other scenarios.
const QUICK_SCENARIOS: [&str; 3] = ["first_start_of_3", "leader_restart", "all_at_once_deleted"];

/// The environment variable that enables the full test suite. Its value sets how often scenarios repeat: `few`, `full`
/// or a number.
const REPEAT_VARIABLE: &str = "DKRON_HA_REPEAT";

/// Whether to run every scenario and the conformance checks, instead of only [`QUICK_SCENARIOS`].
pub fn is_full_suite() -> bool {
    std::env::var_os(REPEAT_VARIABLE).is_some()
}

/// Whether the suite was started with `--full`, or with a number of repetitions.
fn repeats_fully() -> bool {
    std::env::var(REPEAT_VARIABLE).is_ok_and(|value| value != "few")
}

pub fn trials() -> Vec<Trial> {
    let mut trials = runnable(&SCENARIOS);
    trials.extend(ipv6_trials());
    trials.extend(if repeats_fully() && std::env::var_os("DKRON_BIN").is_some() {
        runnable(&REAL_DKRON_SCENARIOS)
    } else {
        ignored(&REAL_DKRON_SCENARIOS, "needs --full and DKRON_BIN")
    });
    for style in start_styles::unavailable_styles() {
        trials.extend(skipped(&[(style.name, start_styles::plain_and_injected)], style.reason));
    }
    trials
}

fn ipv6_trials() -> Vec<Trial> {
    if !IpStack::has_ipv6() {
        return skipped(&[IPV6_SCENARIOS, SLOW_IPV6_SCENARIOS].concat(), "the kernel has no IPv6");
    }
    let slow =
        if repeats_fully() { runnable(&SLOW_IPV6_SCENARIOS) } else { ignored(&SLOW_IPV6_SCENARIOS, "needs --full") };
    runnable(&IPV6_SCENARIOS).into_iter().chain(slow).collect()
}

/// The scenarios that count lost and duplicated job runs, in groups that must not run at the same time. They are
/// skipped if `wget` is not installed, because their shell jobs call it.
pub fn job_run_groups() -> [Vec<Trial>; 2] {
    let has_wget = Command::new("wget").arg("--help").output().is_ok();
    [&JOB_RUN_SCENARIOS[..], &BUSY_JOB_RUN_SCENARIOS]
        .map(|group| if has_wget { runnable(group) } else { skipped(group, "wget is not installed") })
}

fn runnable(scenarios: &[(&'static str, Scenario)]) -> Vec<Trial> {
    let full_suite = is_full_suite();
    let trial = |(name, scenario): (&'static str, Scenario)| {
        Trial::ignorable_test(format!("scenario {name}"), move || {
            let started = Instant::now();
            let outcome = scenario();
            println!("    {name}: {:.0} s", started.elapsed().as_secs_f64());
            match outcome {
                Ok(()) => {
                    log_dirs::remove().map(|()| Completion::Completed).map_err(|error| format!("{error:#}").into())
                }
                Err(error) if error.is::<NotApplicable>() => Ok(Completion::ignored_with(error)),
                Err(error) => Err(Failed::from(format!("{error:#}\nlogs: {}", log_dirs::keep()))),
            }
        })
        .with_ignored_flag(!full_suite && !QUICK_SCENARIOS.contains(&name))
    };
    scenarios.iter().copied().map(trial).collect()
}

/// Lists every scenario as skipped, for a machine that cannot run them.
pub fn all_skipped(reason: &str) -> Vec<Trial> {
    let lists = [
        &SCENARIOS[..],
        &IPV6_SCENARIOS,
        &SLOW_IPV6_SCENARIOS,
        &REAL_DKRON_SCENARIOS,
        &JOB_RUN_SCENARIOS,
        &BUSY_JOB_RUN_SCENARIOS,
    ];
    skipped(&lists.concat(), reason)
}

/// For scenarios that this machine cannot run. See [`test_support::skip`].
fn skipped(scenarios: &[(&str, Scenario)], reason: &str) -> Vec<Trial> {
    ignored(scenarios, &format!("SKIPPED: {reason}"))
}

fn ignored(scenarios: &[(&str, Scenario)], reason: &str) -> Vec<Trial> {
    let trial = |(name, _): &(&str, Scenario)| {
        let message = reason.to_owned();
        Trial::test(format!("scenario {name} ({reason})"), move || Err(Failed::from(message))).with_ignored_flag(true)
    };
    scenarios.iter().map(trial).collect()
}

/// Chooses a repetition count, or another size such as a number of agents: `few` by default and in CI, and `full` with
/// `DKRON_HA_REPEAT=full`. If that variable is a number, it is clamped to `few..=full`.
fn repetitions(few: usize, full: usize) -> usize {
    match std::env::var(REPEAT_VARIABLE).as_deref() {
        Ok("full") => full,
        Ok(number) => number.parse().map_or(few, |number: usize| number.clamp(few, full)),
        Err(_) => few,
    }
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
