//! Lists one kind of object, page by page.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::Client;
use kube::api::ListParams;
use kube::core::Request;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::cli::api_client::{ApiError, ApiResult, get, parse_items};

/// The number of objects per request, as in kubectl. A single request for a long list would time out.
const PAGE_SIZE: u32 = 500;

pub type ByNamespace<T> = BTreeMap<String, Vec<T>>;

/// Selects the objects that match a label selector. The empty one matches all.
pub fn labelled(selector: &str) -> ListParams {
    ListParams::default().labels(selector)
}

/// Lists the objects at `path`, except any that cannot be parsed.
///
/// # Errors
/// Fails if any page cannot be read.
pub async fn list<T: DeserializeOwned>(client: &Client, path: &str, selection: &ListParams) -> ApiResult<Vec<T>> {
    let mut objects = Vec::new();
    for_each_item(client, path, selection, &mut |item| objects.extend(parse_items(&[item]))).await?;
    Ok(objects)
}

/// Like [`list`], for a `path` that spans all namespaces. Keeps only the objects of the wanted ones.
///
/// # Errors
/// Fails if any page cannot be read.
pub async fn list_by_namespace<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    selection: &ListParams,
    is_wanted: impl Fn(&str) -> bool,
) -> ApiResult<ByNamespace<T>> {
    let mut objects = ByNamespace::new();
    let mut keep = |item: Value| {
        if let Some(namespace) = item["metadata"]["namespace"].as_str().filter(|name| is_wanted(name)) {
            objects.entry(namespace.to_owned()).or_default().extend(parse_items(&[item]));
        }
    };
    for_each_item(client, path, selection, &mut keep).await?;
    Ok(objects)
}

async fn for_each_item(
    client: &Client,
    path: &str,
    selection: &ListParams,
    visit: &mut impl FnMut(Value),
) -> ApiResult<()> {
    #[derive(Deserialize)]
    struct Page {
        #[serde(default)]
        metadata: ListMeta,
        items: Option<Vec<Value>>,
    }

    let mut selection = selection.clone().limit(PAGE_SIZE);
    loop {
        let request = Request::new(path).list(&selection);
        let request = request.map_err(|error| ApiError { status: 0, message: error.to_string() })?;
        let page: Page = get(client, &request.uri().to_string()).await?;
        for mut item in page.items.into_iter().flatten() {
            // The managed fields are about half of an object's size, and nothing reads them.
            item.pointer_mut("/metadata/managedFields").map(Value::take);
            visit(item);
        }
        selection.continue_token = page.metadata.continue_.filter(|token| !token.is_empty());
        if selection.continue_token.is_none() {
            return Ok(());
        }
    }
}
