//! An HTTPS client that verifies the server's certificate, as the API server does.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dkron_ha::pki::provider;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Bytes, Incoming};
use hyper::client::conn::http1::{self, SendRequest};
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::server::HOST;
use super::wait_for;

pub type TlsStream = tokio_rustls::client::TlsStream<TcpStream>;

/// Returns a configuration that trusts only `ca_bundle`, and allows every TLS version.
pub fn tls_config(ca_bundle: &str) -> ClientConfig {
    tls_config_with_versions(ca_bundle, rustls::ALL_VERSIONS)
}

pub fn tls_config_with_versions(ca_bundle: &str, versions: &[&'static SupportedProtocolVersion]) -> ClientConfig {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_slice_iter(ca_bundle.as_bytes()) {
        roots.add(certificate.unwrap()).unwrap();
    }
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    config
}

/// Opens a TLS connection to `address`. The server's certificate must be valid for `host`.
pub async fn connect_tls(address: SocketAddr, config: ClientConfig, host: &str) -> io::Result<TlsStream> {
    let tcp = TcpStream::connect(address).await?;
    TlsConnector::from(Arc::new(config)).connect(ServerName::try_from(host.to_owned()).unwrap(), tcp).await
}

/// One keep-alive connection.
pub struct Client {
    sender: SendRequest<Full<Bytes>>,
    pub server_certificate: CertificateDer<'static>,
}

/// A response whose body has been read completely.
#[derive(Debug)]
pub struct TextResponse {
    pub status: StatusCode,
    pub content_type: String,
    /// Whether the response has the header `Connection: close`.
    pub closes_connection: bool,
    pub text: String,
}

impl Client {
    pub async fn connect(address: SocketAddr, config: ClientConfig) -> Self {
        Self::from_stream(connect_tls(address, config, HOST).await.unwrap()).await
    }

    pub async fn from_stream(stream: TlsStream) -> Self {
        let (_, session) = stream.get_ref();
        let server_certificate = session.peer_certificates().unwrap()[0].clone().into_owned();
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        tokio::spawn(connection);
        Self { sender, server_certificate }
    }

    /// Posts `body` to `/mutate`.
    pub async fn mutate(&mut self, body: impl Into<Bytes>) -> TextResponse {
        self.post("/mutate", body).await
    }

    /// Posts `body` with the content type `application/json`.
    pub async fn post(&mut self, uri: &str, body: impl Into<Bytes>) -> TextResponse {
        let request = Request::post(uri).header("content-type", "application/json");
        self.send(request.header("host", HOST).body(Full::new(body.into())).unwrap()).await
    }

    pub async fn send(&mut self, request: Request<Full<Bytes>>) -> TextResponse {
        let response = wait_for("a response", async {
            self.sender.ready().await?;
            TextResponse::read(self.sender.send_request(request).await?).await
        });
        response.await.unwrap()
    }

    pub async fn wait_until_closed(&mut self) {
        wait_for("the server to close the connection", async {
            while self.sender.ready().await.is_ok() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        })
        .await;
    }
}

impl TextResponse {
    async fn read(response: Response<Incoming>) -> hyper::Result<Self> {
        let header = |name: &str| {
            response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned()
        };
        let content_type = header("content-type");
        let closes_connection = header("connection").eq_ignore_ascii_case("close");
        let status = response.status();
        let body = response.into_body().collect().await?.to_bytes();
        Ok(Self { status, content_type, closes_connection, text: String::from_utf8(body.to_vec()).unwrap() })
    }
}
