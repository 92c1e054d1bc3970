//! Whether the sidecar makes a backup depends on its pod's annotation, its ServiceAccount, and who can read the token.

use serde_json::{Value, json};
use tokio::time::sleep;

use super::fixture::{Fixture, SEVERAL_POLLS};

/// Returns the patch for a pod whose dkron container mounts a token of `account`.
fn token_in_dkron_container(account: &str, audience: Option<&str>) -> Value {
    let token = json!({"path": "token", "audience": audience});
    json!({"spec": {
        "serviceAccountName": account,
        "containers": [{"name": "dkron", "volumeMounts": [{"name": "token", "mountPath": "/token"}]}],
        "volumes": [{"name": "token", "projected": {"sources": [{"serviceAccountToken": token}]}}],
    }})
}

#[tokio::test]
async fn makes_no_backup_if_disabled() {
    let fixture = Fixture::start(json!({"metadata": {"annotations": null}})).await;
    sleep(SEVERAL_POLLS).await;
    assert_eq!(fixture.secret_data(), Value::Null);
}

#[tokio::test]
async fn makes_no_backup_if_jobs_can_read_the_token_of_the_managed_account() {
    let fixture = Fixture::start(token_in_dkron_container("dkron-ha-server", None)).await;
    fixture.wait_for_event("JobsNotCopied", "DKHA-404").await;
    assert_eq!(fixture.secret_data(), Value::Null);
}

#[tokio::test]
async fn a_token_for_another_audience_does_not_prevent_the_backup() {
    let fixture = Fixture::start(token_in_dkron_container("dkron-ha-server", Some("a cloud"))).await;
    fixture.wait_for_backup(20).await;
}

#[tokio::test]
async fn backs_up_with_an_own_account_that_has_access() {
    let fixture = Fixture::start(token_in_dkron_container("dkron", None)).await;
    fixture.wait_for_backup(20).await;
    assert!(!fixture.has_event("JobsNotCopied"));
}

#[tokio::test]
async fn reports_a_refused_own_account_and_backs_up_once_it_has_access() {
    let fixture = Fixture::start_with_access(token_in_dkron_container("dkron", None), false).await;
    fixture.wait_for_event("JobsNotCopied", "DKHA-404").await;

    fixture.kubernetes.state().is_secret_forbidden = false;
    fixture.wait_for_backup(20).await;
}

#[tokio::test]
async fn does_not_blame_the_token_for_a_refusal_if_jobs_cannot_read_it() {
    let fixture = Fixture::start_with_access(json!({}), false).await;
    fixture.wait_for_event("JobsCopyFailed", "cannot get resource").await;
    assert!(!fixture.has_event("JobsNotCopied"));
}
