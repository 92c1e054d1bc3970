//! A server returns at a new address while there is no leader, and wins the election. The others must learn that address.

use anyhow::{Context, Result, ensure};
use test_support::report::{Row, Times};
use test_support::wait::wait_until_with;

use crate::cluster::{Cluster, ClusterSpec, Dkron};
use crate::report::RowExt as _;

use super::{form_cluster, seconds};

/// With dkron 3 the followers keep the old address, as `docs/internals/lifecycle.md` says.
pub fn logs_its_address() -> Result<()> {
    let dkron = Dkron::primary()?;
    let elapsed = Cluster::with(ClusterSpec::new(&dkron, 3), "moved-leader", |cluster| {
        let servers = form_cluster(cluster, 3)?;
        cluster.wait_for_same_raft_config(&servers, seconds(30))?;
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
        cluster.wait_for_same_raft_config(&servers, seconds(30))?;
        ensure!(cluster.leader() == Some(moved), "another server has won the election");
        Ok(cluster.since(start))
    })?;
    Row::new("a server returns at a new address and is elected", &dkron, 1, "all servers store its new address")
        .measure("same Raft configuration after", Times(vec![elapsed]))
        .finish()
}
