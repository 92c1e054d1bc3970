//! Accounts of the pods of a namespace, and who gets which rights. Pure.

use std::collections::BTreeSet;

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;
use serde_json::Value;

use super::world::World;
use crate::common::names::{label, object};
use crate::install::accounts;

/// Both accounts and the bindings of their roles, as `manifests --for-namespace` prints them; accounts that people chose
/// themselves for their pods get the rights too.
pub fn objects(world: &World) -> Vec<Value> {
    let (servers, agents) = chosen(world);
    accounts(&world.namespace, servers, agents).into_iter().map(|(_, object)| object).collect()
}

/// Sets that had the account `default`, where somebody has given that one rights in the namespace: their jobs have lost them.
pub fn replaced(world: &World) -> impl Iterator<Item = (&StatefulSet, String)> {
    let is_default = |subject: &Value| subject["kind"] == "ServiceAccount" && subject["name"] == "default";
    let of_default = |object: &&Value| object["subjects"].as_array().is_some_and(|all| all.iter().any(is_default));
    let binding = world.there.iter().filter(|object| object["kind"] == "RoleBinding").find(of_default);
    let binding = binding.and_then(|binding| binding["metadata"]["name"].as_str());
    world.sets.iter().filter_map(move |set| {
        let account = set.spec.as_ref()?.template.spec.as_ref()?.service_account_name.as_deref()?;
        let is_ours = [object::SERVER_ACCOUNT, object::AGENT_ACCOUNT].contains(&account);
        let note = format!(
            "RoleBinding {} gives rights to the account default, in whose place {account} is now: jobs that need them \
             need a serviceAccountName of their own",
            binding.filter(|_| is_ours)?
        );
        Some((set, note))
    })
}

/// Accounts that people chose for servers, and for agents.
fn chosen(world: &World) -> (BTreeSet<&str>, BTreeSet<&str>) {
    let (mut servers, mut agents) = (BTreeSet::new(), BTreeSet::new());
    for set in &world.sets {
        let Some(template) = set.spec.as_ref().map(|spec| &spec.template) else { continue };
        let labels = template.metadata.as_ref().and_then(|meta| meta.labels.as_ref());
        let serves = labels.is_some_and(|labels| labels.contains_key(label::SERVER_OF));
        let account = template.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        if serves { &mut servers } else { &mut agents }.extend(account);
    }
    for pod in &world.pods {
        let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.as_deref());
        if pod.labels().contains_key(label::SERVER_OF) { &mut servers } else { &mut agents }.extend(account);
    }
    for ours in ["", "default", object::SERVER_ACCOUNT, object::AGENT_ACCOUNT] {
        servers.remove(ours);
        agents.remove(ours);
    }
    (servers, agents)
}
