//! Tests what happens to a dkron cluster while the webhook is down.

use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::leader_watcher::LeaderWatcher;
use crate::report::RowExt as _;
use crate::servers::Servers;

use super::{PLAIN_MANIFEST, STARTUP_TIMEOUT, seconds};

/// Deletes a follower while the webhook has no replicas. The pod must not be recreated until the webhook is back, and
/// the leader must not change.
pub fn webhook_down(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "webhook-down", PLAIN_MANIFEST)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let watcher = LeaderWatcher::via_service(&servers)?;
    let scale_webhook = |replicas: &str| {
        cluster.kubectl().run(&["scale", "deployment", INSTALLATION, "-n", INSTALLATION, replicas], None)?.ok()
    };
    scale_webhook("--replicas=0")?;
    cluster.kill_webhook_pods()?;
    let follower = servers.follower()?;
    servers.delete(&follower, &[])?;
    wait_until("the deleted follower to be gone", STARTUP_TIMEOUT, || {
        Ok(servers.list()?.iter().all(|server| server.uid != follower.uid).then_some(()))
    })?;
    thread::sleep(seconds(15));
    let was_recreated = servers.list()?.iter().any(|server| server.name == follower.name && server.uid != follower.uid);
    ensure!(!was_recreated, "the pod was recreated while the webhook was down");
    scale_webhook("--replicas=2")?;
    cluster.wait_for_webhook()?;
    let webhook_back_at = Instant::now();
    servers.wait_until_healthy(3, seconds(300))?;
    let recovery_time = webhook_back_at.elapsed();
    let stats = watcher.finish()?;
    let expected = "no uninjected pod is created; the server is back <= 60 s after the webhook; the leader stays";
    Row::new(cluster, "a follower is deleted while the webhook is down", expected)
        .measure_time("from the webhook's return to three voters", recovery_time)
        .check_leader_gap(&stats)
        .at_most(recovery_time, seconds(60), "replacing the follower")
        .check(stats.leader_changes() == 0, "the leader changed")
        .finish()
}
