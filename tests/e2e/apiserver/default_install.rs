//! Temporarily replaces the shared webhook with a default installation of dkron-ha: two replicas behind a Service,
//! which get their certificates from the built-in CA.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::names::object::{CA_SECRET, INSTALLATION};
use dkron_ha::common::names::path::MUTATE;
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::program::{self, dkron_ha};
use crate::replica::{Replica, ReplicaConfig};
use crate::service::FakeService;
use crate::suite::log_dir;

/// How long the webhook may take on a busy machine to recover from a change to the CA Secret. Recovery has three steps:
/// a webhook replica notices the change, the new CA stays in the `caBundle` for long enough to be put into use, and
/// then every replica polls the Secret again.
pub const CA_RECOVERY_TIMEOUT: Duration = Duration::from_secs(300);

const REPLICA_NAMES: [&str; 2] = ["dkron-ha-serve-0", "dkron-ha-serve-1"];

/// Two webhook replicas with the default RBAC rules, and a webhook configuration that points at them. The configuration
/// is applied without a `caBundle`, which the replicas must fill in.
pub struct DefaultInstall<'c> {
    pub cluster: &'c Cluster,
    pub service: FakeService,
    pub replicas: Vec<Replica>,
    /// The webhook configuration that was applied. It differs from the output of `dkron-ha manifests` only in that each
    /// `clientConfig` has the `url` of the local proxy (`FakeService`) instead of a `service`.
    pub webhook_config: String,
    /// The output of `dkron-ha manifests`, without the webhook configuration.
    pub rendered: String,
}

/// Replaces the webhook that all scenarios share with a default installation of dkron-ha, and runs `scenario`. Restores
/// the shared webhook afterwards, even if the scenario fails.
pub fn run_with(cluster: &Cluster, scenario: impl FnOnce(&mut DefaultInstall<'_>) -> Result<()>) -> Result<()> {
    cluster.webhook().while_down(|| {
        let outcome = DefaultInstall::install(cluster).and_then(|mut install| scenario(&mut install));
        restore_shared_installation(cluster).context("restoring the shared installation")?;
        outcome
    })
}

fn restore_shared_installation(cluster: &Cluster) -> Result<()> {
    delete_webhook_config_and_ca(cluster)?;
    let kubectl = cluster.kubectl();
    for kind in ["role", "rolebinding"] {
        kubectl.run(&["delete", kind, INSTALLATION, "-n", INSTALLATION, "--ignore-not-found"], None)?.ok()?;
    }
    kubectl.apply(&cluster.installation().rendered, &[])?.ok()?;
    cluster.installation().register(kubectl, cluster.webhook().port())
}

/// Deletes the webhook configuration and the CA Secret, neither of which exists before a first installation.
fn delete_webhook_config_and_ca(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl();
    kubectl.run(&["delete", "mutatingwebhookconfiguration", INSTALLATION, "--ignore-not-found"], None)?.ok()?;
    kubectl.run(&["delete", "secret", CA_SECRET, "-n", INSTALLATION, "--ignore-not-found"], None)?.ok()?;
    Ok(())
}

impl<'c> DefaultInstall<'c> {
    /// Applies the output of `dkron-ha manifests` and starts both webhook replicas, without waiting for them to be
    /// ready.
    fn install(cluster: &'c Cluster) -> Result<Self> {
        delete_webhook_config_and_ca(cluster)?;
        let service = FakeService::start()?;
        let rendered = dkron_ha(&["manifests"], "")?.ok()?.stdout;
        let kubectl = cluster.kubectl();
        let objects = kubectl.run(&["create", "--dry-run=client", "-o=json", "-f=-"], Some(&rendered))?.ok()?;
        let objects = objects.json_stream()?.into_iter();
        let (configs, other_objects): (Vec<_>, Vec<_>) =
            objects.partition(|object| object["kind"] == "MutatingWebhookConfiguration");
        let mut config = configs.into_iter().next().context("the manifests contain no webhook configuration")?;
        for webhook in config["webhooks"].as_array_mut().context("the webhook configuration has no webhooks")? {
            let client_config = webhook["clientConfig"].as_object_mut().context("a webhook has no clientConfig")?;
            client_config.remove("service").context("a webhook has no clientConfig.service")?;
            client_config.insert("url".to_owned(), format!("https://127.0.0.1:{}{MUTATE}", service.port).into());
        }
        let rendered: String = other_objects.iter().map(|object| format!("{object}\n---\n")).collect();
        kubectl.apply(&rendered, &[])?.ok()?;
        let config = config.to_string();
        kubectl.apply(&config, &[])?.ok()?;
        let mut install = Self { cluster, service, replicas: Vec::new(), webhook_config: config, rendered };
        for name in REPLICA_NAMES {
            install.replicas.push(start_replica(name, &cluster.installation().kubeconfig)?);
        }
        for replica in &install.replicas {
            install.service.add(replica.endpoint());
        }
        Ok(install)
    }

    /// Waits until both webhook replicas are ready. On failure, the error includes the end of their logs.
    pub fn wait_until_ready(&mut self) -> Result<()> {
        wait_until("both replicas to be ready", CA_RECOVERY_TIMEOUT, || {
            let mut all_ready = true;
            for replica in &mut self.replicas {
                replica.process.check()?;
                all_ready &= replica.readiness().is_ok_and(|(status, _)| status == 200);
            }
            Ok(all_ready.then_some(()))
        })
        .with_context(|| self.replicas.iter().map(|replica| replica.process.log_tail()).collect::<String>())
    }

    /// Fetches the webhook configuration from the API server.
    pub fn live_webhook_config(&self) -> Result<Value> {
        self.cluster.kubectl().get_json("mutatingwebhookconfiguration", "", INSTALLATION)
    }

    /// The base64-encoded `caBundle` of each webhook in the live configuration. A missing one is an empty string.
    pub fn ca_bundles(&self) -> Result<Vec<String>> {
        let config = self.live_webhook_config()?;
        let webhooks = config["webhooks"].as_array().context("the webhook configuration has no webhooks")?.iter();
        let ca_bundle = |webhook: &Value| webhook["clientConfig"]["caBundle"].as_str().unwrap_or_default().to_owned();
        Ok(webhooks.map(ca_bundle).collect())
    }

    /// The `data` of the CA Secret, with base64-encoded values, or null if the Secret does not exist.
    pub fn ca_secret_data(&self) -> Result<Value> {
        let found = self.cluster.kubectl().find("secret", INSTALLATION, CA_SECRET)?;
        Ok(found.map_or(Value::Null, |mut secret| secret["data"].take()))
    }

    /// Runs kubectl as a cluster administrator, and fails unless it succeeds.
    pub fn run_kubectl(&self, arguments: &[&str], stdin: Option<&str>) -> Result<Output> {
        self.cluster.kubectl().run(arguments, stdin)?.ok()
    }

    /// Sets every webhook's `caBundle` to this base64-encoded value, as a user might with `kubectl patch`.
    pub fn overwrite_ca_bundles(&self, ca_bundle: &str) -> Result<()> {
        let replace_operation = |index| {
            let path = format!("/webhooks/{index}/clientConfig/caBundle");
            json!({"op": "replace", "path": path, "value": ca_bundle})
        };
        let patch: Vec<_> = (0..self.ca_bundles()?.len()).map(replace_operation).collect();
        let patch = Value::from(patch).to_string();
        self.run_kubectl(&["patch", "mutatingwebhookconfiguration", INSTALLATION, "--type=json", "-p", &patch], None)?;
        Ok(())
    }
}

fn start_replica(name: &'static str, kubeconfig: &Path) -> Result<Replica> {
    // Pass no certificate flags, so that `dkron-ha serve` uses its built-in CA, which is the default when it has access
    // to a cluster.
    let flags = &["--drain=0", "--log=dkron_ha=debug"];
    Replica::start(&ReplicaConfig { name, program: program::path(), kubeconfig, flags, logs: &log_dir() })
}
