//! Checks the rights of a ServiceAccount that a user has chosen for the servers, as dkron's official chart does.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{SERVER_ACCOUNT, SERVER_ROLE_WITHOUT_PATCH};
use dkron_ha::common::names::{annotation, label};
use serde_json::{Value, json};
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::wait::wait_until;

use super::{Verdict, client_of, dry_run, wait_until_refused};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::namespace::Namespace;
use crate::scenarios::controller::new_controller_managed_namespace;
use crate::scenarios::samples::{SERVERS, web_pod};

const ACCOUNT: &str = "own";

/// RBAC visits the bindings of a namespace in a random order, so one request proves little.
const REPETITIONS: usize = 50;

/// Servers with their own ServiceAccount, which may list pods, beside the pod `neighbour`.
struct Fixture {
    namespace: Namespace,
    client: ApiClient,
}

/// The account may set the sidecar's label and annotation on the servers, and change nothing else in any pod.
pub fn own_account_gains_only_the_label_and_annotation(cluster: &Cluster) -> Result<()> {
    let fixture = Fixture::start(cluster)?;
    let formed = json!({"metadata": {"annotations": {(annotation::FORMED): "true"}}});
    fixture.ensure_always_allowed(&fixture.patch("dkron-0", leader_label()))?;
    fixture.ensure_always_allowed(&fixture.patch("dkron-0", formed))?;
    fixture.ensure_always_allowed(&fixture.patch("dkron-0/status", leader_label()))?;
    let other_label = json!({"metadata": {"labels": {"app": "other"}}});
    for request in [
        fixture.change_image("neighbour"),
        fixture.change_image("dkron-0"),
        fixture.patch("neighbour", leader_label()),
        fixture.patch("neighbour/status", leader_label()),
        fixture.patch("dkron-0/status", json!({"status": {"phase": "Failed"}})),
        fixture.patch("dkron-0/status", other_label.clone()),
        fixture.patch("dkron-0", other_label),
    ] {
        ensure!(dry_run(&fixture.client, &request)? != Verdict::Allowed, "allowed: {request:?}");
    }
    Ok(())
}

/// However the owner has allowed the account to change pods, that keeps working, and so does the sidecar. When the owner
/// takes it back, the account is restricted again.
pub fn own_account_keeps_the_rights_from_its_owner(cluster: &Cluster) -> Result<()> {
    let fixture = Fixture::start(cluster)?;
    let namespace = &fixture.namespace;
    let change_image = fixture.change_image("neighbour");
    let subject = format!("--serviceaccount={}:{ACCOUNT}", namespace.name);
    let group = format!("--group=system:serviceaccounts:{}", namespace.name);
    let cluster_role = format!("--clusterrole={}", namespace.name);
    namespace.run(&["create", "role", "patch", "--verb=patch", "--resource=pods"])?;
    namespace.run(&["create", "clusterrole", &namespace.name, "--verb=patch", "--resource=pods"])?;

    for (kind, role, subject, expected_role) in [
        ("rolebinding", "--role=patch", &subject, SERVER_ROLE_WITHOUT_PATCH),
        ("rolebinding", &cluster_role, &group, SERVER_ROLE_WITHOUT_PATCH),
        ("rolebinding", "--clusterrole=cluster-admin", &subject, SERVER_ROLE_WITHOUT_PATCH),
        ("clusterrolebinding", &cluster_role, &subject, SERVER_ACCOUNT),
    ] {
        namespace.run(&["create", kind, &namespace.name, role, subject])?;
        fixture.wait_until_bound_to(expected_role)?;
        wait_until("the owner's right to work every time", CONTROLLER_TIMEOUT, || {
            Ok(fixture.ensure_always_allowed(&change_image).ok())
        })?;
        fixture.ensure_always_allowed(&fixture.patch("dkron-0", leader_label()))?;

        namespace.run(&["delete", kind, &namespace.name])?;
        fixture.wait_until_bound_to(SERVER_ACCOUNT)?;
        wait_until_refused(&fixture.client, &change_image)?;
    }
    Ok(())
}

fn leader_label() -> Value {
    json!({"metadata": {"labels": {(label::LEADER): "true"}}})
}

impl Fixture {
    fn start(cluster: &Cluster) -> Result<Self> {
        let namespace = new_controller_managed_namespace(cluster, "own-account")?;
        let subject = format!("--serviceaccount={}:{ACCOUNT}", namespace.name);
        namespace.run(&["create", "serviceaccount", ACCOUNT])?;
        namespace.run(&["create", "role", "discovery", "--verb=list", "--resource=pods"])?;
        namespace.run(&["create", "rolebinding", "discovery", "--role=discovery", &subject])?;
        let with_account = format!("      serviceAccountName: {ACCOUNT}\n      containers:");
        namespace.apply(&format!(
            "{}---{}",
            SERVERS.replace("      containers:", &with_account),
            web_pod("neighbour")
        ))?;
        namespace.wait_for_pods("dkron", 3)?;
        let fixture = Self { client: client_of(cluster.kubectl(), &namespace.name, ACCOUNT)?, namespace };
        fixture.wait_until_bound_to(SERVER_ACCOUNT)?;
        Ok(fixture)
    }

    /// Waits until the account has `role`, and not the other role for servers.
    fn wait_until_bound_to(&self, role: &str) -> Result<()> {
        let Namespace { name, kubectl } = &self.namespace;
        // The controller does not watch the users' bindings. Changing the namespace saves waiting for its next pass.
        self.namespace.run(&["annotate", "--overwrite", "namespace", name, &format!("example.com/role={role}")])?;
        wait_until(&format!("the account to have only the role {role}"), CONTROLLER_TIMEOUT, || {
            let mut roles = Vec::new();
            for binding in [SERVER_ACCOUNT, SERVER_ROLE_WITHOUT_PATCH] {
                let found = kubectl.find("rolebinding", name, binding)?.unwrap_or_default();
                let mut subjects = found["subjects"].as_array().into_iter().flatten();
                roles.extend(subjects.any(|subject| subject["name"] == ACCOUNT).then_some(binding));
            }
            Ok((roles == [role]).then_some(()))
        })
    }

    fn patch(&self, pod: &str, patch: Value) -> ApiRequest {
        ApiRequest::merge_patch(format!("/api/v1/namespaces/{}/pods/{pod}", self.namespace.name), patch)
    }

    fn change_image(&self, pod: &str) -> ApiRequest {
        let patch = json!({"spec": {"containers": [{"name": "dkron", "image": "registry.example/other:1"}]}});
        ApiRequest { content_type: "application/strategic-merge-patch+json", ..self.patch(pod, patch) }
    }

    fn ensure_always_allowed(&self, request: &ApiRequest) -> Result<()> {
        for _ in 0..REPETITIONS {
            let verdict = dry_run(&self.client, request)?;
            ensure!(verdict == Verdict::Allowed, "{request:?}: {verdict:?}");
        }
        Ok(())
    }
}
