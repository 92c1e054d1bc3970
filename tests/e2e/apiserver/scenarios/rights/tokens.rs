//! Checks that the right to issue the sidecars' token gives dkron-ha no other token, and no other Secret.

use anyhow::{Result, ensure};
use dkron_ha::common::names::object::{
    AGENT_ACCOUNT, INSTALLATION, JOB_BACKUP_SECRET, SERVER_ACCOUNT, TOKEN_SECRET, TOKEN_SECRET_TYPE,
};
use serde_json::{Value, json};
use test_support::kubernetes::api::ApiRequest;

use super::foreign_objects::ForeignObject;
use super::shapes::{Fixture, managed};
use super::{SHOP, controller_client, start_default_installation, wait_until_refused};
use crate::cluster::Cluster;

const SEVEN_DAYS: u32 = 7 * 24 * 3600;

/// Each refused request differs from an allowed one in a single respect.
pub fn controller_gets_only_the_sidecars_token(shared: &Cluster) -> Result<()> {
    let cluster = start_default_installation(shared, "tokens")?;
    let fixture = Fixture { admin: &cluster.api, controller: controller_client(cluster.control_plane.kubectl())? };
    try_users_secret(&fixture)?;
    try_own_secret(&fixture)?;
    try_token_requests(&fixture)?;
    try_reads(&fixture)
}

/// A user has a Secret with the reserved name, in the namespace `default`.
fn try_users_secret(fixture: &Fixture<'_>) -> Result<()> {
    let secret = ForeignObject::new("", "secrets", "default", TOKEN_SECRET)?.with(&json!({"type": "Opaque"}));
    fixture.store(&secret)?;
    let delete = ApiRequest::delete(secret.path());
    for (request, rule) in
        [(write_token(&secret), "if it has the type"), (delete, "only delete objects with the label")]
    {
        wait_until_refused(&fixture.controller, &request)?;
        fixture.refuses(&request, rule)?;
    }
    Ok(())
}

fn try_own_secret(fixture: &Fixture<'_>) -> Result<()> {
    let rule = "only create an empty Secret";
    let secret = managed("", "secrets", SHOP, TOKEN_SECRET)?.with(&json!({"type": TOKEN_SECRET_TYPE}));
    let filled_by_kubernetes = json!({
        "type": "kubernetes.io/service-account-token",
        "metadata": {"annotations": {"kubernetes.io/service-account.name": "default"}},
    });
    // The controller creates the Secret with a server-side apply, which RBAC treats as a patch.
    let apply = |secret: &ForeignObject| ApiRequest::apply(&secret.path(), secret.body.clone());
    fixture.allows(&apply(&secret))?;
    fixture.refuses(&apply(&secret.clone().with(&filled_by_kubernetes)), rule)?;
    let variations = [
        filled_by_kubernetes,
        json!({"type": "Opaque"}),
        json!({"data": {"token": "eA=="}}),
        json!({"metadata": {"name": "other"}}),
        json!({"metadata": {"name": JOB_BACKUP_SECRET}}),
    ];
    fixture.creates_only(&secret, rule, &variations)?;
    fixture.store(&secret)?;
    fixture.allows(&write_token(&secret))?;
    fixture.allows(&ApiRequest::delete(secret.path()))
}

fn try_token_requests(fixture: &Fixture<'_>) -> Result<()> {
    for account in [SERVER_ACCOUNT, AGENT_ACCOUNT] {
        fixture.store(&managed("", "serviceaccounts", SHOP, account)?)?;
    }
    fixture.store(&ForeignObject::new("", "secrets", SHOP, "other")?)?;
    let pod = ForeignObject::new("", "pods", SHOP, TOKEN_SECRET)?;
    fixture.store(&pod.with(&json!({"spec": {"serviceAccountName": SERVER_ACCOUNT}})))?;
    let request = |namespace: &str, account: &str, change: &Value| {
        let bound_to = json!({"apiVersion": "v1", "kind": "Secret", "name": TOKEN_SECRET});
        let mut spec = json!({"boundObjectRef": bound_to, "expirationSeconds": SEVEN_DAYS});
        json_patch::merge(&mut spec, change);
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{account}/token");
        ApiRequest::post(path, json!({"spec": spec}))
    };

    fixture.allows(&request(SHOP, SERVER_ACCOUNT, &json!({})))?;
    for change in [
        json!({"boundObjectRef": null}),
        json!({"boundObjectRef": {"name": "other"}}),
        json!({"boundObjectRef": {"kind": "Pod"}}),
        json!({"expirationSeconds": SEVEN_DAYS + 1}),
    ] {
        fixture.refuses(&request(SHOP, SERVER_ACCOUNT, &change), "only request a token that is bound")?;
    }
    for (namespace, account) in [(SHOP, "default"), (SHOP, AGENT_ACCOUNT), (INSTALLATION, INSTALLATION)] {
        ensure_rbac_forbids(fixture, &request(namespace, account, &json!({})))?;
    }
    Ok(())
}

fn try_reads(fixture: &Fixture<'_>) -> Result<()> {
    let other = ForeignObject::new("", "secrets", SHOP, "other")?;
    ensure_rbac_forbids(fixture, &ApiRequest::get(other.path()))?;
    // The response to a patch would contain the Secret too.
    ensure_rbac_forbids(fixture, &ApiRequest::merge_patch(format!("{}?dryRun=All", other.path()), json!({})))?;
    for collection in [&other.collection, "/api/v1/secrets"] {
        let list = |query: &str| ApiRequest::get(format!("{collection}?{query}"));
        let own = fixture.controller.call(&list(&format!("fieldSelector=metadata.name%3D{TOKEN_SECRET}")))?;
        ensure!(own.is_success(), "dkron-ha cannot read its own Secret: {}", own.message());
        for query in [
            "limit=10",
            "watch=true&timeoutSeconds=1",
            "fieldSelector=metadata.name%3Dother",
            &format!("fieldSelector=metadata.name%3D{JOB_BACKUP_SECRET}"),
            &format!("fieldSelector=metadata.name!%3D{TOKEN_SECRET}"),
        ] {
            ensure_rbac_forbids(fixture, &list(query))?;
        }
    }
    Ok(())
}

fn write_token(secret: &ForeignObject) -> ApiRequest {
    ApiRequest::merge_patch(secret.path(), json!({"data": {"token": "eA=="}}))
}

fn ensure_rbac_forbids(fixture: &Fixture<'_>, request: &ApiRequest) -> Result<()> {
    let response = fixture.controller.call(request)?;
    let is_from_rbac = response.status == 403 && response.message().contains("\" cannot ");
    ensure!(is_from_rbac, "{} {}: HTTP {} {}", request.method, request.path, response.status, response.message());
    Ok(())
}
