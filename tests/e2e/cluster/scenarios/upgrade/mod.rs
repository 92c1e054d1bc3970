//! Upgrades, downgrades and uninstalls dkron-ha while a dkron cluster is running.

mod own_accounts;
mod previous_release;
mod record;
mod reports;

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::injected::SIDECAR_CONTAINER;
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::{Value, json};
use test_support::report::{Row, Times};
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::images;
use crate::leader_watcher::LeaderWatcher;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers, job_names};

use super::adoption::{IDLE_JOB_COUNT, create_idle_jobs};
use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

pub use own_accounts::from_the_previous_release_with_own_accounts;
pub use previous_release::from_the_previous_release;
pub use record::record_stored_data;
pub use reports::{from_the_previous_release_with_faults, from_the_previous_release_with_reports};

/// Rolls the servers from dkron-ha's first release to the current one and back, so that both releases run side by side
/// during each rollout. No job may be lost.
pub fn from_the_first_release(cluster: &Cluster) -> Result<()> {
    let row = Row::new(
        cluster,
        "servers are rolled from the first release to the current one, and back",
        "all jobs kept; <= 3 s without a leader; each rollout <= 120 s",
    );
    let servers = start_on_first_release(cluster)?;
    servers.create_tick_job("tick")?;
    let job_count = IDLE_JOB_COUNT + 1;
    let watcher = LeaderWatcher::via_service(&servers)?;
    let mut rollout_times = Times::default();
    for image in [images::DKRON_HA, images::DKRON_HA_FIRST] {
        set_injected_image(&servers, image)?;
        rollout_times.push(wait_for_release(&servers, image)?);
    }
    let stats = watcher.finish()?;
    let jobs_kept = job_names(servers.leader_address()?)?.len();
    row.measure("each rollout", &rollout_times)
        .measure_time("longest leader gap", stats.longest_gap)
        .measure("jobs", format!("{jobs_kept} of {job_count}"))
        .at_most(rollout_times.longest(), seconds(120), "a rollout")
        .at_most(stats.longest_gap, seconds(3), "the longest gap without a leader")
        .check(jobs_kept == job_count, "jobs were lost")
        .finish()
}

/// Runs four servers, one for each way to combine a wrapper and a sidecar from dkron-ha's first and current releases.
/// The cluster must be healthy after each server restarts, and keep its jobs.
pub fn mixed_wrappers_and_sidecars(cluster: &Cluster) -> Result<()> {
    let row = Row::new(
        cluster,
        "all four combinations of wrappers and sidecars from the first and the current release",
        "four ready voters and one leader label after each server restarts; all jobs kept",
    );
    let servers = start_on_first_release(cluster)?;
    // Set `rollingUpdate.partition` to 2, so that dkron-0 and dkron-1 stay on dkron-ha's first release, while dkron-2
    // and dkron-3 get the current release.
    let partition = "spec: {updateStrategy: {rollingUpdate: {partition: 2}}}";
    servers.run_kubectl(&["patch", "statefulset", "dkron", "-p", partition])?;
    set_injected_image(&servers, images::DKRON_HA)?;
    servers.run_kubectl(&["scale", "statefulset/dkron", "--replicas=4"])?;
    wait_until("two ready servers of the current release", seconds(120), || {
        let is_upgraded = |server: &&Server| *wrapper_image(server) == images::DKRON_HA && server.is_ready;
        Ok((servers.list()?.iter().filter(is_upgraded).count() == 2).then_some(()))
    })?;
    // Mix the dkron-ha releases within two pods: dkron-1 keeps the first release's wrapper and gets the current
    // sidecar, and dkron-3 keeps the current wrapper and gets the first release's sidecar.
    for (pod, image) in [("dkron-1", images::DKRON_HA), ("dkron-3", images::DKRON_HA_FIRST)] {
        servers.run_kubectl(&["set", "image", "pod", pod, &format!("{SIDECAR_CONTAINER}={image}")])?;
    }
    for name in ["dkron-0", "dkron-1", "dkron-2", "dkron-3"] {
        let before = servers.get(name)?;
        let node = cluster.nodes().values().find(|node| before.pod["spec"]["nodeName"] == *node.name).cloned();
        let node = node.context("the pod is not on any node")?;
        // Restart the dkron container, so that a change of the sidecar's image takes effect. The old sidecar does not
        // exit until the wrapper has stopped, and only then can the new sidecar start.
        node.terminate_container(&before.uid, "dkron")?;
        wait_until("the wrapper to restart next to the desired sidecar", seconds(360), || {
            let current = servers.get(name)?;
            let sidecar_image = current.pod["spec"]["initContainers"][1]["image"].as_str().unwrap_or_default();
            let has_sidecar_restarted = current.pod["status"]["initContainerStatuses"][1]["restartCount"] != 0;
            let has_desired_sidecar = *wrapper_image(&current) == sidecar_image || has_sidecar_restarted;
            Ok((current.restarts > before.restarts && current.is_ready && has_desired_sidecar).then_some(()))
        })?;
        servers.wait_until_healthy(4, seconds(120))?;
    }
    let jobs_kept = job_names(servers.leader_address()?)?.len();
    row.measure("jobs", format!("{jobs_kept} of {IDLE_JOB_COUNT}"))
        .check(jobs_kept == IDLE_JOB_COUNT, "jobs were lost")
        .finish()
}

/// Starts three servers that are injected with the image of dkron-ha's first release, and creates jobs on them that
/// never run.
fn start_on_first_release(cluster: &Cluster) -> Result<Servers<'_>> {
    let labels = "      labels: {app: dkron, role: server}";
    let annotated = format!("      annotations: {{dkron-ha.io/image: '{}'}}\n{labels}", images::DKRON_HA_FIRST);
    let servers = Servers::apply(cluster, "first", &PLAIN_MANIFEST.replacen(labels, &annotated, 1))?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    create_idle_jobs(servers.leader_address()?)?;
    Ok(servers)
}

/// Sets the annotation `dkron-ha.io/image` in the servers' pod template, which selects the dkron-ha image to inject.
/// This starts a rollout.
fn set_injected_image(servers: &Servers<'_>, image: &str) -> Result<()> {
    let patch = json!({"spec": {"template": {"metadata": {"annotations": {"dkron-ha.io/image": image}}}}});
    servers.run_kubectl(&["patch", "statefulset", "dkron", "-p", &patch.to_string()]).map(drop)
}

/// Waits until a rollout has ended and the three servers are healthy, and returns how long that took. Fails unless all
/// of them then have the wrapper from `image`.
fn wait_for_release(servers: &Servers<'_>, image: &str) -> Result<Duration> {
    let started_at = Instant::now();
    servers.wait_for_rollout(seconds(240))?;
    servers.wait_until_healthy(3, seconds(60))?;
    for server in servers.list()? {
        let actual = wrapper_image(&server);
        ensure!(actual == image, "{} has the wrapper from {actual} instead of {image}", server.name);
    }
    Ok(started_at.elapsed())
}

/// Returns the image of the init container that copies the wrapper into the pod.
fn wrapper_image(server: &Server) -> &Value {
    &server.pod["spec"]["initContainers"][0]["image"]
}

/// Uninstalls dkron-ha by deleting its webhook configuration and then its manifests. No object may be left behind, and
/// running dkron pods must be unaffected. This must be the last scenario.
pub fn uninstall_leaves_nothing(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "uninstall", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let original_uids = servers.pod_uids()?;
    let watcher = LeaderWatcher::via_service(&servers)?;
    let started_at = Instant::now();
    uninstall(cluster)?;
    let uninstall_time = started_at.elapsed();
    let leftovers: Vec<String> =
        cluster.list_objects()?.difference(cluster.objects_before_install()).cloned().collect();
    servers.wait_until_healthy(3, seconds(30))?;
    let stats = watcher.finish()?;
    Row::new(cluster, "dkron-ha is uninstalled", "no object is left behind; the dkron pods keep running")
        .measure_time("uninstalled after", uninstall_time)
        .measure("objects before the installation", cluster.objects_before_install().len())
        .measure("objects left behind", leftovers.len())
        .check_leader_gap(&stats)
        .check(leftovers.is_empty(), &format!("these objects were left behind: {leftovers:?}"))
        .check(servers.pod_uids()? == original_uids, "pods were replaced")
        .finish()
}

fn uninstall(cluster: &Cluster) -> Result<()> {
    let kubectl = cluster.kubectl();
    kubectl.run(&["delete", "mutatingwebhookconfiguration", INSTALLATION], None)?.ok()?;
    let manifests = cluster.manifests(images::DKRON_HA)?;
    kubectl.run(&["delete", "--ignore-not-found", "--wait=false", "-f", "-"], Some(&manifests))?.ok()?;
    cluster.kill_webhook_pods()?;
    wait_until("dkron-ha's namespace to be gone", seconds(180), || {
        Ok(kubectl.find("namespace", "", INSTALLATION)?.is_none().then_some(()))
    })
}
