//! A team adds its own PodDisruptionBudget or Service to a running cluster, or a second cluster names the same Service.

use std::{fs, thread};

use anyhow::{Result, ensure};
use dkron_ha::common::diagnostics::SERVICE_SHARED;
use dkron_ha::common::names::label::{MANAGED_BY, SERVER_OF};
use dkron_ha::common::names::object::CONTROLLER;
use serde_json::{Value, json};
use test_support::markdown;
use test_support::wait::wait_until;

use super::cli::run_cli;
use super::controller::{QUIET_PERIOD, new_controller_managed_namespace};
use super::samples::{SERVERS, servers_with_name};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::ensure_json_eq;
use crate::namespace::Namespace;

const SERVICE: &str = "dkron-peers";
const LEADER_SERVICE: &str = "dkron-leader";

/// Accepts a budget of any name, so that a wrong name shows in the user's own command.
fn start(cluster: &Cluster) -> Result<Namespace> {
    let namespace = new_controller_managed_namespace(cluster, "own-objects")?;
    namespace.apply(SERVERS)?;
    wait_until("the controller to create the Service and a budget", CONTROLLER_TIMEOUT, || {
        let budgets = namespace.kubectl.list_json("poddisruptionbudgets", &namespace.name)?;
        Ok(namespace.kubectl.find("service", &namespace.name, SERVICE)?.filter(|_| !budgets.is_empty()))
    })?;
    Ok(namespace)
}

/// A budget with the name of the StatefulSet.
fn budget(limit: &str) -> Value {
    let spec = json!({"selector": {"matchLabels": {"app": "dkron"}}, limit: 0});
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "dkron"}, "spec": spec})
}

fn service() -> Value {
    let ports = json!([{"name": "web", "port": 8080, "protocol": "TCP", "targetPort": 8080}]);
    let spec =
        json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": {"app": "dkron"}, "ports": ports});
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": SERVICE}, "spec": spec})
}

fn wait_for_only_budget(namespace: &Namespace, name: &str) -> Result<()> {
    wait_until(&format!("{name} to be the only budget"), CONTROLLER_TIMEOUT, || {
        let budgets = namespace.kubectl.list_json("poddisruptionbudgets", &namespace.name)?;
        Ok(matches!(&budgets[..], [budget] if budget["metadata"]["name"] == name).then_some(()))
    })
}

fn wait_for_release(namespace: &Namespace) -> Result<()> {
    wait_until("the controller to release the Service", CONTROLLER_TIMEOUT, || {
        Ok((namespace.get("service", SERVICE)?["metadata"]["labels"][MANAGED_BY] != CONTROLLER).then_some(()))
    })
}

/// The objects must stay as they were written, and must not be deleted with the StatefulSet.
fn ensure_kept(namespace: &Namespace, budget: &Value) -> Result<()> {
    wait_for_only_budget(namespace, "dkron")?;
    wait_for_release(namespace)?;
    thread::sleep(QUIET_PERIOD);
    ensure_json_eq("the budget", &namespace.get("poddisruptionbudget", "dkron")?["spec"], budget["spec"].clone())?;
    let stored = namespace.get("service", SERVICE)?;
    for field in ["selector", "ports"] {
        ensure_json_eq(field, &stored["spec"][field], service()["spec"][field].clone())?;
    }
    ensure_json_eq("the Service's list of owners", &stored["metadata"]["ownerReferences"], Value::Null)
}

pub fn win_with_client_side_apply(cluster: &Cluster) -> Result<()> {
    let (namespace, budget) = (start(cluster)?, budget("maxUnavailable"));
    namespace.apply(&format!("{budget}\n{}", service()))?;
    ensure_kept(&namespace, &budget)?;
    namespace.run(&["delete", "poddisruptionbudget", "dkron"])?;
    wait_for_only_budget(&namespace, "dkron.dkron-ha")
}

pub fn win_with_server_side_apply(cluster: &Cluster) -> Result<()> {
    let (namespace, budget) = (start(cluster)?, budget("minAvailable"));
    namespace.kubectl.apply(&budget.to_string(), &["--server-side"])?.ok()?;
    namespace.kubectl.apply(&service().to_string(), &["--server-side", "--force-conflicts"])?.ok()?;
    ensure_kept(&namespace, &budget)
}

fn take_over(namespace: &Namespace, manifest: &str) -> Result<()> {
    let commands = markdown::commands(include_str!("../../../../docs/reference.md"), "take-over")?.join("\n");
    namespace.run_from_manual(&commands.replace("service.yaml", "-"), manifest)?.ok().map(drop)
}

/// An apply would be rejected for both of these ports.
pub fn win_with_any_ports_by_the_manual(cluster: &Cluster) -> Result<()> {
    let namespace = start(cluster)?;
    let unnamed = json!({"port": 80, "protocol": "TCP", "targetPort": 8080});
    let named = json!({"name": "http", "port": 80, "protocol": "TCP", "targetPort": 8080});
    for (name, address, port) in [(SERVICE, Some("None"), unnamed), (LEADER_SERVICE, None, named)] {
        let mut own = service();
        json_patch::merge(
            &mut own,
            &json!({"metadata": {"name": name}, "spec": {"clusterIP": address, "ports": [port]}}),
        );
        let before = namespace.get("service", name)?;
        take_over(&namespace, &own.to_string())?;
        namespace.apply(&own.to_string())?;
        namespace.kubectl.apply(&own.to_string(), &["--server-side"])?.ok()?;
        thread::sleep(QUIET_PERIOD);
        let stored = namespace.get("service", name)?;
        ensure_json_eq("the ports", &stored["spec"]["ports"], json!([port]))?;
        ensure_json_eq("the address", &stored["spec"]["clusterIP"], before["spec"]["clusterIP"].clone())?;
        ensure_json_eq("the owners", &stored["metadata"]["ownerReferences"], Value::Null)?;
    }
    Ok(())
}

pub fn applied_annotation_takes_nothing_over(cluster: &Cluster) -> Result<()> {
    let namespace = start(cluster)?;
    let metadata = json!({"name": LEADER_SERVICE, "annotations": {"note": r#"{"spec":{"a":1}}"#}});
    for (spec, flags) in
        [(json!({}), &["--server-side", "--field-manager=dns"][..]), (Value::Null, &[]), (json!({}), &[])]
    {
        let mut manifest = json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata});
        json_patch::merge(&mut manifest, &json!({"spec": spec}));
        namespace.kubectl.apply(&manifest.to_string(), flags)?.ok()?;
        namespace.run(&["patch", "service", LEADER_SERVICE, "-p", "spec: {ports: [{port: 8080, targetPort: 1}]}"])?;
        let stored = wait_until("the controller to correct the port", CONTROLLER_TIMEOUT, || {
            Ok(Some(namespace.get("service", LEADER_SERVICE)?)
                .filter(|it| it["spec"]["ports"][0]["targetPort"] == 8080))
        })?;
        ensure_json_eq("the owner", &stored["metadata"]["ownerReferences"][0]["name"], json!("dkron"))?;
        ensure_json_eq(
            "the note",
            &stored["metadata"]["annotations"]["note"],
            metadata["annotations"]["note"].clone(),
        )?;
    }
    Ok(())
}

pub fn exported_budget_yields_and_two_budgets_are_reported(cluster: &Cluster) -> Result<()> {
    let namespace = start(cluster)?;
    let mut export = namespace.get("poddisruptionbudget", "dkron.dkron-ha")?;
    export["metadata"] = json!({"name": "dkron.dkron-ha", "labels": export["metadata"]["labels"]});
    namespace.apply(&format!("{export}\n{}", budget("maxUnavailable")))?;
    wait_for_only_budget(&namespace, "dkron")?;

    namespace.wait_for_pods("dkron", 3)?;
    namespace.run(&["patch", "pod/dkron-1", "--subresource=status", "-p", "status: {phase: Running}"])?;
    ensure!(
        !run_cli(&namespace.kubectl, &["check", "-n", &namespace.name, "-ojson"])?
            .json()?
            .to_string()
            .contains("DKHA-516"),
        "one budget is reported"
    );
    namespace.run(&["create", "pdb", "platform", "--selector=apps.kubernetes.io/pod-index=1", "--min-available=1"])?;
    for command in ["check", "status"] {
        let output = run_cli(&namespace.kubectl, &[command, "-n", &namespace.name, "-ojson"])?;
        ensure!(output.stdout.contains("PodDisruptionBudgets dkron, platform select the same server"), "{output}");
    }
    Ok(())
}

/// Follows `docs/reference.md` for the Service.
pub fn win_with_helm(cluster: &Cluster) -> Result<()> {
    let (namespace, budget) = (start(cluster)?, budget("minAvailable"));
    let helm = cluster.helm_for(cluster.kubectl())?;
    let chart = tempfile::tempdir()?;
    fs::create_dir(chart.path().join("templates"))?;
    let write = |file, object: &Value| fs::write(chart.path().join(file), format!("{object:#}"));
    let chart_path = chart.path().display().to_string();
    let run = |command: &[&str]| helm.run(&[command, &["extras", &chart_path, "-n", &namespace.name]].concat())?.ok();
    write("Chart.yaml", &json!({"apiVersion": "v2", "name": "extras", "version": "1.0.0"}))?;
    write("templates/budget.yaml", &budget)?;
    run(&["install"])?;

    let mut labelled = service();
    labelled["metadata"]["labels"] = json!({(MANAGED_BY): "Helm", "app": "dkron"});
    write("templates/service.yaml", &labelled)?;
    let rendered = run(&["template", "--show-only=templates/service.yaml"])?.stdout;
    take_over(&namespace, &rendered)?;
    run(&["upgrade", "--take-ownership"])?;
    ensure_kept(&namespace, &budget)
}

/// The old budget stays for as long as the new one cannot be created.
pub fn budget_of_an_earlier_release_is_renamed(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "old-budget")?;
    let mut old = budget("maxUnavailable");
    old["metadata"]["labels"] = json!({(MANAGED_BY): CONTROLLER});
    old["spec"]["selector"]["matchLabels"] = json!({(SERVER_OF): "dkron"});
    namespace.kubectl.run(&["create", "-f=-"], Some(&old.to_string()))?.ok()?;
    namespace.run(&["create", "quota", "budgets", "--hard=count/poddisruptionbudgets.policy=1"])?;
    wait_until("the quota to count the budget", CONTROLLER_TIMEOUT, || {
        Ok((namespace.get("quota", "budgets")?["status"]["used"]["count/poddisruptionbudgets.policy"] == "1")
            .then_some(()))
    })?;
    namespace.apply(SERVERS)?;
    wait_until("the Services", CONTROLLER_TIMEOUT, || {
        namespace.kubectl.find("service", &namespace.name, LEADER_SERVICE)
    })?;
    thread::sleep(QUIET_PERIOD);
    wait_for_only_budget(&namespace, "dkron")?;
    namespace.run(&["delete", "quota", "budgets"])?;
    wait_for_only_budget(&namespace, "dkron.dkron-ha")
}

pub fn shared_service_stays_with_the_first_cluster(cluster: &Cluster) -> Result<()> {
    let namespace = start(cluster)?;
    let before = namespace.get("service", SERVICE)?;
    // The name sorts before `dkron`, and the two may be created in the same second.
    let (blue, code) = (servers_with_name("blue"), SERVICE_SHARED.to_string());
    wait_until("a warning at admission", CONTROLLER_TIMEOUT, || {
        Ok(namespace.kubectl.apply(&blue, &["--dry-run=server"])?.stderr.contains(&code).then_some(()))
    })?;
    namespace.apply(&blue)?;
    wait_until("an Event about the second cluster", CONTROLLER_TIMEOUT, || {
        Ok(namespace.run(&["describe", "statefulset", "blue"])?.stdout.contains(&code).then_some(()))
    })?;
    thread::sleep(QUIET_PERIOD);
    ensure_json_eq("the Service", &namespace.get("service", SERVICE)?, before)?;
    // Only a change of the spec reaches the webhook.
    let again = namespace.run(&["set", "env", "statefulset/dkron", "TZ=UTC", "--dry-run=server"])?;
    ensure!(!again.stderr.contains(&code), "the first cluster gets a warning: {again}");
    Ok(())
}
