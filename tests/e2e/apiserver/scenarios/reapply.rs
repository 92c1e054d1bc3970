//! Checks that an injected StatefulSet does not change when its original manifest is sent again, with any of the
//! commands that users and tools such as Argo CD and Flux use.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;

use super::samples::{SERVERS, servers_without_claims};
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

/// A manifest that gives other values to fields that dkron-ha sets is accepted, and does not change the injected
/// StatefulSet. This holds whether the manifest had those values when the StatefulSet was created or gained them later.
pub fn conflicting_manifest_changes_nothing(cluster: &Cluster) -> Result<()> {
    for first_manifest in [conflicting_manifest(), servers_without_claims()] {
        let namespace = cluster.new_opted_in_namespace("reapply")?;
        send(&namespace, APPLY, &first_manifest)?.ok()?;
        let before = settled_state(&namespace)?;
        for command in [APPLY, DIFF, DRY_RUN, SSA_FORCE, SSA, SSA_DRY_RUN, DIFF, REPLACE, APPLY, DIFF] {
            let output = send(&namespace, command, &conflicting_manifest())?.ok()?;
            ensure!(command != DIFF || output.stdout.is_empty(), "expected an empty diff: {output}");
            ensure_unchanged(&namespace, &before, &output)?;
        }
    }
    Ok(())
}

/// A StatefulSet that only ever gets server-side applies has a single field manager. A manifest then needs no
/// `--force-conflicts` and changes nothing, even if it gives other values to fields that dkron-ha sets.
pub fn repeated_server_side_apply_changes_nothing(cluster: &Cluster) -> Result<()> {
    for manifest in [servers_without_claims(), conflicting_manifest()] {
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

/// A known limitation concerns a manifest that gives other values to fields that dkron-ha sets. After a client-side
/// apply of that manifest, a server-side apply without `--force-conflicts` fails, because the API server checks for
/// conflicts before it calls any webhook. The error lists the fields that dkron-ha set, and the StatefulSet does not
/// change.
pub fn conflicting_manifest_needs_force_to_switch_to_server_side_apply(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("reapply")?;
    send(&namespace, APPLY, &conflicting_manifest())?.ok()?;
    let before = settled_state(&namespace)?;
    let output = send(&namespace, SSA, &conflicting_manifest())?;
    ensure_unchanged(&namespace, &before, &output)?;
    let error = output.expect_failure()?;
    let expected_fields = ["podManagementPolicy", "template.spec.terminationGracePeriodSeconds"];
    let listed_fields: Vec<_> = error.lines().filter_map(|line| line.strip_prefix("- .spec.")).collect();
    ensure!(
        error.contains("conflict") && listed_fields == expected_fields,
        "expected conflicts on {expected_fields:?}: {error}"
    );
    Ok(())
}

/// Imitates the drift detection of Argo CD and Flux with kubectl. Flux never sees drift. Argo CD sees none if the
/// manifest omits the fields that dkron-ha sets. If the manifest gives them other values, Argo CD sees drift in exactly
/// the fields that `docs/operations.md` tells users to ignore, and in the grace period, which they must not ignore.
pub fn gitops_tools_see_only_the_documented_drift(cluster: &Cluster) -> Result<()> {
    let manual = include_str!("../../../../docs/operations.md");
    let ignored_paths = manual.lines().filter_map(|line| line.trim().strip_prefix("- /"));
    let documented_paths: Vec<_> = ignored_paths.chain(["spec/template/spec/terminationGracePeriodSeconds"]).collect();
    // Injection leaves these two fields alone, so they must cause no drift.
    let account = "      automountServiceAccountToken: true\n      serviceAccountName: default\n      containers";
    let with_all_conflicts = conflicting_manifest().replace("      containers", account);
    for (manifest, expected_paths) in [(servers_without_claims(), &[][..]), (with_all_conflicts, &documented_paths)] {
        let argo = cluster.new_opted_in_namespace("argo")?;
        let applied = send(&argo, APPLY, &manifest)?.ok()?;
        let expect_drift = !expected_paths.is_empty();
        ensure!(
            applied.stderr.contains("DKHA-123") == expect_drift,
            "DKHA-123 should be reported exactly if the manifest has conflicting fields: {applied}"
        );

        // Argo CD merges the manifest into the stored object locally, without calling a webhook. The manifest equals
        // the last applied one, so this patch gives the same result as Argo CD's three-way merge.
        let stored = argo.get("statefulset", "dkron")?;
        let patch_locally = ["patch", "--local", "-f", "-", "-o=json", "-p", &manifest];
        let merged = argo.kubectl.run(&patch_locally, Some(&stored.to_string()))?.ok()?.json()?;
        let drift = json_patch::diff(&stored, &merged);
        let mut paths: Vec<_> = drift.iter().map(|operation| &operation.path().as_str()[1..]).collect();
        paths.sort_unstable();
        ensure!(paths == expected_paths, "expected drift at {expected_paths:?}: {drift}");

        // Flux uses a server-side dry run, which passes through the webhook. `kubectl diff` fails if it finds drift.
        let flux = cluster.new_opted_in_namespace("flux")?;
        send(&flux, SSA_FORCE, &manifest)?.ok()?;
        settled_state(&flux)?;
        send(&flux, &["diff", "--server-side", "--force-conflicts"], &manifest)?.ok()?;
    }
    Ok(())
}

/// A manifest that spells out Kubernetes' default values for two fields that dkron-ha sets to other values.
fn conflicting_manifest() -> String {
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
    let pods = namespace.wait_for_pods("dkron", 3)?;
    let pod_uids: Vec<_> = pods.iter().map(|pod| &pod["metadata"]["uid"]).collect();
    let spec = serde_json::to_string(&set["spec"]).context("serializing the spec")?;
    Ok(json!({
        "spec": spec,
        "generation": set["metadata"]["generation"],
        "revision": set["status"]["updateRevision"],
        "revisions": namespace.count_revisions(&set)?,
        "pods": pod_uids,
    }))
}
