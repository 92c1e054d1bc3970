//! A dkron cluster as a person's terminal reaches it: through the API server's proxy, without a network to the pods.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use axum::body::Body;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request, Response};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client, ResourceExt as _};

use crate::contract::{env, label, port};
use crate::jobs::dkron::Dkron;

/// The one cluster that is meant: the `named` one, or the only one that was `found`.
///
/// # Errors
/// What there is instead.
pub fn choose(named: Option<&str>, found: &BTreeSet<&str>, what: &str) -> anyhow::Result<String> {
    let all = found.iter().copied().collect::<Vec<_>>().join(", ");
    // `statefulset/dkron`, as kubectl has it.
    match (named.and_then(|name| name.rsplit('/').next()), found.first()) {
        (_, None) => bail!("no {what}"),
        (Some(name), _) if found.contains(name) => Ok(name.to_owned()),
        (Some(name), _) => bail!("no {what} is called {name}; there is {all}"),
        (None, Some(only)) if found.len() == 1 => Ok((*only).to_owned()),
        (None, _) => bail!("more than one {what}; name one of {all}"),
    }
}

/// A port of a pod.
pub struct Proxy {
    client: Client,
    base: String,
}

impl Proxy {
    /// To the port that this variable of the pod names, or else the `usual` one.
    pub fn to(client: &Client, pod: &Pod, variable: &str, usual: u16) -> Self {
        let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
        let said = containers.flat_map(|container| container.env.iter().flatten()).find(|said| said.name == variable);
        let port = said.and_then(|said| said.value.as_deref()?.parse().ok()).unwrap_or(usual);
        let base =
            format!("/api/v1/namespaces/{}/pods/{}:{port}/proxy", pod.namespace().unwrap_or_default(), pod.name_any());
        Self { client: client.clone(), base }
    }

    /// To the HTTP API of the dkron that leads this cluster, or the only one of the namespace.
    ///
    /// # Errors
    /// There is no such cluster, or nobody leads it.
    pub async fn to_leader(client: &Client, cluster: Option<&str>) -> anyhow::Result<Self> {
        let servers = ListParams::default().labels(label::SERVER_OF);
        let pods = Api::<Pod>::default_namespaced(client.clone()).list(&servers).await?.items;
        let found = pods.iter().filter_map(|pod| pod.labels().get(label::SERVER_OF)).map(String::as_str).collect();
        let what = format!("running dkron cluster in the namespace {}", client.default_namespace());
        let cluster = choose(cluster, &found, &what)?;
        let has = |pod: &Pod, key, value: &str| pod.labels().get(key).is_some_and(|has| has == value);
        let leader = pods.iter().find(|pod| has(pod, label::SERVER_OF, &cluster) && has(pod, label::LEADER, "true"));
        let leader = leader.with_context(|| format!("nobody leads {cluster}; `jobs export --copy` needs no leader"))?;
        Ok(Self::to(client, leader, env::DKRON_HTTP_PORT, port::DKRON_HTTP))
    }
}

impl Dkron for Proxy {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, String> {
        let request = Request::builder().method(method).uri(format!("{}{path}", self.base));
        let request = request.header(CONTENT_TYPE, "application/json").body(json.into());
        let answer = self.client.send(request.map_err(|error| error.to_string())?).await;
        answer.map(|answer| answer.map(Body::new)).map_err(|error| error.to_string())
    }
}
