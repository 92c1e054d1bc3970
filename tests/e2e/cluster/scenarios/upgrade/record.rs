//! Records the objects and files in which a release stores its data, for the compatibility tests.

use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::Result;
use test_support::wait::wait_until;
use test_support::workload::ledger::Ledger;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::scenarios::job_recovery::wait_for_heartbeat;
use crate::scenarios::neighbours::start_copy;
use crate::scenarios::{RECORD_VARIABLE, STARTUP_TIMEOUT};
use crate::servers::Servers;
use crate::snapshot::Snapshot;

use super::previous_release::{Release, with_previous_release};
use super::reports::{miss_two_runs, reported_jobs};

const OBJECTS: [[&str; 2]; 3] =
    [["lease", "dkron-ha-scheduler"], ["configmap", "dkron-ha-missed-runs"], ["secret", "dkron-ha-jobs"]];

/// Lets the release in `DKRON_HA_PREVIOUS_IMAGE_TAR` back up two jobs, lose a run of one, and catch up the other.
pub fn record_stored_data(cluster: &Cluster) -> Result<()> {
    with_previous_release(cluster, |cluster, release| {
        let directory = PathBuf::from(env::var(RECORD_VARIABLE)?);
        release.install(cluster)?;
        let servers = Servers::apply(cluster, "record", MANIFEST_WITH_VOLUMES)?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
        wait_for_heartbeat(&servers)?;
        let ledger = Ledger::start(CONTROL_PLANE_IP)?;
        let jobs = miss_two_runs(&servers, "invoices", &ledger, || Ok(()))?.into();
        wait_until("the report", STARTUP_TIMEOUT, || Ok((reported_jobs(&servers, release)? == jobs).then_some(())))?;
        wait_until("the heartbeat to show the result of the catch-up", STARTUP_TIMEOUT, || {
            let lease = servers.kubectl.find("lease", &servers.namespace, "dkron-ha-scheduler")?;
            Ok(lease.filter(|lease| lease.to_string().contains("latestResult")))
        })?;
        for [kind, name] in OBJECTS {
            let object = wait_until(name, STARTUP_TIMEOUT, || servers.kubectl.find(kind, &servers.namespace, name))?;
            fs::write(directory.join(format!("{name}.json")), format!("{object:#}\n"))?;
        }
        record_repairs_and_doubts(&servers, release, &ledger, &directory)?;
        record_edited_data_directory(&servers, &directory)
    })
}

/// Makes up for the lost run. Then leaves two runs in doubt, through an outage in which the Lease is deleted.
fn record_repairs_and_doubts(
    servers: &Servers<'_>,
    release: &Release,
    ledger: &Ledger,
    directory: &Path,
) -> Result<()> {
    let mut reports = Vec::new();
    let mut record_when_listed = |key: &str| {
        wait_until(key, STARTUP_TIMEOUT, || {
            let list = servers.run_shell(&format!("sleep 1; '{}' jobs missed -o json", release.program.display()))?;
            Ok(list.stdout.contains(&format!("\"{key}\"")).then_some(()))
        })?;
        reports.push(servers.run_kubectl(&["get", "configmap", "dkron-ha-missed-runs", "-ojson"])?.json()?);
        anyhow::Ok(())
    };
    release.run_missed(servers)?;
    record_when_listed("repair")?;
    let delete_lease = || servers.run_kubectl(&["delete", "lease", "dkron-ha-scheduler"]).map(drop);
    miss_two_runs(servers, "reminders", ledger, delete_lease)?;
    record_when_listed("doubt")?;
    Ok(fs::write(directory.join("config-maps.json"), serde_json::to_string_pretty(&reports)? + "\n")?)
}

/// In a copy of a running cluster, the wrapper replaces the stored Raft addresses. The copy's dkron exits at an unknown
/// flag, so the files stay as the wrapper has left them.
fn record_edited_data_directory(original: &Servers<'_>, directory: &Path) -> Result<()> {
    let snapshots = [Snapshot::take(original, 0, "edited")?, Snapshot::take(original, 1, "edited")?];
    let manifest = MANIFEST_WITH_VOLUMES.replace("--server,", "--server, --mistyped,");
    let copy = start_copy(original.cluster, &snapshots, &manifest)?;
    wait_until("the copy's dkron to exit", STARTUP_TIMEOUT, || {
        let logs = copy.run_shell("kubectl logs dkron-0 -c dkron || true")?;
        Ok(logs.stdout.contains("unknown flag: --mistyped").then_some(()))
    })?;
    let archive = directory.join("edited-data-directory.tar.gz");
    copy.run_shell(&format!("tar --numeric-owner -czf '{}' -C '{}' .", archive.display(), snapshots[0].copy)).map(drop)
}
