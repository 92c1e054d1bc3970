//! The sidecar's Kubernetes client, which reads its token from disk for every request.
//!
//! By default, kube caches the token for a minute. If the cached token were revoked, the sidecar could not update the
//! pod's leader label until the cache expired. The file can also be missing, until the kubelet has seen its Secret.

use std::io;
use std::path::PathBuf;

use hyper::Request;
use hyper::header::AUTHORIZATION;
use kube::client::Body;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use serde_json::json;
use tower::service_fn;

use super::SidecarError;
use crate::common::k8s::token::Claims;
use crate::common::names::{env, object, path};
use crate::dkron::direct::observed::sensitive_header;

/// Builds the client configuration from the container's environment and its mounted ServiceAccount files.
pub(super) async fn in_cluster_config(get_env: impl Fn(&str) -> Option<String>) -> Result<Config, SidecarError> {
    let required = |name| get_env(name).filter(|value| !value.is_empty()).ok_or(SidecarError::MissingVariable(name));
    let host = required(env::KUBERNETES_HOST)?;
    let port = required(env::KUBERNETES_PORT)?;
    let is_ipv6 = host.contains(':');
    let server = if is_ipv6 { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") };
    let account_dir =
        PathBuf::from(get_env(env::SERVICE_ACCOUNT_DIR).unwrap_or_else(|| path::SERVICE_ACCOUNT_DIR.into()));
    let ca_file = account_dir.join("ca.crt");
    let kubeconfig: Kubeconfig = serde_json::from_value(json!({
        "clusters": [{"name": "", "cluster": {"server": server, "certificate-authority": ca_file, "proxy-url": server}}],
        "users": [{"name": "", "user": {"tokenFile": account_dir.join(object::TOKEN_KEY)}}],
        "contexts": [{"name": "", "context": {"cluster": "", "user": ""}}],
        "current-context": "",
    }))
    .map_err(kube::Error::SerdeError)
    .map_err(SidecarError::Client)?;
    let mut config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    // Never use a proxy, although some platforms set `HTTPS_PROXY` in every container. The placeholder `proxy-url` above
    // keeps kube from even parsing that variable.
    config.proxy_url = None;
    // Setting `root_cert_file` makes kube reload the API server's CA certificate periodically.
    config.root_cert_file = Some(ca_file);
    Ok(config)
}

/// Creates a Kubernetes client that does not retry failed requests. Retries are left to the caller, because only it
/// knows when to retry, and whether the request is still wanted by then.
pub(super) fn client(mut config: Config) -> kube::Result<Client> {
    config.default_retry = false;
    let token_file = config.auth_info.token_file.take();
    let namespace = config.default_namespace.clone();
    let inner = Client::try_from(config)?;
    let Some(token_file) = token_file else { return Ok(inner) };
    let send_with_token = move |mut request: Request<Body>| {
        let inner = inner.clone();
        let token = std::fs::read_to_string(&token_file).map_err(|error| {
            io::Error::new(
                error.kind(),
                format!("the sidecar has no token from the Secret {}: {error}", object::TOKEN_SECRET),
            )
        });
        async move {
            let header = token.and_then(|token| sensitive_header(&format!("Bearer {}", token.trim())));
            let header = header.map_err(|error| kube::Error::Service(error.into()))?;
            request.headers_mut().insert(AUTHORIZATION, header);
            inner.send(request).await
        }
    };
    Ok(Client::new(service_fn(send_with_token), namespace))
}

/// Reads the claims of the sidecar's token. Returns `None` if it has none.
pub(super) fn read_claims(config: &Config) -> Option<Claims> {
    Claims::parse(&std::fs::read(config.auth_info.token_file.as_ref()?).ok()?)
}
