//! A port of a pod, through the API server's proxy.

use std::time::Duration;

use anyhow::Context as _;
use axum::body::Body;
use hyper::{Method, Response};
use kube::Client;
use serde_json::Value;
use tokio::time::timeout;

use crate::cli::check::{Answer, Refusal, each, name, text};
use crate::cli::status::variable;
use crate::common::names::{env, label, port};
use crate::job_backup::dkron::Dkron;

/// The API server itself would wait half a minute for a pod on a dead node.
const PATIENCE: Duration = Duration::from_secs(4);

/// The way there.
pub struct Proxy<'a> {
    client: &'a Client,
    base: String,
}

impl<'a> Proxy<'a> {
    /// To this port.
    pub fn at(client: &'a Client, pod: &Value, port: &str) -> Self {
        let namespace = text(&pod["metadata"]["namespace"]);
        Self { client, base: format!("/api/v1/namespaces/{namespace}/pods/{}:{port}/proxy", name(pod)) }
    }

    /// To a server's wrapper.
    pub fn to_wrapper(client: &'a Client, pod: &Value) -> Self {
        Self::at(client, pod, &said_port(pod, env::WRAPPER_PORT).unwrap_or(port::WRAPPER).to_string())
    }

    /// To the HTTP API of its dkron.
    pub fn to_dkron(client: &'a Client, pod: &Value) -> Self {
        Self::at(client, pod, &said_port(pod, env::DKRON_HTTP_PORT).unwrap_or(port::DKRON_HTTP).to_string())
    }

    /// To the dkron that leads this cluster, or the only one of the namespace.
    ///
    /// # Errors
    /// There is no such cluster, or nobody leads it.
    pub async fn to_leader(client: &'a Client, cluster: Option<&str>) -> anyhow::Result<Self> {
        let namespace = client.default_namespace();
        let pods =
            super::get(client, &format!("/api/v1/namespaces/{namespace}/pods?labelSelector={}", label::SERVER_OF))
                .await?;
        let found = each(&pods["items"]).map(|pod| text(&pod["metadata"]["labels"][label::SERVER_OF])).collect();
        let cluster = super::choose(cluster, &found, &format!("running dkron cluster in the namespace {namespace}"))?;
        let leads = |labels: &Value| labels[label::SERVER_OF] == cluster && labels[label::LEADER] == "true";
        let leader = each(&pods["items"]).find(|pod| leads(&pod["metadata"]["labels"]));
        Ok(Self::to_dkron(
            client,
            leader.with_context(|| format!("nobody leads {cluster}; `dkron-ha status` says why"))?,
        ))
    }

    /// What is answered there.
    ///
    /// # Errors
    /// What the API server or the pod says instead.
    pub async fn get(&self, path: &str) -> Answer {
        let answer = timeout(PATIENCE, super::get(self.client, &format!("{}{path}", self.base))).await;
        answer.unwrap_or_else(|_| Err(Refusal { status: 0, message: format!("no answer within {PATIENCE:?}") }))
    }
}

fn said_port(pod: &Value, name: &str) -> Option<u16> {
    variable(pod, name)?.parse().ok()
}

impl Dkron for Proxy<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, String> {
        let request =
            super::request(method, &format!("{}{path}", self.base), json).map_err(|error| error.to_string())?;
        let answer = self.client.send(request.map(Into::into)).await;
        answer.map(|answer| answer.map(Body::new)).map_err(|error| error.to_string())
    }
}
