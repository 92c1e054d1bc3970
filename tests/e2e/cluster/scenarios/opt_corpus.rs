//! Opts in a seeded sample of the corpus (`tests/fixtures/manifests`), and compares what a job sees before and after.
//!
//! `DKRON_HA_SEED` selects another sample. The API server suite takes the whole corpus, but runs no dkron.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use dkron_ha::common::k8s::manifest;
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::{Value, json};
use test_support::cases;
use test_support::http;
use test_support::pod_client::jobs;
use test_support::wait::{TimedOut, wait_until};

use super::adoption::wait_for_leader;
use super::opt_commands::run_until_done;
use super::{STARTUP_TIMEOUT, seconds};
use crate::cluster::Cluster;
use crate::servers::{REQUEST_TIMEOUT, Servers};

const CORPUS_DIR: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/manifests");
const SAMPLE_SIZE: usize = 5;

pub fn sample_is_objected_to_or_runs_as_before(cluster: &Cluster) -> Result<()> {
    let seed = cases::seed().unwrap_or(1);
    let mut files: Vec<_> = fs::read_dir(CORPUS_DIR)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?;
    files.sort();
    fastrand::Rng::with_seed(seed).shuffle(&mut files);
    let mut compared = 0;
    for file in &files {
        let Some(servers) = start_if_it_runs_as_plain_dkron(cluster, file)? else { continue };
        let is_injected = opt_in(&servers).with_context(|| file.display().to_string())?;
        println!("{}: {}", file.display(), if is_injected { "runs as before" } else { "objected to" });
        servers.run_kubectl(&["delete", "namespace", &servers.namespace, "--wait=false"])?;
        compared += usize::from(is_injected);
        if compared == SAMPLE_SIZE {
            break;
        }
    }
    ensure!(compared == SAMPLE_SIZE, "only {compared} manifests were opted in");
    Ok(())
}

/// Most of the manifests have no join settings, so each runs as a single server.
fn start_if_it_runs_as_plain_dkron<'c>(cluster: &'c Cluster, file: &Path) -> Result<Option<Servers<'c>>> {
    let documents = fs::read(file).ok().and_then(|text| manifest::read(&text).ok()).unwrap_or_default();
    let mut objects: Vec<Value> = documents.iter().map(|it| it.json.parse()).collect::<Result<_, _>>()?;
    // An autoscaler would add servers in the middle of the opt-in, which then stops.
    objects.retain(|object| object["kind"] != "Namespace" && object["kind"] != "HorizontalPodAutoscaler");
    for object in &mut objects {
        json_patch::merge(object, &json!({"metadata": {"namespace": null}}));
    }
    let Some(set) = objects.iter_mut().find(|object| object["kind"] == "StatefulSet") else { return Ok(None) };
    let name = set["metadata"]["name"].as_str().unwrap_or_default().to_owned();
    set["spec"]["replicas"] = 1.into();
    let container = &mut set["spec"]["template"]["spec"]["containers"][0];
    if !container["image"].as_str().is_some_and(|image| image.starts_with("dkron/dkron:")) {
        return Ok(None);
    }
    if let Some(args) = container["args"].as_array_mut().filter(|args| args.contains(&"agent".into())) {
        args.push("--bootstrap-expect=1".into());
    }
    let text = objects.iter().map(Value::to_string).collect::<Vec<_>>().join("\n---\n");
    let Ok(servers) = Servers::apply_uninjected(cluster, "corpus", &text) else { return Ok(None) };
    let servers = servers.with_set_name(&name);
    match wait_for_leader(&servers, seconds(30)) {
        Ok(_) => Ok(Some(servers)),
        Err(error) if error.is::<TimedOut>() => {
            servers.run_kubectl(&["delete", "namespace", &servers.namespace, "--wait=false"]).map(|_| None)
        }
        Err(error) => Err(error),
    }
}

/// Returns whether the server is now injected.
fn opt_in(servers: &Servers<'_>) -> Result<bool> {
    let (before, pods) = (observe(servers, "before")?, servers.pod_uids()?);
    if let Err(error) = run_until_done(servers, &format!("opt-in {}", servers.set_name)) {
        let labels = servers.run_kubectl(&["get", "namespace", &servers.namespace, "--show-labels"])?.stdout;
        ensure!(!labels.contains("dkron-ha.io") && servers.pod_uids()? == pods, "something was changed: {error}");
        return Ok(false);
    }
    ensure!(servers.list()?[0].is_injected(), "the server is plain");
    let after = observe(servers, "after")?;
    let lost: Vec<_> = before.output.difference(&after.output).collect();
    ensure!(lost.is_empty(), "the job no longer sees {lost:?}, but {:?}", after.output);
    ensure!(before.tags == after.tags, "the tags have changed from {:?} to {:?}", before.tags, after.tags);
    Ok(true)
}

/// What a job sees, with a placeholder for the address of its pod.
struct Surroundings {
    /// The lines of `id`, `pwd` and `env`.
    output: BTreeSet<String>,
    tags: BTreeMap<String, String>,
}

fn observe(servers: &Servers<'_>, job: &str) -> Result<Surroundings> {
    let leader = wait_for_leader(servers, STARTUP_TIMEOUT)?;
    jobs::create(leader, job, "@every 2s", "busybox id; pwd; busybox env", &json!({}))?;
    let output = wait_until("a run", STARTUP_TIMEOUT, || {
        let mut runs = jobs::Executions::new();
        jobs::executions(leader, job, &mut runs)?;
        Ok(runs.into_values().find(|run| run.success).map(|run| run.output))
    })?;
    http::request((leader, DKRON_HTTP), "DELETE", &format!("/v1/jobs/{job}"), None, REQUEST_TIMEOUT)?;
    ensure!(output.contains("uid=") && output.contains("PATH="), "the job has printed {output}");
    let generalise = |text: &str| text.replace(&leader.to_string(), "ADDRESS");
    // dkron sets these for each job, and for each start of its plugin.
    let is_stable = |line: &&str| !line.starts_with("ENV_JOB_NAME=") && !line.starts_with("PLUGIN_");
    let members = http::get((leader, DKRON_HTTP), "/v1/members", REQUEST_TIMEOUT)?.json()?;
    let mut members = members.as_array().into_iter().flatten();
    let member = members.find(|member| member["Addr"] == leader.to_string()).context("the leader is no member")?;
    Ok(Surroundings {
        output: output.lines().filter(is_stable).map(generalise).collect(),
        tags: serde_json::from_str(&generalise(&member["Tags"].to_string()))?,
    })
}
