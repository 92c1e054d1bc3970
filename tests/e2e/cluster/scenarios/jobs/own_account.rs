//! Backs up a cluster whose pods mount the token of their own ServiceAccount, as those of the official chart do.

use anyhow::Result;
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::OWN_ACCOUNT_MANIFEST;

use super::fixture::{BackedUpCluster, EXPECTED, wait_for_leader};

/// Destroys all volumes, after which all jobs must return.
pub fn restores_with_own_service_account(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, OWN_ACCOUNT_MANIFEST, 20)?;
    fixture.servers.run_kubectl(&["delete", "pvc", "--all", "--wait=false"])?;
    fixture.servers.kill(&["dkron-0", "dkron-1", "dkron-2"])?;
    wait_for_leader(&fixture.servers)?;
    let row =
        fixture.check_jobs_return(Row::new(cluster, "20 jobs, own ServiceAccount, all volumes lost", EXPECTED))?;
    fixture.wait_for_restore_event()?;
    row.check(fixture.events("JobsNotCopied")?.is_empty(), "an Event says that there is no backup").finish()
}
