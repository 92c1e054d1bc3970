//! Corrects a pod that was injected before, and has since passed through another webhook or a backup tool.

use crate::common::names::{env, injected};
use crate::injection::analysis::workload::Workload;
use crate::injection::edit::{Edit, StoredRecord};
use crate::injection::json::Pointer;

/// Makes the sidecar a native sidecar again. A webhook that was built for Kubernetes 1.27 or older drops the
/// `restartPolicy` of init containers, and the API server then rejects the pod because of the sidecar's probe.
///
/// Call this before anything is inserted into the list of init containers.
pub fn restore_restart_policy(edit: &mut Edit, workload: &Workload<'_>) {
    let mut containers = workload.spec().init_containers.iter().enumerate();
    if let Some((index, sidecar)) = containers.find(|(_, container)| *container.name == *injected::SIDECAR_CONTAINER) {
        edit.set(
            sidecar.restart_policy,
            &Pointer::new("/spec/initContainers").index(index),
            "restartPolicy",
            &"Always",
        );
    }
}

/// Points the injected variables at `namespace`. Otherwise a pod that is restored into another namespace would join the
/// original cluster, and run its jobs. Variables that the user has set are not changed.
pub fn update_namespace(edit: &mut Edit, workload: &Workload<'_>, namespace: &str) {
    let container = &workload.container;
    for name in [env::PEERS, env::SERVERS_HOST, env::DKRON_RETRY_JOIN, env::DEFAULT_JOIN] {
        let Some(index) = container.spec.env.iter().rposition(|variable| *variable.name == *name) else { continue };
        let old = &*container.spec.env[index].value;
        let Some(new) = with_namespace(old, namespace).filter(|new| !namespace.is_empty() && new != old) else {
            continue;
        };
        if StoredRecord::read(&workload.object.metadata).has_added(&format!("container/env/{name}")) {
            edit.add(&container.path.key("env").index(index), "value", &[name], &new);
        }
    }
}

/// Replaces the namespace in a discovery query, or in a list of names that end in `.NAMESPACE.svc` and an optional
/// port. Returns `None` for any other value.
fn with_namespace(value: &str, namespace: &str) -> Option<String> {
    const QUERY_START: &str = "provider=k8s namespace=";
    if let Some(rest) = value.strip_prefix(QUERY_START) {
        let (_, selector) = rest.split_once(' ')?;
        return Some(format!("{QUERY_START}{namespace} {selector}"));
    }
    let mut hosts = String::new();
    for host in value.split(',') {
        let (host, port) = host.split_at(host.find(':').unwrap_or(host.len()));
        let (name, _) = host.strip_suffix(".svc")?.rsplit_once('.').filter(|(name, _)| !name.is_empty())?;
        hosts.extend([if hosts.is_empty() { "" } else { "," }, name, ".", namespace, ".svc", port]);
    }
    Some(hosts)
}
