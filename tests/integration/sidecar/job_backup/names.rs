//! What the sidecar's port says about the jobs, and to whom.

use std::time::Duration;

use dkron_ha::sidecar::Timing;
use serde_json::json;
use test_support::wait::asynchronous::{DEFAULT_POLL_INTERVAL, DEFAULT_TIMEOUT, poll_until};

use super::fixture::Fixture;
use crate::fake_dkron::{FakeDkron, parse_jobs};
use crate::net::{get, request};
use crate::sidecar::fast_timing;

#[tokio::test]
async fn a_closed_api_hides_the_names_from_a_client_without_the_pods_uid() {
    let fixture = Fixture::start(json!({"metadata": {"uid": "1234"}})).await;
    for is_api_on_loopback in [false, true] {
        let jobs = parse_jobs([json!({"name": "payroll", "schedule": "@daily", "tags": {"pool": "none"}})]);
        fixture.wait_for_status(|status| status.count.is_some()).await;
        fixture.replace_dkron(FakeDkron { is_api_on_loopback, ..FakeDkron::with_jobs("first", jobs) }).await;
        for path in ["/metrics", "/v1/jobs-status"] {
            let has_name =
                async |query| get(fixture.sidecar.port, &format!("{path}{query}")).await.body.contains("payroll");
            assert!(poll_until(DEFAULT_TIMEOUT, DEFAULT_POLL_INTERVAL, async || has_name("?pod_uid=1234").await).await);
            for query in ["", "?pod_uid=", "?pod_uid=123"] {
                assert_eq!(has_name(query).await, !is_api_on_loopback, "{path}{query}");
            }
        }
    }
}

#[tokio::test]
async fn the_status_has_a_change_as_soon_as_a_command_has_reported_it() {
    let never = Duration::from_secs(3600);
    let timing = Timing { job_poll_interval: never, backup_poll_interval: never, ..fast_timing() };
    let fixture = Fixture::start_with_timing(json!({"metadata": {"uid": "1234"}}), true, &timing).await;
    fixture.wait_for_backup(20).await;
    fixture.dkron().api.jobs.pop_first();
    let report = async |path| request(fixture.sidecar.port, "POST", path).await.status;
    assert_eq!([report("/v1/jobs-changed").await, report("/v1/jobs-changed?pod_uid=1234").await], [403, 204]);
    fixture.wait_for_status(|status| status.count == Some(19)).await;
}
