//! Lists one kind of object, page by page.

use std::collections::BTreeMap;

use kube::api::ListParams;
use kube::core::Request;
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::cli::cluster::api_client::{ApiResult, REQUEST_TIMEOUT, parse_items};
use crate::common::k8s::list::read_pages;

/// The number of objects per request, as in kubectl. A single request for a long list would time out.
const PAGE_SIZE: u32 = 500;

pub type ByNamespace<T> = BTreeMap<String, Vec<T>>;

/// Lists the objects at `path` that match a label selector, except any that cannot be parsed. An empty selector matches
/// all.
///
/// # Errors
/// Fails if any page cannot be read.
pub async fn list<T: DeserializeOwned>(client: &Client, path: &str, selector: &str) -> ApiResult<Vec<T>> {
    let mut objects = Vec::new();
    for_each_item(client, path, selector, &mut |item| objects.extend(parse_items(&[item]))).await?;
    Ok(objects)
}

/// Like [`list`], for the objects of one type in `namespace`.
pub async fn list_in<K>(client: &Client, namespace: &str, selector: &str) -> ApiResult<Vec<K>>
where
    K: Resource<DynamicType = ()> + DeserializeOwned,
{
    list(client, &K::url_path(&(), Some(namespace)), selector).await
}

/// Like [`list`], for a `path` that spans all namespaces. Keeps only the objects of the wanted ones.
///
/// # Errors
/// Fails if any page cannot be read.
pub async fn list_by_namespace<T: DeserializeOwned>(
    client: &Client,
    path: &str,
    selector: &str,
    is_wanted: impl Fn(&str) -> bool,
) -> ApiResult<ByNamespace<T>> {
    let mut objects = ByNamespace::new();
    let mut keep = |item: Value| {
        if let Some(namespace) = item["metadata"]["namespace"].as_str().filter(|name| is_wanted(name)) {
            objects.entry(namespace.to_owned()).or_default().extend(parse_items(&[item]));
        }
    };
    for_each_item(client, path, selector, &mut keep).await?;
    Ok(objects)
}

async fn for_each_item(client: &Client, path: &str, selector: &str, visit: &mut impl FnMut(Value)) -> ApiResult<()> {
    let request = |params: &_| Request::new(path).list(params);
    let parse = |item: &RawValue| {
        let mut item: Value = serde_json::from_str(item.get()).map_err(kube::Error::SerdeError)?;
        // The managed fields are about half of an object's size, and nothing reads them.
        item.pointer_mut("/metadata/managedFields").map(Value::take);
        visit(item);
        Ok(())
    };
    read_pages(client, request, ListParams::default().labels(selector).limit(PAGE_SIZE), REQUEST_TIMEOUT, parse)
        .await
        .map(drop)
}
