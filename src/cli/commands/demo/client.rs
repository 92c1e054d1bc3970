//! An HTTPS client that calls the webhook as an API server does: over one verified, persistent HTTP/1.1 connection.
//!
//! Only `dkron-ha demo`, tests and benchmarks use it.

use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONTENT_TYPE, HOST};
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::common::names::path;

/// A connection to the webhook.
pub struct WebhookClient {
    sender: SendRequest<Full<Bytes>>,
    host: String,
    tls_version: String,
}

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("the connection failed: {0}")]
    Connection(#[from] std::io::Error),
    #[error("TLS setup failed: {0}")]
    Tls(#[from] rustls::Error),
    #[error("invalid CA certificate or server name: {0}")]
    InvalidTlsInput(String),
    #[error("the connection failed: {0}")]
    Http(#[from] hyper::Error),
    #[error("failed to build the request: {0}")]
    Request(#[from] hyper::http::Error),
    /// The server responded with this status, which is not 200, and this body.
    #[error("HTTP {0}: {1}")]
    Status(StatusCode, String),
}

impl WebhookClient {
    /// Connects, and verifies the server's certificate for `server_name`. Only the CAs in `ca_pem` are trusted.
    ///
    /// # Errors
    /// Fails if the server is unreachable or its certificate cannot be verified.
    pub async fn connect(
        address: SocketAddr,
        server_name: &str,
        ca_pem: &str,
        provider: Arc<CryptoProvider>,
    ) -> Result<Self, ClientError> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(ca_pem.as_bytes()) {
            roots.add(certificate.map_err(|error| ClientError::InvalidTlsInput(error.to_string()))?)?;
        }
        let config = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let stream = TcpStream::connect(address).await?;
        // Requests and responses are small, so disable Nagle's algorithm, as the API server's Go client does.
        stream.set_nodelay(true)?;
        let server = ServerName::try_from(server_name.to_owned())
            .map_err(|error| ClientError::InvalidTlsInput(error.to_string()))?;
        let stream = TlsConnector::from(Arc::new(config)).connect(server, stream).await?;
        let tls_version =
            stream.get_ref().1.protocol_version().map(|version| format!("{version:?}")).unwrap_or_default();
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // Drive the HTTP connection in a background task, and ignore its result. The task ends when `sender` is dropped
        // or the server closes the connection.
        tokio::spawn(async move { drop(connection.await) });
        Ok(Self { sender, host: server_name.into(), tls_version })
    }

    pub fn tls_version(&self) -> &str {
        &self.tls_version
    }

    /// Sends an `AdmissionReview` request, and returns the response body.
    ///
    /// # Errors
    /// Fails unless the server responds with HTTP 200.
    pub async fn send_review(&mut self, request: &str) -> Result<Vec<u8>, ClientError> {
        match self.post(Bytes::copy_from_slice(request.as_bytes())).await? {
            (StatusCode::OK, body) => Ok(body.to_vec()),
            (status, body) => Err(ClientError::Status(status, String::from_utf8_lossy(&body).into_owned())),
        }
    }

    /// Posts an arbitrary body to the admission endpoint, and returns the response's status and body.
    ///
    /// # Errors
    /// Fails if the connection closes before the response is complete.
    pub async fn post(&mut self, body: Bytes) -> Result<(StatusCode, Bytes), ClientError> {
        let request = Request::builder()
            .method(Method::POST)
            .uri(format!("{}?timeout=3s", path::MUTATE))
            .header(HOST, &self.host)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))?;
        self.sender.ready().await?;
        let response = self.sender.send_request(request).await?;
        Ok((response.status(), response.into_body().collect().await?.to_bytes()))
    }
}
