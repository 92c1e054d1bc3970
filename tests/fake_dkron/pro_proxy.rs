//! A proxy that makes an open-source dkron look like Dkron Pro, by adding TLS with a self-signed certificate and basic
//! authentication to its HTTP API.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

pub struct ProProxy {
    /// Terminates TLS for incoming connections. `None` serves plain HTTP, like Dkron Pro with `--disable-http-tls`.
    acceptor: Option<TlsAcceptor>,
    /// The only `Authorization` header that is accepted.
    authorization: String,
    /// The address of the dkron that requests are forwarded to.
    dkron: SocketAddr,
}

impl ProProxy {
    pub fn new(tls: bool, name: &str, password: &str, dkron: SocketAddr) -> Self {
        let authorization = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        Self { acceptor: tls.then(self_signed_acceptor), authorization, dkron }
    }

    pub async fn serve(self, listener: TcpListener) {
        let proxy = Arc::new(self);
        loop {
            let Ok((stream, _)) = listener.accept().await else { continue };
            let proxy = Arc::clone(&proxy);
            tokio::spawn(async move {
                let Some(acceptor) = &proxy.acceptor else { return proxy.forward(stream).await };
                let mut first = [0];
                if stream.peek(&mut first).await.is_ok_and(|_| first != [TLS_HANDSHAKE]) {
                    return refuse(stream, "400 Bad Request").await;
                }
                if let Ok(stream) = acceptor.accept(stream).await {
                    proxy.forward(stream).await;
                }
            });
        }
    }

    /// Forwards one request to dkron, if it is authorized.
    async fn forward(&self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut stream = BufReader::new(stream);
        let (mut head, mut authorized) = (String::new(), false);
        loop {
            let before = head.len();
            if !stream.read_line(&mut head).await.is_ok_and(|length| length > 0) {
                return;
            }
            let line = head[before..].trim_end();
            if line.is_empty() {
                break;
            }
            let header = line.split_once(": ");
            authorized |= header
                .is_some_and(|(name, value)| name.eq_ignore_ascii_case("authorization") && value == self.authorization);
        }
        if !authorized {
            return refuse(stream, "401 Unauthorized").await;
        }
        let head_with_close = head.replacen("\r\n", "\r\nConnection: close\r\n", 1);
        if let Ok(mut dkron) = TcpStream::connect(self.dkron).await
            && dkron.write_all(head_with_close.as_bytes()).await.is_ok()
        {
            let _ = copy_bidirectional(&mut stream, &mut dkron).await;
        }
    }
}

/// Sends an empty error response, as Go's HTTP server does.
async fn refuse(mut stream: impl AsyncWrite + Unpin, status: &str) {
    let _ = stream.write_all(format!("HTTP/1.0 {status}\r\n\r\n").as_bytes()).await;
    let _ = stream.shutdown().await;
}

fn self_signed_acceptor() -> TlsAcceptor {
    let issued = rcgen::generate_simple_self_signed(["dkron".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(issued.signing_key.serialize_der()).expect("a key");
    // This fails only if the test has installed the provider already.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let config = ServerConfig::builder().with_no_client_auth();
    TlsAcceptor::from(Arc::new(config.with_single_cert(vec![issued.cert.der().clone()], key).expect("a pair")))
}
