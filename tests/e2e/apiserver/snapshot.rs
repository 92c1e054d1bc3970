//! Takes a snapshot of all objects in the cluster, so that a scenario can check that nothing changed.

use std::collections::BTreeMap;

use anyhow::{Result, ensure};
use serde_json::Value;
use test_support::kubernetes::api::{ApiClient, ApiRequest};

/// Resources that change even in an idle cluster, and are therefore left out of the snapshot.
const VOLATILE_RESOURCES: [&str; 2] = ["events", "leases"];

/// Fetches every object in full, including its `resourceVersion`. The key is the resource path, namespace and name.
pub fn list_all_objects(api: &ApiClient) -> Result<BTreeMap<String, Value>> {
    let groups = get_all(api, &["/apis".to_owned()])?.remove(0);
    let groups = groups["groups"].as_array().into_iter().flatten();
    let preferred_versions = groups.filter_map(|group| group["preferredVersion"]["groupVersion"].as_str());
    let roots: Vec<String> = ["/api/v1".to_owned()]
        .into_iter()
        .chain(preferred_versions.map(|version| format!("/apis/{version}")))
        .collect();
    let mut list_paths = Vec::new();
    for (root, resources) in roots.iter().zip(get_all(api, &roots)?) {
        for resource in resources["resources"].as_array().into_iter().flatten() {
            let name = resource["name"].as_str().unwrap_or_default();
            let is_listable = resource["verbs"].as_array().is_some_and(|verbs| verbs.contains(&"list".into()));
            if is_listable && !VOLATILE_RESOURCES.contains(&name) && name != "componentstatuses" {
                list_paths.push(format!("{root}/{name}"));
            }
        }
    }
    let mut objects = BTreeMap::new();
    for (path, list) in list_paths.iter().zip(get_all(api, &list_paths)?) {
        for object in list["items"].as_array().into_iter().flatten() {
            let metadata = &object["metadata"];
            objects.insert(format!("{path} {} {}", metadata["namespace"], metadata["name"]), object.clone());
        }
    }
    Ok(objects)
}

/// Fetches every path, and returns the response bodies in the same order.
fn get_all(api: &ApiClient, paths: &[String]) -> Result<Vec<Value>> {
    let get_request = |path: &String| ApiRequest {
        method: "GET",
        path: path.clone(),
        content_type: "application/json",
        body: Value::Null,
    };
    let requests: Vec<ApiRequest> = paths.iter().map(get_request).collect();
    let responses = api.send(&requests)?;
    for (path, response) in paths.iter().zip(&responses) {
        ensure!(response.status == 200, "GET {path} returned {}: {}", response.status, response.message());
    }
    Ok(responses.into_iter().map(|response| response.body).collect())
}
