//! Tests that ordinary edits and unusual definitions of jobs do not make dkron-ha start or report a run.

use anyhow::{Context, Result, ensure};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::json;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::{IDLE_SCHEDULE, STARTUP_TIMEOUT, seconds};

use super::NEW_JOB_DELAY;
use super::reports::{DECISION_DELAY, JobList, Missed, Status};
use super::single_server::{SingleServer, await_checks, daily, in_seconds, on_an_agent, once};

const HOUR: u64 = 3600;

/// These jobs run on time, and then lose their executions.
const ERASED: [&str; 4] = ["report-12", "invoice-daily", "cleared", "recreated"];

/// These jobs are due in the time zones of dkron's container.
const DUE_IN_ZONE: [&str; 2] = ["bogota-now", "local-now"];

/// These jobs only seem to be due, to a program that reads their definitions differently from dkron.
const NOT_DUE: [&str; 4] = ["bogota-later", "local-later", "expired", "starts-later"];

/// `@at` jobs, and how many seconds after their time they are created.
const TOO_LATE: [(&str, u64); 2] = [("late-by-2", 2), ("late-by-30", 30)];

/// How many runs one due time makes with one server and two agents.
const RUNS: [(&str, usize); 4] = [("untagged", 3), ("uncounted", 2), ("parent", 1), ("declared-twice", 2)];

/// Many cases share one cluster and one due time, because the audit needs over a minute to decide.
pub fn edited_jobs(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, &manifest_with_other_zones()?)?;
    let due = in_seconds(NEW_JOB_DELAY);
    add_jobs_to_erase(&server, due)?;
    let hashed = add_unusual_jobs(&server, due)?;
    add_jobs_without_a_node(&server, due)?;
    add_repeating_jobs(&server)?;

    erase_executions(&server, due)?;
    for (job, lag) in TOO_LATE {
        server.save(job, &once(in_seconds(0) - lag))?;
    }
    let last_due = seconds(in_seconds(0));
    edit_waiting_jobs(&server, due)?;
    server.start_agents(2)?;
    ["untagged", "uncounted", "parent"].into_iter().try_for_each(|job| server.api()?.run(job))?;
    server.wait_for_audit(last_due + DECISION_DELAY)?;

    let expected = "only real misses are listed and caught up; jobs that never run or run repeatedly are pointed out";
    await_checks(|| {
        let missed = Missed::read(&server.servers)?;
        let mut row = Row::new(cluster, "jobs are deleted, recreated, rescheduled and oddly defined", expected);
        let on_time = ERASED.into_iter().chain(DUE_IN_ZONE).chain(["on-time"]).map(|job| (job, 1, None));
        let never = NOT_DUE.into_iter().chain([&*hashed]).chain(TOO_LATE.map(|(job, _)| job)).map(|job| (job, 0, None));
        let waited =
            [("moved", 0, Some("cancelled")), ("retagged", 1, Some("caughtUp")), ("stays", 1, Some("caughtUp"))];
        for (job, expected_starts, expected_outcome) in on_time.chain(never).chain(waited) {
            let (starts, outcomes) = (server.starts(job).len(), missed.outcomes(job));
            let failure = format!("{job} started {starts} times, and is listed as {outcomes:?}");
            row = row.check(starts == expected_starts && outcomes == expected_outcome.as_slice(), &failure);
        }
        check_list_and_status(row.measure("entries in `jobs missed`", missed.misses.len()), &server)
    })?
    .finish()
}

/// Gives dkron's container rules for Bogotá that are an hour behind the real ones, and a `TZ` for which it has no file.
fn manifest_with_other_zones() -> Result<String> {
    let mut manifest = MANIFEST_WITH_VOLUMES.to_owned();
    for (old, new) in [
        ("        volumeMounts:\n", "        env: [{name: TZ, value: Asia/Tokyo}]\n        volumeMounts:\n"),
        ("volumeMounts:\n", "volumeMounts:\n        - {name: zones, mountPath: /usr/share/zoneinfo/America}\n"),
        ("      volumes:\n", "      volumes:\n      - {name: zones, configMap: {name: zones}}\n"),
    ] {
        ensure!(manifest.contains(old), "the manifest lacks {old:?}");
        manifest = manifest.replace(old, new);
    }
    let files = json!({"Bogota": BASE64_STANDARD.encode(zone_file_six_hours_west())});
    let zones = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "zones"}, "binaryData": files});
    Ok(format!("{zones}\n---\n{manifest}"))
}

/// A time zone file (RFC 8536) without transitions. Its data is there twice, for readers of version 1 and 2.
fn zone_file_six_hours_west() -> Vec<u8> {
    // No indicators, leap seconds or transitions; one local time type; four bytes of abbreviations.
    let counts = [0_u32, 0, 0, 0, 1, 4].map(u32::to_be_bytes).concat();
    let offset = (-6 * 3600_i32).to_be_bytes();
    let data = [b"TZif2".as_slice(), &[0; 15], &counts, &offset, &[0, 0], b"CST\0"].concat();
    [data.as_slice(), &data, b"\nCST6\n"].concat()
}

fn add_jobs_to_erase(server: &SingleServer<'_>, due: u64) -> Result<()> {
    ERASED.into_iter().try_for_each(|job| server.save(job, &daily(due)))?;
    server.save("report-1", IDLE_SCHEDULE)?;
    server.save_with("invoice", "@manually", &json!({"ephemeral": true}))
}

/// With a job, dkron deletes the executions of all jobs whose names begin with that job's name.
fn erase_executions(server: &SingleServer<'_>, due: u64) -> Result<()> {
    let api = server.api()?;
    ERASED.into_iter().try_for_each(|job| server.wait_for_successes(job, 1, due))?;
    api.delete("report-1")?;
    api.run("invoice")?;
    api.delete("recreated")?;
    server.save("recreated", &daily(due))?;
    let can_clear =
        api.clear_history("cleared").inspect_err(|error| println!("    no history cleared: {error}")).is_ok();
    ensure!(can_clear || server.servers.cluster.assets.is_real_dkron, "the fake dkron cannot clear a history");
    ERASED.into_iter().filter(|job| can_clear || *job != "cleared").try_for_each(|job| {
        let what = format!("dkron to erase the executions of {job}");
        wait_until(&what, STARTUP_TIMEOUT, || Ok((api.count_executions(job)? == 0).then_some(())))
    })
}

/// Returns the name of the job whose schedule has a `~`.
fn add_unusual_jobs(server: &SingleServer<'_>, due: u64) -> Result<String> {
    let (bogota, local) = (json!({"timezone": "America/Bogota"}), json!({"timezone": ""}));
    server.save_with("bogota-now", &daily(due - 6 * HOUR), &bogota)?;
    server.save_with("bogota-later", &daily(due - 5 * HOUR), &bogota)?;
    server.save_with("local-now", &daily(due), &local)?;
    server.save_with("local-later", &daily(due + 9 * HOUR), &local)?;
    server.save_with("expired", &daily(due), &json!({"expires_at": "1970-01-01T00:00:00Z"}))?;
    server.save_with("starts-later", &daily(due), &json!({"starts_at": "9999-12-31T23:59:59Z"}))?;
    server.save("on-time", &once(due))?;
    let hashed = name_with_shifted_hour(due / HOUR % 24)?;
    server.save(&hashed, &format!("{} {}  ~ * * *", due % 60, due / 60 % 60))?;
    Ok(hashed)
}

/// Finds a name for which `~` in the field of the hour means `hour`, but another valid hour after a double space. dkron
/// then takes the range of the days of the month.
fn name_with_shifted_hour(hour: u64) -> Result<String> {
    let mut names = (0..10).flat_map(|count| ('a'..='z').map(move |last| format!("hash-{}{last}", "z".repeat(count))));
    let is_suitable = |name: &String| {
        let hash: u64 = name.bytes().map(u64::from).sum();
        let shifted = hash % 28 + 1;
        hash % 24 == hour && shifted != hour && shifted < 24
    };
    names.find(is_suitable).context("no name has a suitable hash")
}

fn add_jobs_without_a_node(server: &SingleServer<'_>, due: u64) -> Result<()> {
    server.save_with("retagged", &daily(due), &json!({"tags": {"server": "ture:1"}}))?;
    ["moved", "stays"].into_iter().try_for_each(|job| save_one_off(server, job, due))
}

fn save_one_off(server: &SingleServer<'_>, job: &str, due: u64) -> Result<()> {
    server.save_with(job, &once(due), &json!({"tags": on_an_agent(), "ephemeral": true}))
}

/// Moves one job that waits for a node to tomorrow, and corrects the tags of another.
fn edit_waiting_jobs(server: &SingleServer<'_>, due: u64) -> Result<()> {
    let are_waiting =
        |missed: &Missed| ["moved", "stays", "retagged"].iter().all(|job| missed.outcomes(job) == ["waiting"]);
    let missed = server.await_report(are_waiting)?;
    ensure!(are_waiting(&missed), "the jobs without a node do not wait for catch-up: {missed:?}");
    save_one_off(server, "moved", due + 24 * HOUR)?;
    server.save("retagged", &daily(due))
}

fn add_repeating_jobs(server: &SingleServer<'_>) -> Result<()> {
    server.save_with("untagged", IDLE_SCHEDULE, &json!({"tags": {}}))?;
    server.save_with("uncounted", IDLE_SCHEDULE, &json!({"tags": {"worker": "cron"}}))?;
    server.save_with("parent", IDLE_SCHEDULE, &json!({"dependent_jobs": ["declared-twice"]}))?;
    server.save_with("declared-twice", "", &json!({"parent_job": "parent"}))
}

fn check_list_and_status(mut row: Row, server: &SingleServer<'_>) -> Result<Row> {
    let (list, status) = (JobList::read(&server.servers)?, Status::read(&server.servers)?);
    for (job, expected) in RUNS {
        let (starts, listed) = (server.starts(job).len(), list.runs(job));
        let failure = format!("{job} made {starts} of {expected} runs, and `jobs list` says {listed:?}");
        row = row.check(starts == expected && listed == Some(expected), &failure);
    }
    let too_late = TOO_LATE.map(|(job, _)| job);
    for job in too_late {
        row = row.check(list.state(job) == Some("neverRuns"), &format!("{job} has the state {:?}", list.state(job)));
    }
    let (never_run, declared_twice) = (status.warned_about("DKHA-619"), status.warned_about("DKHA-620"));
    Ok(row
        .check(list.state("on-time") != Some("neverRuns"), "on-time has run, but has the state neverRuns")
        .check(list.state("moved").is_some(), "the job that was moved to tomorrow is gone")
        .check(never_run == too_late, &format!("DKHA-619 names {never_run:?}"))
        .check(declared_twice == ["declared-twice"], &format!("DKHA-620 names {declared_twice:?}")))
}
