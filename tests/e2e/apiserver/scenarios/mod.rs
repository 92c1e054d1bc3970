//! The list of all scenarios in the suite. Each module is one group of scenarios, except for the helper modules
//! `normalize` and `samples`.

mod agent_workloads;
mod agents;
mod agreement;
mod assigned_users;
mod bare_pods;
mod built_in_ca;
mod chart;
mod cli;
mod controller;
mod corpus;
mod crowded;
mod deployment;
mod failing_namespace;
mod filtering;
mod guard;
mod installation;
mod job_backup;
mod leader_last;
mod leaving;
mod lockout;
mod manifests;
mod metadata_updates;
mod normalize;
mod opt_in;
mod opt_in_proofs;
mod opt_out;
mod own_objects;
mod permissions;
pub mod previous_release;
mod reapply;
mod rejections;
mod rendered;
mod rights;
mod samples;
mod scale;
mod secrets;
mod sidecar;
mod stateful_set;
mod token;
mod warnings;
mod webhook_down;

use anyhow::Result;
use test_support::scenario::{Level, Need};

use crate::cluster::Cluster;
pub use samples::{SERVERS, server_pod};

/// A test that runs on the shared cluster, normally in namespaces of its own. It fails by returning an error.
type Body = fn(&Cluster) -> Result<()>;

pub type Scenario = test_support::scenario::Scenario<Body>;

/// Declares a scenario, and names it after the path of its function. Each has a control plane to itself while it runs,
/// so all can share the machine.
macro_rules! scenario {
    ($level:ident, $function:path) => {
        Scenario::new(Level::$level, Need::Shared, stringify!($function), $function)
    };
}

/// Every scenario, in the order in which they run.
pub const ALL: &[Scenario] = &[
    scenario!(Release, manifests::api_server_accepts_the_corpus),
    scenario!(Default, manifests::corpus_is_parsed_like_kubectl_parses_it),
    scenario!(Default, manifests::inject_rejects_the_same_values_as_the_api_server),
    scenario!(Default, rendered::kustomize_output_matches_the_manifests_command),
    scenario!(Default, chart::output_matches_the_manifests_command),
    scenario!(Release, chart::ca_bundle_value_matches_the_cert_dir_flag),
    scenario!(Default, chart::packaged_chart_renders_the_same_output),
    scenario!(Default, chart::monitoring_objects_match_kustomize),
    scenario!(Default, chart::passes_lint_and_rejects_invalid_values),
    scenario!(Release, chart::release_installs_upgrades_rolls_back_and_uninstalls),
    scenario!(Release, deployment::manifests_and_kustomize_store_the_same_objects),
    scenario!(Release, deployment::install_and_uninstall_leave_no_trace),
    scenario!(Release, previous_release::upgrades_goes_back_and_uninstalls_with_every_method),
    scenario!(Default, installation::reapplying_the_manifests_changes_nothing),
    scenario!(Default, installation::stored_webhook_config_equals_the_rendered_one),
    scenario!(Default, installation::reapplying_namespace_objects_changes_nothing),
    scenario!(Default, installation::webhook_pod_meets_the_restricted_standard),
    scenario!(Default, permissions::service_accounts_have_only_the_documented_permissions),
    scenario!(Default, permissions::sidecar_may_change_only_its_label_and_annotation),
    scenario!(Default, permissions::dkron_container_lacks_the_sidecars_token_and_cannot_write_its_volume),
    scenario!(Default, rights::every_write_to_a_foreign_object_is_refused_or_documented),
    scenario!(Default, rights::controller_writes_only_the_shapes_that_it_creates),
    scenario!(Default, rights::controller_gets_only_the_sidecars_token),
    scenario!(Default, rights::own_account_is_bound_to_nothing),
    scenario!(Default, rights::another_account_cannot_abuse_the_servers_role),
    scenario!(Release, rights::policies_do_not_affect_other_users),
    scenario!(Default, rights::pod_that_outlives_its_namespace_can_be_deleted),
    scenario!(Release, rights::allowed_writes_cause_no_further_authorization),
    scenario!(Default, token::works_and_expires_and_goes_with_the_last_server),
    scenario!(Default, token::is_revoked_and_replaced_with_its_secret_or_account),
    scenario!(Default, token::is_replaced_after_a_restore_into_another_namespace),
    scenario!(Release, token::is_issued_without_the_controller),
    scenario!(Default, job_backup::only_sidecars_can_read_the_backup),
    scenario!(Default, job_backup::controller_cannot_create_other_secrets),
    scenario!(Default, stateful_set::injects_a_plain_set_and_its_pods),
    scenario!(Default, bare_pods::injects_bare_server_pods),
    scenario!(Default, controller::one_apply_creates_a_complete_cluster),
    scenario!(Default, controller::restores_deleted_and_modified_objects),
    scenario!(Default, controller::pods_get_the_pull_secrets_of_their_own_account),
    scenario!(Default, controller::does_not_modify_user_objects),
    scenario!(Default, controller::cleans_up_after_opt_out),
    scenario!(Default, controller::exports_a_series_while_a_cluster_has_no_server),
    scenario!(Default, controller::only_one_replica_holds_the_lease),
    scenario!(Default, controller::warns_once_about_a_set_created_before_opt_in),
    scenario!(Release, own_objects::win_with_client_side_apply),
    scenario!(Default, own_objects::win_with_server_side_apply),
    scenario!(Release, own_objects::win_with_helm),
    scenario!(Default, own_objects::win_with_any_ports_by_the_manual),
    scenario!(Default, own_objects::applied_annotation_takes_nothing_over),
    scenario!(Default, own_objects::exported_budget_yields_and_two_budgets_are_reported),
    scenario!(Default, own_objects::budget_of_an_earlier_release_is_renamed),
    scenario!(Default, own_objects::shared_service_stays_with_the_first_cluster),
    scenario!(Release, failing_namespace::is_logged_once_counted_and_retried),
    scenario!(Nightly, crowded::memory_does_not_depend_on_foreign_objects).timed(),
    scenario!(Release, crowded::namespace_over_the_limit_fails_alone_with_an_event),
    scenario!(Default, leader_last::replaces_followers_one_at_a_time_and_the_leader_last),
    scenario!(Release, leader_last::recovers_from_a_broken_template),
    scenario!(Default, leader_last::removing_the_annotation_restores_rolling_updates),
    scenario!(Default, leader_last::replaces_the_pods_from_before_the_opt_in),
    scenario!(Default, leader_last::asks_for_help_with_a_pod_that_it_may_not_delete),
    scenario!(Default, agents::join_the_cluster_in_their_annotation),
    scenario!(Default, agents::join_the_only_cluster_in_the_namespace),
    scenario!(Default, agents::are_rejected_if_the_cluster_is_ambiguous),
    scenario!(Default, filtering::skips_namespaces_that_are_not_opted_in),
    scenario!(Default, filtering::skips_workloads_other_than_dkron),
    scenario!(Default, filtering::skips_opted_out_objects),
    scenario!(Default, filtering::skips_system_namespaces),
    scenario!(Default, filtering::skips_mirror_pods),
    scenario!(Release, reapply::plain_manifest_changes_nothing),
    scenario!(Default, reapply::plain_manifest_is_reported_as_unchanged),
    scenario!(Release, reapply::explicit_defaults_change_nothing),
    scenario!(Default, reapply::repeated_server_side_apply_changes_nothing),
    scenario!(Default, reapply::template_of_an_earlier_release_is_kept),
    scenario!(Release, reapply::gitops_tools_see_no_drift),
    scenario!(Release, cli::uninject_restores_the_original_set),
    scenario!(Default, cli::uninjected_servers_keep_their_headless_service),
    scenario!(Default, cli::check_distinguishes_failed_from_unknown),
    scenario!(Default, cli::status_names_the_pods_that_need_a_restart),
    scenario!(Default, scale::kubectl_scale_sends_only_new_pods_to_the_webhook),
    scenario!(Default, scale::changing_replicas_keeps_the_template),
    scenario!(Default, metadata_updates::are_not_sent_to_the_webhook),
    scenario!(Default, assigned_users::injected_pods_and_webhook_pods_are_accepted),
    scenario!(Default, opt_in::existing_set_is_injected_with_its_next_pod),
    scenario!(Default, opt_in_proofs::objects_to_workloads_without_a_pod),
    scenario!(Default, opt_in_proofs::objects_to_a_quota_without_room_for_all_secrets),
    scenario!(Default, opt_in_proofs::unknown_entry_point_is_refused_but_keeps_its_pods),
    scenario!(Nightly, opt_in_proofs::corpus_is_objected_to_or_runs_as_before),
    scenario!(Release, agreement::every_part_finds_the_same_clusters),
    scenario!(Default, opt_out::label_stays_while_dkron_depends_on_it),
    scenario!(Default, opt_out::undoes_the_changes_to_the_spec),
    scenario!(Default, opt_out::uninject_labels_a_held_set_again),
    scenario!(Default, opt_out::next_pods_are_plain),
    scenario!(Default, opt_out::template_of_an_earlier_release_stays_injected),
    scenario!(Default, leaving::uninject_warns_about_policies_that_select_injected_labels),
    scenario!(Default, agent_workloads::uninject_names_those_that_could_not_join),
    scenario!(Release, agent_workloads::check_reports_those_that_are_rejected_or_cut_off),
    scenario!(Default, agent_workloads::check_says_why_the_backup_has_no_secret),
    scenario!(Default, secrets::reach_no_annotation_warning_event_or_log),
    scenario!(Default, rejections::unknown_annotation_suggests_the_closest_name),
    scenario!(Default, rejections::invalid_annotation_lists_the_allowed_values),
    scenario!(Release, warnings::common_manifests_cause_no_warning),
    scenario!(Default, warnings::even_number_of_servers_warns),
    scenario!(Default, warnings::derived_image_causes_a_warning_and_is_not_injected),
    scenario!(Default, warnings::agents_with_another_container_warn_about_their_grace_period),
    scenario!(Default, warnings::leave_is_disabled_without_a_warning),
    scenario!(Release, corpus::webhook_and_inject_command_agree),
    scenario!(Release, sidecar::repairs_the_label_after_edits_pod_recreation_and_token_rotation).timed(),
    scenario!(Default, sidecar::clears_the_stale_label_of_a_killed_leader).timed(),
    scenario!(Default, sidecar::labels_the_leader_despite_a_webhook_that_labels_pods),
    scenario!(Release, sidecar::handles_outages_idling_and_events).timed(),
    scenario!(Release, built_in_ca::replicas_that_start_together_share_one_ca),
    scenario!(Default, built_in_ca::readiness_reports_a_missing_webhook_config),
    scenario!(Release, built_in_ca::recovers_from_a_damaged_ca_bundle_or_secret),
    scenario!(Default, webhook_down::blocks_only_dkron_workloads),
    scenario!(Release, lockout::only_dkron_is_rejected_while_no_replica_is_ready),
    scenario!(Release, lockout::only_servers_are_rejected_without_a_webhook_config),
    scenario!(Default, guard::blocks_a_server_until_the_webhook_config_is_restored),
    scenario!(Default, guard::denies_warns_or_allows_as_configured),
];
