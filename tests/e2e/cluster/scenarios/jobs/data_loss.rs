//! Destroys some or all of the servers' data. The jobs must come back without any manual step.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde_json::Value;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger;
use crate::report::RowExt as _;
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::{Servers, is_leader};

use super::definitions::{IDLE_JOB, PASSWORD_PREFIX, generate_job};
use super::fixture::{BackedUpCluster, EXPECTED, job_definitions_at};

/// Deletes all pods of a cluster without volumes. The sidecar must restore all jobs, and no job's password may appear
/// in its log or in an Event.
pub fn restores_after_losing_all_pods(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, 200)?;
    fixture.delete_all_pods()?;
    let row =
        fixture.check_jobs_return(Row::new(cluster, "200 jobs, no volumes, all pods deleted at once", EXPECTED))?;
    fixture.wait_for_restore_event()?;
    let events_and_logs = fixture
        .servers
        .run_shell("kubectl get events; kubectl logs -l app=dkron -c dkron-ha-label-updater --tail=-1")?;
    row.check(!events_and_logs.stdout.contains(PASSWORD_PREFIX), "an Event or a log contains a password").finish()
}

/// Destroys the volumes of two of three servers. The remaining volume still has the jobs, so the sidecar must not
/// restore them from the job backup.
pub fn survives_losing_two_volumes(cluster: &Cluster) -> Result<()> {
    let fixture = BackedUpCluster::start(cluster, ledger::MANIFEST_WITH_VOLUMES, 200)?;
    let servers = &fixture.servers;
    let survivor = servers.follower()?.name;
    let lost: Vec<_> = servers.list()?.into_iter().filter(|server| server.name != survivor).collect();
    for server in &lost {
        servers.run_kubectl(&["delete", "pvc", &format!("data-{}", server.name), "--wait=false"])?;
    }
    servers.kill(&[&lost[0].name, &lost[1].name])?;
    servers.wait_until_healthy(3, seconds(300))?;
    let row = fixture.check_jobs_return(Row::new(cluster, "200 jobs, two of three volumes lost", EXPECTED))?;
    row.check(fixture.events("JobsRestored")?.is_empty(), "the backup was restored although the cluster had jobs")
        .finish()
}

/// Deletes all pods of a cluster without volumes, while a client keeps registering a newer definition of one job. The
/// sidecar must restore the other jobs, and never replace the client's definition with the one in the backup.
pub fn restores_while_a_client_writes(cluster: &Cluster) -> Result<()> {
    let mut fixture = BackedUpCluster::start(cluster, &ledger::manifest_without_volumes()?, 20)?;
    let mut newer_job = generate_job(IDLE_JOB);
    newer_job["owner"] = "the client".into();
    let expected_job = fixture.jobs.iter_mut().find(|job| job["name"] == newer_job["name"]);
    expected_job.context("the client's job was not created")?["owner"] = newer_job["owner"].clone();

    fixture.servers.delete_and_wait(&["--all"])?;
    let registration = register_until_restored(&fixture, &newer_job)?;
    fixture.wait_for_restore_event()?;
    let row = Row::new(cluster, "20 jobs, all pods lost, and a client keeps registering one job", EXPECTED)
        .measure("times that the client's job was overwritten", registration.overwrites)
        .check(registration.overwrites == 0, "the restore overwrote the client's job");
    let row = fixture.check_runs(fixture.check_restore_time(row, registration.restore_time))?;
    // The client has stopped, so it can no longer hide an overwrite that comes late.
    fixture.wait_for_jobs()?;
    row.check(fixture.events("JobsNotRestored")?.is_empty(), "an Event says that jobs were not restored").finish()
}

/// What a client saw while it kept registering its job.
struct Registration {
    /// The time from the election until the cluster had all expected jobs.
    restore_time: Duration,
    /// How often the client found another definition than the one that it had just written.
    overwrites: usize,
}

/// Registers `job` over and over, from the moment that there is a leader until the cluster has all expected jobs.
fn register_until_restored(fixture: &BackedUpCluster<'_>, job: &Value) -> Result<Registration> {
    let leader = watch_election(&fixture.servers)?;
    let elected_at = Instant::now();
    jobs::send(leader, job)?;
    let mut overwrites = 0;
    let mut actual = Vec::new();
    let result = wait_until("the cluster to have the original jobs", seconds(150), || {
        actual = job_definitions_at(leader)?;
        if actual == fixture.jobs {
            return Ok(Some(elected_at.elapsed()));
        }
        overwrites +=
            actual.iter().filter(|other| other["name"] == job["name"] && other["owner"] != job["owner"]).count();
        jobs::send(leader, job).map(|()| None)
    });
    Ok(Registration { restore_time: result.with_context(|| fixture.describe_difference(&actual))?, overwrites })
}

/// Waits for a leader of three new servers, and returns its address. It lists the pods only until all have an address,
/// because kubectl is so slow that the sidecar would notice the election first.
fn watch_election(servers: &Servers<'_>) -> Result<Ipv4Addr> {
    let mut addresses = Vec::new();
    wait_until("a leader", STARTUP_TIMEOUT, || {
        if addresses.len() < 3 {
            addresses = servers.list()?.iter().filter_map(|server| server.address).collect();
        }
        Ok(addresses.iter().copied().find(|address| is_leader(*address)))
    })
}
