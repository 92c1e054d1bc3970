//! Builds a StatefulSet as 0.8.0 has stored it, whose pod template later releases must keep.

use serde_json::{Value, json};

/// Returns the StatefulSet of three servers `set` with the changes that 0.8.0 made to it, except for its ServiceAccount.
pub fn injected_by_0_8_0(set: &Value) -> Value {
    let name = &set["metadata"]["name"];
    let labels = json!({"dkron-ha.io/injected": "true", "dkron-ha.io/cluster": name, "dkron-ha.io/server-of": name});
    let annotations = json!({
        "dkron-ha.io/grace": "300", "dkron-ha.io/initial-cluster-size": "3", "dkron-ha.io/ordinals-start": "0",
        "stamp.dkron-ha.io/defaults": "3",
    });
    let mut added = vec!["podManagementPolicy".to_owned(), "terminationGracePeriodSeconds".to_owned()];
    for (field, map) in [("labels", &labels), ("annotations", &annotations)] {
        added.extend(map.as_object().into_iter().flatten().map(|(key, _)| format!("{field}/{key}")));
    }
    let status = json!({"version": "0.8.0", "container": "dkron", "added": added, "was": {}}).to_string();
    let template = json!({"metadata": {"labels": labels, "annotations": annotations}, "spec": {"terminationGracePeriodSeconds": 300}});
    let changes = json!({
        "metadata": {"labels": {"dkron-ha.io/injected": "true"}, "annotations": {"dkron-ha.io/status": status}},
        "spec": {"podManagementPolicy": "Parallel", "template": template},
    });
    let mut set = set.clone();
    json_patch::merge(&mut set, &changes);
    set
}
