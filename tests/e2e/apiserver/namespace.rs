//! A scenario's namespace, with helpers to apply objects there and to wait for the results.

use std::path::Path;

use anyhow::{Context, Result, bail};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::common::names::label::{INJECTION, INJECTION_ENABLED};
use dkron_ha::common::names::object::{OPT_OUT_MANAGER, TOKEN_KEY, TOKEN_SECRET};
use serde_json::{Value, json};
use test_support::kubernetes::command::{self, Output};
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use crate::cluster::CONTROLLER_TIMEOUT;
use crate::inspect::is_injected_pod;

/// A namespace whose `default` ServiceAccount exists, so that pods can be created in it.
pub struct Namespace {
    pub name: String,
    /// A kubectl that acts as a cluster administrator, and defaults to this namespace.
    pub kubectl: Kubectl,
}

impl Namespace {
    /// Runs kubectl with these arguments, and fails unless it succeeds.
    pub fn run(&self, arguments: &[&str]) -> Result<Output> {
        self.kubectl.run(arguments, None)?.ok()
    }

    /// Runs `kubectl apply` on the manifest, and fails unless it succeeds.
    pub fn apply(&self, manifest: &str) -> Result<Output> {
        self.kubectl.apply(manifest, &[])?.ok()
    }

    /// Deletes the namespace, and waits until it is gone.
    pub fn delete(&self) -> Result<()> {
        self.run(&["delete", "namespace", &self.name, "--wait=false"])?;
        wait_until("the namespace to be deleted", 10 * CONTROLLER_TIMEOUT, || {
            Ok(self.kubectl.find("namespace", "", &self.name)?.is_none().then_some(()))
        })
    }

    /// Fetches an object from this namespace.
    pub fn get(&self, kind: &str, name: &str) -> Result<Value> {
        self.kubectl.get_json(kind, &self.name, name)
    }

    /// The token that the kubelet would mount into a sidecar now, if there is one.
    pub fn sidecar_token(&self) -> Result<Option<String>> {
        let secret = self.kubectl.find("secret", &self.name, TOKEN_SECRET)?.unwrap_or_default();
        let Some(encoded) = secret["data"][TOKEN_KEY].as_str() else { return Ok(None) };
        Ok(Some(String::from_utf8(STANDARD.decode(encoded)?)?))
    }

    /// Waits until exactly `count` pods have this `app` label and none of them is terminating. Returns those pods.
    pub fn wait_for_pods(&self, app: &str, count: usize) -> Result<Vec<Value>> {
        let mut last_names = Vec::new();
        let pods = wait_until(&format!("{count} pods of {app}"), CONTROLLER_TIMEOUT, || {
            let mut pods = self.kubectl.list_json("pods", &self.name)?;
            pods.retain(|pod| pod["metadata"]["labels"]["app"] == app);
            let none_terminating = pods.iter().all(|pod| pod["metadata"]["deletionTimestamp"].is_null());
            last_names = pods.iter().map(|pod| pod["metadata"]["name"].to_string()).collect();
            Ok((none_terminating && pods.len() == count).then_some(pods))
        });
        pods.with_context(|| format!("the last poll found these pods: {last_names:?}"))
    }

    /// Waits until the StatefulSet controller has observed the latest generation, and returns the StatefulSet.
    pub fn wait_for_observed_set(&self, name: &str) -> Result<Value> {
        wait_until("the StatefulSet controller to observe the latest generation", CONTROLLER_TIMEOUT, || {
            let set = self.get("statefulset", name)?;
            Ok((set["status"]["observedGeneration"] == set["metadata"]["generation"]).then_some(set))
        })
    }

    /// Writes the status of a running and ready pod, as its kubelet would.
    pub fn mark_ready(&self, pod: &str) -> Result<()> {
        let status = r#"{"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}}"#;
        self.run(&["patch", "pod", pod, "--subresource=status", "-p", status]).map(drop)
    }

    /// Counts the StatefulSet's revisions, one for each pod template that it has had. Call
    /// [`Self::wait_for_observed_set`] first, or the latest revision may not exist yet.
    pub fn count_revisions(&self, set: &Value) -> Result<usize> {
        let uid = &set["metadata"]["uid"];
        let revisions = self.kubectl.list_json("controllerrevisions", &self.name)?;
        Ok(revisions.iter().filter(|revision| &revision["metadata"]["ownerReferences"][0]["uid"] == uid).count())
    }

    /// Labels the namespace for injection, and waits until new pods are injected.
    pub fn opt_in(&self) -> Result<()> {
        self.run(&["label", "namespace", &self.name, &format!("{INJECTION}={INJECTION_ENABLED}")])?;
        self.wait_until_opted_in()
    }

    /// Removes the namespace's `dkron-ha.io/injection` label as `dkron-ha opt-out` does, and waits until new pods are plain.
    pub fn opt_out(&self) -> Result<()> {
        self.run(&["label", "namespace", &self.name, &format!("{INJECTION}-"), "--field-manager", OPT_OUT_MANAGER])?;
        self.wait_for_injection_state(false)
    }

    /// Waits until new dkron pods are injected. The API server learns of namespace labels and webhook configurations
    /// through watches, so a change to either takes a moment to apply.
    pub fn wait_until_opted_in(&self) -> Result<()> {
        self.wait_for_injection_state(true)
    }

    /// Waits until new dkron pods are rejected with an error that contains `message`.
    pub fn wait_until_rejected(&self, message: &str) -> Result<()> {
        wait_until(&format!("pods to be rejected with this message: {message}"), CONTROLLER_TIMEOUT, || {
            let output = self.dry_run_server_pod()?;
            Ok((!output.status.success() && output.stderr.contains(message)).then_some(()))
        })
    }

    /// Creates a dkron server pod as a server-side dry run, to see what admission does with it.
    fn dry_run_server_pod(&self) -> Result<Output> {
        let container = json!({"name": "dkron", "image": "dkron/dkron", "args": ["agent", "--server"]});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "probe"}, "spec": {"containers": [container]},
        });
        self.kubectl.run(&["create", "--dry-run=server", "-o=json", "-f=-"], Some(&pod.to_string()))
    }

    fn wait_for_injection_state(&self, expect_injected: bool) -> Result<()> {
        let mut last_failure = String::new();
        let what = if expect_injected { "new pods to be injected" } else { "new pods to be left uninjected" };
        let result = wait_until(what, CONTROLLER_TIMEOUT, || {
            let output = self.dry_run_server_pod()?;
            if !output.status.success() {
                last_failure = output.to_string();
                return Ok(None);
            }
            Ok((is_injected_pod(&output.json()?) == expect_injected).then_some(()))
        });
        match result {
            Err(error) if !last_failure.is_empty() => bail!("{error}; the last failure was: {last_failure}"),
            result => result,
        }
    }

    /// Runs commands from the manual in a shell, with this namespace in place of `billing`.
    pub fn run_from_manual(&self, commands: &str, stdin: &str) -> Result<Output> {
        let mut shell = self.kubectl.with_environment(Path::new("/bin/sh"));
        shell
            .args(["-ec", &commands.replace("billing", &self.name)])
            .envs(self.kubectl.program.parent().map(|dir| ("PATH", dir)));
        command::run(&mut shell, stdin, commands.to_owned())
    }
}
