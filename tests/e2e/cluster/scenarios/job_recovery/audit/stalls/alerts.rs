//! Tests the alerts that do not depend on why a job has stopped, with a real Prometheus.

use std::time::Duration;

use anyhow::{Result, ensure};
use k8s_openapi::jiff::Timestamp;
use serde_json::json;
use test_support::markdown;
use test_support::pod_client::jobs;
use test_support::report::Row;
use test_support::workload::jobs::Tag;
use test_support::workload::ledger::Ledger;
use test_support::workload::unix_time;

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE};
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::network::CONTROL_PLANE_IP;
use crate::prometheus::{Prometheus, Setup};
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::audit::reports::JobList;
use crate::scenarios::job_recovery::{Crash, runs_of, wait_for_event};
use crate::scenarios::job_runs::start_agents;
use crate::scenarios::jobs::{start_servers, wait_for_leader};
use crate::scenarios::seconds;

use super::{JOB, TIMEOUT, end_runs, expecting_30_seconds, held_job, runs_too_long, start_run, time_until};

const MONITORING_PAGE: &str = include_str!("../../../../../../../docs/monitoring.md");

/// Replaces the rule's 26 hours.
const WINDOW_SECONDS: u64 = 75;

/// The manual's rule for one job must fire for a job that has never succeeded, stay quiet while the leader is killed,
/// and fire again when the job stops succeeding.
pub fn overdue_job(cluster: &Cluster) -> Result<()> {
    const FIRING: &str = "ALERTS{alertname='InvoicesOverdue', alertstate='firing', namespace!=''}";
    const SUCCESS: &str = "dkron_ha_label_job_last_success_timestamp_seconds{job_name='invoices'}";
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    let own_rules = &shortened_rule(&servers.namespace)?;
    let prometheus = Prometheus::start_with(cluster, &servers.namespace, Setup { own_rules, ..Setup::default() })?;
    let save = |command| {
        jobs::create(wait_for_leader(&servers)?, "invoices", "*/3 * * * * *", command, &json!({"server": "true:1"}))
    };
    save("exit 1")?;
    prometheus.wait_for("dkron_ha_label_job_last_failure_timestamp_seconds{job_name='invoices'} > 0")?;
    prometheus.wait_for("dkron_ha_label_job_next_run_timestamp_seconds{job_name='invoices'} > 0")?;
    prometheus.wait_for(&format!("{SUCCESS} == 0 and on () {FIRING}"))?;
    save("true")?;
    prometheus.wait_for(&format!("absent({FIRING})"))?;

    let (quiet_since, old) = (unix_time(), servers.leader()?);
    let killed_at = Crash::Container.cause(&servers, &old)?;
    prometheus.wait_for(&format!("{SUCCESS} > {}", killed_at.as_secs() + 1))?;
    let false_alerts = prometheus.query(&format!("count_over_time({FIRING}{})", range_since(quiet_since)))?;
    save("exit 1")?;
    let broken_at = unix_time();
    prometheus.wait_for(FIRING)?;
    let delay = unix_time().saturating_sub(broken_at);
    let recent_successes = prometheus.query(&format!("{SUCCESS} > time() - {WINDOW_SECONDS}"))?;
    let scenario = format!("the manual's alert on one job, with a window of {WINDOW_SECONDS} s");
    Row::new(cluster, &scenario, "fires without a recent success, and not for a change of leader")
        .measure_time("fired after", delay)
        .check(false_alerts.is_empty(), "the change of leader fired the alert")
        .check(delay > seconds(WINDOW_SECONDS / 2) && recent_successes.is_empty(), "the alert fired too early")
        .finish()
}

fn shortened_rule(namespace: &str) -> Result<String> {
    let mut rule = markdown::code_block(MONITORING_PAGE, "job-alert")?;
    let changes = [
        (EXAMPLE_NAMESPACE, namespace.to_owned()),
        ("[26h]", format!("[{WINDOW_SECONDS}s]")),
        ("26 * 3600", WINDOW_SECONDS.to_string()),
    ];
    for (old, new) in changes {
        ensure!(rule.contains(old), "the manual's rule does not contain {old:?}");
        rule = rule.replace(old, &new);
    }
    Ok(rule)
}

/// Neither job is due again, so no skip shows that their runs are still going.
pub fn long_run_with_children_or_retries(cluster: &Cluster) -> Result<()> {
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    let leader = wait_for_leader(&servers)?;
    let job = |name, command| {
        expecting_30_seconds(json!({
            "name": name, "schedule": format!("@at {:.0}", Timestamp::now() + seconds(10)), "concurrency": "forbid",
            "tags": {"server": "true:1"}, "executor": "shell", "executor_config": {"shell": "true", "command": command},
        }))
    };
    let mut all = [job("parent", "true"), job("child", "sleep 999"), job("retries", "sleep 15; false")];
    json_patch::merge(&mut all[1], &json!({"parent_job": "parent", "schedule": "", "metadata": null}));
    all[2]["retries"] = json!(50);
    all.iter().try_for_each(|job| jobs::send(leader, job))?;
    let found = time_until(unix_time(), || {
        let jobs = JobList::read(&servers)?;
        Ok(["parent", "retries"].iter().all(|name| jobs.state(name) == Some("tooLong")))
    })?;
    Row::new(cluster, "a child hangs, and another job keeps retrying", "both runs are reported before any skip")
        .check(found.is_some(), "`jobs list` does not show both")
        .finish()
}

/// A run that simply hangs must be reported by each leader, without a pause in the alert, and only until it ends.
pub fn long_run_outlasts_a_leader(cluster: &Cluster) -> Result<()> {
    const FIRING: &str = "ALERTS{alertname='DkronRunTooLong', alertstate='firing'}";
    let servers = start_servers(cluster, MANIFEST_WITH_VOLUMES)?;
    start_agents(&servers, 1)?;
    let (prometheus, ledger) = (Prometheus::start(cluster, &servers.namespace)?, Ledger::start(CONTROL_PLANE_IP)?);
    let agent = start_run(&servers, &servers, &expecting_30_seconds(held_job(&ledger, &Tag::agent(), "")))?;
    let found = time_until(unix_time(), || runs_too_long(&servers))?;
    prometheus.wait_for(FIRING)?;
    let firing_since = unix_time();
    let event = wait_for_event(&servers, "RunTooLong", JOB)?;
    let jobs = JobList::read(&servers)?;

    let old = servers.leader()?;
    servers.replace(&old, &[], TIMEOUT)?;
    prometheus.wait_for(&format!("dkron_ha_label_findings{{code='DKHA-623', pod!='{}'}} > 0", old.name))?;
    let found_again = time_until(unix_time(), || runs_too_long(&servers))?;
    let range = range_since(firing_since).replace(']', ":1s]");
    let pauses = prometheus.query(&format!("count_over_time(absent({FIRING}){range})"))?;
    let runs = runs_of(&ledger, JOB).len();

    end_runs(&servers, &agent)?;
    let ended_at = unix_time();
    prometheus.wait_for("absent(dkron_ha_label_findings{code='DKHA-623'} > 0)")?;
    let ended = time_until(ended_at, || Ok(!runs_too_long(&servers)?))?;
    let expected = "DKHA-623, its Event and its alert survive the restart; the finding ends with the run";
    Row::new(cluster, "a run exceeds its expected duration of 30 s, and the leader is restarted", expected)
        .measure_time("found after", found.unwrap_or(TIMEOUT))
        .measure_time("outlasted the run by", ended.unwrap_or(TIMEOUT))
        .check(found.is_some() && found_again.is_some(), "`status` does not show the finding")
        .check(event.message.contains(&agent.name), &format!("the Event names no node: {}", event.message))
        .check(jobs.state(JOB) == Some("tooLong"), &format!("`jobs list` says {:?}", jobs.state(JOB)))
        .check(pauses.is_empty(), "the alert paused")
        .check(runs == 1, "two runs overlapped")
        .check(ended.is_some(), "the finding did not end")
        .finish()
}

/// The range selector for the time since this Unix time.
fn range_since(time: Duration) -> String {
    format!("[{}s]", unix_time().saturating_sub(time).as_secs().max(1))
}
