//! Tests the job backup: job definitions must survive the loss of the servers' storage, and no job may run twice.

mod data_loss;
mod definitions;
mod fixture;
mod interrupted;
mod log_replay;
mod manual;
mod older_volumes;
mod own_account;
mod usage;

pub use data_loss::{restores_after_losing_all_pods, restores_while_a_client_writes, survives_losing_two_volumes};
pub use definitions::{custom_job, names};
pub use fixture::{BackedUpCluster, single_server, start_servers, wait_for_leader};
pub use interrupted::{resumes_a_large_restore, resumes_without_repeating_runs, retries_a_failing_restore};
pub use log_replay::survives_a_slow_log_replay;
pub use manual::exports_and_restores_manually;
pub use older_volumes::survives_older_volumes;
pub use own_account::restores_with_own_service_account;
pub use usage::leader_sidecar_usage;
