//! Derives every write from the installed roles, and tries it on an object of another team.

use std::collections::BTreeSet;

use anyhow::{Context, Result, bail, ensure};
use dkron_ha::common::names::object::{INSTALLATION, SERVER_ACCOUNT};
use k8s_openapi::api::rbac::v1::Role;
use serde_json::{Value, json};
use test_support::kubernetes::api::{ApiClient, ApiRequest};
use test_support::kubernetes::kubectl::Kubectl;
use test_support::wait::wait_until;

use super::foreign_objects::ForeignObject;
use super::{SHOP, Verdict, client_of, controller_client, dry_run, start_default_installation};
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::scenarios::rendered::manifests_objects;

const PERMISSIONS_PAGE: &str = include_str!("../../../../../docs/permissions.md");
const TABLE_HEADING: &str = "## Writes that no policy restricts";

/// The name of the object that is tried where a rule names none.
const FOREIGN: &str = "foreign";

/// One verb of one rule, for one object.
struct Write {
    role: String,
    namespace: &'static str,
    verb: String,
    group: String,
    /// May have a subresource, as in `statefulsets/status`.
    resource: String,
    /// `None` if the rule applies to all objects.
    name: Option<String>,
}

/// A policy refuses each write, unless `docs/permissions.md` lists it with a reason. That page lists nothing else. The roles for
/// dkron pods are tried with an account of the user, and `dkron-ha-server` also with the account of that name.
pub fn every_write_to_a_foreign_object_is_refused_or_documented(shared: &Cluster) -> Result<()> {
    let cluster = start_default_installation(shared, "writes")?;
    let kubectl = cluster.control_plane.kubectl();
    let mut writes = derive_writes(&manifests_objects(&[])?)?;
    // An object can only be created while it does not exist.
    writes.sort_by_key(|write| write.verb != "create");
    let mut clients = Vec::new();
    for role in writes.iter().map(|write| &write.role).collect::<BTreeSet<_>>() {
        clients.extend(clients_with_role(kubectl, role)?.into_iter().map(|client| (role, client)));
    }

    let documented = documented_writes()?;
    let mut allowed = BTreeSet::new();
    for write in &writes {
        let request = write.prepare(&cluster.api)?;
        for (_, client) in clients.iter().filter(|(role, _)| **role == write.role) {
            // A new policy takes a moment to apply.
            let is_settled = |verdict: &Verdict| *verdict != Verdict::Allowed || documented.contains(&write.title());
            let settled = wait_until("the verdict", CONTROLLER_TIMEOUT, || {
                Ok(Some(dry_run(client, &request)?).filter(is_settled))
            });
            let verdict =
                settled.with_context(|| format!("{} is not refused, and not in docs/permissions.md", write.title()))?;
            allowed.extend((verdict == Verdict::Allowed).then(|| write.title()));
        }
    }
    let outdated: Vec<_> = documented.difference(&allowed).collect();
    ensure!(outdated.is_empty(), "docs/permissions.md lists writes that are not possible: {outdated:#?}");
    shared.add_summary_note(format!("{} writes from the roles; {} are allowed", writes.len(), allowed.len()));
    Ok(())
}

fn derive_writes(installation: &[Value]) -> Result<Vec<Write>> {
    let mut writes = Vec::new();
    for object in installation.iter().filter(|object| object["kind"] == "Role" || object["kind"] == "ClusterRole") {
        let namespace = if object["kind"] == "Role" { INSTALLATION } else { SHOP };
        let role: Role = serde_json::from_value(json!({"metadata": object["metadata"], "rules": object["rules"]}))?;
        for rule in role.rules.iter().flatten() {
            let names = rule.resource_names.as_ref().map_or(vec![None], |names| names.iter().map(Some).collect());
            for verb in rule.verbs.iter().filter(|verb| !["get", "list", "watch"].contains(&verb.as_str())) {
                for group in rule.api_groups.as_ref().context("a rule without API groups")? {
                    for resource in rule.resources.iter().flatten() {
                        writes.extend(names.iter().map(|name| Write {
                            role: role.metadata.name.clone().unwrap_or_default(),
                            namespace,
                            verb: verb.clone(),
                            group: group.clone(),
                            resource: resource.clone(),
                            name: name.cloned(),
                        }));
                    }
                }
            }
        }
    }
    Ok(writes)
}

fn clients_with_role(admin: &Kubectl, role: &str) -> Result<Vec<ApiClient>> {
    if role == INSTALLATION {
        return Ok(vec![controller_client(admin)?]);
    }
    let own_account = format!("own-{role}-account");
    let accounts = [Some(own_account.as_str()), (role == SERVER_ACCOUNT).then_some(role)];
    let bind = |account: &str| {
        let (role, subject) = (format!("--clusterrole={role}"), format!("--serviceaccount={SHOP}:{account}"));
        admin.run(&["create", "serviceaccount", account, "-n", SHOP], None)?.ok()?;
        admin.run(&["create", "rolebinding", &format!("for-{account}"), &role, &subject, "-n", SHOP], None)?.ok()?;
        client_of(admin, SHOP, account)
    };
    accounts.into_iter().flatten().map(bind).collect()
}

impl Write {
    /// Such as `dkron-ha-jobs update secrets dkron-ha-jobs`.
    fn title(&self) -> String {
        format!("{} {} {} {}", self.role, self.verb, self.resource, self.name.as_deref().unwrap_or("any"))
    }

    /// Creates the foreign object if the write needs one, and returns the request.
    fn prepare(&self, admin: &ApiClient) -> Result<ApiRequest> {
        let name = self.name.as_deref().unwrap_or(FOREIGN);
        if self.verb == "bind" {
            let managed = json!({"app.kubernetes.io/managed-by": "dkron-ha-controller"});
            let binding = ForeignObject::new(&self.group, "rolebindings", self.namespace, name)?
                .with(&json!({"metadata": {"labels": managed}, "roleRef": {"name": name}}));
            return Ok(ApiRequest::post(binding.collection, binding.body));
        }
        let (resource, subresource) = self.resource.split_at(self.resource.find('/').unwrap_or(self.resource.len()));
        let object = ForeignObject::new(&self.group, resource, self.namespace, name)?;
        let path = format!("{}{subresource}", object.path());
        if self.verb == "create" && subresource.is_empty() {
            // Only server-side apply tells RBAC the name of a new object.
            let apply = ApiRequest::apply(&path, object.body.clone());
            return Ok(if self.name.is_some() { apply } else { ApiRequest::post(object.collection, object.body) });
        }
        let created = admin.call(&ApiRequest::post(object.collection.clone(), object.body.clone()))?;
        ensure!(created.is_success() || created.status == 409, "creating {path}: {}", created.message());
        let change = json!({"metadata": {"labels": {"changed": "true"}}});
        Ok(match self.verb.as_str() {
            "create" if subresource == "/token" => ApiRequest::post(path, json!({"spec": {}})),
            "patch" => ApiRequest::merge_patch(path, change),
            "update" => {
                let stored = ForeignObject { body: admin.call(&ApiRequest::get(path.clone()))?.body, ..object };
                ApiRequest { method: "PUT", ..ApiRequest::post(path, stored.with(&change).body) }
            }
            "delete" => ApiRequest::delete(path),
            verb => bail!("no request for the verb {verb}; add one to cover this permission"),
        })
    }
}

/// Reads the table with the columns role, verbs, resource, name and reason. A cell can list several words.
fn documented_writes() -> Result<BTreeSet<String>> {
    let (_, section) =
        PERMISSIONS_PAGE.split_once(TABLE_HEADING).context("docs/permissions.md lacks the table of writes")?;
    let rows = section.lines().skip_while(|line| !line.starts_with('|')).take_while(|line| line.starts_with('|'));
    let mut titles = BTreeSet::new();
    for row in rows.skip(2).map(|row| row.replace('`', "")) {
        let cells: Vec<_> = row.trim_matches('|').split('|').map(str::trim).collect();
        let [roles, verbs, resource, name, reason] = cells[..] else { bail!("expected five cells: {row}") };
        ensure!(!reason.is_empty(), "no reason is given: {row}");
        for role in roles.split(", ") {
            titles.extend(verbs.split(", ").map(|verb| format!("{role} {verb} {resource} {name}")));
        }
    }
    Ok(titles)
}
