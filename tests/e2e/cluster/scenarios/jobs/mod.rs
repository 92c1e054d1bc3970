//! Tests the job backup: job definitions must survive the loss of the servers' storage, and no job may run twice.

mod command_speed;
mod data_loss;
mod definitions;
mod earlier_runs;
mod edited_files;
mod fixture;
mod interrupted;
mod log_replay;
mod manual;
mod older_volumes;
pub mod one_job;
mod own_account;
mod restore_speed;
mod routine;
pub mod unproven;
mod usage;
mod withdrawn;

pub use command_speed::{command_speed, one_job_speed};
pub use data_loss::{restores_after_losing_all_pods, restores_while_a_client_writes, survives_losing_two_volumes};
pub use definitions::{custom_job, names};
pub use earlier_runs::a_restored_forbid_job_waits_for_its_run;
pub use edited_files::restores_an_edited_file;
pub use fixture::{BackedUpCluster, single_server, start_servers, wait_for_leader};
pub use interrupted::{resumes_a_large_restore, resumes_without_repeating_runs, retries_a_failing_restore};
pub use log_replay::survives_a_slow_log_replay;
pub use manual::exports_and_restores_manually;
pub use older_volumes::survives_older_volumes;
pub use own_account::restores_with_own_service_account;
pub use restore_speed::restore_speed;
pub use routine::{jobs_in_git, killed_apply_alerts, pause_with_a_crash, rename_during_a_run};
pub use usage::leader_sidecar_usage;
pub use withdrawn::{
    a_change_during_the_stop_is_saved, a_change_is_saved_before_a_crash, a_graceful_stop_saves_last,
    a_new_installation_holds_the_old_jobs, an_outgrown_backup_is_held, recreated_objects_need_no_person,
};
