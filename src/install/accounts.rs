//! Accounts of the dkron pods of one namespace, and who has which rights there: what the controller keeps in each opted-in namespace, for
//! those who run without it.

use serde_json::{Value, json};

use crate::common::names::object::{AGENT_ACCOUNT, INSTALLATION, JOBS, JOBS_TYPE, SERVER_ACCOUNT};

/// Each with the stem of its file.
pub fn for_namespace(namespace: &str) -> Vec<(&'static str, Value)> {
    let jobs =
        [("jobs-secret", jobs_secret(namespace)), ("jobs-rolebinding", binding(JOBS, namespace, [SERVER_ACCOUNT]))];
    accounts(namespace, [], []).into_iter().chain(jobs).collect()
}

/// The Secret for copies of jobs. It says nothing of its data, so that applying it again loses none.
pub fn jobs_secret(namespace: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata(JOBS, namespace), "type": JOBS_TYPE })
}

/// Both accounts, and the bindings of their roles: to these further accounts of `servers` and `agents` too.
pub fn accounts<'a, A: IntoIterator<Item = &'a str>>(
    namespace: &str,
    servers: A,
    agents: A,
) -> Vec<(&'static str, Value)> {
    let binding = |name, others| binding(name, namespace, std::iter::once(name).chain(others));
    let account = |name| json!({ "apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata(name, namespace) });
    let mut server = account(SERVER_ACCOUNT);
    // The label updater mounts a token of its own; dkron, which runs other people's jobs, gets none.
    server["automountServiceAccountToken"] = false.into();
    vec![
        ("server-serviceaccount", server),
        ("server-rolebinding", binding(SERVER_ACCOUNT, servers)),
        // dkron itself uses its token, so the automatic mount stays as Kubernetes has it.
        ("agent-serviceaccount", account(AGENT_ACCOUNT)),
        ("agent-rolebinding", binding(AGENT_ACCOUNT, agents)),
    ]
}

/// Gives the role of this name to accounts. There is one role for all namespaces, so that the controller can give it without
/// having any of its rights (`bind`).
pub fn binding<'a>(name: &str, namespace: &str, accounts: impl IntoIterator<Item = &'a str>) -> Value {
    let subject = |name| json!({ "kind": "ServiceAccount", "name": name, "namespace": namespace });
    json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "RoleBinding",
        "metadata": metadata(name, namespace),
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": name },
        "subjects": accounts.into_iter().map(subject).collect::<Value>(),
    })
}

/// Name and labels of an object in a namespace.
pub fn metadata(name: &str, namespace: &str) -> Value {
    let labels = json!({ "app.kubernetes.io/name": INSTALLATION, "app.kubernetes.io/part-of": INSTALLATION });
    json!({ "name": name, "namespace": namespace, "labels": labels })
}
