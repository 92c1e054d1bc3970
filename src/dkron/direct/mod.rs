//! The sidecar's connection to the dkron in its pod, or to that of another server.
//!
//! [`DkronApi`] holds the settings, and a [`DkronSession`] sends requests with them over shared connections.
//!
//! Requests to dkron use TLS and credentials if those are configured. The CA and credentials files are read again
//! each time they are needed, because Secrets can be updated while the pod runs.

pub mod observed;
mod self_signed;

use std::fmt::Display;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use axum::body::Body;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_rustls::{FixedServerNameResolver, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};

use super::client::with_timeout;
use super::{DkronError, DkronTransport};
use crate::common::k8s::error::root_cause;
use crate::common::mutex::lock;
use observed::{ObservedApi, basic_authorization, sensitive_header};
use self_signed::unverified_tls_config;

/// The name that dkron's certificate must be valid for, unless another one is configured.
pub(crate) const DEFAULT_SERVER_NAME: &str = "localhost";

/// dkron responds with 200 on this path if it is the leader, and with 404 if it is not.
const IS_LEADER_PATH: &str = "/v1/isleader";

/// The size of a connection's read buffer. By default, each large response would grow it to 400 KiB.
const READ_BUFFER_BYTES: usize = 32 * 1024;

/// How to reach the HTTP API of the dkron in this pod.
#[derive(Clone, Debug)]
pub struct DkronApi {
    pub port: u16,
    /// The address to try if dkron does not listen on the loopback interface.
    pub pod_ip: Option<IpAddr>,
    /// A PEM file with the CA that issued dkron's certificate. Setting it enables TLS.
    pub ca_file: Option<PathBuf>,
    /// The name that dkron's certificate must be valid for.
    pub server_name: String,
    /// A file with the value of the `Authorization` header: `Basic …` or `Bearer …`. Unless dkron is Dkron Pro, this
    /// requires `ca_file`, so that the credentials are only sent over TLS.
    pub credentials_file: Option<PathBuf>,
    /// `Some` if the pod runs Dkron Pro, which uses TLS with a self-signed certificate unless it is configured for
    /// plain HTTP. The inner `Option<bool>` caches whether this dkron uses TLS. The sidecar detects that on the first
    /// request, and again after a failed request.
    pub pro_uses_tls: Option<Arc<Mutex<Option<bool>>>>,
    /// The username and password that dkron was started with.
    pub basic_auth: Option<(String, String)>,
    /// An ACL token of Dkron Pro, which is sent instead of the username and password.
    pub token: Option<String>,
    /// What the wrapper has reported. It takes precedence over the fields above.
    pub observed: Arc<ObservedApi>,
    /// The address of another server, to which requests go instead.
    pub peer: Option<IpAddr>,
}

impl DkronApi {
    /// Returns the settings for a dkron that serves plain HTTP on the loopback interface and needs no credentials.
    pub fn plain_http(port: u16) -> Self {
        Self {
            port,
            pod_ip: None,
            ca_file: None,
            server_name: DEFAULT_SERVER_NAME.into(),
            credentials_file: None,
            pro_uses_tls: None,
            basic_auth: None,
            token: None,
            observed: Arc::default(),
            peer: None,
        }
    }

    /// Returns the settings for the dkron of another server of the same cluster.
    pub(crate) fn for_peer(&self, ip: IpAddr) -> Self {
        // Whether it uses TLS is detected separately, because its pod may have an older template.
        Self { peer: Some(ip), pro_uses_tls: self.pro_uses_tls.as_ref().map(|_| Arc::default()), ..self.clone() }
    }

    /// Returns these settings with other credentials.
    pub(crate) fn with_authorization(&self, header: HeaderValue) -> Self {
        let observed = ObservedApi::default();
        observed.set_port(self.observed.port());
        observed.set_authorization(header);
        Self { observed: Arc::new(observed), ..self.clone() }
    }

    /// Whether dkron may require TLS or credentials. The wrapper supports neither, so it then has to call dkron through
    /// the sidecar's proxy socket.
    pub fn needs_proxy(&self) -> bool {
        self.ca_file.is_some() || self.credentials_file.is_some() || self.pro_uses_tls.is_some()
    }

    /// Whether dkron is called with credentials.
    pub fn has_login(&self) -> bool {
        self.authorization().map_or(true, |header| header.is_some())
    }

    /// Sends a request without a body, and waits for the response headers. The caller must apply a timeout.
    pub(crate) async fn send(&self, method: Method, path: &str) -> Result<Response<Incoming>, DkronError> {
        self.session().send(&RequestSpec { method, path, json: Bytes::new() }).await
    }

    /// Asks dkron whether it is the leader, on a new connection. A failed request counts as "no".
    pub async fn is_leader(&self, limit: Duration) -> bool {
        self.session().leader_status(limit).await == Ok(StatusCode::OK.as_u16())
    }

    pub fn session(&self) -> DkronSession<'_> {
        DkronSession { api: self, http: OnceLock::new(), https: OnceLock::new() }
    }

    fn authorization(&self) -> io::Result<Option<HeaderValue>> {
        if let Some(header) = self.observed.authorization() {
            return Ok(Some(header));
        }
        let value = match (&self.credentials_file, &self.token, &self.basic_auth) {
            (Some(file), ..) => fs::read_to_string(file)?.trim().to_owned(),
            (None, Some(token), _) => format!("Bearer {}", token.trim()),
            (None, None, Some((username, password))) => basic_authorization(format!("{username}:{password}")),
            (None, None, None) => return Ok(None),
        };
        sensitive_header(&value).map(Some)
    }
}

/// A series of requests to dkron that reuse their connections. Dropping the session closes them.
pub struct DkronSession<'a> {
    api: &'a DkronApi,
    http: OnceLock<HttpClient<HttpConnector>>,
    https: OnceLock<HttpClient<HttpsConnector<HttpConnector>>>,
}

type HttpClient<C> = Client<C, Full<Bytes>>;
type HttpRequest = Request<Full<Bytes>>;

impl DkronSession<'_> {
    /// Asks dkron whether it is the leader, and returns the HTTP status, which is 200 if it is. The body is read only so
    /// that the connection can be reused.
    ///
    /// # Errors
    /// Fails if dkron does not answer within `limit`.
    pub async fn leader_status(&self, limit: Duration) -> Result<u16, DkronError> {
        let get_status = async {
            let response = self.send(&RequestSpec::get(IS_LEADER_PATH)).await?;
            let status = response.status().as_u16();
            let _ = Limited::new(response.into_body(), READ_BUFFER_BYTES).collect().await;
            Ok(status)
        };
        with_timeout(limit, get_status).await
    }

    /// Sends a request to dkron on the loopback interface, or on the pod's IP address if that connection fails.
    async fn send(&self, spec: &RequestSpec<'_>) -> Result<Response<Incoming>, DkronError> {
        let port = self.api.observed.port().unwrap_or(self.api.port);
        let first_address = SocketAddr::new(self.api.peer.unwrap_or(Ipv4Addr::LOCALHOST.into()), port);
        let response = self.send_to(first_address, spec).await;
        // The pod's address leads to this pod's dkron, so it is no alternative for a peer.
        let fallback_ip = if self.api.peer.is_none() { self.api.pod_ip } else { None };
        match (response, fallback_ip) {
            (Err(DkronError::Unreachable { .. }), Some(ip)) => self.send_to(SocketAddr::new(ip, port), spec).await,
            (response, _) => response,
        }
    }

    /// Chooses between TLS and plain HTTP, and sends the request. For Dkron Pro without a CA file, that is detected.
    async fn send_to(&self, address: SocketAddr, spec: &RequestSpec<'_>) -> Result<Response<Incoming>, DkronError> {
        match (&self.api.ca_file, &self.api.pro_uses_tls) {
            (Some(_), _) => self.send_https(address, spec).await,
            (None, Some(tls_cache)) => {
                let cached = *lock(tls_cache);
                let uses_tls = if let Some(cached) = cached { cached } else { detect_tls(address).await? };
                let response =
                    if uses_tls { self.send_https(address, spec).await } else { self.send_http(address, spec).await };
                // A TLS server answers plain HTTP with 400, so that status casts doubt on the cached result.
                let is_confirmed =
                    response.as_ref().is_ok_and(|response| uses_tls || response.status() != StatusCode::BAD_REQUEST);
                *lock(tls_cache) = is_confirmed.then_some(uses_tls);
                response
            }
            // Refuse to send the credentials without TLS, because any process that listens on dkron's port would
            // receive them, including a dkron job.
            (None, None) if self.api.credentials_file.is_some() => {
                Err(setup_failed("credentials are only sent over TLS, but no CA file is configured"))
            }
            (None, None) => self.send_http(address, spec).await,
        }
    }

    async fn send_http(&self, address: SocketAddr, spec: &RequestSpec<'_>) -> Result<Response<Incoming>, DkronError> {
        let request = spec.build("http", address, self.api.authorization().map_err(setup_failed)?)?;
        send(self.http.get_or_init(|| new_client(HttpConnector::new())), address, request).await
    }

    async fn send_https(&self, address: SocketAddr, spec: &RequestSpec<'_>) -> Result<Response<Incoming>, DkronError> {
        let request = spec.build("https", address, self.api.authorization().map_err(setup_failed)?)?;
        // The future of a TLS connection is large and rarely needed. Boxing it keeps the callers' futures small.
        Box::pin(send(self.https_client().map_err(setup_failed)?, address, request)).await
    }

    fn https_client(&self) -> io::Result<&HttpClient<HttpsConnector<HttpConnector>>> {
        if let Some(client) = self.https.get() {
            return Ok(client);
        }
        let tls_config = match &self.api.ca_file {
            Some(ca_file) => tls_config_for_ca(ca_file)?,
            None => unverified_tls_config(),
        };
        let server_name = ServerName::try_from(self.api.server_name.clone()).map_err(io::Error::other)?;
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls_config)
            .https_only()
            .with_server_name_resolver(FixedServerNameResolver::new(server_name))
            .enable_http1()
            .build();
        Ok(self.https.get_or_init(|| new_client(connector)))
    }
}

impl DkronTransport for DkronApi {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        self.session().request(method, path, json).await
    }
}

impl DkronTransport for DkronSession<'_> {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, DkronError> {
        let response = self.send(&RequestSpec { method, path, json: json.into() }).await;
        response.map(|response| response.map(Body::new))
    }
}

/// A request to dkron without a scheme or address, so that it can be tried at more than one address.
struct RequestSpec<'a> {
    method: Method,
    path: &'a str,
    /// The request body. It is empty if there is none.
    json: Bytes,
}

impl<'a> RequestSpec<'a> {
    fn get(path: &'a str) -> Self {
        Self { method: Method::GET, path, json: Bytes::new() }
    }

    fn build(&self, scheme: &str, address: SocketAddr, login: Option<HeaderValue>) -> Result<HttpRequest, DkronError> {
        let Self { method, path, json } = self;
        let builder = Request::builder().method(method).uri(format!("{scheme}://{address}{path}"));
        let builder = if json.is_empty() { builder } else { builder.header(CONTENT_TYPE, super::content_type(path)) };
        let builder = if let Some(login) = login { builder.header(AUTHORIZATION, login) } else { builder };
        builder.body(Full::new(json.clone())).map_err(setup_failed)
    }
}

/// Detects whether dkron uses TLS by sending it a plain HTTP request, to which a Go TLS server responds with 400.
/// Trying TLS first could hang, because a plain HTTP server would keep waiting for the end of the request line.
async fn detect_tls(address: SocketAddr) -> Result<bool, DkronError> {
    let request = RequestSpec::get("/health").build("http", address, None)?;
    let response = send(&new_client(HttpConnector::new()), address, request).await?;
    Ok(response.status() == StatusCode::BAD_REQUEST)
}

/// Returns a client configuration that trusts only the certificates in `ca_file`.
fn tls_config_for_ca(ca_file: &Path) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&fs::read(ca_file)?) {
        roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    Ok(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth())
}

fn setup_failed(error: impl Display) -> DkronError {
    DkronError::Failed(format!("failed to prepare the request; check the CA and credentials for dkron: {error}"))
}

fn new_client<C: Connect + Clone>(connector: C) -> HttpClient<C> {
    Client::builder(TokioExecutor::new()).pool_idle_timeout(None).http1_max_buf_size(READ_BUFFER_BYTES).build(connector)
}

async fn send<C: Connect + Clone + Send + Sync + 'static>(
    client: &HttpClient<C>,
    address: SocketAddr,
    request: HttpRequest,
) -> Result<Response<Incoming>, DkronError> {
    client.request(request).await.map_err(|error| {
        let cause = root_cause(&error);
        if error.is_connect() {
            DkronError::Unreachable { address, cause }
        } else {
            DkronError::Failed(format!("HTTP request to {address} failed: {cause}"))
        }
    })
}
