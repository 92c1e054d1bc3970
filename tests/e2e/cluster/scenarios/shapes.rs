//! Applies the different kinds of dkron manifest that users write. Each must form a healthy cluster within 20 s.

use anyhow::{Context, Result, ensure};
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::images::{DKRON, PAUSE};
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

const OFFICIAL_CHART: &str = include_str!("../../../fixtures/manifests/server-official-chart.yaml");
const SHELL_SCRIPT: &str = include_str!("../../../fixtures/manifests/server-shell-script.yaml");
const BARE_PODS: &str = include_str!("../../../fixtures/manifests/server-bare-pods.yaml");
const ORDERED_READY: &str = include_str!("../../../fixtures/manifests/server-ordered-ready.yaml");
const RESTRICTED: &str = include_str!("../../../fixtures/manifests/server-restricted.yaml");
const CUSTOM_SERVICE_ACCOUNT: &str = include_str!("../../../fixtures/manifests/server-user-account.yaml");
const AUTOMOUNT_DISABLED: &str = include_str!("../../../fixtures/manifests/server-automount-false.yaml");
const RESOURCE_QUOTA: &str = include_str!("../manifests/quota.yaml");
const BARE_POD_CLAIMS: &str = include_str!("../manifests/claims.yaml");

/// The manifest has no `--config` flag, because the suite's dkron image does not contain the configuration file that it
/// names, and dkron fails if that file is missing.
pub fn official_chart_manifest() -> String {
    OFFICIAL_CHART.replace("            - --config=/etc/dkron/dkron.yaml\n", "")
}

pub fn official_chart(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "chart", &official_chart_manifest())?.with_set_name("scheduler-dkron-server");
    check_startup(&servers, "a manifest like that of the official chart")
}

pub fn shell_script(cluster: &Cluster) -> Result<()> {
    // Adapt the manifest to the test cluster: use the images and the shell that exist there, and shorten the two-minute
    // delay before the first probe.
    let manifest = SHELL_SCRIPT
        .replace("bitnami/kubectl:1.17", PAUSE)
        .replace("/bin/bash", "/bin/sh")
        .replace("image: dkron/dkron\n", &format!("image: {DKRON}\n"))
        .replace("initialDelaySeconds: 120", "initialDelaySeconds: 2")
        .replace("periodSeconds: 30", "periodSeconds: 2");
    let manifest = with_service_account("dkron-server", &manifest);
    let servers = Servers::apply(cluster, "script", &manifest)?.with_set_name("dkron-server");
    check_startup(&servers, "a start script, and the user's own sidecar for the leader label")
}

/// Three servers that are bare pods, without a StatefulSet, must start a healthy cluster. They must also get a
/// PodDisruptionBudget that allows one of them to be evicted.
pub fn bare_pods(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "bare", &format!("{BARE_POD_CLAIMS}---\n{BARE_PODS}"))?;
    check_startup(&servers, "bare pods, in one file with their namespace")?;
    wait_until("the PodDisruptionBudget to allow one eviction", seconds(30), || {
        let budget = servers.kubectl.get_json("poddisruptionbudget", &servers.namespace, "dkron.dkron-ha")?;
        Ok((budget["status"]["disruptionsAllowed"] == 1).then_some(()))
    })
}

pub fn ordered_ready(cluster: &Cluster) -> Result<()> {
    check_startup(&Servers::apply(cluster, "ordered", ORDERED_READY)?, "an OrderedReady StatefulSet without a Service")
}

pub fn restricted_pod_security(cluster: &Cluster) -> Result<()> {
    // Remove the AppArmor profile, because not every kernel has AppArmor.
    let manifest = RESTRICTED.replace("            appArmorProfile: {type: RuntimeDefault}\n", "");
    let labels = [("pod-security.kubernetes.io/enforce", "restricted")];
    let servers = Servers::apply_with_labels(cluster, "restricted", &manifest, &labels)?;
    check_startup(&servers, "a namespace that enforces the Pod Security level `restricted`")
}

pub fn resource_quota(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "quota", &format!("{RESOURCE_QUOTA}---\n{PLAIN_MANIFEST}"))?;
    check_startup(&servers, "a namespace with a ResourceQuota and a LimitRange")
}

/// Injection must keep the user's ServiceAccount, and its token must still be mounted in dkron's container.
pub fn custom_service_account(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "account", &with_service_account("nightly-jobs", CUSTOM_SERVICE_ACCOUNT))?;
    check_startup(&servers, "a custom ServiceAccount")?;
    let server = servers.leader()?;
    ensure!(server.pod["spec"]["serviceAccountName"] == "nightly-jobs", "the ServiceAccount was replaced");
    let token_file = "/var/run/secrets/kubernetes.io/serviceaccount/token";
    servers.run_kubectl(&["exec", &server.name, "-c=dkron", "--", "cat", token_file])?;
    Ok(())
}

pub fn automount_disabled(cluster: &Cluster) -> Result<()> {
    check_startup(&Servers::apply(cluster, "automount", AUTOMOUNT_DISABLED)?, "`automountServiceAccountToken: false`")
}

/// The servers use a non-default Serf port, to which the Service for the agents must lead.
pub fn custom_serf_port(cluster: &Cluster) -> Result<()> {
    let manifest =
        PLAIN_MANIFEST.replace("        - --server\n", "        - --server\n        - --bind-addr=0.0.0.0:7946\n");
    let servers = Servers::apply(cluster, "port", &manifest)?;
    check_startup(&servers, "a custom Serf port")?;
    servers.wait_for_members(5, seconds(60))
}

/// Prepends a ServiceAccount to a manifest.
fn with_service_account(name: &str, manifest: &str) -> String {
    format!("apiVersion: v1\nkind: ServiceAccount\nmetadata: {{name: {name}}}\n---\n{manifest}")
}

fn check_startup(servers: &Servers<'_>, description: &str) -> Result<()> {
    servers.wait_until_healthy(3, STARTUP_TIMEOUT).context("the first start")?;
    let startup_time = servers.applied_at.elapsed();
    Row::new(servers.cluster, description, "a leader and 3 voters <= 20 s")
        .measure_time("healthy after", startup_time)
        .at_most(startup_time, seconds(20), "the first start")
        .finish()
}
