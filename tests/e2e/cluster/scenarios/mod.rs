//! The scenarios, in four batches that run one after another: [`SLOW`], [`CONCURRENT`], [`MULTI_NODE`] and
//! [`EXCLUSIVE`].
//!
//! The time limits in the scenarios' comments are those for real dkron. `Row::at_most` extends them for the fake dkron.

mod adoption;
mod agent_deployments;
mod agent_discovery;
mod certificates;
mod check;
mod comparison;
mod findings;
mod idle;
mod job_recovery;
mod job_runs;
mod jobs;
mod loaded_cluster;
mod neighbours;
mod nodes;
mod on_call;
mod outage;
mod plain;
mod policies;
mod ports;
mod pro;
mod probes;
mod production;
mod quick_start;
mod restart;
mod restore;
mod scale;
mod shapes;
mod sizing;
mod stops;
mod upgrade;

use std::time::Duration;

use anyhow::Result;

use crate::cluster::Cluster;

pub type Scenario = fn(&Cluster) -> Result<()>;

/// Scenarios that spend minutes waiting for dkron's own timers. Load hardly affects them, so several run at a time even
/// with real dkron.
pub const SLOW: [(&str, Scenario); 78] = [
    ("sizing::small_outputs", sizing::small_outputs),
    ("sizing::medium_outputs", sizing::medium_outputs),
    ("sizing::large_outputs", sizing::large_outputs),
    ("agent_deployments::idle", agent_deployments::idle),
    ("job_recovery::audit::two_faults", job_recovery::audit::two_faults),
    ("job_recovery::audit::edited_jobs", job_recovery::audit::edited_jobs),
    ("job_recovery::audit::random_operator", job_recovery::audit::random_operator),
    ("job_recovery::audit::restored_namespace", job_recovery::audit::restored_namespace),
    ("job_recovery::audit::crash_in_a_burst", job_recovery::audit::crash_in_a_burst),
    ("job_recovery::audit::leader_replaced_in_a_period", job_recovery::audit::leader_replaced_in_a_period),
    ("job_recovery::audit::one_offs_without_a_volume", job_recovery::audit::one_offs_without_a_volume),
    ("job_recovery::audit::node_without_grpc", job_recovery::audit::node_without_grpc),
    ("job_recovery::audit::one_offs_saved_again", job_recovery::audit::one_offs_saved_again),
    ("job_recovery::audit::failed_notification", job_recovery::audit::failed_notification),
    ("job_recovery::audit::edited_without_a_node", job_recovery::audit::edited_without_a_node),
    ("job_recovery::audit::saved_during_an_election", job_recovery::audit::saved_during_an_election),
    ("job_recovery::audit::lost_result", job_recovery::audit::lost_result),
    ("job_recovery::audit::created_before_a_power_loss", job_recovery::audit::created_before_a_power_loss),
    ("findings::faults::refused_label", findings::faults::refused_label),
    ("findings::faults::full_volumes", findings::faults::full_volumes),
    ("findings::faults::renamed_set", findings::faults::renamed_set),
    ("findings::faults::refused_lease", findings::faults::refused_lease),
    ("findings::faults::job_that_never_runs", findings::faults::job_that_never_runs),
    ("findings::opt_out::undone_opt_in", findings::opt_out::undone_opt_in),
    ("findings::opt_out::only_plain_servers", findings::opt_out::only_plain_servers),
    ("findings::jobs::stuck_start_notification", findings::jobs::stuck_start_notification),
    ("findings::jobs::stuck_notification", findings::jobs::stuck_notification),
    ("findings::jobs::without_a_node", findings::jobs::without_a_node),
    ("findings::jobs::mistakes", findings::jobs::mistakes),
    ("findings::jobs::out_of_memory", findings::jobs::out_of_memory),
    ("findings::pods::new_gossip_key", findings::pods::new_gossip_key),
    ("restore::with_the_teams_services", restore::with_the_teams_services),
    ("restore::with_our_services", restore::with_our_services),
    ("production::applied_by_flux", production::applied_by_flux),
    ("findings::pods::new_user", findings::pods::new_user),
    ("findings::pods::new_region", findings::pods::new_region),
    ("findings::pods::mistyped_flags", findings::pods::mistyped_flags),
    ("findings::pods::misplaced_settings", findings::pods::misplaced_settings),
    ("findings::pods::agents_that_get_no_runs", findings::pods::agents_that_get_no_runs),
    ("agent_deployments::busy", agent_deployments::busy),
    ("stops::children_to_start", stops::children_to_start),
    ("stops::eviction", stops::eviction),
    ("stops::rollout_during_long_runs", stops::rollout_during_long_runs),
    ("stops::children_beyond_the_grace_period", stops::children_beyond_the_grace_period),
    ("agent_discovery::servers_replaced", agent_discovery::servers_replaced),
    ("agent_discovery::without_dns", agent_discovery::without_dns),
    ("job_recovery::crashes::leader", job_recovery::crashes::leader),
    ("job_recovery::crashes::follower", job_recovery::crashes::follower),
    ("job_recovery::crashes::agent", job_recovery::crashes::agent),
    ("job_recovery::live_runs::dispatcher_killed", job_recovery::live_runs::dispatcher_killed),
    ("job_recovery::audit::period_outlasts_leaders", job_recovery::audit::period_outlasts_leaders),
    ("job_recovery::audit::catch_up_delay", job_recovery::audit::catch_up_delay),
    ("job_recovery::audit::quiet_workload", job_recovery::audit::quiet_workload),
    ("job_recovery::audit::saved_again", job_recovery::audit::saved_again),
    ("job_recovery::audit::every_without_volumes", job_recovery::audit::every_without_volumes),
    ("job_recovery::audit::restored_volume", job_recovery::audit::restored_volume),
    ("job_recovery::audit::leader_killed_in_a_burst", job_recovery::audit::leader_killed_in_a_burst),
    ("job_recovery::audit::only_server_killed_in_a_burst", job_recovery::audit::only_server_killed_in_a_burst),
    ("job_recovery::audit::late_results", job_recovery::audit::late_results),
    ("job_recovery::audit::skip_during_a_notification", job_recovery::audit::skip_during_a_notification),
    ("job_recovery::audit::log_on_a_terminal", job_recovery::audit::log_on_a_terminal),
    ("job_recovery::audit::log_printed_by_a_job", job_recovery::audit::log_printed_by_a_job),
    ("job_recovery::audit::undelivered_catch_up", job_recovery::audit::undelivered_catch_up),
    ("job_recovery::audit::outage_with_a_plain_agent", job_recovery::audit::outage_with_a_plain_agent),
    ("job_recovery::audit::unreachable_node", job_recovery::audit::unreachable_node),
    ("job_recovery::missed::outage_without_volumes", job_recovery::missed::outage_without_volumes),
    ("job_recovery::missed::outage_with_volumes", job_recovery::missed::outage_with_volumes),
    ("adoption::opts_in_without_volumes", adoption::opts_in_without_volumes),
    ("adoption::opts_in_with_volumes", adoption::opts_in_with_volumes),
    ("adoption::opts_in_parallel_without_volumes", adoption::opts_in_parallel_without_volumes),
    ("adoption::opts_in_parallel_with_volumes", adoption::opts_in_parallel_with_volumes),
    ("adoption::opts_in_a_custom_chart", adoption::opts_in_a_custom_chart),
    ("adoption::opts_out", adoption::opts_out),
    ("adoption::opts_out_with_kubernetes_discovery", adoption::opts_out_with_kubernetes_discovery),
    ("jobs::retries_a_failing_restore", jobs::retries_a_failing_restore),
    ("jobs::survives_losing_two_volumes", jobs::survives_losing_two_volumes),
    ("jobs::survives_older_volumes", jobs::survives_older_volumes),
    ("jobs::exports_and_restores_manually", jobs::exports_and_restores_manually),
];

/// Scenarios that only use their own namespaces, and so can run at the same time. The long ones come first,
/// so that the batch does not end with one of them running alone.
pub const CONCURRENT: [(&str, Scenario); 24] = [
    ("job_recovery::unblocks::automatically", job_recovery::unblocks::automatically),
    ("job_recovery::unblocks::manually", job_recovery::unblocks::manually),
    ("restart::recovers_from_forced_deletion", restart::recovers_from_forced_deletion),
    ("jobs::restores_after_losing_all_pods", jobs::restores_after_losing_all_pods),
    ("jobs::restores_while_a_client_writes", jobs::restores_while_a_client_writes),
    ("jobs::restores_with_own_service_account", jobs::restores_with_own_service_account),
    ("on_call::status_shows_each_state", on_call::status_shows_each_state),
    ("pro::starts_and_restarts", pro::starts_and_restarts),
    ("scale::deleted_and_applied_again", scale::deleted_and_applied_again),
    ("plain::forms_a_cluster", plain::forms_a_cluster),
    ("plain::limits_service_account_tokens", plain::limits_service_account_tokens),
    ("production::passes_check", production::passes_check),
    ("job_runs::kill_is_reported", job_runs::kill_is_reported),
    ("scale::to_zero_and_back", scale::to_zero_and_back),
    ("shapes::official_chart", shapes::official_chart),
    ("shapes::shell_script", shapes::shell_script),
    ("shapes::bare_pods", shapes::bare_pods),
    ("shapes::ordered_ready", shapes::ordered_ready),
    ("shapes::restricted_pod_security", shapes::restricted_pod_security),
    ("shapes::resource_quota", shapes::resource_quota),
    ("shapes::custom_service_account", shapes::custom_service_account),
    ("shapes::automount_disabled", shapes::automount_disabled),
    ("shapes::custom_serf_port", shapes::custom_serf_port),
    ("shapes::namespace_opted_out", shapes::namespace_opted_out),
];

/// Scenarios that need several nodes. They run one at a time, and leave the cluster with three nodes.
pub const MULTI_NODE: [(&str, Scenario); 11] = [
    ("nodes::spreads_servers", nodes::spreads_servers),
    ("nodes::drain", nodes::drain),
    ("nodes::failure_and_recovery", nodes::failure_and_recovery),
    ("nodes::permanent_loss", nodes::permanent_loss),
    ("nodes::network_partition", nodes::network_partition),
    ("job_recovery::live_runs::node_partitioned", job_recovery::live_runs::node_partitioned),
    ("nodes::api_server_outage", nodes::api_server_outage),
    ("job_recovery::audit::random_faults", job_recovery::audit::random_faults),
    ("job_recovery::audit::random_operator_and_faults", job_recovery::audit::random_operator_and_faults),
    ("nodes::power_outage", nodes::power_outage),
    ("nodes::pool_replacement", nodes::pool_replacement),
];

/// Scenarios that run one at a time, because they have tight time limits or disrupt what other scenarios need. The
/// order matters: the last one uninstalls dkron-ha.
pub const EXCLUSIVE: [(&str, Scenario); 47] = [
    ("quick_start::works_as_written", quick_start::works_as_written),
    ("adoption::opts_in_a_stalled_cluster", adoption::opts_in_a_stalled_cluster),
    ("restart::recovers_from_pod_deletion", restart::recovers_from_pod_deletion),
    ("job_runs::short_rollout", job_runs::short_rollout),
    ("scale::up_and_down", scale::up_and_down),
    ("probes::stays_ready_beside_leaked_connections", probes::stays_ready_beside_leaked_connections),
    ("job_runs::long_run_on_a_follower", job_runs::long_run_on_a_follower),
    ("job_runs::run_longer_than_the_grace_period", job_runs::run_longer_than_the_grace_period),
    ("job_runs::rolling_restarts_with_a_history", job_runs::rolling_restarts_with_a_history),
    ("neighbours::copy_of_production", neighbours::copy_of_production),
    ("neighbours::reused_address", neighbours::reused_address),
    ("neighbours::shared_service", neighbours::shared_service),
    ("ports::change_in_a_rollout", ports::change_in_a_rollout),
    ("stops::node_shutdown", stops::node_shutdown),
    ("stops::leader_crash", stops::leader_crash),
    ("stops::loss_window", stops::loss_window),
    ("agent_discovery::official_chart", agent_discovery::official_chart),
    ("comparison::agents_deployed", comparison::agents_deployed),
    ("comparison::leader_evicted", comparison::leader_evicted),
    ("comparison::node_shut_down", comparison::node_shut_down),
    ("comparison::history_rolled", comparison::history_rolled),
    ("comparison::rolling_restart", comparison::rolling_restart),
    ("comparison::leader_deleted", comparison::leader_deleted),
    ("comparison::leader_frozen", comparison::leader_frozen),
    ("job_recovery::audit::daily_jobs", job_recovery::audit::daily_jobs),
    ("idle::cpu", idle::cpu),
    ("job_runs::rolling_restarts_on_three_nodes", job_runs::rolling_restarts_on_three_nodes),
    ("job_runs::routine_operations", job_runs::routine_operations),
    ("jobs::resumes_a_large_restore", jobs::resumes_a_large_restore),
    ("jobs::resumes_without_repeating_runs", jobs::resumes_without_repeating_runs),
    ("jobs::survives_a_slow_log_replay", jobs::survives_a_slow_log_replay),
    ("job_recovery::benchmark::many_jobs", job_recovery::benchmark::many_jobs),
    ("job_recovery::benchmark::many_jobs_with_a_history", job_recovery::benchmark::many_jobs_with_a_history),
    ("production::survives_maintenance", production::survives_maintenance),
    ("production::survives_opting_out", production::survives_opting_out),
    ("policies::default_deny", policies::default_deny),
    ("outage::webhook_down", outage::webhook_down),
    ("check::reports_each_fault", check::reports_each_fault),
    ("on_call::alerts_fire", on_call::alerts_fire),
    ("certificates::cert_manager_and_back", certificates::cert_manager_and_back),
    ("upgrade::two_releases_in_one_set", upgrade::two_releases_in_one_set),
    ("upgrade::from_the_first_release", upgrade::from_the_first_release),
    ("upgrade::mixed_wrappers_and_sidecars", upgrade::mixed_wrappers_and_sidecars),
    ("upgrade::from_the_previous_release", upgrade::from_the_previous_release),
    ("upgrade::from_the_previous_release_with_reports", upgrade::from_the_previous_release_with_reports),
    ("upgrade::from_the_previous_release_with_faults", upgrade::from_the_previous_release_with_faults),
    ("upgrade::uninstall_leaves_nothing", upgrade::uninstall_leaves_nothing),
];

/// Runs in place of all other scenarios if [`RECORD_VARIABLE`] is set.
pub const RECORDING: [(&str, Scenario); 1] = [("upgrade::record_stored_data", upgrade::record_stored_data)];

/// Names the directory that `tests/compatibility/record` fills.
pub const RECORD_VARIABLE: &str = "DKRON_HA_RECORD";

/// A typical dkron cluster of three servers and two agents, with nothing specific to dkron-ha.
const PLAIN_MANIFEST: &str = include_str!("../manifests/plain.yaml");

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

/// Whether `DKRON_HA_REPEAT=full` asks for the long variants of the scenarios.
fn is_full_run() -> bool {
    std::env::var_os("DKRON_HA_REPEAT").is_some_and(|value| value == "full")
}

/// Returns how often to repeat an operation: `full` times if [`is_full_run`] is true, and otherwise `default` times.
fn repetitions(default: usize, full: usize) -> usize {
    if is_full_run() { full } else { default }
}
