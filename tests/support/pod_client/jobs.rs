//! Creates jobs through dkron's API, and reads the executions that it has recorded.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::DKRON_HTTP;
use crate::http;
use crate::wait::wait_until;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long creating a job is retried. It is longer than an election takes on a busy machine.
const CREATE_TIMEOUT: Duration = Duration::from_secs(30);

/// An execution, as dkron's API reports it.
#[derive(Clone, Debug)]
pub struct Execution {
    /// When the run was due, in Unix seconds. It is derived from `group`, which is that time in nanoseconds.
    pub due: u64,
    /// dkron's execution group, which identifies one scheduled run of the job. If dkron dispatches that run again, the
    /// group stays the same.
    pub group: u64,
    pub node: String,
    pub output: String,
    /// Whether dkron has recorded the end of the run. Until then, it reports `finished_at` as the year 1.
    pub finished: bool,
    pub success: bool,
}

/// Executions by their ID in dkron.
pub type Executions = BTreeMap<String, Execution>;

/// A cron schedule, in dkron's six-field format, that fires every second.
pub const EACH_SECOND: &str = "* * * * * *";

/// A schedule that fires two seconds from now. dkron's "run now" request is no substitute, because it blocks until the
/// job ends.
pub fn in_two_seconds() -> Result<String> {
    let due = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs() + 2;
    Ok(format!("{} {} {} * * *", due % 60, due / 60 % 60, due / 3600 % 24))
}

/// Creates a shell job through the server at `at`, to run on the members that have these tags.
pub fn create(at: impl Into<IpAddr> + Copy, name: &str, schedule: &str, command: &str, tags: &Value) -> Result<()> {
    let job = json!({
        "name": name, "schedule": schedule, "timezone": "UTC", "tags": tags, "executor": "shell",
        "executor_config": {"shell": "true", "command": command},
    });
    send(at, &job)
}

/// Creates any job through the server at `at`. It retries for a while, because there may be no leader at this moment.
pub fn send(at: impl Into<IpAddr> + Copy, job: &Value) -> Result<()> {
    let started = Instant::now();
    loop {
        let response =
            http::post((at.into(), DKRON_HTTP), "/v1/jobs", job, REQUEST_TIMEOUT).and_then(|response| response.json());
        match response.with_context(|| format!("creating the job {}", job["name"])) {
            Err(_) if started.elapsed() < CREATE_TIMEOUT => thread::sleep(Duration::from_millis(200)),
            created => return created.map(drop),
        }
    }
}

/// Adds the job's recorded executions to `known`. dkron keeps only the newest 100, so long tests call this repeatedly.
pub fn executions(at: impl Into<IpAddr> + Copy, name: &str, known: &mut Executions) -> Result<()> {
    let response = http::get((at.into(), DKRON_HTTP), &format!("/v1/jobs/{name}/executions"), REQUEST_TIMEOUT);
    let list = response.and_then(|response| response.json()).with_context(|| format!("executions of {name}"))?;
    for execution in list.as_array().into_iter().flatten() {
        let text = |field: &str| execution[field].as_str().unwrap_or_default().to_owned();
        let group = execution["group"].as_u64().context("an execution without a group")?;
        let read = Execution {
            due: group / 1_000_000_000,
            group,
            node: text("node_name"),
            output: text("output"),
            finished: !text("finished_at").is_empty() && !text("finished_at").starts_with("0001"),
            success: execution["success"] == true,
        };
        known.insert(text("id"), read);
    }
    Ok(())
}

/// Whether there is exactly one execution, and it succeeded.
pub fn succeeded_exactly_once(executions: &Executions) -> bool {
    executions.len() == 1 && executions.values().all(|execution| execution.finished && execution.success)
}

/// Gives the cluster a history that a restarted server needs long to replay: runs one job `count` times, with `bytes` of
/// output each.
pub fn create_history(leader: impl Into<IpAddr> + Copy, count: usize, bytes: usize) -> Result<()> {
    create(leader, "verbose", "@manually", &format!("printf %{bytes}s x"), &json!({"server": "true:1"}))?;
    let run =
        || http::request((leader.into(), DKRON_HTTP), "POST", "/v1/jobs/verbose/run", None, CREATE_TIMEOUT)?.json();
    // An election makes a request fail.
    (0..count).try_for_each(|_| wait_until("a run of the job verbose", CREATE_TIMEOUT, || Ok(run().ok().map(drop))))
}
