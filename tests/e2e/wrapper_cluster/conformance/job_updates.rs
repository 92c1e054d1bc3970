//! Checks how dkron stores, updates and deletes jobs. A restore relies on this behaviour: it creates each job disabled
//! and with a mark in its metadata, and then enables it by reading it and sending it back.

use libtest_mimic::Failed;
use serde_json::{Value, json};

use super::Check;
use super::http_api::start_single_server;
use super::jobs::{create_job, executions, stored_job};
use super::node::{Node, TestEnv, poll, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("stores a job's metadata, and returns an empty map as null", 3..=4, stores_metadata),
    Check::new("accepts a job as it returned it, and keeps its dependent jobs", 3..=4, accepts_a_returned_job),
    Check::new("schedules a job once it is sent back enabled", 4..=4, schedules_an_enabled_job),
    Check::new("does not run a disabled child", 4..=4, skips_a_disabled_child),
    Check::new("deletes an ephemeral job after a successful run", 4..=4, deletes_an_ephemeral_job),
    Check::new("deletes a parent only after its children", 3..=4, deletes_children_first),
    Check::new("forgets the children of a parent that is saved without them, up to version 3", 3..=4, forgets_children),
    Check::new("moves a child to its new parent", 3..=4, moves_a_child),
    Check::new("keeps the greater counters and the later results when a job is saved", 3..=4, merges_results),
    Check::new("toggles a job, and schedules it once it is enabled", 4..=4, toggles_a_job),
];

/// A shell job that only runs on request. `fields` are added to it, and replace those of the same name.
pub fn job(name: &str, fields: &Value) -> Value {
    let mut job =
        json!({"name": name, "schedule": "@manually", "executor": "shell", "executor_config": {"command": "true"}});
    for (key, value) in fields.as_object().into_iter().flatten() {
        job[key] = value.clone();
    }
    job
}

pub fn status(node: &Node, method: &str, path: &str) -> Option<u16> {
    node.request(method, &format!("/v1/jobs/{path}"), "").map(|response| response.status)
}

/// Reads a job, and sends it back with one field changed.
pub fn update(node: &Node, name: &str, field: &str, value: Value) -> Result<(), Failed> {
    let mut job = stored_job(node, name)?;
    job[field] = value;
    create_job(node, &job)
}

/// Runs a job. dkron responds once the job and its children have ended.
pub fn run(node: &Node, name: &str) {
    assert_eq!(status(node, "POST", &format!("{name}/run")), Some(200), "{name}");
}

fn stores_metadata(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let missing = node.get("/v1/jobs/marked").ok_or("no response")?;
    assert_eq!((missing.status, missing.body.as_str()), (404, ""));
    let metadata = json!({"dkron-ha.io/restore": "automatic", "team": "billing"});
    create_job(&node, &job("marked", &json!({"metadata": metadata, "tags": {}, "dependent_jobs": []})))?;
    let stored = stored_job(&node, "marked")?;
    assert_eq!(stored["metadata"], metadata);
    assert_eq!((stored.get("tags"), stored.get("dependent_jobs")), (Some(&Value::Null), Some(&Value::Null)));
    assert_eq!(node.get("/v1/jobs").ok_or("no response")?.json_or_null()[0]["metadata"], metadata);
    update(&node, "marked", "metadata", json!({"team": "billing"}))?;
    assert_eq!(stored_job(&node, "marked")?["metadata"], json!({"team": "billing"}));
    update(&node, "marked", "metadata", json!({}))?;
    assert_eq!(stored_job(&node, "marked")?.get("metadata"), Some(&Value::Null));
    Ok(())
}

fn accepts_a_returned_job(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("parent", &json!({"schedule": "@yearly", "disabled": true})))?;
    create_job(&node, &job("child", &json!({"schedule": "", "parent_job": "parent", "disabled": true})))?;
    for name in ["child", "parent"] {
        let mut expected = stored_job(&node, name)?;
        expected["disabled"] = json!(false);
        create_job(&node, &expected)?;
        assert_eq!(stored_job(&node, name)?, expected);
    }
    assert_eq!(stored_job(&node, "parent")?["dependent_jobs"], json!(["child"]));
    Ok(())
}

fn schedules_an_enabled_job(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("paused", &json!({"schedule": "* * * * * *", "disabled": true})))?;
    create_job(&node, &job("clock", &json!({"schedule": "* * * * * *"})))?;
    poll(seconds(30), || (executions(&node, "clock").len() >= 3).then_some(())).ok_or("no job runs")?;
    assert!(executions(&node, "paused").is_empty());
    update(&node, "paused", "disabled", json!(false))?;
    Ok(poll(seconds(30), || executions(&node, "paused").pop().map(drop)).ok_or("the enabled job did not run")?)
}

fn skips_a_disabled_child(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("parent", &json!({})))?;
    create_job(&node, &job("paused", &json!({"parent_job": "parent", "disabled": true})))?;
    create_job(&node, &job("sibling", &json!({"parent_job": "parent"})))?;
    let run_counts = || ["paused", "sibling"].map(|name| executions(&node, name).len());
    run(&node, "parent");
    assert_eq!(run_counts(), [0, 1]);
    update(&node, "paused", "disabled", json!(false))?;
    run(&node, "parent");
    assert_eq!(run_counts(), [1, 2]);
    Ok(())
}

fn deletes_an_ephemeral_job(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("once", &json!({"ephemeral": true})))?;
    create_job(&node, &job("failing", &json!({"ephemeral": true, "executor_config": {"command": "false"}})))?;
    create_job(&node, &job("parent", &json!({})))?;
    create_job(&node, &job("child", &json!({"ephemeral": true, "parent_job": "parent"})))?;
    for name in ["once", "failing", "parent"] {
        run(&node, name);
    }
    assert_eq!(["once", "child"].map(|name| status(&node, "GET", name)), [Some(404); 2]);
    assert_eq!(stored_job(&node, "failing")?["status"], "failed");
    assert_eq!(stored_job(&node, "parent")?["dependent_jobs"], Value::Null);
    Ok(())
}

fn deletes_children_first(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("parent", &json!({})))?;
    create_job(&node, &job("child", &json!({"parent_job": "parent"})))?;
    assert_eq!(status(&node, "DELETE", "parent"), Some(404));
    assert_eq!(status(&node, "GET", "parent"), Some(200));
    assert_eq!(["child", "parent"].map(|name| status(&node, "DELETE", name)), [Some(200); 2]);
    assert_eq!(status(&node, "GET", "parent"), Some(404));
    Ok(())
}

fn forgets_children(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("parent", &json!({})))?;
    create_job(&node, &job("child", &json!({"parent_job": "parent"})))?;
    for requested in [json!(["other"]), Value::Null] {
        create_job(&node, &job("parent", &json!({"dependent_jobs": requested})))?;
        let expected = if subject.major_version == 3 { requested } else { json!(["child"]) };
        assert_eq!(stored_job(&node, "parent")?["dependent_jobs"], expected);
    }
    assert_eq!(stored_job(&node, "child")?["parent_job"], "parent");
    Ok(())
}

fn moves_a_child(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    for name in ["first", "second", "child"] {
        create_job(&node, &job(name, &json!({})))?;
    }
    for new_parent in ["first", "second", ""] {
        update(&node, "child", "parent_job", json!(new_parent))?;
        for parent in ["first", "second"] {
            let expected = if parent == new_parent { json!(["child"]) } else { Value::Null };
            assert_eq!(stored_job(&node, parent)?["dependent_jobs"], expected, "{parent}, after {new_parent:?}");
        }
    }
    assert!(update(&node, "child", "parent_job", json!("child")).is_err());
    Ok(())
}

fn merges_results(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    let assert_saved_as = |requested: &Value, expected: &Value| {
        create_job(&node, &job("job", requested))?;
        let stored = stored_job(&node, "job")?;
        for (field, value) in expected.as_object().into_iter().flatten() {
            assert_eq!(&stored[field], value, "{field} after {requested}");
        }
        Ok(())
    };
    let [early, middle, late] = ["2020-01-01T00:00:00Z", "2020-01-01T00:00:00.5Z", "2021-01-01T00:00:00Z"];
    let first = json!({"success_count": 5, "error_count": 5, "last_success": middle, "last_error": middle,
        "status": "failed"});
    assert_saved_as(&first, &first)?;
    assert_saved_as(&json!({}), &first)?;
    assert_saved_as(
        &json!({"success_count": 7, "error_count": 3, "last_success": early, "last_error": late, "status": "success"}),
        &json!({"success_count": 7, "error_count": 5, "last_success": middle, "last_error": late, "status": "failed"}),
    )
}

fn toggles_a_job(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    assert_eq!(status(&node, "POST", "job/toggle"), Some(404));
    create_job(&node, &job("job", &json!({})))?;
    let assert_toggles_to = |disabled: bool| {
        let response = node.post("/v1/jobs/job/toggle", "").ok_or("no response")?;
        assert_eq!((response.status, response.header("Location")), (200, "/v1/jobs/job/toggle"));
        assert_eq!(response.json_or_null()["disabled"], disabled);
        Ok::<_, Failed>(())
    };
    assert_toggles_to(true)?;
    update(&node, "job", "schedule", json!("* * * * * *"))?;
    std::thread::sleep(seconds(2));
    assert!(executions(&node, "job").is_empty());
    assert_toggles_to(false)?;
    poll(seconds(30), || executions(&node, "job").pop()).ok_or("the enabled job did not run")?;
    Ok(())
}
