//! Checks the built-in CA with the permissions of a default installation: its first start, and its recovery when the
//! webhook configuration or the CA Secret is damaged.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, ensure};
use dkron_ha::common::names::object::{CA_BUNDLE_FIELD_MANAGER, CA_SECRET, INSTALLATION};
use serde_json::json;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::report::Row;
use test_support::wait::wait_until;

use super::permissions::{LEASE_RULES, ensure_permissions, on_named, user_name, webhook_cluster_rules};
use super::samples::server_pod;
use crate::cluster::Cluster;
use crate::default_install::{self, CA_RECOVERY_TIMEOUT, DefaultInstall};
use crate::inspect::is_injected_pod;
use crate::replica::Replica;
use crate::report::RowExt as _;
use crate::service::FakeService;

/// How long the API server is given to notice that its connection to the webhook has been closed.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// The number of webhooks in the webhook configuration.
const WEBHOOK_COUNT: usize = 8;

/// The body of a webhook replica's readiness response while the webhook configuration is missing.
const MISSING_CONFIG_MESSAGE: &str = "the MutatingWebhookConfiguration does not exist; apply the dkron-ha manifests";

/// A base64-encoded `caBundle` that contains only the first line of a PEM certificate.
const INVALID_CA_BUNDLE: &str = "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCg==";

/// Two webhook replicas that start at the same time agree on one CA, publish it in every `caBundle`, and become ready.
/// They need only the documented permissions, and cause no drift in the applied manifests.
pub fn replicas_that_start_together_share_one_ca(cluster: &Cluster) -> Result<()> {
    default_install::run_with(cluster, |install| {
        let started = Instant::now();
        install.wait_until_ready()?;
        let time_to_ready = started.elapsed();
        let secret = install.ca_secret_data()?;
        for key in ["ca.crt", "ca.key"] {
            ensure!(secret[key].as_str().is_some_and(|value| !value.is_empty()), "the CA Secret lacks {key}: {secret}");
        }
        let bundles = install.ca_bundles()?;
        ensure!(
            bundles.len() == WEBHOOK_COUNT && bundles.iter().all(|bundle| secret["ca.crt"] == bundle.as_str()),
            "expected the CA certificate in each of {WEBHOOK_COUNT} caBundles: {bundles:?}"
        );
        ensure_ca_manages_only_the_bundles(install)?;
        ensure_documented_permissions(cluster)?;
        let namespace = cluster.new_opted_in_namespace("built-in-ca")?;
        namespace.wait_until_opted_in()?;
        ensure_reapply_changes_nothing(install)?;
        ensure!(install.ca_bundles()? == bundles, "kubectl apply or kubectl diff changed a caBundle");
        ensure_stale_update_conflicts(install)?;
        Row::new("a fresh installation", "two replicas that start together share one CA and become ready")
            .measure("ready after", format!("{:.1} s", time_to_ready.as_secs_f64()))
            .finish()
    })
}

/// Fails unless the webhook's ServiceAccount has exactly the permissions that `docs/permissions.md` lists for the built-in CA.
fn ensure_documented_permissions(cluster: &Cluster) -> Result<()> {
    let webhook = user_name(INSTALLATION, INSTALLATION);
    let cluster_rules = webhook_cluster_rules("get list watch patch");
    let ca_rule = on_named("secrets", &[CA_SECRET], "get update delete");
    let own_namespace_rules = [&cluster_rules[..], &LEASE_RULES, &[ca_rule]].concat();
    ensure_permissions(cluster, &webhook, "default", &cluster_rules)?;
    ensure_permissions(cluster, &webhook, INSTALLATION, &own_namespace_rules)
}

/// Fails unless the webhook configuration's `managedFields` show that the built-in CA's field manager owns each
/// `caBundle` and nothing else.
fn ensure_ca_manages_only_the_bundles(install: &DefaultInstall<'_>) -> Result<()> {
    let get_config = ["get", "mutatingwebhookconfiguration", INSTALLATION, "-o=json", "--show-managed-fields"];
    let config = install.run_kubectl(&get_config, None)?.json()?;
    let entries = config["metadata"]["managedFields"].as_array().context("the configuration has no managedFields")?;
    let entry = entries.iter().find(|entry| entry["manager"] == CA_BUNDLE_FIELD_MANAGER);
    let entry = entry.context("the CA is not a field manager of the configuration")?;
    let webhooks = entry["fieldsV1"]["f:webhooks"].as_object().context("the CA manages no field of any webhook")?;
    ensure!(entry["operation"] == "Apply", "the CA did not use server-side apply: {entry}");
    ensure!(webhooks.len() == WEBHOOK_COUNT, "the CA does not manage all {WEBHOOK_COUNT} webhooks: {entry}");

    let only_ca_bundle = json!({".": {}, "f:clientConfig": {"f:caBundle": {}}, "f:name": {}});
    ensure!(webhooks.values().all(|fields| *fields == only_ca_bundle), "the CA manages more than caBundle: {entry}");
    let manages_only_webhooks = entry["fieldsV1"].as_object().is_some_and(|fields| fields.len() == 1);
    ensure!(manages_only_webhooks, "the CA manages fields outside the webhooks: {entry}");
    Ok(())
}

/// Fails if `kubectl apply` or `kubectl diff`, client-side or server-side, reports a change to the installed objects.
fn ensure_reapply_changes_nothing(install: &DefaultInstall<'_>) -> Result<()> {
    let config = Some(install.webhook_config.as_str());
    let applied = install.run_kubectl(&["apply", "-f=-"], config)?;
    ensure!(applied.stdout.ends_with(" unchanged\n"), "the webhook configuration changed: {applied}");
    let diff = install.run_kubectl(&["diff", "-f=-"], config)?;
    ensure!(diff.stdout.is_empty(), "expected an empty diff: {diff}");

    install.run_kubectl(&["apply", "--server-side", "--force-conflicts", "-f=-"], config)?;
    let diff = install.run_kubectl(&["diff", "--server-side", "--force-conflicts", "-f=-"], config)?;
    ensure!(diff.stdout.is_empty(), "expected an empty diff: {diff}");

    let diff = install.run_kubectl(&["diff", "-f=-"], Some(&install.rendered))?;
    ensure!(diff.stdout.is_empty(), "expected an empty diff of the other objects: {diff}");
    Ok(())
}

/// Fails unless the API server rejects a forced server-side apply that has an old `resourceVersion`. The built-in CA
/// relies on this to stop a slow webhook replica from overwriting the `caBundle` that another replica has just
/// published.
fn ensure_stale_update_conflicts(install: &DefaultInstall<'_>) -> Result<()> {
    let config = install.live_webhook_config()?;
    let stale_version = config["metadata"]["resourceVersion"].as_str().context("the configuration has no version")?;
    install.run_kubectl(&["annotate", "mutatingwebhookconfiguration", INSTALLATION, "example.com/note=x"], None)?;
    let stale_update = json!({
        "apiVersion": config["apiVersion"],
        "kind": config["kind"],
        "webhooks": [{"name": config["webhooks"][0]["name"], "clientConfig": {"caBundle": "eA=="}}],
        "metadata": {"name": INSTALLATION, "resourceVersion": stale_version},
    });
    let manager_flag = format!("--field-manager={CA_BUNDLE_FIELD_MANAGER}");
    let flags = ["--server-side", "--force-conflicts", &manager_flag];
    let error = install.cluster.kubectl().apply(&stale_update.to_string(), &flags)?.expect_failure()?;
    ensure!(error.contains("the object has been modified"), "expected a version conflict: {error}");
    install.run_kubectl(&["annotate", "mutatingwebhookconfiguration", INSTALLATION, "example.com/note-"], None)?;
    Ok(())
}

/// While the webhook configuration is missing, the webhook replicas are not ready, and their readiness probe and
/// metrics give the reason. They become ready without a restart once the configuration is applied again.
pub fn readiness_reports_a_missing_webhook_config(cluster: &Cluster) -> Result<()> {
    default_install::run_with(cluster, |install| {
        install.wait_until_ready()?;
        install.run_kubectl(&["delete", "mutatingwebhookconfiguration", INSTALLATION], None)?;
        let reports_missing_config = |replica: &Replica| {
            replica.readiness().is_ok_and(|(status, body)| status == 503 && body.trim() == MISSING_CONFIG_MESSAGE)
        };
        wait_until("both replicas to report the missing webhook configuration", CA_RECOVERY_TIMEOUT, || {
            Ok(install.replicas.iter().all(reports_missing_config).then_some(()))
        })?;
        let series = "dkron_ha_not_ready{reason=\"registration_absent\"}";
        ensure!(install.replicas[0].metric(series)? == 1, "{series} is not 1 while the configuration is missing");

        install.run_kubectl(&["apply", "-f=-"], Some(&install.webhook_config))?;
        let applied_at = Instant::now();
        install.wait_until_ready()?;
        ensure!(install.replicas[0].metric(series)? == 0, "{series} is not 0 after the replica became ready");
        Row::new("the webhook configuration is deleted and reapplied", "readiness gives the reason, and then recovers")
            .measure("ready after", format!("{:.1} s", applied_at.elapsed().as_secs_f64()))
            .finish()
    })
}

/// The webhook replicas restore an emptied or invalid `caBundle`. If the CA's key is overwritten or its Secret is
/// deleted, they switch to a new CA, and no admission request fails during that switch.
pub fn recovers_from_a_damaged_ca_bundle_or_secret(cluster: &Cluster) -> Result<()> {
    default_install::run_with(cluster, |install| {
        install.wait_until_ready()?;
        let namespace = cluster.new_opted_in_namespace("built-in-ca")?;
        namespace.wait_until_opted_in()?;

        for (damage, bundle) in [("caBundle is emptied", ""), ("caBundle is made invalid", INVALID_CA_BUNDLE)] {
            let original_bundles = install.ca_bundles()?;
            let recovery = recover_under_load(&namespace.kubectl, &install.service, || {
                install.overwrite_ca_bundles(bundle)?;
                wait_until("every caBundle to be restored", CA_RECOVERY_TIMEOUT, || {
                    Ok((install.ca_bundles()? == original_bundles).then_some(()))
                })
            })?;
            install.wait_until_ready()?;
            recovery.to_row(damage, "caBundle is restored automatically").finish()?;
        }

        let recovery = recover_under_load(&namespace.kubectl, &install.service, || {
            let patch = json!({"data": {"ca.key": "eA=="}}).to_string();
            install.run_kubectl(&["patch", "secret", CA_SECRET, "-n", INSTALLATION, "-p", &patch], None)?;
            wait_for_new_ca(install)
        })?;
        recovery.report_and_require_no_failures("the key in the CA Secret is overwritten")?;

        let recovery = recover_under_load(&namespace.kubectl, &install.service, || {
            install.run_kubectl(&["delete", "secret", CA_SECRET, "-n", INSTALLATION], None)?;
            wait_for_new_ca(install)
        })?;
        install.wait_until_ready()?;
        recovery.report_and_require_no_failures("the CA Secret is deleted")
    })
}

/// Waits until a CA rotation is complete: the `caBundle`s have changed, the Secret has a current CA (`ca.crt`) and no
/// pending one (`next.crt`), and every replica has loaded a new serving certificate.
fn wait_for_new_ca(install: &DefaultInstall<'_>) -> Result<()> {
    let reloads = "dkron_ha_certificate_reloads_total{result=\"swapped\"}";
    let old_bundles = install.ca_bundles()?;
    let old_counts: Vec<u64> = install.replicas.iter().map(|replica| replica.metric(reloads)).collect::<Result<_>>()?;
    wait_until("a new CA to sign the serving certificates", CA_RECOVERY_TIMEOUT, || {
        let secret = install.ca_secret_data()?;
        let has_single_ca = secret["ca.crt"].is_string() && secret["next.crt"].is_null();
        let is_rotated = has_single_ca && install.ca_bundles()? != old_bundles;
        let mut all_reloaded = true;
        for (replica, old_count) in install.replicas.iter().zip(&old_counts) {
            all_reloaded &= replica.metric(reloads)? > *old_count;
        }
        Ok((is_rotated && all_reloaded).then_some(()))
    })
}

/// How long the webhook took to recover from damage to its CA, and what happened to the admission requests that were
/// sent meanwhile.
struct Recovery {
    duration: Duration,
    request_count: usize,
    /// kubectl's output for each request that did not return an injected pod.
    failures: Vec<String>,
}

impl Recovery {
    fn to_row(&self, scenario: &'static str, requirement: &'static str) -> Row {
        Row::new(scenario, requirement)
            .measure("recovered after", format!("{:.1} s", self.duration.as_secs_f64()))
            .measure("admission requests", format!("{}, {} failed", self.request_count, self.failures.len()))
    }

    fn report_and_require_no_failures(&self, scenario: &'static str) -> Result<()> {
        let first_failure = self.failures.first().map_or("", String::as_str);
        self.to_row(scenario, "a new CA takes over, and no admission request fails")
            .check(self.failures.is_empty(), first_failure)
            .finish()
    }
}

/// Runs `damage_and_wait` while another thread keeps creating a server pod as a dry run. The webhook's connections are
/// closed before each request, so that the API server has to verify the serving certificate every time.
fn recover_under_load(
    kubectl: &Kubectl,
    service: &FakeService,
    damage_and_wait: impl FnOnce() -> Result<()>,
) -> Result<Recovery> {
    let stop = AtomicBool::default();
    let request_count = AtomicUsize::default();
    let pod = server_pod("probe-0");
    thread::scope(|scope| {
        let sender = scope.spawn(|| -> Result<Vec<String>> {
            let mut failures = Vec::new();
            while !stop.load(Ordering::SeqCst) {
                service.close_connections();
                thread::sleep(RECONNECT_DELAY);
                let output = kubectl.run(&["create", "--dry-run=server", "-o=json", "-f=-"], Some(&pod))?;
                request_count.fetch_add(1, Ordering::SeqCst);
                if !output.json().is_ok_and(|created| is_injected_pod(&created)) {
                    failures.push(output.to_string());
                }
            }
            Ok(failures)
        });
        let started = Instant::now();
        let outcome = damage_and_wait();
        let duration = started.elapsed();
        // Let a few more admission requests through, so that the webhook is also tested after it has recovered.
        let target_count = request_count.load(Ordering::SeqCst) + 4;
        let extra_requests = wait_until("more admission requests after the recovery", CA_RECOVERY_TIMEOUT, || {
            Ok((request_count.load(Ordering::SeqCst) >= target_count).then_some(()))
        });
        stop.store(true, Ordering::SeqCst);
        let failures = sender.join().map_err(|_| anyhow!("the thread that sends admission requests panicked"))??;
        outcome.and(extra_requests)?;
        Ok(Recovery { duration, request_count: request_count.load(Ordering::SeqCst), failures })
    })
}
