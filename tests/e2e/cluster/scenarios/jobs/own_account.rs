//! Backs up a cluster whose pods mount the token of their own ServiceAccount, as those of the official chart do.

use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::JOB_BACKUP_SECRET;
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::images::PAUSE;
use crate::report::RowExt as _;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::Servers;

use super::definitions::{CRON_JOB, custom_job, generate_job};
use super::fixture::{BackedUpCluster, EXPECTED, wait_for_leader};

const MANIFEST: &str = include_str!("../../manifests/own-account.yaml");

/// The ServiceAccount in [`MANIFEST`].
const ACCOUNT: &str = "scheduler";

/// Destroys all volumes, after which all jobs must return. Then starts an unrelated pod with the same ServiceAccount.
/// The account must lose its access to the backup until the user opts in, which must not restart any server.
pub fn restores_with_own_service_account(cluster: &Cluster) -> Result<()> {
    let mut fixture = BackedUpCluster::start(cluster, MANIFEST, 20)?;
    fixture.servers.run_kubectl(&["delete", "pvc", "--all", "--wait=false"])?;
    fixture.servers.kill(&["dkron-0", "dkron-1", "dkron-2"])?;
    wait_for_leader(&fixture.servers)?;
    let row =
        fixture.check_jobs_return(Row::new(cluster, "20 jobs, own ServiceAccount, all volumes lost", EXPECTED))?;
    fixture.wait_for_restore_event()?;
    row.check(fixture.events("JobsNotCopied")?.is_empty(), "an Event says that there is no backup").finish()?;
    revokes_access_until_opt_in(&mut fixture)
}

fn revokes_access_until_opt_in(fixture: &mut BackedUpCluster<'_>) -> Result<()> {
    // Disable the cron job to avoid unrelated restarts: dkron 4.0 and the fake dkron exit if they lose leadership while
    // they record a run.
    let mut cron_job = generate_job(CRON_JOB);
    cron_job["disabled"] = true.into();
    fixture.write_jobs([cron_job])?;

    let servers = &fixture.servers;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let before = servers.incarnations()?;
    ensure!(can_read_backup(servers)? && !check_reports_no_backup(servers)?, "the account has no access to begin with");

    let overrides = json!({"spec": {"serviceAccountName": ACCOUNT}});
    servers.run_kubectl(&["run", "unrelated", "--image", PAUSE, &format!("--overrides={overrides}")])?;
    // The controller would notice the pod within two minutes. Any change to the StatefulSet saves that wait.
    servers.run_kubectl(&["annotate", "statefulset", "dkron", "example.com/reconcile=again"])?;
    wait_until("the account to lose its access", seconds(150), || Ok((!can_read_backup(servers)?).then_some(())))?;
    fixture.wait_for_event("JobsNotCopied", "DKHA-404")?;
    fixture.wait_for_event("JobsNotCopied", "unrelated")?;
    ensure!(check_reports_no_backup(servers)?, "`dkron-ha check` does not report DKHA-404");

    servers.run_kubectl(&["label", "statefulset", "dkron", "dkron-ha.io/allow-backup-access=true"])?;
    let opted_in_at = Instant::now();
    wait_until("the account to have access again", seconds(60), || Ok(can_read_backup(servers)?.then_some(())))?;
    let access_time = opted_in_at.elapsed();
    ensure!(!check_reports_no_backup(servers)?, "`dkron-ha check` still reports DKHA-404");
    fixture.write_jobs([custom_job("after-opt-in", &json!({}))])?;

    fixture.servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    let restarts = fixture.servers.describe_restarts(&before)?;
    let expected = "access revoked with DKHA-404; after the opt-in label, backups resume without a restart";
    Row::new(fixture.servers.cluster, "an unrelated pod uses the servers' ServiceAccount", expected)
        .measure_time("access back after", access_time)
        .check(restarts.is_empty(), &restarts.join("; "))
        .finish()
}

/// Asks the API server whether the servers' ServiceAccount may read the backup.
fn can_read_backup(servers: &Servers<'_>) -> Result<bool> {
    let user = format!("--as=system:serviceaccount:{}:{ACCOUNT}", servers.namespace);
    let output = servers.kubectl.run(&["auth", "can-i", "get", &format!("secret/{JOB_BACKUP_SECRET}"), &user], None)?;
    ensure!(output.stdout.starts_with("yes") || output.stdout.starts_with("no"), "{output}");
    Ok(output.status.success())
}

/// Whether `dkron-ha check` fails and reports DKHA-404.
fn check_reports_no_backup(servers: &Servers<'_>) -> Result<bool> {
    let script = format!("dkron-ha check -n {} || echo check failed", servers.namespace);
    let report = servers.run_shell(&script)?.stdout;
    Ok(report.contains("DKHA-404") && report.ends_with("check failed\n"))
}
