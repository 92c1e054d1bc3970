//! Checks the guard, the admission policy that stops dkron servers from starting uninjected while the webhook
//! configuration is missing.

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics::SERVER_WITHOUT_WRAPPER;
use dkron_ha::common::names::label::INJECT;
use serde_json::{Value, json};
use test_support::wait::wait_until;

use super::rendered::manifests_objects;
use super::samples::{SERVERS, server_pod};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::{is_injected_pod, is_untouched};

/// While the webhook configuration is missing, a deleted server pod is not recreated, an Event on the StatefulSet gives
/// the reason, and the other pods are unaffected. Once the configuration is back, the pod is created and injected.
pub fn blocks_a_server_until_the_webhook_config_is_restored(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("guarded")?;
    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3)?;
    cluster.without_webhook_config(|| {
        namespace.run(&["delete", "pod/dkron-1"])?;
        let code = SERVER_WITHOUT_WRAPPER.to_string();
        let reports_denial = |event: &Value| {
            event["involvedObject"]["name"] == "dkron"
                && event["message"].as_str().is_some_and(|message| message.contains(&code))
        };
        wait_until("an Event that reports the guard's denial", CONTROLLER_TIMEOUT, || {
            let events = namespace.kubectl.list_json("events", &namespace.name)?;
            Ok(events.iter().any(reports_denial).then_some(()))
        })?;
        for pod in namespace.wait_for_pods("dkron", 2)? {
            ensure!(is_injected_pod(&pod), "the pod is not injected: {pod}");
        }
        Ok(())
    })?;
    for pod in namespace.wait_for_pods("dkron", 3)? {
        ensure!(is_injected_pod(&pod), "the pod is not injected: {pod}");
    }
    Ok(())
}

/// An uninjected server is rejected with `--guard=deny`, accepted with a warning with `--guard=warn`, and accepted
/// silently with `--guard=off`. A pod with the opt-out label `dkron-ha.io/inject: "false"` is accepted silently even
/// with `deny`.
pub fn denies_warns_or_allows_as_configured(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("guarded")?;
    let code = SERVER_WITHOUT_WRAPPER.to_string();
    let dry_run = |manifest: &str| namespace.kubectl.apply(manifest, &["--dry-run=server", "-o=json"]);
    let outcome = cluster.without_webhook_config(|| {
        let error = dry_run(&server_pod("x-0"))?.expect_failure()?;
        ensure!(error.contains(&SERVER_WITHOUT_WRAPPER.docs_link()), "the denial has no documentation link: {error}");
        let opted_out = server_pod("x-0").replace("labels: {", &format!("labels: {{{INJECT}: 'false', "));
        let accepted = dry_run(&opted_out)?.ok()?;
        ensure!(accepted.stderr.is_empty(), "an opted-out pod caused a warning: {accepted}");

        run_on_guard_objects(cluster, "apply", "warn")?;
        let warned = wait_until("the guard to accept server pods", CONTROLLER_TIMEOUT, || {
            let output = dry_run(&server_pod("x-0"))?;
            Ok(output.status.success().then_some(output))
        })?;
        ensure!(
            warned.stderr.contains("Warning: ") && warned.stderr.contains(&code),
            "expected a warning with {code}: {warned}"
        );
        ensure!(is_untouched(&warned.json()?["spec"]), "the pod was modified: {warned}");

        ensure!(guard_objects("off")?.is_empty(), "--guard=off still renders guard objects");
        run_on_guard_objects(cluster, "delete", "warn")?;
        wait_until("the guard's warning to stop", CONTROLLER_TIMEOUT, || {
            let output = dry_run(&server_pod("x-0"))?.ok()?;
            Ok(output.stderr.is_empty().then_some(()))
        })
    });
    // Restore the default setting of the guard admission policy for later scenarios, even after a failure.
    run_on_guard_objects(cluster, "apply", "deny")?;
    outcome
}

/// Runs `kubectl <verb>` on the admission policy and its two bindings, as `dkron-ha manifests --guard <action>` renders
/// them.
fn run_on_guard_objects(cluster: &Cluster, verb: &str, action: &str) -> Result<()> {
    let objects = guard_objects(action)?;
    ensure!(objects.len() == 3, "expected 3 guard objects with --guard={action}: {objects:?}");
    let list = json!({"apiVersion": "v1", "kind": "List", "items": objects});
    cluster.kubectl().run(&[verb, "-f=-"], Some(&list.to_string()))?.ok()?;
    Ok(())
}

/// The admission policy that blocks uninjected dkron servers (the guard) and its bindings, from the output of
/// `dkron-ha manifests --guard <action>`.
fn guard_objects(action: &str) -> Result<Vec<Value>> {
    let is_guard =
        |object: &Value| object["metadata"]["name"].as_str().is_some_and(|name| name.starts_with("dkron-ha-guard"));
    Ok(manifests_objects(&["--guard", action])?.into_iter().filter(is_guard).collect())
}
