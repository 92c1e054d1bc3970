//! Checks that `opt-in` objects before it changes anything, if a pod or an object would be refused or would run differently.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use dkron_ha::cli::offline::next_pod;
use dkron_ha::common::names::label::INJECTION;
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;
use test_support::wait::wait_until;

use super::cli::run_cli;
use super::samples::{agent_deployment, servers_with_name};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::corpus;
use crate::inspect::is_injected_pod;
use crate::namespace::Namespace;

const OWN_IMAGE: &str = "registry.example/billing/dkron:1";

/// No dkron runs here, so the command always has this objection.
const NO_LEADER: &str = "the cluster has no leader";

fn with_plain_servers(cluster: &Cluster) -> Result<Namespace> {
    let namespace = cluster.new_namespace("proofs", &[])?;
    namespace.apply(&servers_with_name("opted").replace("dkron-peers", "opted"))?;
    namespace.wait_for_pods("opted", 1)?;
    namespace.wait_for_observed_set("opted")?;
    Ok(namespace)
}

/// Returns the objections, each on one line.
fn objections(namespace: &Namespace, command: &str) -> Result<Vec<String>> {
    let error = run_cli(&namespace.kubectl, &[command, "opted", "--yes"])?.expect_failure()?;
    ensure!(error.contains("nothing was changed") && !error.contains("Status {"), "{error}");
    let text = error.split_whitespace().collect::<Vec<_>>().join(" ");
    Ok(text.split("Objection: ").skip(1).filter(|text| !text.starts_with(NO_LEADER)).map(str::to_owned).collect())
}

fn expect_objection(namespace: &Namespace, command: &str, texts: &[&str]) -> Result<()> {
    let is_labelled =
        || anyhow::Ok(namespace.get("namespace", &namespace.name)?["metadata"]["labels"][INJECTION].is_string());
    let (before, found) = (is_labelled()?, objections(namespace, command)?);
    ensure!(found.iter().any(|it| texts.iter().all(|text| it.contains(text))), "expected {texts:?}: {found:?}");
    ensure!(is_labelled()? == before, "the namespace's label was changed");
    Ok(())
}

fn dormant_agents(image: &str, args: &str) -> String {
    let agents = agent_deployment("{}").replace("replicas: 2", "replicas: 0");
    agents.replace("dkron/dkron:4.0.9", image).replace("[agent]", args)
}

fn cron_job(image: &str) -> String {
    let container = json!({"name": "dkron", "image": image, "args": ["agent", "--retry-join=opted"]});
    let job = json!({"spec": {"template": {"spec": {"restartPolicy": "Never", "containers": [container]}}}});
    let spec = json!({"schedule": "0 0 1 1 *", "jobTemplate": job});
    json!({"apiVersion": "batch/v1", "kind": "CronJob", "metadata": {"name": "nightly"}, "spec": spec}).to_string()
}

pub fn objects_to_workloads_without_a_pod(cluster: &Cluster) -> Result<()> {
    for (manifest, expected) in [
        (dormant_agents(OWN_IMAGE, "[agent]"), ["deployment/agents", "command: [", "--dkron-mirrors"]),
        (dormant_agents(OWN_IMAGE, "[--retry-join=opted]"), ["deployment/agents", "would be refused", "DKHA-006"]),
        (cron_job(OWN_IMAGE), ["cronjob/nightly", "command: [", "--dkron-mirrors"]),
    ] {
        let namespace = with_plain_servers(cluster)?;
        namespace.apply(&manifest)?;
        expect_objection(&namespace, "opt-in", &expected)?;
    }
    Ok(())
}

pub fn objects_to_a_quota_without_room_for_all_secrets(cluster: &Cluster) -> Result<()> {
    for command in ["opt-in", "opt-out"] {
        let namespace = with_plain_servers(cluster)?;
        if command == "opt-out" {
            namespace.opt_in()?;
            namespace.run(&["delete", "pod", "opted-0"])?;
            wait_until("both Secrets", CONTROLLER_TIMEOUT, || {
                Ok((namespace.kubectl.list_json("secrets", &namespace.name)?.len() == 2).then_some(()))
            })?;
        }
        namespace.run(&["create", "quota", "team", "--hard=count/secrets=2"])?;
        wait_until("the quota's status", CONTROLLER_TIMEOUT, || {
            Ok(namespace.get("quota", "team")?["status"]["used"].is_object().then_some(()))
        })?;
        expect_objection(&namespace, command, &["ResourceQuota team", "count/secrets to 3"])?;
    }
    Ok(())
}

/// An unknown entry point is refused wherever a person is there to read the message, and never when Kubernetes creates a pod.
pub fn unknown_entry_point_is_refused_but_keeps_its_pods(cluster: &Cluster) -> Result<()> {
    let namespace = with_plain_servers(cluster)?;
    let is_refused = |output: Output| {
        let error = output.expect_failure()?;
        ensure!(error.contains("command: [") && error.contains("--dkron-mirrors"), "{error}");
        Ok(())
    };
    namespace.apply(&dormant_agents(OWN_IMAGE, "[agent]").replace("replicas: 0", "replicas: 1"))?;
    namespace.wait_for_pods("agents", 1)?;
    let label = ["label", "namespace", &namespace.name, &format!("{INJECTION}=enabled")];
    is_refused(namespace.kubectl.run(&label, None)?)?;

    // Without a pod, the webhook cannot see the workload. That is how 0.9.0 has left it, too.
    namespace.run(&["scale", "deployment/agents", "--replicas=0"])?;
    namespace.wait_for_pods("agents", 0)?;
    namespace.opt_in()?;
    namespace.run(&["scale", "deployment/agents", "--replicas=2"])?;
    ensure!(namespace.wait_for_pods("agents", 2)?.iter().all(is_injected_pod), "an agent is not injected");
    let report = run_cli(&namespace.kubectl, &["check", "-n", &namespace.name])?.stdout;
    ensure!(report.contains("DKHA-120: a pod of Deployment agents"), "{report}");

    is_refused(namespace.kubectl.run(&["rollout", "restart", "deployment/agents"], None)?)?;
    is_refused(namespace.kubectl.run(&["set", "image", "statefulset/opted", &format!("dkron={OWN_IMAGE}")], None)?)?;
    is_refused(namespace.kubectl.apply(&cron_job(OWN_IMAGE), &[])?)?;
    namespace.apply(&dormant_agents(OWN_IMAGE, "[agent]\n        command: [/etc/start]")).map(drop)
}

/// For each manifest of the corpus, either the command objects, or each workload can make a pod that runs dkron as before.
pub fn corpus_is_objected_to_or_runs_as_before(cluster: &Cluster) -> Result<()> {
    let (mut objected, mut proven) = (0, 0);
    for file in corpus::valid_files()? {
        let mut workloads = corpus::parse_objects(&fs::read(&file)?)?;
        workloads.retain(|object| object["kind"] != "Pod" && next_pod(object.clone()).is_some());
        if workloads.is_empty() {
            continue;
        }
        let namespace = with_plain_servers(cluster)?;
        let title = || file.display().to_string();
        let pods: Vec<_> =
            workloads.into_iter().filter_map(|it| create(&namespace, it).transpose()).collect::<Result<_>>()?;
        if objections(&namespace, "opt-in").with_context(title)?.is_empty() {
            namespace.opt_in().with_context(title)?;
            pods.iter().try_for_each(|pod| compare(&namespace, pod)).with_context(title)?;
            proven += 1;
        } else {
            objected += 1;
        }
        namespace.run(&["delete", "namespace", &namespace.name, "--wait=false"])?;
    }
    cluster.add_summary_note(format!(
        "opt-in of the corpus: {proven} manifests run as before, and {objected} are objected to"
    ));
    ensure!(proven > 2 * objected && objected > 0, "{proven} manifests run as before, and {objected} are objected to");
    Ok(())
}

struct PlainPod {
    manifest: Value,
    stored: Value,
}

/// Returns `None` if the workload cannot make a pod even as plain dkron.
fn create(namespace: &Namespace, mut workload: Value) -> Result<Option<PlainPod>> {
    json_patch::merge(&mut workload, &json!({"metadata": {"namespace": null}}));
    let created =
        namespace.kubectl.run(&["create", "--validate=warn", "-ojson", "-f-"], Some(&workload.to_string()))?;
    let Ok(workload) = created.json() else { return Ok(None) };
    let mut manifest = next_pod(workload.clone()).context("no pod")?;
    manifest["metadata"]["ownerReferences"][0]["uid"] = workload["metadata"]["uid"].clone();
    if let Some(name) = manifest["metadata"]["name"].as_str() {
        // The pod of that name exists, and a name without an ordinal belongs to any StatefulSet.
        manifest["metadata"]["name"] = format!("{name}-next").into();
    }
    if let Some(account) = manifest["spec"]["serviceAccountName"].as_str() {
        namespace.kubectl.run(&["create", "serviceaccount", account], None)?;
    }
    Ok(dry_run(namespace, &manifest).ok().map(|stored| PlainPod { manifest, stored }))
}

fn dry_run(namespace: &Namespace, pod: &Value) -> Result<Value> {
    namespace.kubectl.run(&["create", "--dry-run=server", "-ojson", "-f-"], Some(&pod.to_string()))?.ok()?.json()
}

/// A job gets its user from the security contexts, and its variables and tags from the command line and `env`.
fn compare(namespace: &Namespace, PlainPod { manifest, stored }: &PlainPod) -> Result<()> {
    let (before, after) = (&stored["spec"], &dry_run(namespace, manifest)?["spec"]);
    ensure!(before["securityContext"] == after["securityContext"], "the pod's security context has changed");
    let items = |list: &Value| list.as_array().cloned().unwrap_or_default();
    for (old, new) in items(&before["containers"]).iter().zip(items(&after["containers"])) {
        for field in ["name", "securityContext", "args", "envFrom", "workingDir"] {
            ensure!(old[field] == new[field], "{field} has changed from {} to {}", old[field], new[field]);
        }
        ensure!(
            items(&old["env"]).iter().all(|it| items(&new["env"]).contains(it)),
            "a variable has changed: {}",
            new["env"]
        );
        let is_annotated = ["dkron-ha.io/command", "dkron-ha.io/dkron-mirrors"]
            .iter()
            .any(|key| stored["metadata"]["annotations"][key].is_string());
        let is_official =
            old["image"].as_str().is_some_and(|it| it.contains("dkron/dkron") || it.contains("distribworks/"));
        let keeps_entry_point = match items(&old["command"]) {
            command if command.is_empty() => new["command"].is_null() || is_annotated || is_official,
            command => items(&new["command"]).ends_with(&command),
        };
        ensure!(keeps_entry_point, "{} starts with {}", old["image"], new["command"]);
    }
    Ok(())
}
