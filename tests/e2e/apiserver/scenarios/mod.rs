//! The list of all scenarios in the suite. Each module is one group of scenarios, except for the helper modules
//! `normalize` and `samples`.

mod agent_workloads;
mod agents;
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
mod warnings;
mod webhook_down;

use anyhow::Result;

use crate::cluster::Cluster;
pub use samples::{SERVERS, server_pod};

/// A test that runs on the shared cluster, normally in namespaces of its own. It fails by returning an error.
pub type Scenario = fn(&Cluster) -> Result<()>;

/// Defines [`ALL`], and names each scenario after the path of its function.
macro_rules! scenarios {
    ($($module:ident::$function:ident,)*) => {
        /// Every scenario with its name, in the order in which they run.
        pub const ALL: &[(&str, Scenario)] =
            &[$((concat!(stringify!($module), "::", stringify!($function)), $module::$function),)*];
    };
}

scenarios! {
    manifests::api_server_accepts_the_corpus,
    manifests::corpus_is_parsed_like_kubectl_parses_it,
    manifests::inject_rejects_the_same_values_as_the_api_server,
    rendered::kustomize_output_matches_the_manifests_command,
    chart::output_matches_the_manifests_command,
    chart::ca_bundle_value_matches_the_cert_dir_flag,
    chart::packaged_chart_renders_the_same_output,
    chart::monitoring_objects_match_kustomize,
    chart::passes_lint_and_rejects_invalid_values,
    chart::release_installs_upgrades_rolls_back_and_uninstalls,
    deployment::manifests_and_kustomize_store_the_same_objects,
    deployment::install_and_uninstall_leave_no_trace,
    previous_release::upgrades_goes_back_and_uninstalls_with_every_method,
    installation::reapplying_the_manifests_changes_nothing,
    installation::stored_webhook_config_equals_the_rendered_one,
    installation::reapplying_namespace_objects_changes_nothing,
    installation::webhook_pod_meets_the_restricted_standard,
    permissions::service_accounts_have_only_the_documented_permissions,
    permissions::sidecar_may_change_only_its_label_and_annotation,
    permissions::dkron_container_has_no_token_and_cannot_write_the_shared_volume,
    rights::every_write_to_a_foreign_object_is_refused_or_documented,
    rights::controller_writes_only_the_shapes_that_it_creates,
    rights::own_account_gains_only_the_label_and_annotation,
    rights::own_account_keeps_the_rights_from_its_owner,
    rights::policies_do_not_affect_other_users,
    rights::pod_that_outlives_its_namespace_can_be_deleted,
    rights::allowed_writes_cause_no_further_authorization,
    job_backup::only_sidecars_can_read_the_backup,
    job_backup::controller_cannot_create_other_secrets,
    stateful_set::injects_a_plain_set_and_its_pods,
    bare_pods::injects_bare_server_pods,
    controller::one_apply_creates_a_complete_cluster,
    controller::bare_pod_waits_for_its_service_account,
    controller::restores_deleted_and_modified_objects,
    controller::keeps_the_pull_secrets_of_its_service_accounts,
    controller::does_not_modify_user_objects,
    controller::cleans_up_after_opt_out,
    controller::only_one_replica_holds_the_lease,
    controller::warns_once_about_a_set_created_before_opt_in,
    own_objects::win_with_client_side_apply,
    own_objects::win_with_server_side_apply,
    own_objects::win_with_helm,
    own_objects::win_with_any_ports_by_the_manual,
    own_objects::applied_annotation_takes_nothing_over,
    own_objects::exported_budget_yields_and_two_budgets_are_reported,
    own_objects::budget_of_an_earlier_release_is_renamed,
    own_objects::shared_service_stays_with_the_first_cluster,
    failing_namespace::is_logged_once_counted_and_retried,
    crowded::memory_does_not_depend_on_foreign_objects,
    crowded::namespace_over_the_limit_fails_alone_with_an_event,
    leader_last::replaces_followers_one_at_a_time_and_the_leader_last,
    leader_last::recovers_from_a_broken_template,
    leader_last::removing_the_annotation_restores_rolling_updates,
    leader_last::replaces_the_pods_from_before_the_opt_in,
    leader_last::asks_for_help_with_a_pod_that_it_may_not_delete,
    agents::join_the_cluster_in_their_annotation,
    agents::join_the_only_cluster_in_the_namespace,
    agents::are_rejected_if_the_cluster_is_ambiguous,
    filtering::skips_namespaces_that_are_not_opted_in,
    filtering::skips_workloads_other_than_dkron,
    filtering::skips_opted_out_objects,
    filtering::skips_system_namespaces,
    filtering::skips_mirror_pods,
    reapply::plain_manifest_changes_nothing,
    reapply::plain_manifest_is_reported_as_unchanged,
    reapply::conflicting_manifest_changes_nothing,
    reapply::repeated_server_side_apply_changes_nothing,
    reapply::conflicting_manifest_needs_force_to_switch_to_server_side_apply,
    reapply::gitops_tools_see_only_the_documented_drift,
    cli::uninject_restores_the_original_set,
    cli::uninjected_servers_keep_their_headless_service,
    cli::check_distinguishes_failed_from_unknown,
    cli::status_names_the_pods_that_need_a_restart,
    scale::kubectl_scale_sends_only_new_pods_to_the_webhook,
    scale::changing_replicas_keeps_the_template,
    metadata_updates::are_not_sent_to_the_webhook,
    assigned_users::injected_pods_and_webhook_pods_are_accepted,
    opt_in::existing_set_is_injected_only_on_restart,
    opt_out::injected_set_stays_injected,
    leaving::uninject_warns_about_policies_that_select_injected_labels,
    agent_workloads::uninject_names_those_that_could_not_join,
    agent_workloads::check_reports_those_that_are_rejected_or_cut_off,
    agent_workloads::check_says_why_the_backup_has_no_secret,
    secrets::reach_no_annotation_warning_event_or_log,
    rejections::unknown_annotation_suggests_the_closest_name,
    rejections::invalid_annotation_lists_the_allowed_values,
    warnings::common_manifests_cause_no_warning,
    warnings::even_number_of_servers_warns_once,
    warnings::derived_image_causes_a_warning_and_is_not_injected,
    warnings::leave_hook_is_removed_without_a_warning,
    corpus::webhook_and_inject_command_agree,
    sidecar::repairs_the_label_after_edits_pod_recreation_and_token_rotation,
    sidecar::clears_the_stale_label_of_a_killed_leader,
    sidecar::labels_the_leader_despite_a_webhook_that_labels_pods,
    sidecar::handles_outages_idling_and_events,
    built_in_ca::replicas_that_start_together_share_one_ca,
    built_in_ca::readiness_reports_a_missing_webhook_config,
    built_in_ca::recovers_from_a_damaged_ca_bundle_or_secret,
    webhook_down::blocks_only_dkron_workloads,
    lockout::only_dkron_is_rejected_while_no_replica_is_ready,
    lockout::only_servers_are_rejected_without_a_webhook_config,
    guard::blocks_a_server_until_the_webhook_config_is_restored,
    guard::denies_warns_or_allows_as_configured,
}
