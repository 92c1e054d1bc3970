//! Upgrades, downgrades and uninstalls dkron-ha while a dkron cluster is running.

mod previous_release;
mod record;
mod reports;
mod under_load;

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::Value;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::images;
use crate::leader_watcher::LeaderWatcher;
use crate::report::RowExt as _;
use crate::servers::{Server, Servers};

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

pub use previous_release::from_the_previous_release;
pub use record::record_stored_data;
pub use reports::{from_the_previous_release_with_faults, from_the_previous_release_with_reports};
pub use under_load::from_the_previous_release_under_load;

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
