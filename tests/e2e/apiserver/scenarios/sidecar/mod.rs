//! Runs real sidecars for a StatefulSet's pods, with real tokens, so that RBAC, admission policies and watches behave
//! as they do in a cluster. dkron and the wrapper are mocks.

mod events;
mod idle;
mod label_repair;
mod label_rule;
mod outage;
mod stale_label;

use std::thread::{self, ScopedJoinHandle};

use anyhow::{Result, ensure};

use super::Body;
use crate::cluster::Cluster;

pub use label_repair::repairs_the_label_after_edits_pod_recreation_and_token_rotation;
pub use label_rule::labels_the_leader_despite_a_webhook_that_labels_pods;
pub use stale_label::clears_the_stale_label_of_a_killed_leader;

/// Runs the sidecar scenarios for an API server outage, idle resource use and Events. They run
/// concurrently, because each takes a minute or more. Each has a StatefulSet of its own.
pub fn handles_outages_idling_and_events(cluster: &Cluster) -> Result<()> {
    let scenarios: [(&str, Body); 3] = [
        ("outage", outage::catches_up_after_a_failover_during_an_outage),
        ("idle", idle::idle_sidecars_use_few_resources),
        ("events", events::publishes_notices_as_events),
    ];
    thread::scope(|scope| {
        let threads = scenarios.map(|(name, scenario)| (name, scope.spawn(move || scenario(cluster))));
        let failures: Vec<_> = threads.into_iter().filter_map(|(name, handle)| join_scenario(name, handle)).collect();
        ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(())
    })
}

/// Waits for a scenario's thread, and returns a message if the scenario failed or panicked.
fn join_scenario(name: &str, handle: ScopedJoinHandle<'_, Result<()>>) -> Option<String> {
    match handle.join() {
        Ok(outcome) => outcome.err().map(|error| format!("{name}: {error:#}")),
        Err(_) => Some(format!("{name}: panicked")),
    }
}
