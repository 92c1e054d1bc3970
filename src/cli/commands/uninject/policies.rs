//! Finds the network policies that stop matching dkron's pods once those are no longer injected. Does no I/O.

use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize as _;
use serde_json::Value;

use crate::cli::cluster::api_client::ApiError;
use crate::common::diagnostics::POLICY_NEEDS_INJECTION;
use crate::common::names::label;
use crate::common::text::list_names;

/// The labels that injection gives to pods.
pub const INJECTED_LABELS: &[&str] = &[label::INJECTED, label::CLUSTER, label::LEADER, label::SERVER_OF];

/// The labels that the pods of a live StatefulSet lose. They keep `dkron-ha.io/server-of`.
pub const LABELS_LOST_BY_LIVE_SET: &[&str] = &[label::INJECTED, label::CLUSTER, label::LEADER];

/// Returns the network policies in a document of a manifest, which is one object or a list.
pub fn find_in_document(document: &Value) -> Vec<NetworkPolicy> {
    match document["items"].as_array() {
        Some(items) => items.iter().flat_map(find_in_document).collect(),
        None if document["kind"] == "NetworkPolicy" => NetworkPolicy::deserialize(document).into_iter().collect(),
        None => Vec::new(),
    }
}

/// Returns a warning if `policy` selects pods, or their peers, by one of `lost_labels`.
pub fn warning(policy: &NetworkPolicy, lost_labels: &[&str]) -> Option<String> {
    let selectors = pod_selectors(policy.spec.as_ref()?);
    let is_selected = |key: &&str| selectors.iter().any(|selector| uses_label(selector, key));
    let labels: Vec<&str> = lost_labels.iter().copied().filter(is_selected).collect();
    (!labels.is_empty()).then(|| {
        format!(
            "{POLICY_NEEDS_INJECTION}: NetworkPolicy {} selects {}, which uninjected pods do not have, so they may be \
             cut off or unprotected; select your own pod labels instead ({})",
            list_names(policy.metadata.name.as_deref()),
            labels.join(" and "),
            POLICY_NEEDS_INJECTION.docs_link()
        )
    })
}

pub fn unchecked_warning(error: &ApiError) -> String {
    format!(
        "{POLICY_NEEDS_INJECTION}: make sure that no NetworkPolicy selects {}; they could not be listed: {error} ({})",
        LABELS_LOST_BY_LIVE_SET.join(" or "),
        POLICY_NEEDS_INJECTION.docs_link()
    )
}

fn pod_selectors(spec: &NetworkPolicySpec) -> Vec<&LabelSelector> {
    let sources = spec.ingress.iter().flatten().flat_map(|rule| rule.from.iter().flatten());
    let destinations = spec.egress.iter().flatten().flat_map(|rule| rule.to.iter().flatten());
    let peers = sources.chain(destinations).filter_map(|peer| peer.pod_selector.as_ref());
    peers.chain(&spec.pod_selector).collect()
}

fn uses_label(selector: &LabelSelector, key: &str) -> bool {
    selector.match_labels.as_ref().is_some_and(|labels| labels.contains_key(key))
        || selector.match_expressions.iter().flatten().any(|expression| expression.key == key)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn warnings(spec: &Value) -> Vec<String> {
        let metadata = json!({"name": "a\u{1b}[2J"});
        let policy =
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec});
        let policies = find_in_document(&json!({"kind": "List", "items": [{"kind": "Pod"}, policy]}));
        assert_eq!(policies.len(), 1);
        policies.iter().filter_map(|policy| warning(policy, INJECTED_LABELS)).collect()
    }

    #[test]
    fn finds_an_injected_label_in_every_selector_of_pods() {
        let by_label = json!({"matchLabels": {label::LEADER: "true"}});
        let by_expression = json!({"matchExpressions": [{"key": label::LEADER, "operator": "Exists"}]});
        for selector in [by_label, by_expression] {
            for spec in [
                json!({"podSelector": selector}),
                json!({"podSelector": {}, "ingress": [{}, {"from": [{"podSelector": selector}]}]}),
                json!({"podSelector": {}, "egress": [{"to": [{"podSelector": selector}]}]}),
            ] {
                let text = warnings(&spec).concat();
                assert!(text.starts_with("DKHA-515: NetworkPolicy a[2J selects dkron-ha.io/leader,"), "{spec}: {text}");
            }
        }
    }

    #[test]
    fn ignores_the_labels_that_users_set() {
        let namespaces = json!({"namespaceSelector": {"matchLabels": {label::INJECTION: "enabled"}}});
        let pods = json!({"matchLabels": {"app": "dkron", label::INJECT: "false"}});
        assert_eq!(warnings(&json!({"podSelector": pods, "ingress": [{"from": [namespaces]}]})), [""; 0]);
    }
}
