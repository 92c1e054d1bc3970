//! The baseline server, which reads the whole body and returns a fixed response. It shows the cost of TLS and HTTP.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body, Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::{HttpService, service_fn};
use hyper::{Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

/// Runs the baseline server, which answers every request with a fixed response. `args` are the port, the certificate
/// directory, and the file that contains the response body.
pub async fn serve(args: &[String]) -> Result<()> {
    let response_body = Bytes::from(std::fs::read(&args[2])?);
    listen(args, || {
        let response_body = response_body.clone();
        service_fn(move |request: Request<Incoming>| {
            let response_body = response_body.clone();
            async move {
                let body = request.into_body().collect().await;
                std::hint::black_box(body.map(http_body_util::Collected::to_bytes).unwrap_or_default());
                let mut response = Response::new(Full::new(response_body));
                response.headers_mut().insert("content-type", "application/json".parse().expect("a header"));
                Ok::<_, Infallible>(response)
            }
        })
    })
    .await
}

/// Serves HTTP/1.1 over TLS with the webhook's settings, and calls `make_service` for each connection. `args` start
/// with the port and the certificate directory.
pub async fn listen<S, B>(args: &[String], make_service: impl Fn() -> S) -> Result<()>
where
    S: HttpService<Incoming, ResBody = B> + Send + 'static,
    S::Future: Send,
    S::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    B: Body<Data: Send, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
{
    let cert_dir = Path::new(&args[1]);
    let chain = CertificateDer::pem_file_iter(cert_dir.join("tls.crt"))?.collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_file(cert_dir.join("tls.key"))?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let mut config = config.with_no_client_auth().with_single_cert(chain, key)?;
    config.send_tls13_tickets = 0;
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind(("127.0.0.1", args[0].parse()?)).await?;
    loop {
        let (stream, _) = listener.accept().await?;
        let acceptor = acceptor.clone();
        let service = make_service();
        tokio::spawn(async move {
            stream.set_nodelay(true)?;
            let stream = TokioIo::new(acceptor.accept(stream).await?);
            let mut http = http1::Builder::new();
            http.timer(TokioTimer::new()).max_buf_size(64 * 1024);
            http.serve_connection(stream, service).await?;
            anyhow::Ok(())
        });
    }
}
