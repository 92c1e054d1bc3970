//! Restarts a leader that needs many seconds to replay its Raft log, during which dkron lists only some of its jobs.

use std::net::Ipv4Addr;
use std::thread;
use std::time::Instant;

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::JOB_BACKUP_SECRET;
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::{Value, json};
use test_support::http;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger;
use crate::report::RowExt as _;
use crate::scenarios::seconds;
use crate::servers::Servers;

use super::definitions::{custom_job, generate_job};
use super::fixture::{BackedUpCluster, job_definitions_at, single_server, wait_for_leader};

/// How many large jobs there are. dkron is slow to store them, because each of its indexes scans their JSON.
const LARGE_JOB_COUNT: usize = 100;
const LARGE_JOB_BYTES: usize = 40_000;

/// How many log entries write a large job. With 8,192 entries Raft would take a snapshot, and not replay them.
const LARGE_WRITE_COUNT: usize = 1_000;

/// `jobs export` must print all jobs even if it is started during the replay. The backup must not change at all, and no
/// job may be reported as vanished.
pub fn survives_a_slow_log_replay(cluster: &Cluster) -> Result<()> {
    // The last ten jobs are missing until the replay ends.
    let writes =
        (0..10).map(generate_job).chain((0..LARGE_WRITE_COUNT).map(large_job)).chain((10..20).map(generate_job));
    let fixture = BackedUpCluster::start_with(cluster, &single_server(ledger::MANIFEST_WITH_VOLUMES), writes)?;
    let servers = &fixture.servers;
    let lists_before = backed_up_lists(servers)?;
    // For a minute after a backup, the sidecar would not write another one anyway.
    thread::sleep(seconds(60));

    fixture.delete_all_pods()?;
    let elected_at = Instant::now();
    let leader = wait_for_leader(servers)?;
    // `jobs export` finds the leader by its label.
    servers.leader()?;
    let listed_during_replay = job_definitions_at(leader)?.len();
    ensure!(listed_during_replay < fixture.jobs.len(), "the replay ended too soon to test anything");
    let exported: Vec<Value> = serde_json::from_str(&servers.run_shell("dkron-ha jobs export")?.stdout)?;
    wait_until("the scheduler to start", seconds(120), || Ok(has_started_scheduler(leader).then_some(())))?;
    let replay_time = elected_at.elapsed();
    // Leave time for the sidecar's first two comparisons. An incomplete list that it saved earlier would still be in
    // one of the backup's versions.
    thread::sleep(seconds(25));

    let expected = "`jobs export` prints all jobs; the backup does not change; no job is reported as vanished";
    let row = Row::new(cluster, "a restarted leader replays a long log", expected)
        .measure_time("replay", replay_time)
        .measure("jobs that dkron listed during it", format!("{listed_during_replay} of {}", fixture.jobs.len()))
        .measure("jobs exported", exported.len())
        .measure("jobs in the backup", fixture.backup("latest")?.len())
        .check(exported.len() == fixture.jobs.len(), "the export is incomplete")
        .check(backed_up_lists(servers)? == lists_before, "the backup changed")
        .check(fixture.events("JobsVanished")?.is_empty(), "jobs were reported as vanished")
        .check(job_definitions_at(leader)? == fixture.jobs, "the jobs changed");
    fixture.check_runs(row)?.finish()
}

fn large_job(write_number: usize) -> Value {
    custom_job(&format!("large-{}", write_number % LARGE_JOB_COUNT), &json!({"owner": "x".repeat(LARGE_JOB_BYTES)}))
}

/// Returns the compressed job lists of all backup versions, by their keys in the Secret.
fn backed_up_lists(servers: &Servers<'_>) -> Result<Value> {
    let mut data = servers.kubectl.get_json("secret", &servers.namespace, JOB_BACKUP_SECRET)?["data"].take();
    data["dkron_record.json"].take();
    Ok(data)
}

fn has_started_scheduler(address: Ipv4Addr) -> bool {
    let variables = http::get((address, DKRON_HTTP), "/debug/vars", seconds(5)).and_then(|response| response.json());
    variables.is_ok_and(|variables| variables["scheduler_started"] == 1)
}
