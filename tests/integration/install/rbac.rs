//! Checks the exact permissions of the webhook, the controller and injected pods.

use dkron_ha::common::names::{annotation, label, object};
use dkron_ha::install::namespace_objects;
use serde_json::{Value, json};

use crate::{
    default_options, find_object, list_at, objects_with_name_prefix, only_object_of_kind, options_with_cert_files,
    options_without_controller,
};

#[derive(Debug, PartialEq)]
struct Permission {
    group: String,
    resource: String,
    verb: String,
}

/// Expands the rules of a Role or `ClusterRole` into single permissions, in order.
fn granted_permissions(role: &Value) -> Vec<Permission> {
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let mut granted = Vec::new();
    for rule in list_at(role, "/rules") {
        for group in list_at(rule, "/apiGroups") {
            for resource in list_at(rule, "/resources") {
                for verb in list_at(rule, "/verbs") {
                    granted.push(Permission { group: text(group), resource: text(resource), verb: text(verb) });
                }
            }
        }
    }
    granted
}

/// Expands rows of (API group, resource, verbs) into single permissions, in order.
fn permissions(rows: &[(&str, &str, &[&str])]) -> Vec<Permission> {
    rows.iter()
        .flat_map(|(group, resource, verbs)| {
            verbs.iter().map(|verb| Permission {
                group: (*group).to_owned(),
                resource: (*resource).to_owned(),
                verb: (*verb).to_owned(),
            })
        })
        .collect()
}

#[test]
fn the_cluster_role_grants_exactly_what_the_webhook_and_controller_need() {
    let admission_group = "admissionregistration.k8s.io";
    let webhook_resource = "mutatingwebhookconfigurations";
    let manage: &[&str] = &["list", "watch", "create", "patch", "delete"];
    let watch: &[&str] = &["list", "watch"];
    for (options, verbs) in [
        (default_options(), &["get", "list", "watch", "patch"] as &[_]),
        (options_with_cert_files(), &["get", "list", "watch"]),
    ] {
        let role = find_object(&options, "ClusterRole", object::INSTALLATION);
        let expected = [
            ("apps", "statefulsets", watch),
            (admission_group, webhook_resource, verbs),
            ("", "namespaces", watch),
            ("", "pods", watch),
            ("", "pods", &["delete"]),
            ("apps", "statefulsets/status", &["patch"]),
            ("", "serviceaccounts", manage),
            ("", "services", manage),
            ("policy", "poddisruptionbudgets", manage),
            ("rbac.authorization.k8s.io", "rolebindings", manage),
            ("rbac.authorization.k8s.io", "clusterroles", &["bind"]),
            ("rbac.authorization.k8s.io", "roles", &["list"]),
            ("rbac.authorization.k8s.io", "clusterroles", &["list"]),
            ("events.k8s.io", "events", &["create", "patch"]),
            ("", "secrets", &["create"]),
        ];
        assert_eq!(granted_permissions(&role), permissions(&expected));
        let webhook_configuration = only_object_of_kind(&options, "MutatingWebhookConfiguration");
        assert_eq!(role["rules"][1]["resourceNames"], json!([webhook_configuration["metadata"]["name"]]));
        let bind = list_at(&role, "/rules")
            .iter()
            .find(|rule| rule["verbs"] == json!(["bind"]))
            .expect("a rule with the verb bind");
        assert_eq!(bind["resourceNames"], json!(object::BOUND_ROLES));
    }
    let role = find_object(&options_without_controller(), "ClusterRole", object::INSTALLATION);
    let expected =
        [("apps", "statefulsets", watch), (admission_group, webhook_resource, &["get", "list", "watch", "patch"])];
    assert_eq!(granted_permissions(&role), permissions(&expected), "without a controller");
    let role = find_object(&default_options(), "ClusterRole", object::INSTALLATION);
    let binding = only_object_of_kind(&default_options(), "ClusterRoleBinding");
    assert_eq!(binding["roleRef"]["name"], role["metadata"]["name"]);
    assert_eq!(
        binding["subjects"][0]["name"],
        only_object_of_kind(&default_options(), "ServiceAccount")["metadata"]["name"]
    );
}

#[test]
fn the_role_grants_access_to_at_most_one_lease_and_one_secret() {
    let lease: &[_] = &[("coordination.k8s.io", "leases", &["create", "get", "update"] as &[_])];
    let secret: &[_] = &[("", "secrets", &["create", "get", "update", "delete"] as &[_])];
    for (options, leases, secrets) in [
        (default_options(), lease, secret),
        (options_with_cert_files(), lease, &[]),
        (options_without_controller(), &[], secret),
    ] {
        let role = only_object_of_kind(&options, "Role");
        assert_eq!(role["metadata"]["namespace"], object::INSTALLATION);
        assert_eq!(granted_permissions(&role), permissions(&[leases, secrets].concat()));
        for rule in list_at(&role, "/rules") {
            let name = match rule["resources"][0].as_str() {
                _ if rule["verbs"] == json!(["create"]) => json!(null),
                Some("leases") => json!([object::INSTALLATION]),
                _ => json!([object::CA_SECRET]),
            };
            assert_eq!(
                rule["resourceNames"], name,
                "every verb must be restricted by name, except create, which cannot be"
            );
        }
        let binding = only_object_of_kind(&options, "RoleBinding");
        assert_eq!(binding["metadata"]["namespace"], object::INSTALLATION);
        assert_eq!(
            (&binding["roleRef"]["kind"], &binding["roleRef"]["name"]),
            (&json!("Role"), &role["metadata"]["name"])
        );
        assert_eq!(binding["subjects"][0]["name"], object::INSTALLATION);
    }
}

#[test]
fn dkron_service_accounts_get_minimal_permissions_in_their_own_namespace() {
    let objects: Vec<Value> = namespace_objects("jobs").into_iter().map(|(_, object)| object).collect();
    assert!(objects.iter().all(|object| object["metadata"]["namespace"] == "jobs"));
    let find = |kind: &str, name: &str| {
        let is_match = |object: &&Value| object["kind"] == kind && object["metadata"]["name"] == name;
        objects.iter().find(is_match).unwrap_or_else(|| panic!("no {kind} named {name}"))
    };

    let event_verbs: &[&str] = &["create", "patch"];
    let server_rules: &[_] = &[
        ("", "pods", &["get", "list", "watch", "patch"] as &[_]),
        ("apps", "statefulsets", &["get", "list", "watch"]),
        ("events.k8s.io", "events", event_verbs),
        ("coordination.k8s.io", "leases", &["get", "create", "patch"]),
        ("", "configmaps", &["get", "create", "patch"]),
    ];
    let rules = &find_object(&default_options(), "ClusterRole", object::SERVER_ACCOUNT)["rules"];
    assert_eq!(rules[3]["resourceNames"], json!([object::SCHEDULER_LEASE]));
    assert_eq!(rules[4]["resourceNames"], json!([object::MISSED_RUNS_CONFIG_MAP]));
    let role = |name: &str| granted_permissions(&find_object(&default_options(), "ClusterRole", name));
    assert_eq!(role(object::SERVER_ACCOUNT), permissions(server_rules));
    let mut without_patch = rules.clone();
    without_patch[0]["verbs"] = json!(["get", "list", "watch"]);
    assert_eq!(
        find_object(&default_options(), "ClusterRole", object::SERVER_ROLE_WITHOUT_PATCH)["rules"],
        without_patch
    );
    assert_eq!(role(object::AGENT_ACCOUNT), permissions(&[("", "pods", &["list"])]));
    assert_eq!(role(object::JOB_BACKUP_SECRET), permissions(&[("", "secrets", &["get", "update"])]));
    assert_eq!(
        find_object(&default_options(), "ClusterRole", object::JOB_BACKUP_SECRET)["rules"][0]["resourceNames"],
        json!([object::JOB_BACKUP_SECRET])
    );
    assert!(find("Secret", object::JOB_BACKUP_SECRET).get("data").is_none());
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
fn an_enforced_admission_policy_restricts_what_servers_may_patch() {
    let objects = objects_with_name_prefix(&default_options(), object::SERVER_ACCOUNT);
    let [_role, _role_without_patch, policy, binding] = objects.as_slice() else {
        panic!("expected two roles, a policy and its binding: {objects:?}")
    };
    assert_eq!(
        (&policy["kind"], &binding["kind"]),
        (&"ValidatingAdmissionPolicy".into(), &"ValidatingAdmissionPolicyBinding".into())
    );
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

    assert_eq!(binding["spec"]["policyName"], policy["metadata"]["name"]);
    assert_eq!(binding["spec"]["validationActions"], json!(["Deny"]));
}
