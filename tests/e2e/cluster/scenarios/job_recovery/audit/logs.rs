//! Tests that the audit gets dkron's own log lines, and no others.

use anyhow::Result;
use serde_json::json;
use test_support::report::Row;

use crate::cluster::Cluster;
use crate::ledger::MANIFEST_WITH_VOLUMES;
use crate::report::RowExt as _;
use crate::scenarios::job_recovery::sleep_until;
use crate::scenarios::seconds;

use super::NEW_JOB_DELAY;
use super::reports::{DECISION_DELAY, Status, is_alerting};
use super::single_server::{SingleServer, daily, in_seconds, on_an_agent, rfc_3339, with_flags};

/// Only the log can tell a job that was disabled for a moment from a lost run.
pub fn log_on_a_terminal(cluster: &Cluster) -> Result<()> {
    let terminal = "        tty: true\n        stdin: true\n        volumeMounts:\n";
    let server = SingleServer::start(cluster, &MANIFEST_WITH_VOLUMES.replace("        volumeMounts:\n", terminal))?;
    let (api, due) = (server.api()?, in_seconds(NEW_JOB_DELAY));
    server.save("tick", "*/10 * * * * *")?;
    server.save("toggled", &daily(due))?;
    for time in [due - 2, due + 1] {
        sleep_until(seconds(time))?;
        api.toggle("toggled")?;
    }
    server.wait_for_audit(seconds(due) + DECISION_DELAY)?;
    let findings = Status::read_findings(&server.servers)?;
    Row::new(cluster, "a job is disabled at its due time, on a server with `tty: true`", "no alert fires")
        .check(!is_alerting(&server.servers)?, "the alert about runs fires")
        .check(!findings.iter().any(|finding| finding.problem.contains("log lines")), "the wrapper finds no log lines")
        .finish()
}

/// The `log` processor writes a job's output to dkron's stdout or stderr. The image lacks it, so the job does that itself.
pub fn log_printed_by_a_job(cluster: &Cluster) -> Result<()> {
    let server = SingleServer::start(cluster, &with_flags(MANIFEST_WITH_VOLUMES, &["--log-level=warn"])?)?;
    let due = in_seconds(NEW_JOB_DELAY);
    let line = format!(
        r#"time="{}" level=info msg="grpc_agent: Starting job" job=invoices node=dkron-0"#,
        rfc_3339(in_seconds(0))
    );
    // The job's parent is the executor plugin, and the fourth field is the parent of that.
    let command =
        format!("set -- $(cat /proc/$PPID/stat); for stream in 1 2; do echo '{line}' >/proc/$4/fd/$stream; done");
    server.save_with(
        "tail",
        &daily(due + 1),
        &json!({"executor": "shell", "executor_config": {"shell": "true", "command": command}}),
    )?;
    server.save_with("invoices", &daily(due), &json!({"tags": on_an_agent()}))?;
    server.wait_for_successes("tail", 1, due)?;
    let missed = server
        .await_report(|missed| !missed.misses.is_empty() || missed.is_checked_until(seconds(due) + DECISION_DELAY))?;
    let copies = server.servers.run_kubectl(&["logs", "dkron-0", "-c", "dkron"])?.stdout.matches(&line).count();
    Row::new(
        cluster,
        "a job prints an old line about a job that has no node",
        "the miss is listed; the output is shown",
    )
    .check(missed.outcomes("invoices") == ["waiting"], &format!("listed {:?}", missed.misses))
    .check(copies == 2, &format!("the container's log has {copies} of the 2 printed lines"))
    .finish()
}
