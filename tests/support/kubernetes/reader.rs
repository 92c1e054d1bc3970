//! Reads objects as `kubectl get -o json` does, over a connection that stays open.
//!
//! Scenarios poll many times a second. Starting kubectl for each poll would starve the cluster under test.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, bail, ensure};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::api::{ApiClient, ApiRequest};

/// Like kubectl, ask for a limited page. An API server that has just started answers other list requests with 429.
const MAX_OBJECTS: usize = 10_000;

pub(super) struct Reader {
    api: ApiClient,
    /// The results of discovery, by the name that the caller used.
    resources: Mutex<BTreeMap<String, Resource>>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Resource {
    #[serde(skip)]
    api_version: String,
    name: String,
    kind: String,
    namespaced: bool,
    #[serde(default)]
    short_names: Vec<String>,
}

#[derive(Deserialize)]
struct ResourceList {
    resources: Vec<Resource>,
}

#[derive(Deserialize)]
struct GroupList {
    groups: Vec<Group>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Group {
    preferred_version: Version,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Version {
    group_version: String,
}

impl Reader {
    pub(super) fn new(api: ApiClient) -> Self {
        Self { api, resources: Mutex::default() }
    }

    pub(super) fn find(&self, kind: &str, namespace: &str, name: &str) -> Result<Option<Value>> {
        ensure!(!name.is_empty(), "the name of the {kind} is empty");
        let resource = self.resource(kind)?;
        let object = self.get(&format!("{}/{name}", resource.path(namespace)?))?;
        Ok(object.map(|object| resource.as_kubectl_prints(object)))
    }

    pub(super) fn list(&self, kind: &str, namespace: &str) -> Result<Vec<Value>> {
        let resource = self.resource(kind)?;
        let path = format!("{}?limit={MAX_OBJECTS}", resource.path(namespace)?);
        let mut list = self.get(&path)?.unwrap_or_default();
        let Value::Array(items) = list["items"].take() else { bail!("GET {path} did not return a list") };
        ensure!(items.len() < MAX_OBJECTS, "GET {path} may have returned only a part of the list");
        Ok(items.into_iter().map(|object| resource.as_kubectl_prints(object)).collect())
    }

    fn resource(&self, kind: &str) -> Result<Resource> {
        let mut resources = self.resources.lock().unwrap_or_else(PoisonError::into_inner);
        if !resources.contains_key(kind) {
            resources.insert(kind.to_owned(), self.discover(kind)?);
        }
        Ok(resources[kind].clone())
    }

    /// Finds the resource for a name that kubectl accepts, such as `pod`, `pvc` or `events.events.k8s.io`.
    fn discover(&self, kind: &str) -> Result<Resource> {
        let (name, group) = kind.split_once('.').unwrap_or((kind, ""));
        let GroupList { groups } = self.get_as("/apis")?;
        let versions = groups.into_iter().map(|group| group.preferred_version.group_version);
        for api_version in ["v1".to_owned()].into_iter().chain(versions).filter(|version| version.starts_with(group)) {
            let ResourceList { resources } = self.get_as(&base_path(&api_version))?;
            if let Some(resource) = resources.into_iter().find(|resource| resource.is_called(name)) {
                return Ok(Resource { api_version, ..resource });
            }
        }
        bail!("the API server has no resource called {kind}")
    }

    fn get_as<T: DeserializeOwned>(&self, path: &str) -> Result<T> {
        serde_json::from_value(self.get(path)?.unwrap_or_default()).with_context(|| format!("GET {path}"))
    }

    /// Returns `None` for the status 404.
    fn get(&self, path: &str) -> Result<Option<Value>> {
        let response = self.api.call(&ApiRequest::get(path.to_owned()))?;
        match response.status {
            200 => Ok(Some(response.body)),
            404 => Ok(None),
            status => bail!("GET {path}: status {status}: {}", response.message()),
        }
    }
}

impl Resource {
    fn is_called(&self, name: &str) -> bool {
        let is_subresource = self.name.contains('/');
        let mut names = [&self.name, &self.kind].into_iter().chain(&self.short_names);
        !is_subresource && names.any(|own| own.eq_ignore_ascii_case(name))
    }

    fn path(&self, namespace: &str) -> Result<String> {
        let base = base_path(&self.api_version);
        if !self.namespaced {
            return Ok(format!("{base}/{}", self.name));
        }
        ensure!(!namespace.is_empty(), "reading {} needs a namespace", self.name);
        Ok(format!("{base}/namespaces/{namespace}/{}", self.name))
    }

    /// kubectl gives each item of a list its type, hides `managedFields`, and sorts the keys.
    fn as_kubectl_prints(&self, mut object: Value) -> Value {
        object["apiVersion"] = self.api_version.as_str().into();
        object["kind"] = self.kind.as_str().into();
        if let Some(metadata) = object["metadata"].as_object_mut() {
            metadata.remove("managedFields");
        }
        object.sort_all_objects();
        object
    }
}

fn base_path(api_version: &str) -> String {
    if api_version == "v1" { "/api/v1".to_owned() } else { format!("/apis/{api_version}") }
}
