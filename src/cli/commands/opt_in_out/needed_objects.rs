//! Checks, before `opt-in` or `opt-out` changes anything, that the objects which will be needed can be created.
//!
//! Those are the Secret for the saved jobs and, in an opt-in, what the controller and the sidecar create, such as the
//! Services. Each is created as a dry run, and the missing ones are counted against the namespace's quotas.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use k8s_openapi::api::core::v1::ResourceQuota;
use kube::Client;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::observe::Observed;
use super::records;
use super::steps::Direction;
use crate::cli::cluster::api_client::{self, collection_path, dry_run_create, list_in};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::quantity;
use crate::common::k8s::request::api_resource;
use crate::common::names::object;
use crate::common::text::list_names;
use crate::install;

/// Returns a message for each missing object that would be refused, and for each quota limit that has no room.
pub async fn find_objections(client: &Client, observed: &Observed) -> Vec<String> {
    let namespace = client.default_namespace();
    let needed = list_needed(namespace, observed);
    let is_missing = async |object: &Value| {
        let path = format!("{}/{}", collection_path(object, namespace), name(object));
        api_client::get::<IgnoredAny>(client, &path).await.is_err_and(|error| error.status == 404)
    };
    let (are_missing, dry_runs, quotas) = tokio::join!(
        join_all(needed.iter().map(is_missing)),
        join_all(needed.iter().map(|object| dry_run_create::<IgnoredAny>(client, namespace, object))),
        list_in::<ResourceQuota>(client, namespace, ""),
    );
    let missing: Vec<_> = needed
        .iter()
        .zip(dry_runs)
        .zip(are_missing)
        .filter_map(|(object_and_dry_run, is_missing)| is_missing.then_some(object_and_dry_run))
        .collect();
    let objects: Vec<_> = missing.iter().map(|(object, _)| *object).collect();
    let mut objections: Vec<_> = quotas.iter().flatten().flat_map(|quota| find_lack_of_room(quota, &objects)).collect();
    for (object, dry_run) in missing {
        let Err(error) = dry_run else { continue };
        // The user need not have the rights of the controller.
        let is_about_rights =
            error.message.contains("cannot create resource") || error.message.contains("RBAC permissions");
        let is_reported_as_quota = error.message.contains("exceeded quota") && quotas.is_ok();
        let is_created_by_user = name(object) == records::secret_name(observed.name());
        if error.status != 409 && !is_reported_as_quota && (is_created_by_user || !is_about_rights) {
            objections.push(format!("the {} {} would be refused: {error}", api_resource(object).kind, name(object)));
        }
    }
    objections
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

fn list_needed(namespace: &str, observed: &Observed) -> Vec<Value> {
    let empty =
        |api_version, kind, name: &str| json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}});
    let mut objects = Vec::new();
    if !observed.progress().queue().is_empty() {
        objects.push(empty("v1", "Secret", &records::secret_name(observed.name())));
    }
    if observed.direction() == Direction::In {
        objects.extend(install::namespace_objects(namespace).into_iter().map(|(_, object)| object));
        objects.extend(observed.cluster_objects.iter().cloned());
        objects.push(empty("v1", "ConfigMap", object::MISSED_RUNS_CONFIG_MAP));
        objects.push(empty("coordination.k8s.io/v1", "Lease", object::SCHEDULER_LEASE));
    }
    objects
}

/// Returns a message for each limit of `quota` that the `objects` would exceed together. A dry run counts only its own
/// object against a quota, so it cannot show that.
fn find_lack_of_room(quota: &ResourceQuota, objects: &[&Value]) -> Vec<String> {
    let mut by_limit = BTreeMap::<String, Vec<&str>>::new();
    for object in objects {
        let resource = api_resource(object);
        let limits = if resource.group.is_empty() {
            vec![format!("count/{}", resource.plural), resource.plural]
        } else {
            vec![format!("count/{}.{}", resource.plural, resource.group)]
        };
        for limit in limits {
            by_limit.entry(limit).or_default().push(name(object));
        }
    }
    let describe = |(limit, names): (String, Vec<&str>)| {
        let hard = quantity::parse(&quota.spec.as_ref()?.hard.as_ref()?.get(&limit)?.0)?;
        let used = quota.status.as_ref().and_then(|status| quantity::parse(&status.used.as_ref()?.get(&limit)?.0));
        let needed = used.unwrap_or(0.0) + f64::from(u32::try_from(names.len()).ok()?);
        (needed > hard).then(|| {
            format!(
                "the ResourceQuota {} has no room for {}; raise its {limit} to {needed}",
                quota.metadata.name(),
                list_names(names)
            )
        })
    };
    by_limit.into_iter().filter_map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_needs_room_for_all_objects_together() {
        let secret = |name| json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
        let budget = json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "metadata": {"name": "c"}});
        let find = |limit: &str, hard: &str| {
            let quota = json!({"metadata": {"name": "team"}, "spec": {"hard": {limit: hard}}, "status": {"used": {limit: "1"}}});
            find_lack_of_room(&serde_json::from_value(quota).unwrap(), &[&secret("a"), &secret("b"), &budget]).concat()
        };
        assert_eq!(find("secrets", "2"), "the ResourceQuota team has no room for a, b; raise its secrets to 3");
        assert!(find("count/secrets", "2").ends_with("count/secrets to 3"));
        assert!(find("count/poddisruptionbudgets.policy", "1").ends_with("to 2"));
        assert_eq!([find("secrets", "3"), find("services", "0")], ["", ""]);
    }
}
