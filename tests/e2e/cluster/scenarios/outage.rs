//! Nobody admits pods for a while.

use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;

use crate::figures::Row;
use crate::installed::Cluster;
use crate::servers::Servers;
use crate::watcher::Watcher;

use super::{FORMED_WITHIN, PLAIN, seconds};

/// No replica of the webhook while a pod is to come back.
pub fn of_the_webhook(cluster: &Cluster) -> Result<()> {
    let servers = Servers::apply(cluster, "webhook-down", PLAIN)?;
    servers.until_whole(3, FORMED_WITHIN)?;
    let watcher = Watcher::of(&servers)?;
    let scale = |replicas: &str| {
        cluster.kubectl().run(&["scale", "deployment", INSTALLATION, "-n", INSTALLATION, replicas], None)?.ok()
    };
    scale("--replicas=0")?;
    cluster.end_replicas()?;
    let follower = servers.follower()?;
    servers.delete(&follower, &[])?;
    thread::sleep(seconds(20));
    let meanwhile = servers.all()?;
    ensure!(
        !meanwhile.iter().any(|server| server.name == follower.name && server.uid != follower.uid),
        "the pod came without the webhook"
    );
    scale("--replicas=2")?;
    cluster.until_rolled_out()?;
    let begun = Instant::now();
    servers.until_whole(3, seconds(300))?;
    let took = begun.elapsed();
    let seen = watcher.seen()?;
    Row::new(
        cluster,
        "a follower deleted while no webhook runs",
        "no plain pod comes; it is back <= 60 s after the webhook; a leader all the time",
    )
    .took("three voters after the webhook is back", took)
    .never_long_without_a_leader(&seen)
    .at_most(took, seconds(60), "coming back")
    .claim(seen.changes() == 0, "the leader changed")
    .finish()
}
