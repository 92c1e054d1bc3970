//! Questions over HTTP to the neighbours in the pod: the wrapper, and the own dkron, over TLS and with credentials where files for that
//! are named. Those are read for each question: Secrets are replaced while pods run.

use std::error::Error;
use std::fs;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use hyper::{Method, Request, Response, StatusCode};
use hyper_rustls::{FixedServerNameResolver, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{Connect, HttpConnector};
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::time::timeout;

use super::LabelConfig;
use super::own_certificate::trusting_anybody;
use crate::job_backup::dkron::Dkron;

/// What a certificate is for where nobody says otherwise.
pub(super) const LOCALHOST: &str = "localhost";

/// What is read of a body: a reason is a line or two, a state has a line for each server.
const LONGEST_TEXT: usize = 256 * 1024;

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(super) enum AskError {
    #[error("no answer from {at} within {limit:?}")]
    TimedOut { at: SocketAddr, limit: Duration },
    #[error("no connection to {at}: {why}")]
    Connect { at: SocketAddr, why: String },
    #[error("no HTTP from {at}: {why}")]
    Http { at: SocketAddr, why: String },
    #[error("a file for questions to dkron: {0}")]
    File(#[from] io::Error),
}

/// How the API of the own dkron is reached.
#[derive(Clone, Debug)]
pub struct DkronApi {
    /// On the loopback interface, which the containers of a pod share, or else at the pod's own address.
    pub port: u16,
    /// Where it listens if not on the loopback interface.
    pub pod_ip: Option<IpAddr>,
    /// PEM of whom its certificate must lead to; with it TLS is spoken.
    pub authority: Option<PathBuf>,
    /// The name in its certificate.
    pub server_name: String,
    /// Holds what stands in the header `Authorization`: `Basic …` or `Bearer …`. Sent over TLS alone.
    pub credentials: Option<PathBuf>,
    /// dkron Pro: it speaks TLS with a certificate that it has made for itself, unless it was told to speak plain HTTP. Whether it does, as
    /// it was last found.
    pub pro: Option<Arc<Mutex<Option<bool>>>>,
    /// Name and password that it was started with.
    pub login: Option<(String, String)>,
}

impl DkronApi {
    /// Without TLS and without credentials, on the loopback interface.
    pub fn plain(port: u16) -> Self {
        let (pod_ip, authority, credentials, pro, login) = Default::default();
        Self { port, pod_ip, authority, server_name: LOCALHOST.into(), credentials, pro, login }
    }

    /// Whether more than plain HTTP is needed to speak with it.
    pub fn is_guarded(&self) -> bool {
        self.authority.is_some() || self.credentials.is_some() || self.pro.is_some()
    }

    /// Sends a request without a body and waits for the head of the answer. The caller limits the time.
    pub(super) async fn send(&self, method: Method, path: &str) -> Result<Response<Incoming>, AskError> {
        self.ask(&Question { method, path, json: Bytes::new() }).await
    }

    async fn ask(&self, question: &Question<'_>) -> Result<Response<Incoming>, AskError> {
        let local = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), self.port);
        match (self.send_to(local, question).await, self.pod_ip) {
            (Err(AskError::Connect { .. }), Some(ip)) => self.send_to(SocketAddr::new(ip, self.port), question).await,
            (answer, _) => answer,
        }
    }

    async fn send_to(&self, at: SocketAddr, question: &Question<'_>) -> Result<Response<Incoming>, AskError> {
        match (&self.authority, &self.pro) {
            (Some(authority), _) => self.ask_secured(trusting(authority)?, at, question).await,
            (None, Some(found)) => {
                let known = *found.lock().unwrap_or_else(PoisonError::into_inner);
                let is_secured = if let Some(known) = known { known } else { wants_tls(at).await? };
                let answer = if is_secured {
                    self.ask_secured(trusting_anybody(), at, question).await
                } else {
                    self.ask_plainly(at, question).await
                };
                *found.lock().unwrap_or_else(PoisonError::into_inner) = answer.is_ok().then_some(is_secured);
                answer
            }
            // In clear they would be told to whoever listens there, a job too.
            (None, None) if self.credentials.is_some() => {
                Err(io::Error::other("credentials are sent over TLS alone, and no authority is named").into())
            }
            (None, None) => self.ask_plainly(at, question).await,
        }
    }

    async fn ask_plainly(&self, at: SocketAddr, question: &Question<'_>) -> Result<Response<Incoming>, AskError> {
        let mut request = request("http", at, question)?;
        self.authorise(&mut request)?;
        exchange(HttpConnector::new(), at, request).await
    }

    async fn ask_secured(
        &self,
        trusting: ClientConfig,
        at: SocketAddr,
        question: &Question<'_>,
    ) -> Result<Response<Incoming>, AskError> {
        let mut request = request("https", at, question)?;
        self.authorise(&mut request)?;
        let name = ServerName::try_from(self.server_name.clone()).map_err(io::Error::other)?;
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(trusting)
            .https_only()
            .with_server_name_resolver(FixedServerNameResolver::new(name))
            .enable_http1()
            .build();
        // Boxed, since a connection of TLS is large and seldom needed.
        Box::pin(exchange(connector, at, request)).await
    }

    /// Says who asks.
    fn authorise(&self, request: &mut Request<Full<Bytes>>) -> io::Result<()> {
        let said = match (&self.credentials, &self.login) {
            (Some(file), _) => fs::read_to_string(file)?.trim().to_owned(),
            (None, Some((name, password))) => format!("Basic {}", STANDARD.encode(format!("{name}:{password}"))),
            (None, None) => return Ok(()),
        };
        let mut value = HeaderValue::from_str(&said).map_err(io::Error::other)?;
        value.set_sensitive(true);
        request.headers_mut().insert(AUTHORIZATION, value);
        Ok(())
    }
}

impl Dkron for DkronApi {
    async fn request(&self, method: Method, path: &str, json: Vec<u8>) -> Result<Response<Body>, String> {
        let answer = self.ask(&Question { method, path, json: json.into() }).await;
        answer.map(|answer| answer.map(Body::new)).map_err(|error| error.to_string())
    }
}

/// A request, wherever it is sent.
struct Question<'a> {
    method: Method,
    path: &'a str,
    json: Bytes,
}

impl<'a> Question<'a> {
    fn get(path: &'a str) -> Self {
        Self { method: Method::GET, path, json: Bytes::new() }
    }
}

/// Whether a server wants TLS: one of Go answers 400 to whoever speaks plain HTTP to it. The other way round it would wait for a line's end.
async fn wants_tls(at: SocketAddr) -> Result<bool, AskError> {
    let answer = exchange(HttpConnector::new(), at, request("http", at, &Question::get("/health"))?).await?;
    Ok(answer.status() == StatusCode::BAD_REQUEST)
}

/// Trusts this authority and nobody else.
fn trusting(authority: &Path) -> io::Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(&fs::read(authority)?) {
        roots.add(certificate.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    Ok(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth())
}

/// Asks dkron and takes the status; the body is not read.
pub(super) async fn dkron(config: &LabelConfig, path: &str) -> Result<u16, AskError> {
    let at = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), config.dkron.port);
    let question = async { Ok(config.dkron.send(Method::GET, path).await?.status().as_u16()) };
    within(config.pace.ask, at, question).await
}

/// Asks the wrapper and takes the status and the text, which is empty if it is too long.
pub(super) async fn wrapper(config: &LabelConfig, path: &str) -> Result<(u16, String), AskError> {
    let at = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), config.wrapper_port);
    let question = async {
        let answer = exchange(HttpConnector::new(), at, request("http", at, &Question::get(path))?).await?;
        let status = answer.status().as_u16();
        let body = Limited::new(answer.into_body(), LONGEST_TEXT).collect().await;
        let text = body.map(|body| String::from_utf8_lossy(&body.to_bytes()).trim().to_owned());
        Ok((status, text.unwrap_or_default()))
    };
    within(config.pace.ask, at, question).await
}

async fn within<T>(
    limit: Duration,
    at: SocketAddr,
    question: impl Future<Output = Result<T, AskError>>,
) -> Result<T, AskError> {
    timeout(limit, question).await.unwrap_or(Err(AskError::TimedOut { at, limit }))
}

fn request(scheme: &str, at: SocketAddr, question: &Question<'_>) -> io::Result<Request<Full<Bytes>>> {
    let Question { method, path, json } = question;
    let request = Request::builder().method(method).uri(format!("{scheme}://{at}{path}"));
    let request = if json.is_empty() { request } else { request.header(CONTENT_TYPE, "application/json") };
    request.body(Full::new(json.clone())).map_err(io::Error::other)
}

/// One request on a connection of its own.
async fn exchange<C>(
    connector: C,
    at: SocketAddr,
    request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>, AskError>
where
    C: Connect + Clone + Send + Sync + 'static,
{
    let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
    client.request(request).await.map_err(|error| {
        let why = cause(&error);
        if error.is_connect() { AskError::Connect { at, why } } else { AskError::Http { at, why } }
    })
}

/// What led to an error in the end: the client itself says no more than "client error (Connect)".
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
