//! The end of dkron Pro's HTTP API, in front of a dkron that has none of it: TLS with a certificate that it has made for itself, a name
//! and a password.

use std::net::SocketAddr;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use dkron_ha::pki::install_provider;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

/// First byte of a handshake.
const TLS: u8 = 0x16;

pub struct End {
    /// None: `--disable-http-tls`.
    acceptor: Option<TlsAcceptor>,
    /// What who may ask says in `Authorization`.
    known: String,
    /// Who answers.
    dkron: SocketAddr,
}

impl End {
    pub fn new(tls: bool, name: &str, password: &str, dkron: SocketAddr) -> Self {
        let known = format!("Basic {}", STANDARD.encode(format!("{name}:{password}")));
        Self { acceptor: tls.then(own_certificate), known, dkron }
    }

    /// Until the process ends.
    pub async fn serve(self, listener: TcpListener) {
        let end = Arc::new(self);
        loop {
            let Ok((stream, _)) = listener.accept().await else { continue };
            let end = Arc::clone(&end);
            tokio::spawn(async move {
                let Some(acceptor) = &end.acceptor else { return end.pass_on(stream).await };
                let mut first = [0];
                if stream.peek(&mut first).await.is_ok_and(|_| first != [TLS]) {
                    return refuse(stream, "400 Bad Request").await;
                }
                if let Ok(stream) = acceptor.accept(stream).await {
                    end.pass_on(stream).await;
                }
            });
        }
    }

    /// One request, if its sender may ask.
    async fn pass_on(&self, stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut stream = BufReader::new(stream);
        let (mut head, mut known) = (String::new(), false);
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
            known |=
                header.is_some_and(|(name, value)| name.eq_ignore_ascii_case("authorization") && value == self.known);
        }
        if !known {
            return refuse(stream, "401 Unauthorized").await;
        }
        let once = head.replacen("\r\n", "\r\nConnection: close\r\n", 1);
        if let Ok(mut dkron) = TcpStream::connect(self.dkron).await
            && dkron.write_all(once.as_bytes()).await.is_ok()
        {
            let _ = copy_bidirectional(&mut stream, &mut dkron).await;
        }
    }
}

/// As Go's server does it.
async fn refuse(mut stream: impl AsyncWrite + Unpin, status: &str) {
    let _ = stream.write_all(format!("HTTP/1.0 {status}\r\n\r\n").as_bytes()).await;
    let _ = stream.shutdown().await;
}

/// One that nobody else knows.
fn own_certificate() -> TlsAcceptor {
    let own = rcgen::generate_simple_self_signed(["dkron".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).expect("a key");
    install_provider();
    let config = ServerConfig::builder().with_no_client_auth();
    TlsAcceptor::from(Arc::new(config.with_single_cert(vec![own.cert.der().clone()], key).expect("a pair")))
}
