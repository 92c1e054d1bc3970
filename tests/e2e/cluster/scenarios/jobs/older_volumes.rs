//! Puts older copies of the volumes back, as a restore from volume snapshots does.

use anyhow::{Result, ensure};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger;
use crate::report::RowExt as _;
use crate::scenarios::scale::scale_to;
use crate::scenarios::seconds;
use crate::servers::Servers;

use super::definitions::{IDLE_JOB, custom_job, generate_job, job_name, names};
use super::fixture::{BackedUpCluster, job_definitions};

/// The jobs that are created after the volumes were copied.
const NEWER_JOBS: [&str; 3] = ["newer-first", "newer-second", "newer-third"];

/// The command that the manual gives for bringing back vanished jobs.
const RESTORE_KEPT: &str = "dkron-ha jobs export --copy=kept | dkron-ha jobs restore -f - --missing";

/// The jobs that the older volumes lack must stay in the backup version `kept`, even after two more backups have
/// replaced `latest` and `previous`. An Event must name them, and only the user's command may bring them back.
pub fn survives_older_volumes(cluster: &Cluster) -> Result<()> {
    let mut fixture = BackedUpCluster::start(cluster, ledger::MANIFEST_WITH_VOLUMES, 20)?;
    with_each_stopped_volume(&fixture.servers, r#"cp -a "$volume" "$volume.copy""#)?;
    fixture.write_jobs(NEWER_JOBS.map(|name| custom_job(name, &json!({}))))?;
    let mut all_jobs = fixture.jobs.clone();
    with_each_stopped_volume(
        &fixture.servers,
        r#"find "$volume" -mindepth 1 -delete; cp -a "$volume.copy/." "$volume""#,
    )?;

    for owner in ["first edit", "second edit"] {
        let mut edited = generate_job(IDLE_JOB);
        edited["owner"] = owner.into();
        fixture.write_jobs([edited])?;
        all_jobs.iter_mut().filter(|job| job["name"] == job_name(IDLE_JOB)).for_each(|job| job["owner"] = owner.into());
    }
    ensure!(fixture.jobs.len() == 20, "the older volumes have 20 jobs, but the cluster has {}", fixture.jobs.len());
    let newer_jobs_in = |version| {
        let backup = fixture.backup(version).unwrap_or_default();
        names(&backup).into_iter().filter(|name| NEWER_JOBS.contains(name)).count()
    };
    let [latest, previous, kept] = ["latest", "previous", "kept"].map(newer_jobs_in);
    ensure!(kept == NEWER_JOBS.len(), "of the newer jobs, latest has {latest}, previous {previous} and kept {kept}");
    let events = fixture.events("JobsVanished")?;
    let is_reported = ["Warning", "DKHA-408"].iter().chain(&NEWER_JOBS).all(|text| events.contains(text));
    ensure!(is_reported, "no JobsVanished Event names the newer jobs: {events}");

    let output = fixture.servers.run_shell(RESTORE_KEPT)?;
    ensure!(output.stdout.starts_with("3 jobs created"), "{output}");
    let expected = "the newer jobs are in `kept` after two edits; an Event names them; one command restores them";
    let row = Row::new(cluster, "older copies of all volumes are put back", expected)
        .measure("newer jobs in `kept`", format!("{kept} of {}", NEWER_JOBS.len()))
        .check(job_definitions(&fixture.servers)? == all_jobs, "the jobs differ from their last definitions");
    fixture.check_runs(row)?.finish()
}

/// Stops all servers, runs a shell script once for each volume's directory `$volume`, and starts the servers again.
fn with_each_stopped_volume(servers: &Servers<'_>, script: &str) -> Result<()> {
    servers.run_kubectl(&["scale", "statefulset/dkron", "--replicas=0"])?;
    wait_until("all servers to be gone", seconds(120), || Ok(servers.list()?.is_empty().then_some(())))?;
    servers.run_shell(&format!(
        r#"for name in $(kubectl get pvc -o jsonpath='{{..volumeName}}'); do
            volume=$(kubectl get pv "$name" -o jsonpath='{{.spec.local.path}}')
            test -d "$volume/raft"
            {script}
        done"#
    ))?;
    scale_to(servers, 3).map(drop)
}
