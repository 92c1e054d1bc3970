//! What is shown on a real cluster.

mod adoption;
mod certificates;
mod check;
mod comparison;
mod job_runs;
mod jobs;
mod nodes;
mod on_call;
mod outage;
mod plain;
mod policies;
mod pro;
mod quick_start;
mod restart;
mod rollout;
mod scale;
mod shapes;
mod upgrade;

use std::time::Duration;

use anyhow::Result;

use crate::installed::Cluster;

/// Measures, and says whether what it must show was shown.
pub type Scenario = fn(&Cluster) -> Result<()>;

/// Name and body of those that mind nobody.
pub const BESIDE_OTHERS: [(&str, Scenario); 19] = [
    ("restart::forced", restart::forced),
    ("jobs::all_pods_at_once", jobs::all_pods_at_once),
    ("on_call::status", on_call::status),
    ("plain::apply", plain::apply),
    ("plain::tokens", plain::tokens),
    ("job_runs::kill_is_reported", job_runs::kill_is_reported),
    ("scale::to_zero_and_back", scale::to_zero_and_back),
    ("scale::deleted_and_applied_again", scale::deleted_and_applied_again),
    ("shapes::official_chart", shapes::official_chart),
    ("shapes::shell_script", shapes::shell_script),
    ("shapes::bare_pods", shapes::bare_pods),
    ("shapes::ordered_ready", shapes::ordered_ready),
    ("shapes::restricted", shapes::restricted),
    ("shapes::quota", shapes::quota),
    ("shapes::account_of_the_user", shapes::account_of_the_user),
    ("shapes::automount_off", shapes::automount_off),
    ("shapes::gossip_at_another_port", shapes::gossip_at_another_port),
    ("shapes::opted_out", shapes::opted_out),
    ("pro::as_documented", pro::as_documented),
];

/// Those whose minutes are dkron's own timers, and no figure: several at a time, whatever dkron it is.
pub const SLOW: [(&str, Scenario); 11] = [
    ("adoption::without_volumes", adoption::without_volumes),
    ("adoption::with_disks", adoption::with_disks),
    ("adoption::parallel", adoption::parallel),
    ("adoption::parallel_with_disks", adoption::parallel_with_disks),
    ("adoption::chart", adoption::chart),
    ("adoption::stalled", adoption::stalled),
    ("adoption::and_back", adoption::and_back),
    ("adoption::and_back_by_provider", adoption::and_back_by_provider),
    ("jobs::restore_fails", jobs::restore_fails),
    ("jobs::two_disks_lost", jobs::two_disks_lost),
    ("jobs::by_hand", jobs::by_hand),
];

/// Those that have the cluster for themselves, since they count moments or stop what others need, in this order: the last one takes
/// dkron-ha away.
pub const ALONE: [(&str, Scenario); 19] = [
    ("quick_start::as_written", quick_start::as_written),
    ("restart::deleted", restart::deleted),
    ("rollout::restarted", rollout::restarted),
    ("rollout::leader_last", rollout::leader_last),
    ("scale::up_and_down", scale::up_and_down),
    ("job_runs::long_run_on_a_follower", job_runs::long_run_on_a_follower),
    ("job_runs::run_longer_than_the_grace_period", job_runs::run_longer_than_the_grace_period),
    ("comparison::plain_and_injected", comparison::plain_and_injected),
    ("job_runs::routine_operations", job_runs::routine_operations),
    ("jobs::ten_thousand", jobs::ten_thousand),
    ("policies::enforced", policies::enforced),
    ("outage::of_the_webhook", outage::of_the_webhook),
    ("check::broken_on_purpose", check::broken_on_purpose),
    ("on_call::alerts", on_call::alerts),
    ("certificates::of_cert_manager", certificates::of_cert_manager),
    ("upgrade::two_releases_in_one_set", upgrade::two_releases_in_one_set),
    ("upgrade::from_the_first_release", upgrade::from_the_first_release),
    ("upgrade::all_four_pairs", upgrade::all_four_pairs),
    ("upgrade::uninstalled", upgrade::uninstalled),
];

/// Those for which one node is not enough; they leave three.
pub const NODES: [(&str, Scenario); 8] = [
    ("nodes::spread", nodes::spread),
    ("nodes::drained", nodes::drained),
    ("nodes::dies_and_is_back", nodes::dies_and_is_back),
    ("nodes::given_up", nodes::given_up),
    ("nodes::cut_off", nodes::cut_off),
    ("nodes::api_server_away", nodes::api_server_away),
    ("nodes::all_at_once", nodes::all_at_once),
    ("nodes::replaced", nodes::replaced),
];

/// A plain cluster of three servers and two agents, as its users write it.
const PLAIN: &str = include_str!("../manifests/plain.yaml");

/// When waiting for a first start is given up; how long it may take is a claim of the scenario.
const FORMED_WITHIN: Duration = Duration::from_secs(90);

const fn seconds(number: u64) -> Duration {
    Duration::from_secs(number)
}

/// How often something is done: once or so in CI, more often with `DKRON_HA_REPEAT=full`.
fn times(few: usize, full: usize) -> usize {
    if std::env::var_os("DKRON_HA_REPEAT").is_some_and(|value| value == "full") { full } else { few }
}
