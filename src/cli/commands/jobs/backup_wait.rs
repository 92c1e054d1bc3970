//! Waits until the job backup has the change that a command has made.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::ensure;
use tokio::time::sleep;

use super::leader::Leader;
use super::read::read_latest;
use super::request::POLL_INTERVAL;
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::terminal::output::stderr;
use crate::job_definitions::source::JobSource;
use crate::job_runs::overview::response::BackupStatus;

/// The sidecar saves a change within 10 s, unless it has many jobs or has just saved several times.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the backup `has_change`, if the servers have no volumes. Until then, a crash would undo the change.
pub async fn wait_for_backup(
    leader: &Leader<'_>,
    has_change: impl Fn(&JobSource) -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    if !leader.is_injected || leader.has_volume {
        return Ok(());
    }
    let started = Instant::now();
    loop {
        let (backup, status) =
            tokio::join!(read_latest(leader.client, &leader.cluster), fetch_jobs_status(leader.client, &leader.pod));
        let backup = match backup {
            Ok(backup) => backup,
            Err(error) => {
                return Ok(writeln!(stderr(), "Warning: the change may not be in the backup yet: {error}")?);
            }
        };
        if has_change(&backup)? {
            return Ok(());
        }
        let is_working = match status.map(|status| status.backup) {
            Ok(BackupStatus::Disabled) => return Ok(()),
            Ok(BackupStatus::Failed { .. }) => false,
            // A sidecar that does not answer may still be saving.
            _ => true,
        };
        ensure!(is_working && started.elapsed() < BACKUP_TIMEOUT, "the backup lacks the change; see `dkron-ha status`");
        sleep(POLL_INTERVAL).await;
    }
}
