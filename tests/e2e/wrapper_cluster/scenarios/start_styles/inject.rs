//! Injects a container with `dkron-ha inject`, so that the wrapper gets what the webhook would give it.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use dkron_ha::common::k8s::manifest;
use dkron_ha::common::names::path;
use k8s_openapi::api::core::v1::Container;
use serde_json::{Value, json};

use super::combination::Role;
use crate::cluster::{ManifestContainer, NAME, NAMESPACE};

pub fn inject(plain: &ManifestContainer, role: Role) -> Result<ManifestContainer> {
    inject_with_grace(plain, role, None)
}

pub fn inject_with_grace(plain: &ManifestContainer, role: Role, grace: Option<Duration>) -> Result<ManifestContainer> {
    let mut child = Command::new(env!("CARGO_BIN_EXE_dkron-ha"))
        .args(["inject", "--pods", "--namespace", NAMESPACE, "--filename", "-"])
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .context("starting dkron-ha inject")?;
    let mut input = workload(&plain.container, role);
    let annotations = &mut input["spec"]["template"]["metadata"]["annotations"];
    if let Some(grace) = grace {
        annotations["dkron-ha.io/grace"] = json!(grace.as_secs().to_string());
    }
    // The webhook would find the servers' StatefulSet in the namespace.
    if role == Role::Agent {
        annotations["dkron-ha.io/cluster"] = json!(NAME);
    }
    child.stdin.take().context("opening the stdin of dkron-ha inject")?.write_all(input.to_string().as_bytes())?;
    let output = child.wait_with_output().context("waiting for dkron-ha inject")?;
    let warnings = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "dkron-ha inject failed: {warnings}");
    let documents = manifest::read(&output.stdout)?;
    let mut objects = documents.iter().filter_map(|document| serde_json::from_str::<Value>(&document.json).ok());
    let pod = objects.find(|object| object["kind"] == "Pod").context("dkron-ha inject printed no pod")?;
    let container: Container = serde_json::from_value(pod["spec"]["containers"][0].clone())?;
    let is_wrapped = container.command.iter().flatten().any(|word| word == path::WRAPPER);
    ensure!(is_wrapped, "the pod was not injected: {warnings}");
    Ok(ManifestContainer { container, files: plain.files.clone() })
}

/// A StatefulSet of servers or a Deployment of agents.
fn workload(container: &Container, role: Role) -> Value {
    let files = json!({"name": "files", "configMap": {"name": "files", "defaultMode": 0o755}});
    let labels = json!({"app": NAME});
    let template =
        |volumes| json!({"metadata": {"labels": labels}, "spec": {"containers": [container], "volumes": volumes}});
    match role {
        Role::Server => json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": NAME},
            "spec": {
                "replicas": 3, "serviceName": NAME, "podManagementPolicy": "Parallel",
                "selector": {"matchLabels": labels},
                "template": template(json!([files])),
                "volumeClaimTemplates": [{"metadata": {"name": "data"}}],
            },
        }),
        Role::Agent => json!({
            "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "worker"},
            "spec": {
                "replicas": 1,
                "selector": {"matchLabels": labels},
                "template": template(json!([files, {"name": "data", "emptyDir": {}}])),
            },
        }),
    }
}
