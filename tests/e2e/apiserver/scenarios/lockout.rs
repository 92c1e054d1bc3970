//! Checks that dkron-ha cannot lock users out of their cluster when its webhook is down or its webhook configuration is
//! missing. [`crate::lockout`] defines the requests and their expected outcomes.

use anyhow::{Result, ensure};
use test_support::kubernetes::api::ApiClient;

use crate::cluster::Cluster;
use crate::lockout::{
    ClassResult, Fixture, GUARD_CLASSES, Outcome, RequestClass, WEBHOOK_DOWN_CLASSES, is_kubernetes_version_overridden,
    render_table,
};

/// The README of the `lockout` module, which must contain the tables of results that these scenarios produce.
const README: &str = include_str!("../lockout/README.md");

/// The minimum number of API requests that the scenario must send while no webhook replica is ready.
const MIN_REQUESTS: usize = 1_000;

/// While no webhook replica is ready, the API server rejects only dkron pods and StatefulSets, and only if they are in
/// an opted-in namespace or already injected.
pub fn only_dkron_is_rejected_while_no_replica_is_ready(cluster: &Cluster) -> Result<()> {
    let results: Vec<ClassResult> = with_fixture(cluster, |api, fixture| {
        cluster.while_no_replica_is_ready(|| WEBHOOK_DOWN_CLASSES.iter().map(|class| class.run(api, fixture)).collect())
    })?;
    let requests: usize = results.iter().map(|result| result.requests).sum();
    ensure!(requests >= MIN_REQUESTS, "sent only {requests} requests, expected at least {MIN_REQUESTS}");
    ensure_results_match_readme(cluster, "no webhook replica is ready", &results)
}

/// While the webhook configuration is missing, dkron-ha's fallback admission policy (the guard) rejects only server
/// pods that the webhook would have injected. Every request that succeeds while the webhook is merely down also
/// succeeds without the configuration.
pub fn only_servers_are_rejected_without_a_webhook_config(cluster: &Cluster) -> Result<()> {
    let (guard_results, other_results) = with_fixture(cluster, |api, fixture| {
        ensure_guard_accepts_injected_servers(api, fixture)?;
        fixture.has_webhook_config = false;
        cluster.without_webhook_config(|| {
            let run_class = |class: &'static RequestClass| class.run(api, fixture);
            let other_classes = WEBHOOK_DOWN_CLASSES.iter().filter(|class| class.expected == Outcome::Accepted);
            let other_results: Result<Vec<_>> = other_classes.map(run_class).collect();
            let guard_results: Result<Vec<_>> = GUARD_CLASSES.iter().map(run_class).collect();
            Ok((guard_results?, other_results?))
        })
    })?;
    ensure_results_match_readme(cluster, "the webhook configuration is missing", &guard_results)?;
    ensure_no_mismatches(&other_results)
}

/// Sends the requests that dkron-ha's fallback admission policy (the guard) rejects when the webhook configuration is
/// missing, but this time with a working webhook. All must succeed, because the webhook injects the pods before the
/// guard sees them.
fn ensure_guard_accepts_injected_servers(api: &ApiClient, fixture: &Fixture) -> Result<()> {
    let classes = GUARD_CLASSES.iter().filter(|class| class.expected == Outcome::Rejected);
    let results: Result<Vec<_>> = classes.map(|class| class.run_expecting(Outcome::Accepted, api, fixture)).collect();
    ensure_no_mismatches(&results?)
}

/// Creates the `Fixture`, the objects that the test requests refer to, runs `scenario`, and cleans up even if the
/// scenario fails.
fn with_fixture<T>(cluster: &Cluster, scenario: impl FnOnce(&ApiClient, &mut Fixture) -> Result<T>) -> Result<T> {
    let mut fixture = Fixture::create(cluster)?;
    let outcome = scenario(&ApiClient::for_user_of(cluster.kubectl())?, &mut fixture);
    Fixture::clean_up(cluster)?;
    outcome
}

/// Adds a table of the requests' outcomes to the summary that is printed after the last scenario. Fails if a request
/// had an unexpected outcome or, with the default Kubernetes version, if the README does not contain the table.
fn ensure_results_match_readme(cluster: &Cluster, heading: &str, results: &[ClassResult]) -> Result<()> {
    let markdown = render_table(results);
    cluster.add_summary_note(format!("{heading}:\n{markdown}"));
    ensure_no_mismatches(results)?;
    ensure!(
        is_kubernetes_version_overridden() || README.contains(&markdown),
        "lockout/README.md is out of date; replace its table with:\n{markdown}"
    );
    Ok(())
}

fn ensure_no_mismatches(results: &[ClassResult]) -> Result<()> {
    let mismatches: Vec<&str> = results.iter().flat_map(|result| &result.mismatches).map(String::as_str).collect();
    ensure!(
        mismatches.is_empty(),
        "{} requests had an unexpected outcome:\n{}",
        mismatches.len(),
        mismatches.join("\n")
    );
    Ok(())
}
