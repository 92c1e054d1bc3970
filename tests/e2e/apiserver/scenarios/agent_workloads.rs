//! Checks that `check` and `uninject` examine agents, in every kind of workload.

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use test_support::wait::wait_until;

use super::cli::run_cli;
use super::controller::new_controller_managed_namespace;
use super::samples::SERVERS;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::namespace::Namespace;
use crate::program::dkron_ha;

const KINDS: [&str; 6] = ["Deployment", "DaemonSet", "ReplicaSet", "CronJob", "Job", "StatefulSet"];

/// One workload of each kind, named `PREFIX-KIND`.
fn agents(prefix: &str, annotations: &Value, flag: &str) -> String {
    let workload = |kind: &str| {
        let name = format!("{prefix}-{}", kind.to_lowercase());
        let (group, restart) = if kind.ends_with("Job") { ("batch", "Never") } else { ("apps", "Always") };
        let resources = json!({"limits": {"cpu": "400m"}, "requests": {"cpu": "100m"}});
        let container =
            json!({"name": "dkron", "image": "dkron/dkron", "args": ["agent", flag], "resources": resources});
        let metadata = json!({"labels": {"app": name}, "annotations": annotations});
        let template = json!({"metadata": metadata, "spec": {"restartPolicy": restart, "containers": [container]}});
        let selector = json!({"matchLabels": {"app": name}});
        let spec = match kind {
            "CronJob" => json!({"schedule": "0 0 29 2 *", "jobTemplate": {"spec": {"template": template}}}),
            "Job" => json!({"template": template}),
            "StatefulSet" => json!({"selector": selector, "template": template, "serviceName": name}),
            _ => json!({"selector": selector, "template": template}),
        };
        json!({"apiVersion": format!("{group}/v1"), "kind": kind, "metadata": {"name": name}, "spec": spec})
    };
    json!({"apiVersion": "v1", "kind": "List", "items": KINDS.map(workload)}).to_string()
}

fn start_servers(namespace: &Namespace) -> Result<()> {
    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3).map(drop)
}

pub fn uninject_names_those_that_could_not_join(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("leaving-agents")?;
    start_servers(&namespace)?;
    let relying = agents("relying", &json!({}), "--tag=a=b");
    namespace.apply(&relying)?;
    namespace.apply(&agents("joining", &json!({}), "--retry-join=dkron-peers"))?;
    namespace.apply(&agents("foreign", &json!({"dkron-ha.io/cluster": "blue"}), "--tag=a=b"))?;
    namespace.wait_for_pods("relying-deployment", 1)?;

    let live = run_cli(&namespace.kubectl, &["uninject", "dkron", "--force"])?.ok()?;
    ensure!(live.stderr.contains("--retry-join=dkron-peers"), "the setting is not named: {live}");
    for output in [live, dkron_ha(&["uninject", "-f-"], &relying)?.ok()?] {
        let warnings = output.stderr.lines().filter_map(|line| line.strip_prefix("Warning: DKHA-517: "));
        let named = warnings.filter_map(|warning| warning.split(" has no join setting").next());
        ensure!(named.eq(KINDS.map(|kind| format!("{kind} relying-{}", kind.to_lowercase()))), "{output}");
    }
    Ok(())
}

/// Waits until exactly `count` results of `check` mention all these texts.
fn wait_for_results(namespace: &Namespace, texts: &[&str], count: usize) -> Result<()> {
    let mut report = Value::Null;
    let result = wait_until(&format!("{count} results with {texts:?}"), CONTROLLER_TIMEOUT, || {
        report =
            serde_json::from_str(&run_cli(&namespace.kubectl, &["check", "-n", &namespace.name, "-ojson"])?.stdout)?;
        let results = report["checks"].as_array().context("no checks")?.iter().map(Value::to_string);
        Ok((results.filter(|result| texts.iter().all(|text| result.contains(text))).count() == count).then_some(()))
    });
    result.with_context(|| report.to_string())
}

pub fn check_reports_those_that_are_rejected_or_cut_off(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_opted_in_namespace("limited-agents")?;
    start_servers(&namespace)?;
    let spec = json!({"limits": [{"type": "Container", "maxLimitRequestRatio": {"cpu": "4"}}]});
    namespace.apply(
        &json!({"apiVersion": "v1", "kind": "LimitRange", "metadata": {"name": "a"}, "spec": spec}).to_string(),
    )?;
    namespace.apply(&agents("rejected", &json!({}), "--tag=a=b"))?;
    namespace.apply(&agents("fitting", &json!({"dkron-ha.io/cpu-request": "25m"}), "--tag=a=b"))?;
    wait_for_results(&namespace, &["rejected-", "DKHA-509", "ratio per Container is 4"], KINDS.len())?;

    namespace.run(&["scale", "deployment/rejected-deployment", "--replicas=0"])?;
    namespace.run(&["patch", "cronjob/rejected-cronjob", "-p", r#"{"spec": {"suspend": true}}"#])?;
    wait_for_results(&namespace, &["rejected-", "DKHA-509"], KINDS.len() - 2)?;

    // A full quota is no problem for a workload that has all its pods.
    for kind in ["deployment", "replicaset", "job", "statefulset"] {
        namespace.wait_for_pods(&format!("fitting-{kind}"), 1)?;
    }
    create_quota(&namespace, "pods")?;
    wait_for_results(&namespace, &["fitting-", r#""outcome":"ok""#], KINDS.len())?;
    namespace.run(&["rollout", "restart", "deployment/fitting-deployment"])?;
    wait_for_results(&namespace, &["fitting-", "exceeded quota"], 1)?;
    namespace.run(&["create", "job", "due", "--from=cronjob/fitting-cronjob"])?;
    wait_for_results(&namespace, &["Job due", "exceeded quota"], 1)?;

    let spec =
        json!({"podSelector": {"matchLabels": {"app": "fitting-job"}}, "ingress": [{"ports": [{"port": 6868}]}]});
    let policy =
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"}, "spec": spec});
    namespace.apply(&policy.to_string())?;
    wait_for_results(&namespace, &["DKHA-512", "to the agent fitting-job", r#""outcome":"ok""#], 1)?;
    // The controllers would keep retrying the rejected pods, and later scenarios count admission requests.
    namespace.delete()
}

pub fn check_says_why_the_backup_has_no_secret(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "no-secrets")?;
    start_servers(&namespace)?;
    wait_until("the Secret", CONTROLLER_TIMEOUT, || {
        namespace.kubectl.find("secret", &namespace.name, "dkron-ha-jobs")
    })?;
    create_quota(&namespace, "secrets")?;
    wait_for_results(&namespace, &["exceeded quota"], 0)?;
    namespace.run(&["delete", "secret", "dkron-ha-jobs"])?;
    wait_for_results(&namespace, &["DKHA-407", "exceeded quota: none"], 1)?;
    namespace.run(&["delete", "quota", "none"]).map(drop)
}

/// Allows no further object of this kind.
fn create_quota(namespace: &Namespace, resource: &str) -> Result<()> {
    namespace.run(&["create", "quota", "none", &format!("--hard={resource}=0")])?;
    wait_until("the quota to be counted", CONTROLLER_TIMEOUT, || {
        Ok(namespace.get("quota", "none")?["status"]["used"][resource].is_string().then_some(()))
    })
}
