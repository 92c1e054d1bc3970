//! Upgrades dkron itself, one server at a time.
//!
//! The CLI of dkron 4.0.8 cannot talk to servers of later versions, nor the reverse, so it cannot be relied on to read
//! the Raft configuration during an upgrade. After upgrading a server, this scenario therefore only waits for that
//! server to be ready.

use anyhow::Result;
use test_support::report::{Row, Times};
use test_support::skip::NotApplicable;
use test_support::wait::pause;

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, seconds};

pub fn rolling_upgrade() -> Result<()> {
    let releases = Dkron::releases()?;
    let upgrade = releases.split_first().filter(|(_, later)| !later.is_empty());
    let (first, later) = upgrade.ok_or(NotApplicable("it needs DKRON_BIN_V3 and DKRON_BIN"))?;
    let mut ready_times = Times::default();
    let mut leaderless = Times::default();
    Cluster::with(ClusterSpec::new(first, 3), "versions", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        for next in later {
            cluster.upgrade(next)?;
            let start = cluster.now();
            // Like the StatefulSet controller, replace the highest ordinal first, whichever server is the leader.
            for server in servers.iter().rev() {
                cluster.restart(*server)?;
                ready_times.push(cluster.wait_until_ready(*server, seconds(120))?);
            }
            pause(seconds(3))?;
            leaderless.push(cluster.leadership_since(start).longest_gap());
        }
        Ok(())
    })?;
    let names: Vec<String> = releases.iter().map(ToString::to_string).collect();
    Row::new(&format!("dkron is upgraded: {}", names.join(", ")), first, 1, "ready <= 20 s; leaderless <= 3 s")
        .measure("ready after each restart", &ready_times)
        .measure("leaderless", &leaderless)
        .at_most(ready_times.longest(), seconds(20), "becoming ready")
        .at_most(leaderless.longest(), seconds(3), "the longest leaderless period")
        .finish()
}
