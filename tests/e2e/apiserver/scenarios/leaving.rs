//! Checks that `uninject` warns about the network policies that would cut off uninjected pods.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics::POLICY_NEEDS_INJECTION;
use test_support::kubernetes::command::Output;
use test_support::wait::wait_until;

use super::cli::run_cli;
use super::samples::SERVERS;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::program::dkron_ha;

const EXAMPLE_POLICIES: &str = include_str!("../../../../deploy/example/production/network-policies.yaml");

/// It matches the servers after a live `uninject`, which keeps this label, but not after `uninject -f`.
const SERVER_POLICY: &str = r"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: servers}
spec:
  podSelector:
    matchLabels: {dkron-ha.io/server-of: dkron}
";

/// The policies of `dkron-ha manifests` cause a warning, in the cluster and in a file, and those of the production
/// example do not. A user who may not list the policies is told so, and can still opt out.
pub fn uninject_warns_about_policies_that_select_injected_labels(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("leaving")?;
    namespace.apply(&[SERVERS, EXAMPLE_POLICIES, SERVER_POLICY].join("\n---\n"))?;
    let dry_run = || run_cli(&namespace.kubectl, &["uninject", "dkron", "--dry-run"]);
    ensure_warns_about(&dry_run()?, &[])?;

    let generated =
        dkron_ha(&["manifests", "--for-namespace", &namespace.name, "--network-policies=both"], "")?.ok()?;
    namespace.apply(&generated.stdout)?;
    let generated_names = ["dkron-ha-egress", "dkron-ha-ingress", "dkron-ha-server-ingress"];
    ensure_warns_about(&dry_run()?, &generated_names)?;
    let exported = namespace.run(&["get", "statefulsets,networkpolicies", "-oyaml"])?.stdout;
    ensure_warns_about(&dkron_ha(&["uninject", "-f-"], &exported)?, &[&generated_names[..], &["servers"]].concat())?;

    let account = format!("--serviceaccount={}:default", namespace.name);
    namespace.run(&["create", "role", "editor", "--verb=get,patch", "--resource=statefulsets"])?;
    namespace.run(&["create", "rolebinding", "editor", "--role=editor", &account])?;
    let editor = namespace.kubectl.with_token(namespace.run(&["create", "token", "default"])?.stdout.trim())?;
    wait_until("the RoleBinding to apply", CONTROLLER_TIMEOUT, || {
        Ok(editor.run(&["get", "statefulset/dkron"], None)?.status.success().then_some(()))
    })?;
    let output = run_cli(&editor, &["uninject", "dkron", "--force"])?.ok()?;
    let is_reported =
        output.stderr.contains(&POLICY_NEEDS_INJECTION.to_string()) && output.stderr.contains("forbidden");
    ensure!(is_reported, "no warning says that the policies were not checked: {output}");
    let set = namespace.get("statefulset", "dkron")?;
    ensure!(set["spec"]["template"]["metadata"]["labels"]["dkron-ha.io/inject"] == "false", "not opted out: {set}");
    Ok(())
}

fn ensure_warns_about(output: &Output, policies: &[&str]) -> Result<()> {
    let prefix = format!("Warning: {POLICY_NEEDS_INJECTION}: ");
    let warnings = output.stderr.lines().filter_map(|line| line.strip_prefix(&prefix));
    let names: Vec<&str> = warnings.filter_map(|warning| warning.split(' ').nth(1)).collect();
    ensure!(output.status.success() && names == policies, "expected warnings about {policies:?}: {output}");
    Ok(())
}
