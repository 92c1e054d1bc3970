//! Checks what the tokens of dkron-ha can do to objects that are not its own, and that the admission policies which
//! enforce that affect no one else. Every write with such a token is a dry run.

mod foreign_objects;
mod others;
mod own_account;
mod shapes;
mod tokens;
mod writes;

use anyhow::{Context, Result, bail};
use dkron_ha::common::names::object::INSTALLATION;
use serde_json::Value;
use test_support::kubernetes::api::{ApiClient, ApiRequest, ApiResponse};
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use super::rendered::manifests_objects;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::dedicated_cluster::DedicatedCluster;

pub use foreign_objects::ForeignObject;
pub use others::{pod_that_outlives_its_namespace_can_be_deleted, policies_do_not_affect_other_users};
pub use own_account::{another_account_cannot_abuse_the_servers_role, own_account_is_bound_to_nothing};
pub use shapes::{allowed_writes_cause_no_further_authorization, controller_writes_only_the_shapes_that_it_creates};
pub use tokens::controller_gets_only_the_sidecars_token;
pub use writes::every_write_to_a_foreign_object_is_refused_or_documented;

/// The namespace of an application that has nothing to do with dkron.
const SHOP: &str = "shop";

/// Starts a cluster with the roles and policies of a default installation, and the namespace [`SHOP`]. No webhook runs.
fn start_default_installation(shared: &Cluster, name: &str) -> Result<DedicatedCluster> {
    let cluster = DedicatedCluster::start(shared.assets_dir(), name, 24)?;
    let kubectl = cluster.control_plane.kubectl();
    let objects: Vec<_> = manifests_objects(&[])?.iter().map(Value::to_string).collect();
    kubectl.apply(&objects.join("\n"), &[])?.ok()?;
    kubectl.run(&["create", "namespace", SHOP], None)?.ok()?;
    wait_until("the default ServiceAccount", CONTROLLER_TIMEOUT, || kubectl.find("serviceaccount", SHOP, "default"))?;
    Ok(cluster)
}

/// A client with a real token of a ServiceAccount.
pub fn client_of(admin: &Kubectl, namespace: &str, account: &str) -> Result<ApiClient> {
    let token = admin.run(&["create", "token", account, "-n", namespace], None)?.ok()?.stdout;
    ApiClient::for_user_of(&admin.with_token(&token)?)
}

fn controller_client(admin: &Kubectl) -> Result<ApiClient> {
    client_of(admin, INSTALLATION, INSTALLATION)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Allowed,
    /// An admission policy of dkron-ha has refused the request with this message.
    Refused(String),
}

/// Sends `request` as a dry run. Repeats it while RBAC forbids it, because a new binding takes a moment to apply. Any
/// other failure is an error, so that neither a malformed request nor an error in a policy counts as a refusal.
pub fn dry_run(client: &ApiClient, request: &ApiRequest) -> Result<Verdict> {
    let separator = if request.path.contains('?') { '&' } else { '?' };
    let request = ApiRequest { path: format!("{}{separator}dryRun=All", request.path), ..request.clone() };
    let mut message = String::new();
    let verdict = wait_until("RBAC to allow the request", CONTROLLER_TIMEOUT, || {
        let response: ApiResponse = client.call(&request)?;
        response.message().clone_into(&mut message);
        let is_from_policy = message.contains("ValidatingAdmissionPolicy 'dkron-ha-");
        match response.status {
            _ if response.is_success() => Ok(Some(Verdict::Allowed)),
            403 if is_from_policy => Ok(Some(Verdict::Refused(message.clone()))),
            403 => Ok(None),
            status => bail!("HTTP {status}"),
        }
    });
    verdict.with_context(|| format!("{} {}: {message}", request.method, request.path))
}

/// Waits until a policy refuses `request`, which shows that the API server has loaded it.
fn wait_until_refused(client: &ApiClient, request: &ApiRequest) -> Result<()> {
    wait_until(&format!("a policy to refuse {} {}", request.method, request.path), CONTROLLER_TIMEOUT, || {
        Ok((dry_run(client, request)? != Verdict::Allowed).then_some(()))
    })
}
