//! A cluster without jobs reports the backups whose cluster is gone.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::job_runs::overview::response::JobsStatus;
use serde_json::{Value, json};

use super::fixture::Fixture;
use crate::fake_kubernetes::server_pod;

fn record(cluster: &str, jobs: usize) -> String {
    let versions = json!({"latest": {"at": "2026-06-01T00:00:00Z", "jobs": jobs}});
    let record = json!({"format": 1, "cluster": cluster, "clusterId": "1", "restoring": false, "versions": versions});
    STANDARD.encode(record.to_string())
}

async fn wait_for_orphans(fixture: &Fixture, expected: &[&str]) {
    let is_expected = |status: &JobsStatus| status.orphaned_backups.iter().map(|backup| &backup.cluster).eq(expected);
    fixture.wait_for_status(|status| status.count == Some(0) && is_expected(status)).await;
}

#[tokio::test]
async fn names_only_a_backup_with_jobs_from_this_namespace_whose_servers_are_gone() {
    let fixture = Fixture::with_backup().await;
    let set_data = |data: Value| fixture.kubernetes.state().backup_secret.as_mut().expect("a Secret")["data"] = data;
    let mut bare = server_pod("bare-0", "10.0.0.9", false);
    bare["metadata"]["labels"] = json!({"dkron-ha.io/server-of": "bare"});
    fixture.kubernetes.state().pods.push(bare);
    set_data(json!({
        "old_record.json": record("jobs/old", 3),
        "empty_record.json": record("jobs/empty", 0),
        "bare_record.json": record("jobs/bare", 3),
        "copied_record.json": record("production/copied", 3),
    }));
    fixture.dkron().api.jobs.clear();
    wait_for_orphans(&fixture, &["old"]).await;

    set_data(json!({}));
    wait_for_orphans(&fixture, &[]).await;
    assert_eq!(fixture.dkron().created_count, 0);
}
