//! Checks how a run that happened can lose its execution, and which other traces of it remain. The sidecar must not
//! take such a run for a missed one.

use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::Check;
use super::http_api::start_single_server;
use super::job_updates::{job, run, status};
use super::jobs::{create_job, executions, stored_job};
use super::node::{Node, TestEnv};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("erases executions by name prefix when a job is deleted", 4..=4, erases_on_deletion),
    Check::new("erases executions by name prefix when an ephemeral job ends", 4..=4, erases_after_an_ephemeral_job),
    Check::new("erases executions by name prefix when a history is cleared", 4..=4, clears_a_history),
];

/// Runs the jobs `report` and `report-12`, and checks that `erase`, which acts on `report-1`, erases the execution of
/// `report-12` and changes nothing else about the two.
fn assert_erases_by_prefix(node: &Node, erase: impl FnOnce()) -> Result<(), Failed> {
    let names = ["report", "report-12"];
    for name in names {
        create_job(node, &job(name, &json!({})))?;
        run(node, name);
    }
    let execution_counts = || names.map(|name| executions(node, name).len());
    let before = stored_job(node, "report-12")?;
    assert!(before["success_count"] == 1 && before["last_success"].is_string(), "{before}");
    assert_eq!(execution_counts(), [1, 1]);
    erase();
    assert_eq!(execution_counts(), [1, 0]);
    assert_eq!(stored_job(node, "report-12")?, before);
    Ok(())
}

fn erases_on_deletion(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("report-1", &json!({})))?;
    assert_erases_by_prefix(&node, || assert_eq!(status(&node, "DELETE", "report-1"), Some(200)))
}

fn erases_after_an_ephemeral_job(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("report-1", &json!({"ephemeral": true})))?;
    assert_erases_by_prefix(&node, || run(&node, "report-1"))
}

fn clears_a_history(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let fields = json!({"schedule": "@every 1h", "error_count": 2, "last_error": "2020-01-02T03:04:05Z"});
    create_job(&node, &job("report-1", &fields))?;
    run(&node, "report-1");
    let clear = |name: &str| status(&node, "DELETE", &format!("{name}/executions"));
    if !subject.has_features_of_4_1() {
        assert_eq!((clear("report-1"), executions(&node, "report-1").len()), (Some(404), 1));
        return Ok(());
    }
    let mut expected = stored_job(&node, "report-1")?;
    assert_eq!(expected["status"], "success");
    assert_erases_by_prefix(&node, || assert_eq!(clear("report-1"), Some(200)))?;
    (expected["success_count"], expected["last_success"]) = (json!(0), Value::Null);
    (expected["error_count"], expected["last_error"]) = (json!(0), Value::Null);
    assert_eq!(stored_job(&node, "report-1")?, expected);
    assert!(executions(&node, "report-1").is_empty());
    // A name that is only a prefix of other names erases nothing.
    assert_eq!((clear("rep"), executions(&node, "report").len()), (Some(500), 1));
    Ok(())
}
