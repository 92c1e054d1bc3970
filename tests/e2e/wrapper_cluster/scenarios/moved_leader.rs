//! A server returns at a new address while there is no leader, and wins the election. The others must learn that address.

use anyhow::{Context, Result, ensure};
use test_support::report::{Row, Times};
use test_support::wait::wait_until_with;

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, seconds};

/// With dkron 3 the followers keep the old address, as `docs/lifecycle.md` says.
pub fn logs_its_address() -> Result<()> {
    let dkron = Dkron::primary()?;
    let elapsed = Cluster::with(ClusterSpec::new(&dkron, 3), "moved-leader", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        let wait_for_same_config = || {
            wait_until_with("all servers to have the leader's Raft configuration", seconds(30), seconds(1), || {
                let has_it = |config: &Vec<_>| {
                    servers.iter().all(|server| cluster.raft_config_of(*server).is_ok_and(|own| own == *config))
                };
                Ok(cluster.raft_config().filter(has_it).map(drop))
            })
        };
        wait_for_same_config()?;
        // The leader has the longest log, so both followers will vote for it. They cannot ask anyone for a vote.
        let moved = cluster.leader().context("no leader")?;
        let [first, second] = [(moved + 1) % 3, (moved + 2) % 3];
        let _between_followers = [cluster.block_raft(first, second)?, cluster.block_raft(second, first)?];
        cluster.kill(moved)?;
        wait_until_with("the followers to lose their leader", seconds(60), seconds(1), || {
            Ok((!cluster.knows_leader(first) && !cluster.knows_leader(second)).then_some(()))
        })?;
        let start = cluster.now();
        cluster.start(moved)?;
        let _to_the_new_address = [cluster.block_raft(first, moved)?, cluster.block_raft(second, moved)?];
        cluster.wait_until_settled(&servers, start, seconds(240))?;
        wait_for_same_config()?;
        ensure!(cluster.leader() == Some(moved), "another server has won the election");
        Ok(cluster.since(start))
    })?;
    Row::new("a server returns at a new address and is elected", &dkron, 1, "all servers store its new address")
        .measure("same Raft configuration after", Times(vec![elapsed]))
        .finish()
}
