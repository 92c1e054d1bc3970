//! Checks that a Prometheus loads the objects of `deploy/monitoring`. Does no I/O.
//!
//! The Prometheus Operator accepts any `PodMonitor` or `PrometheusRule`, and silently ignores those that no Prometheus
//! selects.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};
use serde::Deserialize;
use serde_json::Value;

use super::{CheckResult, Fault};
use crate::common::diagnostics::MONITORING_NOT_SELECTED;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::selector::selects;

/// An object of the Prometheus Operator.
#[derive(Deserialize)]
pub struct CustomObject {
    metadata: ObjectMeta,
    #[serde(default)]
    spec: Value,
}

/// The objects of one kind in dkron-ha's namespace.
pub struct Monitors<'a> {
    pub kind: &'static str,
    /// The start of the names of the two selectors for this kind in a Prometheus.
    pub field: &'static str,
    pub objects: &'a [CustomObject],
}

/// Warns about each object that no Prometheus selects. `namespace` is dkron-ha's own. Returns `None` if there is
/// nothing to load.
pub fn check_selected(
    kinds: &[Monitors<'_>],
    namespace: &ObjectMeta,
    prometheuses: &[CustomObject],
) -> Option<CheckResult> {
    if kinds.iter().all(|kind| kind.objects.is_empty()) {
        return None;
    }
    let warnings = kinds.iter().flat_map(|kind| find_ignored(kind, namespace, prometheuses)).collect();
    Some(CheckResult::passed("Prometheus loads dkron-ha's monitors and alerts".into()).with_warnings(warnings))
}

fn find_ignored(monitors: &Monitors<'_>, namespace: &ObjectMeta, prometheuses: &[CustomObject]) -> Vec<Fault> {
    let Monitors { kind, field, objects } = monitors;
    let selector = |prometheus: &CustomObject, suffix| {
        LabelSelector::deserialize(&prometheus.spec[format!("{field}{suffix}")]).ok()
    };
    // Without a namespace selector, a Prometheus watches only its own namespace.
    let watches_namespace = |prometheus: &&CustomObject| match selector(prometheus, "NamespaceSelector") {
        Some(selector) => matches(&selector, namespace),
        None => prometheus.metadata.namespace() == namespace.name(),
    };
    let selectors: Vec<_> =
        prometheuses.iter().filter(watches_namespace).filter_map(|it| selector(it, "Selector")).collect();
    let is_ignored = |object: &&CustomObject| !selectors.iter().any(|selector| matches(selector, &object.metadata));
    let wanted_labels =
        selectors.iter().filter_map(|selector| selector.match_labels.as_ref()).find(|labels| !labels.is_empty());

    let mut warnings = Vec::new();
    for name in objects.iter().filter(is_ignored).map(|object| object.metadata.name()) {
        let fix = match wanted_labels {
            Some(labels) => {
                let labels: Vec<_> = labels.iter().map(|(key, value)| format!("{key}={value}")).collect();
                format!("kubectl -n {} label {} {name} {}", namespace.name(), kind.to_lowercase(), labels.join(" "))
            }
            None => format!("let {field}Selector and {field}NamespaceSelector of your Prometheus match it"),
        };
        warnings.push(Fault::new(MONITORING_NOT_SELECTED, format!("no Prometheus loads the {kind} {name}"), fix));
    }
    warnings
}

fn matches(selector: &LabelSelector, object: &ObjectMeta) -> bool {
    selects(Some(selector), &object.labels.clone().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    fn check(labels: &Value, spec: &Value) -> String {
        let objects = [from_value(json!({"metadata": {"name": "dkron-ha", "labels": labels}})).unwrap()];
        let kinds = [Monitors { kind: "PrometheusRule", field: "rule", objects: &objects }];
        let prometheus = from_value(json!({"metadata": {"namespace": "monitoring"}, "spec": spec})).unwrap();
        check_selected(&kinds, &from_value(json!({"name": "dkron-ha"})).unwrap(), &[prometheus]).unwrap().to_string()
    }

    #[test]
    fn names_the_label_by_which_prometheus_selects() {
        let spec = json!({"ruleSelector": {"matchLabels": {"release": "kps"}}, "ruleNamespaceSelector": {}});
        let text = check(&json!({}), &spec);
        assert!(text.starts_with("warning") && text.contains("label prometheusrule dkron-ha release=kps"), "{text}");
        assert!(check(&json!({"release": "kps"}), &spec).starts_with("ok"));
    }

    #[test]
    fn a_missing_selector_matches_no_object_and_no_other_namespace() {
        for spec in [json!({"ruleSelector": {}}), json!({"ruleNamespaceSelector": {}})] {
            assert!(check(&json!({}), &spec).contains("DKHA-513"), "{spec}");
        }
    }

    #[test]
    fn says_nothing_without_monitors() {
        assert!(check_selected(&[], &ObjectMeta::default(), &[]).is_none());
    }
}
