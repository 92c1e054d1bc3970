//! The scenarios and their levels. Those that share the cluster run first, and then the others, one at a time.
//!
//! The time limits in the scenarios' comments are those for real dkron. `Row::at_most` extends them for the fake dkron.

mod adoption;
mod agent_deployments;
mod agent_discovery;
mod certificates;
mod check;
mod comparison;
mod dkron_releases;
mod findings;
mod idle;
mod job_recovery;
mod job_runs;
mod jobs;
mod layers;
mod loaded_cluster;
mod neighbours;
mod nodes;
mod on_call;
mod opt_commands;
mod opt_corpus;
mod opt_mishaps;
mod opt_with_owners;
mod outage;
mod plain;
mod policies;
mod ports;
mod pro;
mod probes;
mod production;
mod quick_start;
mod rest_of_the_pod;
mod restart;
mod restore;
mod rights;
mod scale;
mod shapes;
mod sizing;
mod staying_injected;
mod stops;
pub mod terraform;
mod upgrade;

use std::time::{Duration, Instant};

use anyhow::Result;
use test_support::cases;
use test_support::scenario::{Level, Need, Run};

use crate::cluster::Cluster;
use crate::servers::Servers;

pub type Scenario = test_support::scenario::Scenario<fn(&Cluster) -> Result<()>>;

/// Declares a scenario, and names it after the path of its function.
macro_rules! scenario {
    ($level:ident, $need:ident, $function:path) => {
        Scenario::new(Level::$level, Need::$need, stringify!($function), $function)
    };
}

pub const ALL: &[Scenario] = &[
    // The long ones come first, so that the batch does not end with one of them running alone.
    scenario!(Nightly, Shared, job_recovery::overlooked_runs::cut_off_agent),
    scenario!(Nightly, Shared, agent_deployments::idle).timed(),
    scenario!(Release, Shared, job_recovery::overlooked_runs::retry_outlives_its_leader),
    scenario!(Nightly, Shared, job_recovery::overlooked_runs::failed_retry_is_retried),
    scenario!(Release, Shared, job_recovery::overlooked_runs::unblocked_and_uninjected),
    scenario!(Release, Shared, dkron_releases::rollout_beside_a_stopping_agent),
    scenario!(Nightly, Shared, dkron_releases::agent_stops_after_its_dispatcher),
    scenario!(Release, Shared, dkron_releases::lost_http_result),
    scenario!(Release, Shared, dkron_releases::catch_up_on_a_new_agent),
    scenario!(Release, Shared, dkron_releases::mix_with_a_newer_agent),
    scenario!(Release, Shared, dkron_releases::mix_with_an_older_stopping_agent),
    scenario!(Default, Shared, job_recovery::audit::two_faults).timed(),
    scenario!(Release, Shared, job_recovery::audit::edited_jobs),
    scenario!(Default, Shared, job_recovery::audit::random_operator),
    scenario!(Release, Shared, job_recovery::audit::restored_namespace),
    scenario!(Release, Shared, job_recovery::audit::crash_in_a_burst),
    scenario!(Release, Shared, job_recovery::audit::killed_before_its_first_heartbeat),
    scenario!(Nightly, Shared, job_recovery::audit::killed_while_its_sidecar_is_down),
    scenario!(Release, Shared, job_recovery::audit::stalls::vanished_in_a_drain).timed(),
    scenario!(Nightly, Shared, job_recovery::audit::stalls::daemon_left_behind).timed(),
    scenario!(Release, Shared, job_recovery::audit::stalls::plugin_killed).timed(),
    scenario!(Nightly, Shared, job_recovery::audit::stalls::far_agent_loses_a_result).timed(),
    scenario!(Nightly, Shared, job_recovery::audit::stalls::overdue_job),
    scenario!(Nightly, Shared, job_recovery::audit::stalls::plain_agent_is_drained),
    scenario!(Release, Shared, job_recovery::audit::stalls::long_run_outlasts_a_leader),
    scenario!(Nightly, Shared, job_recovery::audit::stalls::long_run_with_children_or_retries),
    scenario!(Nightly, Shared, job_recovery::audit::stalls::far_agent_outlasts_a_leader),
    scenario!(Release, Shared, job_recovery::audit::leader_replaced_in_a_period),
    scenario!(Release, Shared, job_recovery::audit::one_offs_without_a_volume),
    scenario!(Nightly, Shared, job_recovery::audit::node_without_grpc),
    scenario!(Nightly, Shared, job_recovery::audit::one_offs_saved_again),
    scenario!(Nightly, Shared, job_recovery::audit::failed_notification),
    scenario!(Release, Shared, job_recovery::audit::child_of_a_retried_parent),
    scenario!(Nightly, Shared, job_recovery::audit::disabled_at_the_due_time),
    scenario!(Nightly, Shared, job_recovery::audit::large_outputs),
    scenario!(Nightly, Shared, job_recovery::audit::one_of_two_nodes),
    scenario!(Nightly, Shared, job_recovery::audit::request_outlives_its_container),
    scenario!(Nightly, Shared, job_recovery::audit::edited_without_a_node).timed(),
    scenario!(Release, Shared, job_recovery::audit::saved_during_an_election),
    scenario!(Release, Shared, job_recovery::audit::lost_result),
    scenario!(Nightly, Shared, job_recovery::audit::created_before_a_power_loss),
    scenario!(Release, Shared, layers::ordinary_operations_fire_nothing),
    scenario!(Release, Shared, on_call::alert_rules),
    scenario!(Release, Shared, findings::faults::refused_label),
    scenario!(Release, Shared, findings::faults::full_volumes),
    scenario!(Nightly, Shared, findings::faults::renamed_set),
    scenario!(Nightly, Shared, findings::faults::refused_lease),
    scenario!(Nightly, Shared, findings::faults::job_that_never_runs),
    scenario!(Release, Shared, findings::opt_out::undone_opt_in),
    scenario!(Nightly, Shared, findings::jobs::stuck_start_notification),
    scenario!(Release, Shared, findings::jobs::stuck_notification),
    scenario!(Release, Shared, findings::jobs::without_a_node),
    scenario!(Nightly, Shared, findings::jobs::dead_plugin_of_a_busy_agent),
    scenario!(Release, Shared, findings::jobs::mistakes),
    scenario!(Nightly, Shared, findings::settings::servers_with_one_name),
    scenario!(Nightly, Shared, findings::settings::agent_with_a_fixed_name),
    scenario!(Nightly, Shared, findings::settings::proxy_for_members),
    scenario!(Nightly, Shared, findings::settings::undone_change_in_order),
    scenario!(Release, Shared, findings::pods::new_gossip_key),
    scenario!(Release, Shared, rest_of_the_pod::proxy_that_exits_first),
    scenario!(Nightly, Shared, rest_of_the_pod::container_that_ignores_sigterm),
    scenario!(Release, Shared, rest_of_the_pod::hook_that_works_and_leaves),
    scenario!(Nightly, Shared, rest_of_the_pod::wildcard_address),
    scenario!(Nightly, Shared, rest_of_the_pod::search_for_dkrons_process),
    scenario!(Nightly, Shared, rest_of_the_pod::probe_that_selects_the_leader),
    scenario!(Nightly, Shared, terraform::manifest_resources),
    scenario!(Nightly, Shared, terraform::manifest_resources_in_order),
    scenario!(Nightly, Shared, terraform::typed_resources),
    scenario!(Nightly, Shared, restore::with_the_teams_services),
    scenario!(Release, Shared, restore::with_our_services),
    scenario!(Nightly, Shared, production::applied_by_flux),
    scenario!(Nightly, Shared, findings::pods::new_user),
    scenario!(Nightly, Shared, findings::pods::new_region),
    scenario!(Release, Shared, findings::pods::mistyped_flags),
    scenario!(Nightly, Shared, findings::pods::misplaced_settings),
    scenario!(Nightly, Shared, findings::pods::agents_that_get_no_runs),
    scenario!(Release, Shared, agent_deployments::busy).timed(),
    scenario!(Release, Shared, stops::children_to_start),
    scenario!(Release, Shared, stops::eviction).timed(),
    scenario!(Nightly, Shared, stops::rollout_during_long_runs).timed(),
    scenario!(Nightly, Shared, stops::children_beyond_the_grace_period),
    scenario!(Release, Shared, agent_discovery::servers_replaced).timed(),
    scenario!(Nightly, Shared, agent_discovery::without_dns).timed(),
    scenario!(Release, Shared, agent_discovery::beside_a_second_cluster),
    scenario!(Nightly, Alone, agent_discovery::on_the_host_network),
    scenario!(Nightly, Shared, agent_discovery::query_without_rights).timed(),
    scenario!(Release, Shared, job_recovery::crashes::leader).timed(),
    scenario!(Nightly, Shared, job_recovery::crashes::follower).timed(),
    scenario!(Release, Shared, job_recovery::crashes::agent).timed(),
    scenario!(Release, Shared, job_recovery::live_runs::dispatcher_killed),
    scenario!(Nightly, Shared, job_recovery::audit::period_outlasts_leaders),
    scenario!(Nightly, Shared, job_recovery::audit::catch_up_delay).timed(),
    scenario!(Nightly, Shared, job_recovery::audit::quiet_workload),
    scenario!(Nightly, Shared, job_recovery::audit::saved_again),
    scenario!(Nightly, Shared, job_recovery::audit::every_without_volumes).timed(),
    scenario!(Nightly, Shared, job_recovery::audit::restored_volume),
    scenario!(Release, Shared, job_recovery::audit::leader_killed_in_a_burst),
    scenario!(Nightly, Shared, job_recovery::audit::only_server_killed_in_a_burst),
    scenario!(Release, Shared, job_recovery::audit::late_results),
    scenario!(Nightly, Shared, job_recovery::audit::skip_during_a_notification),
    scenario!(Nightly, Shared, job_recovery::audit::log_on_a_terminal),
    scenario!(Release, Shared, job_recovery::audit::log_printed_by_a_job),
    scenario!(Release, Shared, job_recovery::audit::undelivered_catch_up),
    scenario!(Nightly, Shared, job_recovery::audit::outage_with_a_plain_agent),
    scenario!(Nightly, Shared, job_recovery::audit::unreachable_node),
    scenario!(Release, Shared, jobs::jobs_in_git),
    scenario!(Release, Shared, jobs::rename_during_a_run),
    scenario!(Nightly, Shared, jobs::killed_apply_alerts),
    scenario!(Release, Shared, jobs::pause_with_a_crash),
    scenario!(Release, Shared, job_recovery::repair::alert_to_end),
    scenario!(Nightly, Shared, job_recovery::repair::change_of_leader),
    scenario!(Nightly, Shared, job_recovery::missed::outage_without_volumes),
    scenario!(Release, Shared, job_recovery::missed::outage_with_volumes),
    scenario!(Release, Shared, adoption::opts_in_without_volumes).timed(),
    scenario!(Nightly, Shared, adoption::opts_in_with_volumes).timed(),
    scenario!(Nightly, Shared, adoption::opts_in_parallel_without_volumes).timed(),
    scenario!(Nightly, Shared, adoption::opts_in_parallel_with_volumes).timed(),
    scenario!(Release, Shared, opt_commands::one_server),
    scenario!(Nightly, Shared, opt_commands::one_server_with_a_volume),
    scenario!(Release, Shared, opt_commands::three_servers).timed(),
    scenario!(Nightly, Shared, opt_commands::three_servers_with_volumes),
    scenario!(Nightly, Shared, opt_commands::leader_last),
    scenario!(Release, Shared, opt_commands::template_of_0_8_0),
    scenario!(Nightly, Shared, opt_commands::uninject_of_one_server),
    scenario!(Release, Shared, opt_commands::uninject_is_killed),
    scenario!(Nightly, Shared, opt_commands::found_only_by_its_label),
    scenario!(Release, Shared, staying_injected::label_of_three_servers),
    scenario!(Nightly, Shared, staying_injected::label_of_one_server),
    scenario!(Nightly, Shared, staying_injected::canary_that_opts_out),
    scenario!(Release, Shared, staying_injected::backup_after_a_plain_leader),
    scenario!(Nightly, Shared, staying_injected::backup_after_an_opt_out_while_stopped),
    scenario!(Nightly, Shared, staying_injected::jobs_command_beside_a_plain_cluster),
    scenario!(Release, Shared, opt_with_owners::application_stays_available),
    scenario!(Nightly, Shared, opt_with_owners::daemon_set_is_replaced_as_its_owner_allows),
    scenario!(Nightly, Shared, opt_with_owners::surge_without_room_and_a_toolbox),
    scenario!(Nightly, Shared, opt_with_owners::run_that_a_rollout_ends_is_named),
    scenario!(Nightly, Shared, opt_with_owners::advertised_addresses),
    scenario!(Nightly, Shared, opt_with_owners::link_of_a_single_server),
    scenario!(Release, Shared, opt_with_owners::paused_job_stops_an_opt_out),
    scenario!(Release, Shared, opt_corpus::sample_is_objected_to_or_runs_as_before),
    scenario!(Release, Shared, opt_mishaps::two_commands_at_once),
    scenario!(Release, Shared, opt_mishaps::opt_out_after_a_killed_opt_in),
    scenario!(Nightly, Shared, opt_mishaps::server_with_a_broken_container),
    scenario!(Release, Shared, opt_mishaps::one_rejected_job_among_many),
    scenario!(Nightly, Shared, opt_commands::five_servers),
    scenario!(Nightly, Shared, opt_commands::five_servers_with_volumes),
    scenario!(Nightly, Shared, opt_commands::custom_chart),
    scenario!(Nightly, Shared, opt_commands::busy_cluster).timed(),
    scenario!(Nightly, Shared, adoption::opts_in_a_custom_chart).timed(),
    scenario!(Release, Shared, adoption::opts_out).timed(),
    scenario!(Nightly, Shared, adoption::opts_out_with_kubernetes_discovery).timed(),
    scenario!(Release, Shared, jobs::retries_a_failing_restore).timed(),
    scenario!(Release, Shared, jobs::survives_losing_two_volumes).timed(),
    scenario!(Nightly, Shared, jobs::survives_older_volumes),
    scenario!(Release, Shared, jobs::a_restored_forbid_job_waits_for_its_run),
    scenario!(Release, Shared, jobs::a_new_installation_holds_the_old_jobs),
    scenario!(Nightly, Shared, jobs::an_outgrown_backup_is_held),
    scenario!(Nightly, Shared, jobs::recreated_objects_need_no_person),
    scenario!(Release, Shared, jobs::a_change_is_saved_before_a_crash).timed(),
    scenario!(Default, Shared, jobs::a_graceful_stop_saves_last),
    scenario!(Nightly, Shared, jobs::a_change_during_the_stop_is_saved),
    scenario!(Release, Shared, jobs::one_job::stop_ends_only_the_named_runs),
    scenario!(Nightly, Shared, jobs::one_job::stop_races_with_the_end_of_a_run),
    scenario!(Nightly, Shared, jobs::one_job::missed_jobs_run_in_turn),
    scenario!(Nightly, Shared, jobs::one_job::the_recipes_for_job_files_work),
    scenario!(Release, Shared, jobs::unproven::a_revoked_token_runs_no_deleted_job),
    scenario!(Nightly, Shared, jobs::unproven::a_stop_waits_for_the_api_server),
    scenario!(Nightly, Shared, jobs::unproven::a_sidecar_without_the_api_server_leaves_a_held_backup),
    scenario!(Nightly, Shared, jobs::unproven::a_frozen_sidecar_leaves_a_held_backup),
    scenario!(Release, Shared, jobs::unproven::a_crash_and_a_long_outage_need_no_person),
    scenario!(Nightly, Shared, jobs::unproven::a_crash_during_the_next_start_needs_no_person),
    scenario!(Nightly, Shared, jobs::unproven::a_final_heartbeat_does_not_cover_the_next_servers),
    scenario!(Nightly, Shared, jobs::unproven::a_stop_waits_for_a_run_by_hand),
    scenario!(Nightly, Shared, jobs::unproven::commands_need_no_leader_label),
    scenario!(Nightly, Shared, jobs::unproven::a_closed_api_hides_the_names_of_jobs),
    scenario!(Release, Shared, jobs::restores_an_edited_file),
    scenario!(Nightly, Shared, jobs::exports_and_restores_manually),
    scenario!(Default, Shared, job_recovery::unblocks::automatically).timed(),
    scenario!(Nightly, Shared, job_recovery::unblocks::manually),
    scenario!(Nightly, Shared, restart::recovers_from_forced_deletion).timed(),
    scenario!(Default, Shared, jobs::restores_after_losing_all_pods).timed(),
    scenario!(Release, Shared, jobs::restores_while_a_client_writes).timed(),
    scenario!(Nightly, Shared, jobs::restores_with_own_service_account).timed(),
    scenario!(Default, Shared, on_call::status_shows_each_state),
    scenario!(Release, Shared, pro::starts_and_restarts).timed(),
    scenario!(Nightly, Shared, scale::deleted_and_applied_again).timed(),
    scenario!(Default, Shared, plain::forms_a_cluster).timed(),
    scenario!(Default, Shared, rights::jobs_of_the_default_account),
    scenario!(Nightly, Shared, rights::jobs_of_other_manifests),
    scenario!(Release, Shared, rights::token::is_replaced_without_a_restart).timed(),
    scenario!(Nightly, Shared, rights::token::is_not_needed_to_run_jobs),
    scenario!(Default, Shared, production::passes_check),
    scenario!(Release, Shared, job_runs::kill_is_reported),
    scenario!(Default, Shared, scale::to_zero_and_back).timed(),
    scenario!(Default, Shared, shapes::official_chart).timed(),
    scenario!(Release, Shared, shapes::shell_script).timed(),
    scenario!(Default, Shared, shapes::bare_pods).timed(),
    scenario!(Release, Shared, shapes::ordered_ready).timed(),
    scenario!(Release, Shared, shapes::restricted_pod_security).timed(),
    scenario!(Nightly, Shared, shapes::resource_quota).timed(),
    scenario!(Release, Shared, shapes::custom_service_account).timed(),
    scenario!(Nightly, Shared, shapes::automount_disabled).timed(),
    scenario!(Nightly, Shared, shapes::custom_serf_port).timed(),
    // These starve other pods.
    scenario!(Nightly, Alone, sizing::small_outputs).timed(),
    scenario!(Nightly, Alone, sizing::medium_outputs).timed(),
    scenario!(Nightly, Alone, sizing::large_outputs).timed(),
    scenario!(Nightly, Alone, findings::jobs::out_of_memory),
    // These need several nodes, and leave the cluster with three.
    scenario!(Nightly, Alone, nodes::spreads_servers),
    scenario!(Nightly, Alone, nodes::drain).timed(),
    scenario!(Nightly, Alone, nodes::failure_and_recovery).timed(),
    scenario!(Nightly, Alone, nodes::permanent_loss).timed(),
    scenario!(Nightly, Alone, nodes::network_partition).timed(),
    scenario!(Nightly, Alone, job_recovery::live_runs::node_partitioned),
    scenario!(Nightly, Alone, nodes::api_server_outage).timed(),
    scenario!(Nightly, Alone, job_recovery::audit::random_faults).timed(),
    scenario!(Nightly, Alone, job_recovery::audit::random_operator_and_faults),
    scenario!(Nightly, Alone, nodes::power_outage).timed(),
    scenario!(Nightly, Alone, nodes::pool_replacement).timed(),
    // These count every job run, or disrupt what other scenarios need. The last one uninstalls dkron-ha.
    scenario!(Default, Alone, quick_start::works_as_written).timed(),
    scenario!(Nightly, Alone, adoption::opts_in_a_stalled_cluster).timed(),
    scenario!(Nightly, Alone, restart::recovers_from_pod_deletion).timed(),
    scenario!(Default, Alone, job_runs::short_rollout).timed(),
    scenario!(Nightly, Alone, probes::stays_ready_beside_leaked_connections),
    scenario!(Nightly, Alone, job_runs::long_run_on_a_follower).timed(),
    scenario!(Nightly, Alone, job_runs::run_longer_than_the_grace_period).timed(),
    scenario!(Nightly, Alone, job_runs::rolling_restarts_with_a_history).timed(),
    scenario!(Release, Alone, neighbours::copy_of_production).timed(),
    scenario!(Nightly, Alone, neighbours::reused_address),
    scenario!(Nightly, Alone, neighbours::shared_service),
    scenario!(Nightly, Alone, findings::settings::advertised_services).timed(),
    scenario!(Nightly, Alone, agent_deployments::with_other_settings),
    scenario!(Nightly, Alone, ports::change_in_a_rollout).timed(),
    scenario!(Nightly, Alone, stops::leader_crash).timed(),
    scenario!(Nightly, Alone, stops::loss_window).timed(),
    scenario!(Nightly, Alone, agent_discovery::official_chart).timed(),
    scenario!(Nightly, Alone, comparison::agents_deployed),
    scenario!(Nightly, Alone, comparison::leader_evicted),
    scenario!(Nightly, Alone, comparison::node_shut_down),
    scenario!(Nightly, Alone, comparison::history_rolled),
    scenario!(Nightly, Alone, comparison::rolling_restart).timed(),
    scenario!(Nightly, Alone, comparison::leader_deleted),
    scenario!(Nightly, Alone, comparison::leader_frozen).timed(),
    scenario!(Nightly, Alone, job_recovery::audit::daily_jobs).timed(),
    scenario!(Nightly, Alone, idle::cpu).timed(),
    scenario!(Nightly, Alone, job_runs::rolling_restarts_on_three_nodes).timed(),
    scenario!(Nightly, Alone, jobs::resumes_a_large_restore).timed(),
    scenario!(Nightly, Alone, jobs::restore_speed).timed(),
    scenario!(Nightly, Alone, jobs::command_speed).timed(),
    scenario!(Nightly, Alone, jobs::one_job_speed).timed(),
    scenario!(Nightly, Alone, job_recovery::repair::speed).timed(),
    scenario!(Nightly, Alone, jobs::resumes_without_repeating_runs).timed(),
    scenario!(Nightly, Alone, jobs::survives_a_slow_log_replay),
    scenario!(Nightly, Alone, job_recovery::benchmark::many_jobs).timed(),
    scenario!(Nightly, Alone, job_recovery::benchmark::many_jobs_with_a_history).timed(),
    scenario!(Nightly, Alone, production::survives_maintenance).timed(),
    scenario!(Nightly, Alone, production::survives_opting_out).timed(),
    scenario!(Nightly, Alone, policies::default_deny).timed(),
    scenario!(Nightly, Alone, check::reports_each_fault),
    scenario!(Nightly, Alone, on_call::alerts_fire),
    scenario!(Nightly, Alone, layers::each_loss_fires_an_alert),
    scenario!(Release, Alone, job_runs::routine_operations).timed(),
    scenario!(Release, Alone, dkron_releases::mix_in_an_upgrade_and_a_rollback).timed(),
    scenario!(Release, Alone, outage::webhook_down).timed(),
    scenario!(Nightly, Alone, certificates::cert_manager_and_back).timed(),
    scenario!(Release, Alone, upgrade::from_the_previous_release).timed(),
    scenario!(Release, Alone, upgrade::from_the_previous_release_with_reports),
    scenario!(Release, Alone, upgrade::from_the_previous_release_under_load).timed(),
    scenario!(Nightly, Alone, upgrade::from_the_previous_release_with_faults).timed(),
    scenario!(Default, Alone, upgrade::uninstall_leaves_nothing).timed(),
];

/// Runs in place of all other scenarios if [`RECORD_VARIABLE`] is set.
pub const RECORDING: &[Scenario] = &[scenario!(Release, Alone, upgrade::record_stored_data)];

/// Names the directory that `tests/compatibility/record` fills.
pub const RECORD_VARIABLE: &str = "DKRON_HA_RECORD";

/// A typical dkron cluster of three servers and two agents, with nothing specific to dkron-ha.
const PLAIN_MANIFEST: &str = include_str!("../manifests/plain.yaml");

/// Three servers and an agent that share the ServiceAccount `scheduler`, which may list pods.
const OWN_ACCOUNT_MANIFEST: &str = include_str!("../manifests/own-account.yaml");

/// How long scenarios wait for a new dkron cluster to become healthy. A scenario that measures this time checks a
/// tighter limit itself.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(90);

/// How many times a scenario tries a setup step that an election can disrupt. An election can happen at any time,
/// because the leader's lease expires if the machine pauses for half a second.
const SETUP_ATTEMPTS: usize = 5;

/// A cron schedule that fires only on 1 January, for jobs that should exist but not run.
const IDLE_SCHEDULE: &str = "0 0 0 1 1 *";

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Applies [`PLAIN_MANIFEST`], and waits until the servers are healthy and the agents have joined.
///
/// Use it before timing a graceful replacement. An agent that joins while a server leaves can make Serf ignore the
/// leave. Serf then lists that server as failed, and holds its name for about 30 s.
fn start_with_agents<'a>(cluster: &'a Cluster, name: &str) -> Result<Servers<'a>> {
    let servers = Servers::apply(cluster, name, PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    servers.wait_for_members(5, STARTUP_TIMEOUT)?;
    Ok(servers)
}

/// Whether the scenarios run in their long variants, which the manual's figures are from.
fn is_full_run() -> bool {
    cases::multiplier() > 1 || Run::from_environment().is_ok_and(|run| run == Run::Figures)
}

/// Returns how often to repeat an operation: `full` times if [`is_full_run`] is true, and otherwise `default` times.
fn repetitions(default: usize, full: usize) -> usize {
    if is_full_run() { full } else { default }
}

fn time<T>(work: impl FnOnce() -> Result<T>) -> Result<Duration> {
    let started_at = Instant::now();
    work().map(|_| started_at.elapsed())
}

fn millis(time: Duration) -> String {
    format!("{} ms", time.as_millis())
}
