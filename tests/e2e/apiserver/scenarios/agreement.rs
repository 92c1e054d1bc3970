//! Builds random namespaces, and checks that the webhook, the controller and the commands find the same clusters in them.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, Result, ensure};
use dkron_ha::common::names::label::{INJECT, INJECTION, POD_NAME};
use fastrand::Rng;
use serde_json::{Value, json};
use test_support::wait::wait_until;

use super::cli::run_cli;
use super::samples::WEB_SET;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::inspect::is_injected_pod;
use crate::namespace::Namespace;

/// No other word in a command's output may be one of these.
const NAMES: [&str; 3] = ["alpha", "beta", "gamma"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    Injected,
    /// Its pods are from before the opt-in.
    Plain,
    OptedOut,
    Mixed,
    Stopped,
    /// Its pods are injected, and a template that has opted out waits behind a partition.
    Canary,
    /// A backup tool has restored a pod, but not yet its StatefulSet.
    Orphaned,
    BarePods,
}

const SHAPES: [Shape; 8] = [
    Shape::Injected,
    Shape::Plain,
    Shape::OptedOut,
    Shape::Mixed,
    Shape::Stopped,
    Shape::Canary,
    Shape::Orphaned,
    Shape::BarePods,
];

type Names = BTreeSet<&'static str>;

pub fn every_part_finds_the_same_clusters(cluster: &Cluster) -> Result<()> {
    for (seed, first) in (0..).zip([SHAPES; 2].concat()) {
        let random = &mut Rng::with_seed(seed);
        let mut shapes = BTreeMap::from([(NAMES[0], first)]);
        for name in &NAMES[1..random.usize(1..=NAMES.len())] {
            shapes.insert(name, SHAPES[random.usize(..SHAPES.len())]);
        }
        let namespace = build(cluster, &shapes)?;
        compare(&namespace, &shapes).with_context(|| format!("seed {seed}: {shapes:?}"))?;
    }
    Ok(())
}

fn build(cluster: &Cluster, shapes: &BTreeMap<&'static str, Shape>) -> Result<Namespace> {
    let namespace = cluster.new_namespace("agreement", &[])?;
    namespace.apply(WEB_SET)?;
    let is_older = |shape: Shape| matches!(shape, Shape::Plain | Shape::Mixed);
    for (name, shape) in shapes.iter().filter(|(_, shape)| is_older(**shape)) {
        create(&namespace, name, *shape)?;
    }
    namespace.opt_in()?;
    for (name, shape) in shapes {
        if !is_older(*shape) {
            create(&namespace, name, *shape)?;
        }
        if *shape == Shape::Canary {
            let template = json!({"metadata": {"labels": {INJECT: "false"}}});
            let patch = json!({"spec": {"updateStrategy": {"rollingUpdate": {"partition": 2}}, "template": template}});
            namespace.run(&["patch", "statefulset", name, "-p", &patch.to_string()])?;
            namespace.wait_for_observed_set(name)?;
        }
        if matches!(shape, Shape::Canary | Shape::Mixed) {
            namespace.run(&["delete", "pod", &format!("{name}-0")])?;
            let pods = namespace.wait_for_pods(name, 2)?;
            ensure!(is_injected_pod(&pods[0]), "the new pod of the {shape:?} cluster is plain: {}", pods[0]);
        }
    }
    Ok(namespace)
}

fn create(namespace: &Namespace, name: &str, shape: Shape) -> Result<()> {
    let container = json!({"name": "dkron", "image": "dkron/dkron:4.2.1", "args": ["agent", "--server"]});
    let mut template = json!({"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}});
    if matches!(shape, Shape::Orphaned | Shape::BarePods) {
        let pod_name = format!("{name}-0");
        let labels = json!({POD_NAME: (shape == Shape::Orphaned).then_some(&pod_name)});
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod_name, "labels": labels}});
        json_patch::merge(&mut template, &pod);
        return namespace.apply(&template.to_string()).map(drop);
    }
    let replicas = if shape == Shape::Stopped { 0 } else { 2 };
    let labels = if shape == Shape::OptedOut { json!({INJECT: "false"}) } else { json!({}) };
    let spec = json!({
        "replicas": replicas, "serviceName": name, "podManagementPolicy": "Parallel",
        "selector": {"matchLabels": {"app": name}}, "template": template,
    });
    let metadata = json!({"name": name, "labels": labels});
    namespace.apply(
        &json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec}).to_string(),
    )?;
    namespace.wait_for_pods(name, replicas)?;
    (0..replicas).try_for_each(|ordinal| namespace.mark_ready(&format!("{name}-{ordinal}")))?;
    wait_until("the StatefulSet's status", CONTROLLER_TIMEOUT, || {
        let status = namespace.get("statefulset", name)?["status"].take();
        Ok((status["readyReplicas"].as_u64().unwrap_or(0) == replicas as u64).then_some(()))
    })
}

fn compare(namespace: &Namespace, shapes: &BTreeMap<&'static str, Shape>) -> Result<()> {
    let except = |left_out: &[Shape]| -> Names {
        shapes.iter().filter(|(_, shape)| !left_out.contains(shape)).map(|(name, _)| *name).collect()
    };
    let (all, injected) = (except(&[]), except(&[Shape::Plain, Shape::OptedOut]));
    let run = |arguments: &[&str]| run_cli(&namespace.kubectl, arguments);

    let managed = except(&[Shape::Plain, Shape::OptedOut, Shape::Orphaned]);
    agrees("the controller", &managed, || {
        let services = namespace.run(&["get", "services", "-oname"])?.stdout;
        Ok(services.lines().filter(|line| line.ends_with("-leader")).collect::<Vec<_>>().join(" "))
    })?;
    agrees("the webhook", &injected, || {
        let unlabel = ["label", "namespace", &namespace.name, &format!("{INJECTION}-"), "--dry-run=server"];
        Ok(namespace.kubectl.run(&unlabel, None)?.stderr)
    })?;
    agrees("status", &injected, || {
        let report = run(&["status", "-o", "json"])?.json().unwrap_or_default();
        Ok(report["clusters"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|it| it["name"].clone())
            .collect::<Value>()
            .to_string())
    })?;
    agrees("check", &injected, || {
        let is_about_a_cluster = |line: &&str| line.contains("jobs of") || line.contains("a job of");
        Ok(run(&["check", "-n", &namespace.name])?
            .stdout
            .lines()
            .filter(is_about_a_cluster)
            .collect::<Vec<_>>()
            .join(" "))
    })?;
    // No dkron runs here, so these commands name the cluster that they have chosen, or those from which the user must choose.
    agrees("jobs", if injected.is_empty() { &all } else { &injected }, || Ok(run(&["jobs", "list"])?.stderr))?;
    agrees("opt-in", &all, || run(&["opt-in", "--dry-run"]).map(|output| output.stdout + &output.stderr))
}

/// Waits until the text of `ask` mentions exactly the `expected` clusters.
fn agrees(part: &str, expected: &Names, ask: impl Fn() -> Result<String>) -> Result<()> {
    let mut text = String::new();
    let result = wait_until(&format!("{part} to find {expected:?}"), CONTROLLER_TIMEOUT, || {
        text = ask()?;
        let found: Names = NAMES.into_iter().filter(|name| text.contains(name)).collect();
        Ok((found == *expected).then_some(()))
    });
    result.context(text)
}
