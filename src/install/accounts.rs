//! The service accounts, role bindings and Secrets that the dkron pods of a namespace need.
//!
//! The controller creates these objects in every opted-in namespace. Without the controller, users apply the output of
//! `dkron-ha manifests --for-namespace`.

use serde_json::{Value, json};

use crate::common::names::object::{
    AGENT_ACCOUNT, INSTALLATION, JOB_BACKUP_SECRET, JOB_BACKUP_SECRET_TYPE, SERVER_ACCOUNT, TOKEN_SECRET,
    TOKEN_SECRET_TYPE,
};

/// Builds all objects for a namespace that runs dkron, each paired with a file name without an extension.
pub fn namespace_objects(namespace: &str) -> Vec<(&'static str, Value)> {
    vec![
        ("server-serviceaccount", service_account(SERVER_ACCOUNT, namespace)),
        ("server-rolebinding", role_binding(SERVER_ACCOUNT, namespace)),
        ("agent-serviceaccount", service_account(AGENT_ACCOUNT, namespace)),
        ("agent-rolebinding", role_binding(AGENT_ACCOUNT, namespace)),
        ("token-secret", token_secret(namespace)),
        ("jobs-secret", jobs_secret(namespace)),
        ("jobs-rolebinding", role_binding(JOB_BACKUP_SECRET, namespace)),
    ]
}

/// Builds the empty Secret for the sidecars' token. `dkron-ha serve` fills it, with or without the controller.
pub fn token_secret(namespace: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata(TOKEN_SECRET, namespace), "type": TOKEN_SECRET_TYPE })
}

/// Builds the Secret for job backups. It has no `data` field, so applying it again keeps existing backups.
pub fn jobs_secret(namespace: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata(JOB_BACKUP_SECRET, namespace), "type": JOB_BACKUP_SECRET_TYPE })
}

pub fn service_account(name: &str, namespace: &str) -> Value {
    let mut account = json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(name, namespace) });
    // The jobs of a pod that names the sidecars' account must not get its token.
    if name == SERVER_ACCOUNT {
        account["automountServiceAccountToken"] = false.into();
    }
    account
}

/// Builds a `RoleBinding` that grants the `ClusterRole` of the same name to dkron-ha's account for it.
///
/// All namespaces share one `ClusterRole`. The controller can then grant it with the `bind` verb, without holding the
/// role's permissions itself.
pub fn role_binding(name: &str, namespace: &str) -> Value {
    let own = if name == AGENT_ACCOUNT { AGENT_ACCOUNT } else { SERVER_ACCOUNT };
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "RoleBinding",
        "metadata": metadata(name, namespace),
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name },
        "subjects": [{ "kind": "ServiceAccount", "name": own, "namespace": namespace }],
    })
}

/// Builds the `metadata` of a namespaced object, with dkron-ha's standard labels.
pub fn metadata(name: &str, namespace: &str) -> Value {
    let labels = json!({ "app.kubernetes.io/name": INSTALLATION, "app.kubernetes.io/part-of": INSTALLATION });
    json!({ "name": name, "namespace": namespace, "labels": labels })
}
