//! Checks `desired.json`, the file in which the sidecar passes the state of the StatefulSet to the wrapper.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use dkron_ha::common::clock;
use dkron_ha::common::protocol::desired::DesiredState;
use dkron_ha::common::protocol::desired_file::{boot_id, from_json};
use serde_json::json;

use crate::cluster::Cluster;
use crate::server_set::{SERVER_COUNT, ServerSet};
use crate::sidecar::desired_file;

const UPDATE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// `desired.json` reflects the StatefulSet's pods, their IP addresses, a scale-down, and the StatefulSet's deletion.
pub fn desired_json_tracks_the_stateful_set(cluster: &Cluster) -> Result<()> {
    let mut servers = ServerSet::start(cluster, "desired")?;
    let set = servers.namespace.get("statefulset", "dkron")?;
    let pods = servers.namespace.wait_for_pods("dkron", SERVER_COUNT)?;
    wait_for_desired_state(&servers, "the initial state", |desired| {
        let set_matches = desired.replicas == 3 && !desired.ordered_ready && set["metadata"]["uid"] == *desired.set_uid;
        let pods_match = desired.pods.len() == SERVER_COUNT
            && desired.pods.iter().zip(&pods).all(|(listed, pod)| pod["metadata"]["uid"] == *listed.uid);
        set_matches && pods_match && desired.pods.iter().all(|pod| pod.ip.is_none() && !pod.deleting)
    })?;

    let pod_ip = |ordinal: usize| format!("10.20.0.{ordinal}");
    for (ordinal, pod) in pods.iter().enumerate() {
        let ip = pod_ip(ordinal);
        let status = json!({"status": {"phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}]}}).to_string();
        let name = pod["metadata"]["name"].as_str().unwrap_or_default();
        servers.namespace.run(&["patch", "pod", name, "--subresource=status", "-p", &status])?;
    }
    wait_for_desired_state(&servers, "the pods' IP addresses", |desired| {
        let listed_ips = desired.pods.iter().map(|pod| pod.ip.map(|ip| ip.to_string()));
        listed_ips.eq((0..SERVER_COUNT).map(|ordinal| Some(pod_ip(ordinal))))
    })?;

    // Stop the sidecar of the pod that the scale-down removes.
    servers.members[2].sidecar = None;
    servers.namespace.run(&["scale", "statefulset/dkron", "--replicas=2"])?;
    wait_for_desired_state(&servers, "the scale-down", |desired| desired.replicas == 2 && desired.pods.len() == 2)?;

    // A finalizer keeps the StatefulSet in the deleting state until the sidecar has seen it.
    let add_finalizer = r#"{"metadata":{"finalizers":["example.com/stay"]}}"#;
    servers.namespace.run(&["patch", "statefulset/dkron", "-p", add_finalizer])?;
    servers.namespace.run(&["delete", "statefulset/dkron", "--wait=false"])?;
    wait_for_desired_state(&servers, "the StatefulSet's deletion", |desired| desired.set_deleting)?;
    servers.namespace.run(&["patch", "statefulset/dkron", "-p", r#"{"metadata":{"finalizers":null}}"#])?;
    Ok(())
}

/// Waits until the first server's `desired.json`, parsed as the wrapper parses it, satisfies `condition`.
fn wait_for_desired_state(
    servers: &ServerSet<'_>,
    what: &str,
    condition: impl Fn(&DesiredState) -> bool,
) -> Result<()> {
    let started = Instant::now();
    let current_boot = boot_id().context("cannot read the kernel's boot ID")?;
    let file = desired_file(servers.members[0].directory.path());
    loop {
        let text = fs::read_to_string(&file).unwrap_or_default();
        if from_json(&text, &current_boot, clock::now().at).is_ok_and(|(desired, _)| condition(&desired)) {
            return Ok(());
        }
        if started.elapsed() > UPDATE_TIMEOUT {
            bail!("timed out after {UPDATE_TIMEOUT:?} waiting for desired.json to show {what}; it contains: {text}");
        }
        thread::sleep(POLL_INTERVAL);
    }
}
