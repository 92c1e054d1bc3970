//! Why a StatefulSet that has to do with dkron is not injected. Pure.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

use crate::injection::{Decision, Engine, Kind, Object, Request};

/// The reason for people; nothing of a set that the webhook would pass over without a word.
pub fn why_plain(engine: &Engine, namespace: &str, set: &StatefulSet) -> Option<String> {
    let text = serde_json::to_string(set).ok()?;
    let object = serde_json::from_str::<Object<'_>>(&text).ok()?;
    let verdict =
        engine.decide(&Request { kind: Kind::StatefulSet, namespace, object: &object, old: None, templates: None });
    match verdict.decision {
        Decision::Skip(_) => verdict.warnings.first().map(ToString::to_string),
        Decision::Reject(rejection) => Some(format!("older than the opt-in, and would be refused now: {rejection}")),
        Decision::Patch(_) | Decision::NotYet => Some(format!(
            "older than the opt-in and left as it is, until: kubectl rollout restart statefulset/{}",
            set.name_any()
        )),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::common::config::settings::Settings;
    use crate::injection::NoClusters;

    fn why(image: &str, args: &Value, labels: &Value) -> Option<String> {
        let template = json!({
            "metadata": { "labels": labels },
            "spec": { "containers": [{ "name": "c", "image": image, "args": args }] },
        });
        let set = json!({
            "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": { "name": "dkron" },
            "spec": { "serviceName": "dkron", "selector": {}, "template": template },
        });
        let engine = Engine::new(Settings::default(), Box::new(NoClusters));
        why_plain(&engine, "billing", &serde_json::from_value(set).unwrap())
    }

    #[test]
    fn each_plain_set_of_dkron_has_its_reason_and_others_have_none() {
        let servers = json!(["agent", "--server"]);
        let dkron = |args: &Value, labels: &Value| why("dkron/dkron:4.1.2", args, labels);
        assert!(dkron(&servers, &json!({})).unwrap().contains("kubectl rollout restart statefulset/dkron"));
        assert!(dkron(&json!(["agent", "-server"]), &json!({})).unwrap().starts_with("DKHA-122"));
        let joins = json!(["agent", "--server", "--retry-join=192.0.2.9"]);
        assert!(dkron(&joins, &json!({})).unwrap().starts_with("DKHA-119"));
        assert!(dkron(&servers, &json!({ "dkron-ha.io/inject": "no" })).unwrap().contains("DKHA-014"));
        assert_eq!(dkron(&servers, &json!({ "dkron-ha.io/inject": "false" })), None);
        assert_eq!(why("postgres:17", &servers, &json!({})), None);
    }
}
