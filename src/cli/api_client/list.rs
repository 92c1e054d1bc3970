//! Lists one kind of object in all namespaces.

use std::collections::BTreeMap;

use kube::Client;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::cli::api_client::{ApiError, get, str_or_empty};

/// The number of objects per request, as in kubectl. A single request for a long list would time out.
const PAGE_SIZE: usize = 500;

pub type ObjectsByNamespace = BTreeMap<String, Vec<Value>>;

/// Lists the objects at `path` that match the URL-encoded label `selector`, and keeps those of the wanted namespaces.
///
/// # Errors
/// Fails if any page cannot be read.
pub async fn list_by_namespace(
    client: &Client,
    path: &str,
    selector: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> Result<ObjectsByNamespace, ApiError> {
    let mut objects = ObjectsByNamespace::new();
    let mut token = String::new();
    loop {
        let mut page =
            get(client, &format!("{path}?labelSelector={selector}&limit={PAGE_SIZE}&continue={token}")).await?;
        for object in page.get_mut("items").and_then(Value::as_array_mut).into_iter().flatten() {
            let namespace = str_or_empty(&object["metadata"]["namespace"]).to_owned();
            if is_wanted(&namespace) {
                // The managed fields are about half of an object's size, and nothing reads them.
                object.pointer_mut("/metadata/managedFields").map(Value::take);
                objects.entry(namespace).or_default().push(object.take());
            }
        }
        token = utf8_percent_encode(str_or_empty(&page["metadata"]["continue"]), NON_ALPHANUMERIC).to_string();
        if token.is_empty() {
            return Ok(objects);
        }
    }
}
