//! Checks how options change the permissions, and that the roles and the policy agree with the code.
//!
//! The complete list of permissions is in `tests/e2e/apiserver/scenarios/permissions.rs`, which asks an API server.

use dkron_ha::common::names::{annotation, label, object};
use dkron_ha::install::{InstallOptions, namespace_objects};
use serde_json::{Value, json};

use crate::{default_options, find_object, list_at, options_with_cert_files, options_without_controller};

/// Describes each rule of the webhook's Role or `ClusterRole`, such as `get,update leases dkron-ha`.
fn webhook_rules(options: &InstallOptions, kind: &str) -> Vec<String> {
    let describe = |rule: &Value| {
        let lists = ["verbs", "resources", "resourceNames"].into_iter().filter_map(|field| rule.get(field));
        let lists = lists.map(|list| serde_json::from_value::<Vec<String>>(list.clone()).expect("a list of strings"));
        lists.map(|list| list.join(",")).collect::<Vec<_>>().join(" ")
    };
    list_at(&find_object(options, kind, object::INSTALLATION), "/rules").iter().map(describe).collect()
}

fn cluster_role_rules(name: &str) -> Value {
    find_object(&default_options(), "ClusterRole", name)["rules"].take()
}

#[test]
fn without_a_controller_only_the_rules_of_the_webhook_and_its_ca_remain() {
    let options = options_without_controller();
    assert_eq!(
        webhook_rules(&options, "ClusterRole"),
        [
            "list,watch statefulsets",
            "get,list,watch,patch mutatingwebhookconfigurations dkron-ha",
            "list,watch serviceaccounts dkron-ha-server",
            "create serviceaccounts/token dkron-ha-server",
            "list,watch,patch secrets dkron-ha-token",
        ]
    );
    assert_eq!(webhook_rules(&options, "Role"), ["create secrets", "get,update,delete secrets dkron-ha-ca"]);
}

#[test]
fn with_certificate_files_the_webhook_loses_the_rights_of_its_ca() {
    let options = options_with_cert_files();
    let mut expected = webhook_rules(&default_options(), "ClusterRole");
    expected[1] = "get,list,watch mutatingwebhookconfigurations dkron-ha".into();
    assert_eq!(webhook_rules(&options, "ClusterRole"), expected);
    assert_eq!(webhook_rules(&options, "Role"), ["create leases", "get,update leases dkron-ha"]);
}

/// An API server lists only the sum of an account's roles, and the servers' account has both of these.
#[test]
fn the_backup_role_is_only_for_secrets_and_the_server_role_is_not() {
    let backup_rules = cluster_role_rules(object::JOB_BACKUP_SECRET);
    assert!(list_at(&backup_rules, "").iter().all(|rule| rule["resources"] == json!(["secrets"])), "{backup_rules}");
    assert!(!cluster_role_rules(object::SERVER_ACCOUNT).to_string().contains("secrets"));
}

#[test]
fn dkron_service_accounts_are_bound_to_their_roles_in_their_own_namespace() {
    let objects: Vec<Value> = namespace_objects("jobs").into_iter().map(|(_, object)| object).collect();
    assert!(objects.iter().all(|object| object["metadata"]["namespace"] == "jobs"));
    let find = |kind: &str, name: &str| {
        let is_match = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
        objects.iter().find(is_match).unwrap_or_else(|| panic!("no {kind} named {name}"))
    };

    assert!(find("Secret", object::JOB_BACKUP_SECRET).get("data").is_none());
    assert!(find("Secret", object::TOKEN_SECRET).get("data").is_none());
    assert_eq!(find("ServiceAccount", object::SERVER_ACCOUNT)["automountServiceAccountToken"], false);
    assert!(find("ServiceAccount", object::AGENT_ACCOUNT).get("automountServiceAccountToken").is_none());
    for name in [object::SERVER_ACCOUNT, object::AGENT_ACCOUNT] {
        let binding = find("RoleBinding", name);
        assert_eq!(binding["roleRef"]["kind"], "ClusterRole");
        assert_eq!(binding["roleRef"]["name"], name);
        assert_eq!(binding["subjects"], json!([{ "kind": "ServiceAccount", "name": name, "namespace": "jobs" }]));
    }
}

#[test]
fn the_policy_for_servers_fails_closed_and_uses_the_shared_names() {
    let policy = find_object(&default_options(), "ValidatingAdmissionPolicy", object::SERVER_ACCOUNT);
    let spec = &policy["spec"];
    assert_eq!(spec["failurePolicy"], "Fail");
    for field in ["matchPolicy", "namespaceSelector", "objectSelector"] {
        assert!(
            spec["matchConstraints"].get(field).is_some(),
            "{field} is not set, so the API server would default it"
        );
    }
    let condition = spec["matchConditions"][0]["expression"].as_str().expect("a CEL expression");
    assert!(condition.contains(&format!("':{}'", object::SERVER_ACCOUNT)));
    let validations = spec["validations"].to_string();
    assert!(validations.contains(label::LEADER) && validations.contains(annotation::FORMED));
}
