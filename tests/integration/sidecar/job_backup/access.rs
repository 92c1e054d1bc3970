//! Whether the sidecar makes a backup depends on its pod's annotation and its access to the Secret, but not on the pod's
//! own ServiceAccount.

use serde_json::{Value, json};

use super::fixture::Fixture;

#[tokio::test]
async fn makes_no_backup_if_disabled() {
    let fixture = Fixture::start(json!({"metadata": {"annotations": null}})).await;
    fixture.wait_for_several_polls().await;
    assert_eq!(fixture.secret_data(), Value::Null);
}

#[tokio::test]
async fn backs_up_although_jobs_have_the_token_of_the_pods_own_account() {
    let fixture = Fixture::start(json!({"spec": {
        "serviceAccountName": "dkron",
        "containers": [{"name": "dkron", "volumeMounts": [{"name": "token", "mountPath": "/token"}]}],
        "volumes": [{"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}],
    }}))
    .await;
    fixture.wait_for_backup(20).await;
}

#[tokio::test]
async fn reports_a_refusal_and_backs_up_once_it_has_access() {
    let fixture = Fixture::start_with_access(json!({}), false).await;
    fixture.wait_for_event("JobsCopyFailed", "cannot get resource").await;

    fixture.kubernetes.state().is_secret_forbidden = false;
    fixture.wait_for_backup(20).await;
}
