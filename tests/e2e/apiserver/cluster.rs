//! The cluster that every scenario receives: a shared control plane with dkron-ha installed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use serde_json::json;
use tempfile::TempDir;
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use crate::assets::Assets;
use crate::control_plane::ControlPlane;
use crate::helm::Helm;
use crate::installation::Installation;
use crate::namespace::Namespace;
use crate::program::dkron_ha;
use crate::webhook::Webhook;

/// How long to wait for a controller to act, or for a watch to deliver a change. Either takes less than a second on an
/// idle machine.
pub const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(30);

/// The control plane and the webhook that all scenarios of a run share.
///
/// Each scenario works in namespaces of its own, which it need not delete. Before it returns, a scenario must wait until
/// the Kubernetes controllers have finished acting on its objects. Otherwise the controllers' late admission requests
/// would be counted as part of the next scenario.
pub struct Cluster {
    /// Declared before `control_plane` so that the webhook is dropped first, because the webhook watches the API
    /// server.
    webhook: Webhook,
    control_plane: ControlPlane,
    /// A second control plane without dkron-ha, started on first use by a scenario that tests installation.
    bare_control_plane: OnceLock<ControlPlane>,
    assets_dir: PathBuf,
    installation: Installation,
    _directory: TempDir,
    next_namespace_number: AtomicUsize,
    notes: Mutex<Vec<String>>,
}

impl Cluster {
    /// Starts the control plane, installs dkron-ha, and waits until pods are injected.
    pub fn start(assets_dir: &Path) -> Result<Self> {
        let control_plane = ControlPlane::start(assets_dir)?;
        let kubectl = control_plane.kubectl();
        let directory = tempfile::Builder::new().prefix("dkron-ha-installation-").tempdir()?;
        let installation = Installation::apply(kubectl, directory.path()).context("installing dkron-ha")?;
        let webhook = Webhook::start(&installation.cert_dir, &installation.kubeconfig)?;
        installation.register(kubectl, webhook.port())?;
        let cluster = Self {
            webhook,
            control_plane,
            bare_control_plane: OnceLock::new(),
            assets_dir: assets_dir.to_owned(),
            installation,
            _directory: directory,
            next_namespace_number: AtomicUsize::default(),
            notes: Mutex::default(),
        };
        cluster.new_opted_in_namespace("first")?.wait_until_opted_in()?;
        Ok(cluster)
    }

    pub fn control_plane(&self) -> &ControlPlane {
        &self.control_plane
    }

    /// A second control plane with nothing installed. A scenario must uninstall whatever it installs there.
    pub fn bare_control_plane(&self) -> Result<&ControlPlane> {
        if let Some(bare) = self.bare_control_plane.get() {
            return Ok(bare);
        }
        let started =
            ControlPlane::start_additional(&self.assets_dir, "bare").context("starting a bare control plane")?;
        Ok(self.bare_control_plane.get_or_init(|| started))
    }

    /// Helm, connected to the second control plane, on which dkron-ha is not installed. If Helm was not built,
    /// [`crate::main`] skips the scenarios that test the chart.
    pub fn helm(&self) -> Result<Helm> {
        self.helm_for(self.bare_control_plane()?.kubectl())
    }

    pub fn helm_for(&self, kubectl: &Kubectl) -> Result<Helm> {
        let program = Assets::in_directory(&self.assets_dir)?.helm.context("helm is not in KUBE_ASSETS")?;
        Ok(Helm::new(program, kubectl))
    }

    /// The directory with the Kubernetes programs.
    pub fn assets_dir(&self) -> &Path {
        &self.assets_dir
    }

    pub fn installation(&self) -> &Installation {
        &self.installation
    }

    pub fn webhook(&self) -> &Webhook {
        &self.webhook
    }

    pub fn kubectl(&self) -> &Kubectl {
        self.control_plane.kubectl()
    }

    /// Creates a namespace named `<prefix>-<number>` with these labels.
    pub fn new_namespace(&self, prefix: &str, labels: &[(&str, &str)]) -> Result<Namespace> {
        let name = format!("{prefix}-{}", self.next_namespace_number.fetch_add(1, Ordering::Relaxed));
        self.create_namespace(&name, labels)?;
        Ok(Namespace { kubectl: self.kubectl().in_namespace(&name)?, name })
    }

    /// Creates a namespace named `<prefix>-<number>` that is labelled for injection, and creates in it each
    /// ServiceAccount that dkron pods need.
    pub fn new_opted_in_namespace(&self, prefix: &str) -> Result<Namespace> {
        let namespace = self.new_namespace(prefix, &[(INJECTION, INJECTION_ENABLED)])?;
        self.create_service_accounts(&namespace.name)?;
        Ok(namespace)
    }

    /// Creates a namespace with exactly this name, and waits until pods can be created there.
    pub fn create_namespace(&self, name: &str, labels: &[(&str, &str)]) -> Result<()> {
        let labels: BTreeMap<_, _> = labels.iter().copied().collect();
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name, "labels": labels}});
        self.kubectl().apply(&namespace.to_string(), &[])?.ok()?;
        wait_until("the default ServiceAccount of a new namespace", CONTROLLER_TIMEOUT, || {
            self.kubectl().find("serviceaccount", name, "default")
        })?;
        Ok(())
    }

    /// Returns the namespace with this name, creating it without labels if it does not exist.
    pub fn ensure_namespace(&self, name: &str) -> Result<Namespace> {
        if self.kubectl().find("namespace", "", name)?.is_none() {
            self.create_namespace(name, &[])?;
        }
        Ok(Namespace { kubectl: self.kubectl().in_namespace(name)?, name: name.to_owned() })
    }

    /// Applies the output of `dkron-ha manifests --for-namespace`: each ServiceAccount of dkron pods, with its RBAC
    /// objects, and the empty Secrets.
    pub fn create_service_accounts(&self, namespace: &str) -> Result<()> {
        let rendered = dkron_ha(&["manifests", "--for-namespace", namespace], "")?.ok()?.stdout;
        // The dkron-ha controller also creates these service accounts and RBAC objects. If it creates one between
        // kubectl's GET and POST, kubectl fails with AlreadyExists, so apply again.
        wait_until("the ServiceAccounts to be applied", CONTROLLER_TIMEOUT, || {
            let applied = self.kubectl().apply(&rendered, &[])?;
            if applied.stderr.contains("(AlreadyExists)") { Ok(None) } else { applied.ok().map(Some) }
        })?;
        Ok(())
    }

    /// Runs `scenario` while the webhook configuration points at a Service without endpoints, as it does when no
    /// webhook replica is ready. Restores the configuration afterwards, even if the scenario fails.
    pub fn while_no_replica_is_ready<T>(&self, scenario: impl FnOnce() -> Result<T>) -> Result<T> {
        let outcome = self.disconnect_webhook_and_run(scenario);
        self.installation
            .register(self.kubectl(), self.webhook.port())
            .context("restoring the webhook configuration")?;
        self.new_opted_in_namespace("answered-again")?.wait_until_opted_in()?;
        outcome
    }

    /// Runs `scenario` with the webhook configuration deleted, so that the API server calls no webhook. Restores the
    /// configuration afterwards, even if the scenario fails.
    pub fn without_webhook_config<T>(&self, scenario: impl FnOnce() -> Result<T>) -> Result<T> {
        let outcome = self.delete_webhook_config_and_run(scenario);
        self.installation
            .register(self.kubectl(), self.webhook.port())
            .context("restoring the webhook configuration")?;
        self.new_opted_in_namespace("registered-again")?.wait_until_opted_in()?;
        outcome
    }

    fn delete_webhook_config_and_run<T>(&self, scenario: impl FnOnce() -> Result<T>) -> Result<T> {
        let probe = self.new_opted_in_namespace("unregistered")?;
        probe.wait_until_opted_in()?;
        self.kubectl().run(&["delete", "mutatingwebhookconfiguration", "dkron-ha"], None)?.ok()?;
        probe.wait_until_rejected("ValidatingAdmissionPolicy 'dkron-ha-guard'")?;
        scenario()
    }

    fn disconnect_webhook_and_run<T>(&self, scenario: impl FnOnce() -> Result<T>) -> Result<T> {
        let probe = self.new_opted_in_namespace("unanswered")?;
        probe.wait_until_opted_in()?;
        self.kubectl().apply(&self.installation.rendered_webhook_config()?.to_string(), &[])?.ok()?;
        probe.wait_until_rejected("no endpoints available for service")?;
        scenario()
    }

    /// Adds a line to the summary that is printed after the last scenario.
    pub fn add_summary_note(&self, line: String) {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).push(line);
    }

    pub fn summary_notes(&self) -> Vec<String> {
        self.notes.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stops the webhook and the control planes. Returns how long the shared control plane took to stop.
    pub fn stop(self) -> Result<Duration> {
        let Self { webhook, control_plane, bare_control_plane: bare, .. } = self;
        drop(webhook);
        bare.into_inner().map(ControlPlane::stop).transpose()?;
        control_plane.stop()
    }
}
