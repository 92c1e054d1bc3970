//! Generates the job definitions of the backup scenarios.

use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use test_support::pod_client::jobs;

use crate::ledger;
use crate::scenarios::seconds;

/// Every job's definition contains a password that starts with this.
pub const PASSWORD_PREFIX: &str = "hunter2";

// The generated jobs are numbered, and a job's number modulo 5 selects its kind. Each constant below is the remainder
// for one kind, and so also the number of the first job of that kind. Only these first jobs can be due while
// the scenario runs.
pub const CRON_JOB: usize = 0;
pub const CHILD_JOB: usize = 1;
pub const ONE_OFF_JOB: usize = 2;
pub const DISABLED_JOB: usize = 3;
/// A job with `concurrency: forbid` that is never due, and has neither a parent nor a child.
pub const IDLE_JOB: usize = 4;

/// Returns a job name that sorts earlier for a higher `number`. A child job has a higher number than its parent, so
/// dkron lists it before the parent, and a restore has to reorder the two.
pub fn job_name(number: usize) -> String {
    format!("invoice-{}", 99_999 - number)
}

/// Returns the definition of a job that appends its name to the `Ledger` file on every run. Unless `number` selects a
/// kind of job with another schedule, it is only due on 29 February.
pub fn generate_job(number: usize) -> Value {
    let mut random = fastrand::Rng::with_seed(number as u64);
    let mut job = json!({
        "name": job_name(number),
        "schedule": format!("0 {} {} 29 2 *", random.u8(..60), random.u8(..24)),
        "timezone": "UTC",
        "owner": "billing",
        "retries": random.u8(..3),
        "tags": {"server": "true:1"},
        "executor": "shell",
        "executor_config": {
            "shell": "true",
            "command": record_run(&job_name(number)),
            "env": format!("PASSWORD={PASSWORD_PREFIX}{:032x}", random.u128(..)),
        },
    });
    let once_after = |delay| json!({"schedule": format!("@at {:.0}", Timestamp::now() + seconds(delay))});
    let kind = number % 5;
    let overrides = match kind {
        CRON_JOB if number == CRON_JOB => json!({"schedule": "*/5 * * * * *", "retries": 0}),
        CRON_JOB => json!({}),
        CHILD_JOB => json!({"schedule": "", "parent_job": job_name(number - 1), "retries": 0}),
        ONE_OFF_JOB if number == ONE_OFF_JOB => once_after(10),
        ONE_OFF_JOB => once_after(86_400),
        DISABLED_JOB => json!({"schedule": jobs::EACH_SECOND, "disabled": true}),
        _ => json!({"concurrency": "forbid"}),
    };
    json_patch::merge(&mut job, &overrides);
    job
}

/// Returns the definition of [`IDLE_JOB`] under another name, with `overrides` merged into it.
pub fn custom_job(name: &str, overrides: &Value) -> Value {
    let mut job = generate_job(IDLE_JOB);
    let own_fields =
        json!({"name": name, "retries": 0, "concurrency": "allow", "executor_config": {"command": record_run(name)}});
    json_patch::merge(&mut job, &own_fields);
    json_patch::merge(&mut job, overrides);
    job
}

/// Returns the command that appends the job's name to the `Ledger` file.
pub fn record_run(name: &str) -> String {
    ledger::COMMAND.replace("$(hostname)", name)
}

/// Returns the names in a list of jobs.
pub fn names(jobs: &[Value]) -> Vec<&str> {
    jobs.iter().filter_map(|job| job["name"].as_str()).collect()
}
