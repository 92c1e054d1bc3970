//! Checks the `MutatingWebhookConfiguration`, which decides what the API server sends to the webhook.

use dkron_ha::common::names::{EXCLUDED_NAMESPACES, annotation, label, object, path};
use dkron_ha::install::{Certificates, InstallOptions, PemFiles};
use serde_json::{Value, json};

use crate::{default_options, list_at, only_object_of_kind, options_with_cert_files};

/// The webhook that keeps a namespace from losing its label.
const NAMESPACES_WEBHOOK: &str = "namespaces.dkron-ha.io";

/// The webhook that checks a namespace as it gets its label.
const OPT_IN_WEBHOOK: &str = "opt-in.dkron-ha.io";

/// The webhooks for pods and workloads.
pub fn webhooks(options: &InstallOptions) -> Vec<Value> {
    all_webhooks(options).into_iter().filter(|webhook| webhook["rules"][0]["scope"] == "Namespaced").collect()
}

fn all_webhooks(options: &InstallOptions) -> Vec<Value> {
    only_object_of_kind(options, "MutatingWebhookConfiguration")["webhooks"].as_array().expect("a list").clone()
}

/// The webhook that only warns about images that have dkron in their name but are not recognised as dkron.
const WARNING_ONLY_WEBHOOK: &str = "unrecognised.dkron-ha.io";

/// The webhook that checks the workloads that are not StatefulSets.
const WORKLOADS_WEBHOOK: &str = "workloads.dkron-ha.io";

/// Fields that the API server defaults. Omitting one would show up as drift between the manifest and the live object.
const DEFAULTED_FIELDS: [&str; 10] = [
    "/failurePolicy",
    "/matchPolicy",
    "/namespaceSelector",
    "/objectSelector",
    "/sideEffects",
    "/timeoutSeconds",
    "/reinvocationPolicy",
    "/clientConfig/service/port",
    "/clientConfig/service/path",
    "/rules/0/scope",
];

#[test]
fn every_field_with_a_server_side_default_is_explicit() {
    for webhook in all_webhooks(&default_options()) {
        for field in DEFAULTED_FIELDS {
            assert!(webhook.pointer(field).is_some(), "{} does not set {field}", webhook["name"]);
        }
        assert_eq!(webhook["admissionReviewVersions"], json!(["v1"]));
        // An outage of dkron-ha must not block workloads that it would not have changed.
        let only_warns =
            [WARNING_ONLY_WEBHOOK, WORKLOADS_WEBHOOK, OPT_IN_WEBHOOK].iter().any(|name| webhook["name"] == *name);
        assert_eq!(webhook["failurePolicy"], if only_warns { "Ignore" } else { "Fail" });
        assert_eq!(webhook["matchPolicy"], "Equivalent");
        assert_eq!(webhook["sideEffects"], "None");
        assert_eq!(webhook["timeoutSeconds"], 3);
        let never_patches = only_warns || webhook["name"] == NAMESPACES_WEBHOOK;
        assert_eq!(webhook["reinvocationPolicy"], if never_patches { "Never" } else { "IfNeeded" });
        assert_eq!(webhook["clientConfig"]["service"]["path"], path::MUTATE);
        assert_eq!(
            webhook["clientConfig"]["service"]["name"],
            only_object_of_kind(&default_options(), "Service")["metadata"]["name"]
        );
    }
}

#[test]
fn webhooks_have_unique_names_in_the_dkron_ha_domain() {
    let names: Vec<_> = all_webhooks(&default_options()).iter().map(|webhook| webhook["name"].clone()).collect();
    assert_eq!(
        names,
        [
            "pods.injection.dkron-ha.io",
            "statefulsets.injection.dkron-ha.io",
            "pods.injected.dkron-ha.io",
            "statefulsets.injected.dkron-ha.io",
            WARNING_ONLY_WEBHOOK,
            WORKLOADS_WEBHOOK,
            NAMESPACES_WEBHOOK,
            OPT_IN_WEBHOOK,
        ]
    );
}

#[test]
fn matches_only_pod_creation_and_stateful_set_creation_or_update() {
    for webhook in webhooks(&default_options()) {
        if webhook["name"] == WORKLOADS_WEBHOOK {
            assert_eq!(webhook["rules"][0]["resources"], json!(["deployments", "daemonsets", "replicasets"]));
            assert_eq!(webhook["rules"][1]["resources"], json!(["cronjobs", "jobs"]));
            continue;
        }
        let only_warns = webhook["name"] == WARNING_ONLY_WEBHOOK;
        let rules = list_at(&webhook, "/rules");
        assert_eq!(rules.len(), if only_warns { 2 } else { 1 });
        for rule in rules {
            let is_for_pods = rule["resources"] == json!(["pods"]);
            let operations = if is_for_pods || only_warns { json!(["CREATE"]) } else { json!(["CREATE", "UPDATE"]) };
            assert_eq!(rule["operations"], operations);
            assert_eq!(rule["apiGroups"], if is_for_pods { json!([""]) } else { json!(["apps"]) });
            assert!(is_for_pods || rule["resources"] == json!(["statefulsets"]));
            assert_eq!((&rule["apiVersions"], &rule["scope"]), (&json!(["v1"]), &json!("Namespaced")));
        }
    }
}

/// Finds the entry for the label `key` in the `matchExpressions` of one of a webhook's selectors.
fn find_requirement<'a>(webhook: &'a Value, selector: &str, key: &str) -> Option<&'a Value> {
    list_at(webhook, &format!("/{selector}/matchExpressions")).iter().find(|requirement| requirement["key"] == key)
}

pub fn excluded_namespaces(webhook: &Value) -> Vec<String> {
    let by_name = find_requirement(webhook, "namespaceSelector", "kubernetes.io/metadata.name")
        .expect("a requirement on the namespace name");
    assert_eq!(by_name["operator"], "NotIn");
    serde_json::from_value(by_name["values"].clone()).expect("a list of names")
}

#[test]
fn excludes_system_namespaces_its_own_namespace_and_opted_out_objects() {
    for webhook in webhooks(&default_options()) {
        let names = excluded_namespaces(&webhook);
        for namespace in EXCLUDED_NAMESPACES.into_iter().chain([object::INSTALLATION]) {
            assert!(names.iter().any(|name| name == namespace), "{} does not exclude {namespace}", webhook["name"]);
        }
        let opted_out =
            find_requirement(&webhook, "objectSelector", label::INJECT).expect("a requirement on the inject label");
        assert_eq!((&opted_out["operator"], &opted_out["values"]), (&json!("NotIn"), &json!(["false"])));
    }
}

#[test]
fn a_namespace_matches_either_the_opt_in_webhooks_or_the_already_injected_ones() {
    let (opted_in, already_injected): (Vec<_>, Vec<_>) = webhooks(&default_options())
        .into_iter()
        .partition(|webhook| !webhook["name"].to_string().contains(".injected."));
    let injection_requirement = |webhook: &Value| {
        let requirement = find_requirement(webhook, "namespaceSelector", label::INJECTION)
            .expect("a requirement on the injection label");
        (requirement["operator"].clone(), requirement["values"].clone())
    };
    for webhook in &opted_in {
        assert_eq!(injection_requirement(webhook), ("In".into(), json!([label::INJECTION_ENABLED])));
        assert!(find_requirement(webhook, "objectSelector", label::INJECTED).is_none());
    }
    for webhook in &already_injected {
        assert_eq!(injection_requirement(webhook), ("NotIn".into(), json!([label::INJECTION_ENABLED])));
        let injected =
            find_requirement(webhook, "objectSelector", label::INJECTED).expect("a requirement on the injected label");
        assert_eq!((&injected["operator"], &injected["values"]), (&json!("In"), &json!(["true"])));
    }
}

#[test]
fn match_conditions_are_few_and_use_the_shared_names() {
    for webhook in webhooks(&default_options()) {
        let conditions = list_at(&webhook, "/matchConditions");
        assert!(conditions.len() <= 4, "too many conditions: each runs for every pod in an opted-in namespace");
        let expressions = conditions.iter().map(|condition| condition["expression"].to_string()).collect::<String>();
        for condition in conditions {
            assert!(condition["name"].as_str().is_some_and(|name| name.starts_with("dkron-ha.io/")));
        }
        assert!(expressions.contains(label::INJECT));
        let is_for_pods = webhook["rules"][0]["resources"] == json!(["pods"]);
        assert_eq!(expressions.contains(annotation::MIRROR_POD), is_for_pods);
        assert_eq!(expressions.contains("oldObject.spec"), !is_for_pods && webhook["name"] != WARNING_ONLY_WEBHOOK);
    }
}

#[test]
fn ca_bundle_is_the_base64_of_the_ca_and_is_omitted_without_one() {
    for options in [default_options(), options_with_cert_files()] {
        assert!(webhooks(&options).iter().all(|webhook| webhook["clientConfig"].get("caBundle").is_none()));
    }
    let ca_pem = "-----BEGIN CERTIFICATE-----\n".to_owned();
    let pem = PemFiles { ca: ca_pem, chain: "chain".into(), key: "key".into() };
    let options = InstallOptions { certificates: Certificates::Files(Some(pem)), ..default_options() };
    for webhook in all_webhooks(&options) {
        assert_eq!(webhook["clientConfig"]["caBundle"], "LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCg==");
    }
}
