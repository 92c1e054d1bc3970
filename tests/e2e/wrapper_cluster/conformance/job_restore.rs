//! Checks how dkron restores an export of jobs that is uploaded to `/v1/restore`.

use std::net::IpAddr;

use libtest_mimic::Failed;
use serde_json::{Value, json};
use test_support::http::{self, Response};

use super::Check;
use super::http_api::start_single_server;
use super::job_updates::{job, status};
use super::jobs::{create_job, stored_job};
use super::node::{Node, TestEnv, seconds};
use super::subject::Subject;

pub const CHECKS: &[Check] = &[
    Check::new("restores an uploaded export, parents first", 3..=4, restores_an_export),
    Check::new("restores nothing of an export with an invalid job or a missing parent", 3..=4, rejects_an_export),
];

/// Uploads `jobs` as a file in the form field `field`.
fn upload(node: &Node, field: &str, jobs: &Value) -> Result<Response, Failed> {
    let ip: IpAddr = node.address.parse()?;
    Ok(http::post_file_as((ip, 8080), "/v1/restore", field, &jobs.to_string(), seconds(60))?)
}

fn restores_an_export(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("existing", &json!({"success_count": 5})))?;
    create_job(&node, &job("unlisted", &json!({})))?;
    let export = json!([
        job("child", &json!({"parent_job": "parent"})),
        job("parent", &json!({"success_count": 3, "dependent_jobs": ["child"]})),
        job("existing", &json!({"success_count": 3, "owner": "billing"})),
    ]);
    let response = upload(&node, "file", &export)?;
    let results = json!(["success create parent", "success create child", "success create existing"]);
    assert_eq!((response.status, response.json_or_null()), (200, json!(results.to_string())));
    let parent = stored_job(&node, "parent")?;
    // An export names the child on both jobs, so a new parent ends up with the child twice.
    assert_eq!((&parent["success_count"], &parent["dependent_jobs"]), (&json!(3), &json!(["child", "child"])));
    let existing = stored_job(&node, "existing")?;
    assert_eq!((&existing["success_count"], &existing["owner"]), (&json!(5), &json!("billing")));
    assert_eq!(status(&node, "GET", "unlisted"), Some(200));
    Ok(())
}

fn rejects_an_export(subject: &Subject) -> Result<(), Failed> {
    let env = TestEnv::new(subject);
    let node = start_single_server(&env)?;
    create_job(&node, &job("stored", &json!({})))?;
    let valid = job("valid", &json!({}));
    assert_eq!(upload(&node, "other", &json!([valid]))?.status, 404);
    for fields in [json!({"schedule": "never"}), json!({"parent_job": "stored"})] {
        assert_eq!(upload(&node, "file", &json!([valid, job("invalid", &fields)]))?.status, 400, "{fields}");
    }
    assert_eq!(status(&node, "GET", "valid"), Some(404));
    Ok(())
}
