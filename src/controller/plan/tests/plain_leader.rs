//! When the job backup is marked as out of date.

use super::*;
use crate::common::names::annotation::{HEARTBEAT_PREFIX, OUTDATED_BACKUP_PREFIX, OUTDATED_BY_PLAIN_DKRON};

/// Each word of `pods` is a server: `plain`, `follower` or `leader`. Returns the changes to the Lease's annotations.
fn changes(opted_in: bool, pods: &str, annotations: &Value) -> Value {
    let mut observed = namespace_with_mixed_servers(opted_in);
    let injected = observed.pods.remove(0);
    for kind in pods.split_whitespace() {
        let mut pod = injected.clone();
        pod.metadata.labels.get_or_insert_default().insert(label::LEADER.into(), (kind == "leader").to_string());
        pod.metadata.labels.take_if(|_| kind == "plain");
        observed.pods.push(pod);
    }
    observed.leases.push(from_json(json!({ "metadata": { "annotations": annotations } })));
    plan(&observed).lease_patch.unwrap_or_default()["metadata"]["annotations"].clone()
}

#[test]
fn marks_the_backup_exactly_if_plain_dkron_may_lead() {
    let [heartbeat, mark] = [HEARTBEAT_PREFIX, OUTDATED_BACKUP_PREFIX].map(|prefix| format!("{prefix}dkron"));
    let lease = json!({ &heartbeat: "{}", &mark: "" });
    let (marked, forgotten) =
        (json!({ &mark: OUTDATED_BY_PLAIN_DKRON }), json!({ &mark: OUTDATED_BY_PLAIN_DKRON, &heartbeat: null }));
    for (opted_in, pods, expected) in [
        (true, "follower follower", &Value::Null),
        (true, "", &Value::Null),
        (true, "plain leader", &Value::Null),
        (false, "follower", &Value::Null),
        (true, "plain follower", &marked),
        (true, "plain", &forgotten),
        (false, "plain", &forgotten),
        (false, "", &forgotten),
    ] {
        assert_eq!(changes(opted_in, pods, &lease), *expected, "{opted_in} {pods:?}");
    }
    assert_eq!(changes(true, "plain", &json!({})), Value::Null, "the cluster was never injected");
    assert_eq!(changes(true, "plain follower", &json!({ &heartbeat: "{}", &mark: "id" })), Value::Null);
}
