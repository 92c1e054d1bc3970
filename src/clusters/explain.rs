//! Explains to the user why the pods of a StatefulSet are not injected.

use k8s_openapi::api::apps::v1::StatefulSet;

use crate::common::k8s::metadata::MetadataExt as _;
use crate::injection::{Decision, Engine, Kind};

/// For a StatefulSet whose next pods are injected.
pub fn explain_plain_pods(namespace: &str, set: &StatefulSet) -> String {
    format!(
        "it has pods from before the namespace was opted in; to inject them, run dkron-ha opt-in -n {namespace} {}",
        set.metadata.name()
    )
}

/// Returns an explanation for the user, based on what the webhook would do if the StatefulSet were created now.
///
/// Returns `None` if the webhook would skip it without a warning, for example because it does not run dkron.
pub fn explain_uninjected(engine: &Engine, namespace: &str, set: &StatefulSet) -> Option<String> {
    let verdict = engine.decide_creation(Kind::StatefulSet, namespace, &serde_json::to_string(set).ok()?)?;
    match verdict.decision {
        Decision::Skip(_) => verdict.warnings.first().map(ToString::to_string),
        Decision::Reject(rejection) => {
            Some(format!("created before the namespace was opted in, and would be rejected now: {rejection}"))
        }
        Decision::Patch(_) | Decision::Retry => Some(explain_plain_pods(namespace, set)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::common::config::settings::Settings;
    use crate::injection::NoClusters;

    fn explain(image: &str, args: &Value, labels: &Value) -> Option<String> {
        let template = json!({
            "metadata": { "labels": labels },
            "spec": { "containers": [{ "name": "c", "image": image, "args": args }] },
        });
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "dkron" },
            "spec": { "serviceName": "dkron", "selector": {}, "template": template },
        });
        let engine = Engine::new(Settings::default(), Box::new(NoClusters));
        explain_uninjected(&engine, "billing", &serde_json::from_value(set).unwrap())
    }

    #[test]
    fn explains_uninjected_dkron_sets_and_ignores_other_sets() {
        let server_args = json!(["agent", "--server"]);
        let dkron = |args: &Value, labels: &Value| explain("dkron/dkron:4.1.2", args, labels);
        assert!(dkron(&server_args, &json!({})).unwrap().contains("run dkron-ha opt-in"));
        assert!(dkron(&json!(["agent", "-server"]), &json!({})).unwrap().starts_with("DKHA-122"));
        let join_args = json!(["agent", "--server", "--retry-join=192.0.2.9"]);
        assert!(dkron(&join_args, &json!({})).unwrap().starts_with("DKHA-119"));
        assert!(dkron(&server_args, &json!({ "dkron-ha.io/inject": "no" })).unwrap().contains("DKHA-014"));
        assert_eq!(dkron(&server_args, &json!({ "dkron-ha.io/inject": "false" })), None);
        assert_eq!(explain("postgres:17", &server_args, &json!({})), None);
    }
}
