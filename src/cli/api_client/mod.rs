//! A cluster as a person's terminal reaches it: through the API server alone, without a network to the pods.

mod proxy;

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use hyper::header::CONTENT_TYPE;
use hyper::{Method, Request};
use kube::Client;
use serde_json::Value;
use tokio::time::timeout;

pub use proxy::Proxy;

use crate::cli::check::{Answer, Refusal};

/// Longer than an API server waits for webhooks.
const PATIENCE: Duration = Duration::from_secs(15);

/// `dkron` of `statefulset/dkron`, as kubectl takes it.
pub fn bare_name(said: &str) -> &str {
    said.rsplit_once('/').map_or(said, |(_, name)| name)
}

/// The one cluster that is meant: the `named` one, or the only one that was `found`.
///
/// # Errors
/// What there is instead.
pub fn choose(named: Option<&str>, found: &BTreeSet<&str>, what: &str) -> anyhow::Result<String> {
    let all = found.iter().copied().collect::<Vec<_>>().join(", ");
    match (named.map(bare_name), found.first()) {
        (_, None) => bail!("no {what}"),
        (Some(name), _) if found.contains(name) => Ok(name.to_owned()),
        (Some(name), _) => bail!("no {what} is called {name}; there is {all}"),
        (None, Some(only)) if found.len() == 1 => Ok((*only).to_owned()),
        (None, _) => bail!("more than one {what}; name one of {all}"),
    }
}

/// What the API server has at a path.
///
/// # Errors
/// What it says instead.
pub async fn get(client: &Client, path: &str) -> Answer {
    ask(client, Method::GET, path, &Value::Null).await
}

/// One request. An answer that is no JSON, as pods give them, is a string.
///
/// # Errors
/// What the API server says instead, or that it says nothing.
pub async fn ask(client: &Client, method: Method, path: &str, body: &Value) -> Answer {
    let exchange = async {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        anyhow::Ok(client.request_text(request(method, path, body.into_bytes())?).await?)
    };
    match timeout(PATIENCE, exchange).await.unwrap_or_else(|late| Err(late.into())) {
        Ok(text) => Ok(serde_json::from_str(&text).unwrap_or(Value::String(text))),
        Err(error) => Err(match error.downcast_ref() {
            Some(kube::Error::Api(status)) => Refusal { status: status.code, message: status.message.trim().into() },
            _ => Refusal { status: 0, message: format!("the API server does not answer: {}", error.root_cause()) },
        }),
    }
}

fn request(method: Method, path: &str, json: Vec<u8>) -> hyper::http::Result<Request<Vec<u8>>> {
    let kind = if method == Method::PATCH { "application/json-patch+json" } else { "application/json" };
    Request::builder().method(method).uri(path).header(CONTENT_TYPE, kind).body(json)
}
