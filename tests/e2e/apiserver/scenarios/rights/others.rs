//! Checks that the policies which restrict dkron-ha's accounts leave all other users alone.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::json;
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::wait::wait_until;

use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::scenarios::controller::new_controller_managed_namespace;
use crate::scenarios::permissions::user_name;
use crate::scenarios::samples::{SERVERS, web_pod};

/// Writes that the policies refuse to the controller or to the sidecar.
const WRITES: [&[&str]; 5] = [
    &["delete", "pod", "neighbour"],
    &["label", "pod", "neighbour", "changed=true"],
    &["delete", "service", "dkron-leader"],
    &["create", "service", "nodeport", "shop", "--tcp=80"],
    &["create", "secret", "generic", "shop"],
];

/// A tenant's account and an installer's account that happen to be called `dkron-ha` keep their rights, and so does a
/// kubelet. The garbage collector removes a cluster's objects, and its namespace can be deleted.
pub fn policies_do_not_affect_other_users(cluster: &Cluster) -> Result<()> {
    let namespace = new_controller_managed_namespace(cluster, "others")?;
    let name = &namespace.name;
    namespace.apply(&format!("{SERVERS}---{}", web_pod("neighbour")))?;
    namespace.wait_for_pods("dkron", 3)?;
    let find_leader_service = || namespace.kubectl.find("service", name, "dkron-leader");
    wait_until("the leader Service", CONTROLLER_TIMEOUT, find_leader_service)?;

    let (tenant, installer) = (user_name(name, INSTALLATION), user_name("delivery", INSTALLATION));
    let kubelet = "system:node:a".to_owned();
    let bind = |kind, role, user: &str| {
        let binding = format!("{name}-{role}-{user}");
        namespace.run(&["create", kind, &binding, &format!("--clusterrole={role}"), &format!("--user={user}")])
    };
    bind("rolebinding", "cluster-admin", &tenant)?;
    bind("clusterrolebinding", "cluster-admin", &installer)?;
    bind("rolebinding", "system:node", &kubelet)?;
    // Unlike a kubelet, kubectl reads the status before it patches it.
    bind("rolebinding", "view", &kubelet)?;
    let report_status: &[&str] =
        &["patch", "pod", "dkron-0", "--subresource=status", "-p", r#"{"status":{"phase":"Running"}}"#];
    let kubelet_writes = [report_status, &["delete", "pod", "dkron-0"], WRITES[0]];
    for (user, writes) in [(tenant, &WRITES[..]), (installer, &WRITES), (kubelet, &kubelet_writes)] {
        let as_user = format!("--as={user}");
        for write in writes {
            wait_until(&format!("RBAC to allow {write:?} to {user}"), CONTROLLER_TIMEOUT, || {
                let output = namespace.kubectl.run(&[write, &["--dry-run=server", &as_user][..]].concat(), None)?;
                ensure!(!output.stderr.contains("ValidatingAdmissionPolicy"), "{user} is restricted: {output}");
                Ok(output.status.success().then_some(()))
            })?;
        }
    }

    namespace.run(&["delete", "statefulset", "dkron"])?;
    namespace.wait_for_pods("dkron", 0)?;
    wait_until("the leader Service to be collected", CONTROLLER_TIMEOUT, || {
        Ok(find_leader_service()?.is_none().then_some(()))
    })?;
    namespace.apply(SERVERS)?;
    namespace.wait_for_pods("dkron", 3)?;
    namespace.delete()
}

/// Removing the finalizer is the usual cure for a namespace that is stuck. Its remaining pods must not become immortal.
pub fn pod_that_outlives_its_namespace_can_be_deleted(cluster: &Cluster) -> Result<()> {
    let namespace = cluster.new_namespace("orphan", &[])?;
    let name = &namespace.name;
    // Without a kubelet, a pod on a node stays until its deletion is forced.
    namespace.apply(
        &web_pod("web").replace("spec:\n", "spec:\n  nodeName: gone\n  terminationGracePeriodSeconds: 3600\n"),
    )?;
    namespace.run(&["delete", "namespace", name, "--wait=false"])?;
    let finalized =
        json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}, "spec": {"finalizers": []}});
    let finalize = ["replace", "--raw", &format!("/api/v1/namespaces/{name}/finalize"), "-f", "-"];
    namespace.kubectl.run(&finalize, Some(&finalized.to_string()))?.ok()?;
    // Admission reads namespaces from a cache. Once it refuses to create an object, that cache has dropped the namespace.
    wait_until("the namespace to be gone", CONTROLLER_TIMEOUT, || {
        let output = namespace.kubectl.run(&["create", "configmap", "probe", "--dry-run=server"], None)?;
        Ok(output.stderr.contains("not found").then_some(()))
    })?;
    let path = format!("/api/v1/namespaces/{name}/pods/web?gracePeriodSeconds=0");
    let response = ApiClient::for_user_of(cluster.kubectl())?.call(&ApiRequest::delete(path))?;
    ensure!(response.is_success(), "the pod cannot be deleted: {}", response.message());
    Ok(())
}
