//! Checks that an injected StatefulSet does not change when its original manifest is sent again, with any of the
//! commands that users and tools such as Argo CD and Flux use.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;

use super::samples::{SERVERS, servers_of_0_8_0, servers_without_claims};
use crate::cluster::Cluster;
use crate::namespace::Namespace;

/// A kubectl subcommand that takes a manifest, with its flags.
type Command = &'static [&'static str];

const APPLY: Command = &["apply"];
const DIFF: Command = &["diff"];
const REPLACE: Command = &["replace"];
const DRY_RUN: Command = &["apply", "--dry-run=server"];
// SSA is server-side apply.
const SSA: Command = &["apply", "--server-side"];
const SSA_FORCE: Command = &["apply", "--server-side", "--force-conflicts"];
const SSA_DRY_RUN: Command = &["apply", "--server-side", "--dry-run=server"];
const SSA_DIFF: Command = &["diff", "--server-side"];

/// If a manifest omits the fields that dkron-ha sets, every kubectl command that sends it again has the same exit
/// status and output as in a namespace that is not opted in.
pub fn plain_manifest_changes_nothing(cluster: &Cluster) -> Result<()> {
    for manifest in [&servers_without_claims(), SERVERS] {
        let opted_in = cluster.new_opted_in_namespace("reapply")?;
        let not_opted_in = cluster.new_namespace("reapply-without", &[])?;
        for namespace in [&opted_in, &not_opted_in] {
            send(namespace, APPLY, manifest)?.ok()?;
        }
        let before = settled_state(&opted_in)?;
        for command in [DIFF, APPLY, DRY_RUN, SSA, APPLY, SSA_FORCE, SSA_DRY_RUN, SSA, REPLACE, APPLY, DIFF] {
            let output = send(&opted_in, command, manifest)?;
            let expected = send(&not_opted_in, command, manifest)?;
            ensure!(
                output.status == expected.status
                    && output.stdout == expected.stdout
                    && output.stderr == expected.stderr,
                "kubectl's results differ; with dkron-ha:\n{output}\nwithout dkron-ha:\n{expected}"
            );
            ensure_unchanged(&opted_in, &before, &output)?;
        }
    }
    Ok(())
}

/// If a manifest omits the fields that dkron-ha sets, kubectl reports it as unchanged and shows no diff. This uses a
/// manifest without volume claim templates, because the defaults that Kubernetes adds to those always count as a
/// change.
pub fn plain_manifest_is_reported_as_unchanged(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("reapply")?;
    let manifest = servers_without_claims();
    send(&namespace, APPLY, &manifest)?.ok()?;
    let before = settled_state(&namespace)?;
    for (command, expected_stdout) in [
        (APPLY, "statefulset.apps/dkron unchanged\n"),
        (DRY_RUN, "statefulset.apps/dkron unchanged (server dry run)\n"),
        (DIFF, ""),
        (SSA, "statefulset.apps/dkron serverside-applied\n"),
        (SSA_FORCE, "statefulset.apps/dkron serverside-applied\n"),
        (REPLACE, "statefulset.apps/dkron replaced\n"),
    ] {
        let output = send(&namespace, command, &manifest)?.ok()?;
        ensure!(output.stdout == expected_stdout, "expected the output {expected_stdout:?}: {output}");
        ensure_unchanged(&namespace, &before, &output)?;
    }
    Ok(())
}

/// A manifest that spells out Kubernetes' defaults keeps them, whichever command sends it next.
pub fn explicit_defaults_change_nothing(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("reapply")?;
    send(&namespace, APPLY, &explicit_manifest())?.ok()?;
    let before = settled_state(&namespace)?;
    ensure!(before["policy"] == "OrderedReady", "the policy was changed: {before}");
    for command in [APPLY, DIFF, DRY_RUN, SSA, SSA_FORCE, SSA_DRY_RUN, DIFF, REPLACE, APPLY, DIFF] {
        let output = send(&namespace, command, &explicit_manifest())?.ok()?;
        ensure!(command != DIFF || output.stdout.is_empty(), "expected an empty diff: {output}");
        ensure_unchanged(&namespace, &before, &output)?;
    }
    Ok(())
}

/// A StatefulSet that only ever gets server-side applies has a single field manager. A manifest then needs no
/// `--force-conflicts` and changes nothing, even if it spells out the defaults.
pub fn repeated_server_side_apply_changes_nothing(cluster: &Cluster) -> Result<()> {
    for manifest in [servers_without_claims(), explicit_manifest()] {
        let namespace = cluster.new_opted_in_namespace("reapply")?;
        send(&namespace, SSA, &manifest)?.ok()?;
        let before = settled_state(&namespace)?;
        for command in [SSA, SSA_DRY_RUN, SSA, SSA_DIFF] {
            let output = send(&namespace, command, &manifest)?.ok()?;
            ensure!(command != SSA_DIFF || output.stdout.is_empty(), "expected an empty diff: {output}");
            ensure_unchanged(&namespace, &before, &output)?;
        }
    }
    Ok(())
}

/// The original manifest of a StatefulSet that 0.8.0 has injected replaces no pod.
pub fn template_of_an_earlier_release_is_kept(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("reapply")?;
    send(&namespace, APPLY, &servers_of_0_8_0()?)?.ok()?;
    let before = settled_state(&namespace)?;
    for command in [APPLY, SSA_FORCE, REPLACE, APPLY] {
        ensure_unchanged(&namespace, &before, &send(&namespace, command, SERVERS)?.ok()?)?;
    }
    Ok(())
}

/// Imitates the drift detection of Argo CD and Flux with kubectl.
pub fn gitops_tools_see_no_drift(cluster: &Cluster) -> Result<()> {
    let account = "      automountServiceAccountToken: true\n      serviceAccountName: default\n      containers";
    for manifest in [servers_without_claims(), explicit_manifest().replace("      containers", account)] {
        let argo = cluster.new_opted_in_namespace("argo")?;
        send(&argo, APPLY, &manifest)?.ok()?;

        // Argo CD merges the manifest into the stored object locally, without calling a webhook. The manifest equals
        // the last applied one, so this patch gives the same result as Argo CD's three-way merge.
        let stored = argo.get("statefulset", "dkron")?;
        let patch_locally = ["patch", "--local", "-f", "-", "-o=json", "-p", &manifest];
        let merged = argo.kubectl.run(&patch_locally, Some(&stored.to_string()))?.ok()?.json()?;
        let drift = json_patch::diff(&stored, &merged);
        ensure!(drift.is_empty(), "Argo CD would see drift: {drift}");

        // Flux uses a server-side dry run, which passes through the webhook. `kubectl diff` fails if it finds drift.
        let flux = cluster.new_opted_in_namespace("flux")?;
        send(&flux, SSA_FORCE, &manifest)?.ok()?;
        settled_state(&flux)?;
        send(&flux, &["diff", "--server-side", "--force-conflicts"], &manifest)?.ok()?;
    }
    Ok(())
}

/// A manifest that spells out Kubernetes' default values for two fields that dkron-ha would otherwise choose.
fn explicit_manifest() -> String {
    servers_without_claims()
        .replace("  replicas: 3", "  replicas: 3\n  podManagementPolicy: OrderedReady")
        .replace("    spec:\n      containers", "    spec:\n      terminationGracePeriodSeconds: 30\n      containers")
}

fn send(namespace: &Namespace, command: Command, manifest: &str) -> Result<Output> {
    namespace.kubectl.run(&[command, &["-f", "-"]].concat(), Some(manifest))
}

/// Fails if the command that produced `output` got a message from dkron-ha, or changed the StatefulSet or its pods.
fn ensure_unchanged(namespace: &Namespace, before: &Value, output: &Output) -> Result<()> {
    ensure!(!output.stderr.contains("DKHA-"), "unexpected message from dkron-ha: {output}");
    let after = settled_state(namespace)?;
    ensure!(*before == after, "the state changed from {before} to {after} after {output}");
    Ok(())
}

/// Waits for the StatefulSet controller, and returns the state that must not change: the StatefulSet's spec, generation
/// and revisions, and the UIDs of its pods.
fn settled_state(namespace: &Namespace) -> Result<Value> {
    let set = namespace.wait_for_observed_set("dkron")?;
    // With `OrderedReady` there is only one, because no pod becomes ready in this test cluster.
    let policy = &set["spec"]["podManagementPolicy"];
    let pods = namespace.wait_for_pods("dkron", if policy == "Parallel" { 3 } else { 1 })?;
    let pod_uids: Vec<_> = pods.iter().map(|pod| &pod["metadata"]["uid"]).collect();
    let spec = serde_json::to_string(&set["spec"]).context("serializing the spec")?;
    Ok(json!({
        "spec": spec,
        "policy": policy,
        "generation": set["metadata"]["generation"],
        "revision": set["status"]["updateRevision"],
        "revisions": namespace.count_revisions(&set)?,
        "pods": pod_uids,
    }))
}
