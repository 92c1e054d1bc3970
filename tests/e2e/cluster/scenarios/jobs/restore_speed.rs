//! A benchmark of `dkron-ha jobs restore` at a distance from the API server, beside dkron's own `/v1/restore`.

use std::fs;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};
use test_support::kubernetes::command;
use test_support::report::{Row, Times};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::scenarios::{millis, time};
use crate::{ledger, slow_link};

use super::definitions::custom_job;
use super::fixture::{start_servers, wait_for_leader};

const ROUND_TRIP: Duration = Duration::from_millis(50);

/// The short commands are repeated, and their median counts.
const REPEATS: usize = 5;

pub fn restore_speed(cluster: &Cluster) -> Result<()> {
    let concurrency = |number: usize| if number.is_multiple_of(3) { "forbid" } else { "allow" };
    let job = |number, parent| {
        custom_job(&format!("job-{number}"), &json!({"parent_job": parent, "concurrency": concurrency(number)}))
    };
    let flat = |count| (0..count).map(|number| job(number, "")).collect();
    let family = (0..=50).map(|number| job(number, if number == 0 { "" } else { "job-0" })).collect();
    let results = [("100 jobs", flat(100)), ("1,000 jobs", flat(1000)), ("a parent with 50 children", family)]
        .map(|(description, jobs)| compare(cluster, description, &jobs));
    results.into_iter().collect()
}

/// Restores `jobs` into two empty clusters of three servers, once with each method.
fn compare(cluster: &Cluster, description: &str, jobs: &Value) -> Result<()> {
    let manifest = ledger::manifest_without_volumes()?;
    let (theirs, ours) = (start_servers(cluster, &manifest)?, start_servers(cluster, &manifest)?);
    let file = cluster.control_plane.state_dir.join(format!("{}.json", ours.namespace));
    fs::write(&file, jobs.to_string())?;
    let laptop = slow_link::connect(&ours.kubectl, ROUND_TRIP)?;
    let listing = format!("/api/v1/namespaces/{}/pods/{}:8080/proxy/v1/jobs", ours.namespace, ours.leader()?.name);
    let list = || time(|| laptop.run(&["get", "--raw", &listing], None)?.ok());
    let restore = || {
        let mut restore = laptop.with_environment(&cluster.assets.dkron_ha);
        restore.args(["jobs", "restore", "--missing", "-f"]).arg(&file);
        time(|| command::run(&mut restore, "", "dkron-ha jobs restore".into())?.ok())
    };

    let upload = format!("curl -sSf -F file=@{} http://{}:8080/v1/restore", file.display(), wait_for_leader(&theirs)?);
    let upload_time = time(|| {
        let answer = theirs.run_shell(&upload)?.stdout;
        ensure!(!answer.contains("fail create"), "{answer}");
        Ok(())
    })?;
    let floor = upload_time + list()?;
    let restore_time = restore()?;
    let (mut listings, mut repeats) = (Times::default(), Times::default());
    for _ in 0..REPEATS {
        listings.push(list()?);
        repeats.push(restore()?);
    }
    for servers in [&theirs, &ours] {
        servers.run_kubectl(&["delete", "statefulset/dkron", "--cascade=foreground"])?;
    }
    Row::new(
        cluster,
        &format!("`jobs restore` of {description} at 50 ms"),
        "3 times the floor; 2 listings for no change",
    )
    .measure("/v1/restore and one listing", millis(floor))
    .measure("jobs restore", millis(restore_time))
    .measure("one listing", millis(listings.median()))
    .measure("with nothing to do", millis(repeats.median()))
    .at_most(restore_time, 3 * floor, "the restore")
    .at_most(repeats.median(), 2 * listings.median(), "a restore with nothing to do")
    .finish()
}
