//! Finds out whether a user's own ServiceAccount may patch pods without dkron-ha. Does no I/O.
//!
//! The admission policy `dkron-ha-server` restricts the patches that the role of that name allows. If two
//! `RoleBinding`s allow a patch, the API server names either one at random, so the policy would refuse some patches
//! that the account's owner has allowed. Such an account is therefore bound to a role without `patch`.

use std::collections::BTreeSet;

use k8s_openapi::api::rbac::v1::{PolicyRule, RoleBinding, Subject};

use crate::common::names::object;

/// A role that a user has bound to a ServiceAccount.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Grant<'a> {
    pub account: &'a str,
    pub role: String,
    pub is_cluster_role: bool,
}

/// Returns what `binding` grants to each of `accounts`, unless its role is one of dkron-ha's.
pub fn grants<'a>(binding: &RoleBinding, namespace: &str, accounts: &BTreeSet<&'a str>) -> Vec<Grant<'a>> {
    let role = &binding.role_ref.name;
    let is_cluster_role = binding.role_ref.kind == "ClusterRole";
    if is_cluster_role && object::BOUND_ROLES.contains(&role.as_str()) {
        return Vec::new();
    }
    let is_bound = |account: &&&str| binding.subjects.iter().flatten().any(|who| includes(who, namespace, account));
    accounts.iter().filter(is_bound).map(|account| Grant { account, role: role.clone(), is_cluster_role }).collect()
}

fn includes(subject: &Subject, namespace: &str, account: &str) -> bool {
    let name = subject.name.as_str();
    match subject.kind.as_str() {
        "ServiceAccount" => name == account && subject.namespace.as_deref().is_none_or(|of| of == namespace),
        "User" => name == format!("system:serviceaccount:{namespace}:{account}"),
        _ => {
            matches!(name, "system:authenticated" | "system:serviceaccounts")
                || name.strip_prefix("system:serviceaccounts:") == Some(namespace)
        }
    }
}

/// Whether a role's rules allow patching every pod.
pub fn allow_patching_pods(rules: Option<&[PolicyRule]>) -> bool {
    let has =
        |list: Option<&[String]>, wanted: &str| list.unwrap_or_default().iter().any(|it| it == wanted || it == "*");
    rules.unwrap_or_default().iter().any(|rule| {
        has(Some(&rule.verbs), "patch")
            && has(rule.api_groups.as_deref(), "")
            && has(rule.resources.as_deref(), "pods")
            && rule.resource_names.as_ref().is_none_or(Vec::is_empty)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn is_granted(role: &str, subject: &Value) -> bool {
        let role = json!({ "apiGroup": "", "kind": "ClusterRole", "name": role });
        let binding = from_value(json!({ "roleRef": role, "subjects": [subject] })).unwrap();
        !grants(&binding, "billing", &["own"].into()).is_empty()
    }

    #[test]
    fn finds_an_account_by_name_by_user_name_and_by_group() {
        let account = json!({ "kind": "ServiceAccount", "name": "own" });
        for (subject, expected) in [
            (account.clone(), true),
            (json!({ "kind": "ServiceAccount", "name": "own", "namespace": "billing" }), true),
            (json!({ "kind": "ServiceAccount", "name": "own", "namespace": "shop" }), false),
            (json!({ "kind": "ServiceAccount", "name": "other" }), false),
            (json!({ "kind": "User", "name": "system:serviceaccount:billing:own" }), true),
            (json!({ "kind": "User", "name": "own" }), false),
            (json!({ "kind": "Group", "name": "system:serviceaccounts:billing" }), true),
            (json!({ "kind": "Group", "name": "system:serviceaccounts:shop" }), false),
            (json!({ "kind": "Group", "name": "system:authenticated" }), true),
        ] {
            assert_eq!(is_granted("edit", &subject), expected, "{subject}");
        }
        assert!(!is_granted(object::SERVER_ACCOUNT, &account), "our own role is not the owner's");
    }

    #[test]
    fn only_a_rule_for_all_pods_counts() {
        for (rule, expected) in [
            (json!({ "apiGroups": [""], "resources": ["pods"], "verbs": ["get", "patch"] }), true),
            (json!({ "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"] }), true),
            (json!({ "apiGroups": [""], "resources": ["pods"], "verbs": ["list", "update"] }), false),
            (json!({ "apiGroups": [""], "resources": ["pods/status"], "verbs": ["patch"] }), false),
            (json!({ "apiGroups": ["apps"], "resources": ["*"], "verbs": ["patch"] }), false),
            (json!({ "apiGroups": [""], "resources": ["pods"], "verbs": ["patch"], "resourceNames": ["a"] }), false),
        ] {
            assert_eq!(allow_patching_pods(Some(&[from_value(rule.clone()).unwrap()])), expected, "{rule}");
        }
    }
}
