//! Tests the audit of runs across an upgrade from the previous release, and across a downgrade.

use std::collections::BTreeSet;

use anyhow::Result;
use serde_json::json;
use test_support::pod_client;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::workload::jobs::{Job, Schedule, Tag};
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::{audit, run_cli, scale, sleep_until, stop_all_servers, wait_for_heartbeat};
use crate::scenarios::{STARTUP_TIMEOUT, seconds};
use crate::servers::{Servers, job_names};

use super::previous_release::{Release, with_previous_release};
use super::wait_for_release;

/// Each release must keep the runs that the other has reported. A job with catch-up is started once, by the release that
/// found its miss. No later release starts it again, or starts a job without catch-up.
/// `jobs run --missed` makes up for the other release's lost run, but not for one that was dismissed before a downgrade.
pub fn from_the_previous_release_with_reports(cluster: &Cluster) -> Result<()> {
    with_previous_release(cluster, |cluster, previous| {
        let current = &Release::current(cluster);
        previous.install(cluster)?;
        let servers = Servers::apply(cluster, "reports", MANIFEST_WITH_VOLUMES)?;
        servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
        wait_for_heartbeat(&servers)?;
        let ledger = Ledger::start(CONTROL_PLANE_IP)?;
        let mut jobs = BTreeSet::new();
        for (job, release) in [("first", previous), ("upgraded", current), ("downgraded", previous), ("last", current)]
        {
            if !jobs.is_empty() {
                release.install(cluster)?;
                servers.run_kubectl(&["rollout", "restart", "statefulset/dkron"])?;
                wait_for_release(&servers, release.image)?;
            }
            if job == "upgraded" {
                current.run_missed(&servers)?;
            }
            jobs.extend(miss_two_runs(&servers, job, &ledger, || Ok(()))?);
            for reader in [previous, current] {
                wait_until(&format!("{} to report {jobs:?}", reader.image), STARTUP_TIMEOUT, || {
                    Ok((reported_jobs(&servers, reader)? == jobs).then_some(()))
                })?;
            }
            wait_until("the catch-up", STARTUP_TIMEOUT, || Ok(ledger.runs().into_iter().find(|run| run.job == job)))?;
            if job == "upgraded" {
                run_cli(&servers, &["jobs", "dismiss", "upgraded-lost"])?.ok()?;
            } else if job == "downgraded" {
                previous.run_missed(&servers)?;
            }
        }
        let started: Vec<_> = ledger.runs().into_iter().map(|run| run.job).collect();
        let expected = ["first", "first-lost", "upgraded", "downgraded", "downgraded-lost", "last"];
        let kept: BTreeSet<_> = job_names(servers.leader_address()?)?.into_iter().collect();
        Row::new(cluster, "an outage under each of two releases, twice", "both report all misses; no old miss starts")
            .measure("started", format!("{started:?}"))
            .check(started == expected, "the wrong jobs were started")
            .check(kept == jobs, "a job is gone")
            .finish()
    })
}

/// While only some pods have been replaced, each run must start once or be reported.
pub fn from_the_previous_release_with_faults(cluster: &Cluster) -> Result<()> {
    with_previous_release(cluster, |cluster, previous| {
        previous.install(cluster)?;
        audit::mixed_releases(cluster, || Release::current(cluster).install(cluster))
    })
}

/// Creates the job `name`, which asks for catch-up, and another that does not. Stops all servers while both are due, and
/// returns their names.
pub(super) fn miss_two_runs(
    servers: &Servers<'_>,
    name: &str,
    ledger: &Ledger,
    during_outage: impl FnOnce() -> Result<()>,
) -> Result<[String; 2]> {
    let outage = unix_time() + seconds(30);
    let due = outage + seconds(15);
    let names = [name.to_owned(), format!("{name}-lost")];
    let mut jobs = names
        .each_ref()
        .map(|name| Job::new(name, Schedule::At(due.as_secs()), 0, &Tag::server()).definition(ledger.address));
    jobs[0]["metadata"] = json!({"dkron-ha.io/catch-up": "1h"});
    for job in &jobs {
        pod_client::jobs::send(servers.leader_address()?, job)?;
    }
    sleep_until(outage)?;
    stop_all_servers(servers)?;
    during_outage()?;
    sleep_until(due)?;
    scale(servers, 3)?;
    servers.wait_until_healthy(3, STARTUP_TIMEOUT)?;
    Ok(names)
}

/// The jobs that the release's `jobs missed` lists in its gaps.
pub(super) fn reported_jobs(servers: &Servers<'_>, release: &Release) -> Result<BTreeSet<String>> {
    let report = servers.run_shell(&format!("sleep 1; '{}' jobs missed -o json", release.program.display()))?.json()?;
    let missed = report["gaps"].as_array().into_iter().flatten().filter_map(|gap| gap["missed"].as_array()).flatten();
    Ok(missed.filter_map(|missed| missed["job"].as_str().map(str::to_owned)).collect())
}
