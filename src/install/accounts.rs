//! The service accounts, role bindings and job backup Secret that the dkron pods of a namespace need.
//!
//! The controller creates these objects in every opted-in namespace. Without the controller, users apply the output of
//! `dkron-ha manifests --for-namespace`.

use serde_json::{Value, json};

use crate::common::names::object::{
    AGENT_ACCOUNT, INSTALLATION, JOB_BACKUP_SECRET, JOB_BACKUP_SECRET_TYPE, SERVER_ACCOUNT,
};

/// Builds all objects for a namespace that runs dkron, each paired with a file name without an extension.
pub fn namespace_objects(namespace: &str) -> Vec<(&'static str, Value)> {
    let mut objects = accounts_and_bindings(namespace, [], []);
    objects.push(("jobs-secret", jobs_secret(namespace)));
    objects.push(("jobs-rolebinding", role_binding(JOB_BACKUP_SECRET, namespace, [SERVER_ACCOUNT])));
    objects
}

/// Builds the Secret for job backups. It has no `data` field, so applying it again keeps existing backups.
pub fn jobs_secret(namespace: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata(JOB_BACKUP_SECRET, namespace), "type": JOB_BACKUP_SECRET_TYPE })
}

/// Builds the server and agent service accounts and their role bindings, each paired with a file name without an
/// extension. The bindings also list the given extra service accounts as subjects.
pub fn accounts_and_bindings<'a, A: IntoIterator<Item = &'a str>>(
    namespace: &str,
    extra_server_accounts: A,
    extra_agent_accounts: A,
) -> Vec<(&'static str, Value)> {
    let bind = |name, extra_accounts| role_binding(name, namespace, std::iter::once(name).chain(extra_accounts));
    let account = |name| json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(name, namespace) });
    let mut server_account = account(SERVER_ACCOUNT);
    // Do not automount the server's token, because the dkron container runs users' jobs and must not get it. The
    // sidecar mounts a token of its own.
    server_account["automountServiceAccountToken"] = false.into();
    vec![
        ("server-serviceaccount", server_account),
        ("server-rolebinding", bind(SERVER_ACCOUNT, extra_server_accounts)),
        // The agent's token is automounted as usual, because in an agent pod dkron itself uses it.
        ("agent-serviceaccount", account(AGENT_ACCOUNT)),
        ("agent-rolebinding", bind(AGENT_ACCOUNT, extra_agent_accounts)),
    ]
}

/// Builds a `RoleBinding` that grants the `ClusterRole` of the same name to the given service accounts.
///
/// All namespaces share one `ClusterRole`. The controller can then grant it with the `bind` verb, without holding the
/// role's permissions itself.
pub fn role_binding<'a>(name: &str, namespace: &str, accounts: impl IntoIterator<Item = &'a str>) -> Value {
    let subject = |name| json!({ "kind": "ServiceAccount", "name": name, "namespace": namespace });
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "RoleBinding",
        "metadata": metadata(name, namespace),
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name },
        "subjects": accounts.into_iter().map(subject).collect::<Value>(),
    })
}

/// Builds the `metadata` of a namespaced object, with dkron-ha's standard labels.
pub fn metadata(name: &str, namespace: &str) -> Value {
    let labels = json!({ "app.kubernetes.io/name": INSTALLATION, "app.kubernetes.io/part-of": INSTALLATION });
    json!({ "name": name, "namespace": namespace, "labels": labels })
}
