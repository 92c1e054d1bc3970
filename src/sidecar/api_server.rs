//! The API server: where a pod finds it, and the token, which is read anew for each request.
//!
//! kube keeps a token for a minute. One that has been taken away meanwhile would leave the label wrong for as long.

use std::io;
use std::path::PathBuf;

use hyper::Request;
use hyper::header::{AUTHORIZATION, HeaderValue};
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::json;
use tower::service_fn;

use super::LabelError;
use crate::common::names::{env, path};

/// What a container is told by its variables and by the mounted directory of its account.
///
/// # Errors
/// [`LabelError`] naming what is missing.
pub(super) async fn from_within(variable: impl Fn(&str) -> Option<String>) -> Result<Config, LabelError> {
    let text = |name| variable(name).filter(|value| !value.is_empty()).ok_or(LabelError::Missing(name));
    let (host, port) = (text(env::KUBERNETES_HOST)?, text(env::KUBERNETES_PORT)?);
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    let account = PathBuf::from(variable(env::ACCOUNT).unwrap_or_else(|| path::SERVICE_ACCOUNT.into()));
    let authority = account.join("ca.crt");
    let kubeconfig: Kubeconfig = serde_json::from_value(json!({
        "clusters": [{"name": "", "cluster": {"server": format!("https://{host}:{port}"), "certificate-authority": authority}}],
        "users": [{"name": "", "user": {"tokenFile": account.join("token")}}],
        "contexts": [{"name": "", "context": {"cluster": "", "user": ""}}],
        "current-context": "",
    }))
    .map_err(kube::Error::SerdeError)
    .map_err(LabelError::Client)?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    // Read again by kube from time to time.
    config.root_cert_file = Some(authority);
    Ok(config)
}

/// A client that tries nothing again by itself: who asks knows when, and what has become outdated meanwhile.
pub(super) fn client(mut config: Config) -> kube::Result<Client> {
    config.default_retry = false;
    let token = config.auth_info.token_file.take();
    let namespace = config.default_namespace.clone();
    let inner = Client::try_from(config)?;
    let Some(token) = token else { return Ok(inner) };
    let with_token = move |mut request: Request<Body>| {
        let (inner, token) = (inner.clone(), std::fs::read_to_string(&token));
        async move {
            let bearer =
                |token: String| HeaderValue::from_str(&format!("Bearer {}", token.trim())).map_err(io::Error::other);
            let mut bearer = token.and_then(bearer).map_err(|error| kube::Error::Service(error.into()))?;
            bearer.set_sensitive(true);
            request.headers_mut().insert(AUTHORIZATION, bearer);
            inner.send(request).await
        }
    };
    Ok(Client::new(service_fn(with_token), namespace))
}
