//! An HTTP and SOCKS5 proxy that records its requests. It connects every client to the mock API server, whatever
//! destination the client asks for, so a client can reach the server by a name that does not resolve.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use anyhow::{Context, Result, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, copy_bidirectional};
use tokio::net::TcpStream;

/// The only credentials that the proxy accepts. It also accepts clients without any.
pub const CREDENTIALS: &str = "alice:s3cret@:/";

const SOCKS_VERSION: u8 = 5;
const SOCKS_PASSWORD_METHOD: u8 = 2;
const SOCKS_DOMAIN_NAME: u8 = 3;

pub trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

#[derive(Debug, PartialEq, Eq)]
pub struct ProxyRequest {
    /// The method and its target, such as `CONNECT example.com:443` or `SOCKS5 example.com:443`.
    pub action: String,
    /// `USER:PASSWORD`.
    pub credentials: Option<String>,
}

#[derive(Clone)]
pub struct Proxy {
    api_server: SocketAddr,
    requests: Arc<Mutex<Vec<ProxyRequest>>>,
}

impl Proxy {
    pub fn new(api_server: SocketAddr) -> Self {
        Self { api_server, requests: Arc::default() }
    }

    /// Returns the first request of each connection since the last call.
    pub fn take_requests(&self) -> Vec<ProxyRequest> {
        std::mem::take(&mut self.requests.lock().expect("no thread has panicked"))
    }

    pub async fn serve(self, client: impl Stream) -> Result<()> {
        let mut client = BufReader::new(client);
        let mut server = TcpStream::connect(self.api_server).await?;
        if client.fill_buf().await?.first() == Some(&SOCKS_VERSION) {
            self.accept_socks(&mut client).await?;
        } else {
            self.accept_http(&mut client, &mut server).await?;
        }
        copy_bidirectional(&mut client, &mut server).await?;
        Ok(())
    }

    async fn accept_http(&self, client: &mut BufReader<impl Stream>, server: &mut TcpStream) -> Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(client.read_line(&mut head).await? > 0, "the request is incomplete");
        }
        let (action, _) = head.split_once(" HTTP/1.1").context("the request is not HTTP/1.1")?;
        let mut headers = head.lines().filter_map(|line| line.split_once(": Basic "));
        let credentials = match headers.find(|(name, _)| name.eq_ignore_ascii_case("proxy-authorization")) {
            Some((_, encoded)) => Some(String::from_utf8(BASE64_STANDARD.decode(encoded)?)?),
            None => None,
        };
        let is_allowed = credentials.as_ref().is_none_or(|credentials| credentials == CREDENTIALS);
        self.record(ProxyRequest { action: action.into(), credentials });
        if !is_allowed {
            client.write_all(b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n").await?;
        } else if action.starts_with("CONNECT ") {
            client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
        } else {
            server.write_all(head.as_bytes()).await?;
        }
        ensure!(is_allowed, "the credentials are wrong");
        Ok(())
    }

    /// Performs the handshake of RFC 1928 and RFC 1929, for a client that has credentials and names its destination.
    async fn accept_socks(&self, client: &mut impl Stream) -> Result<()> {
        let _version = client.read_u8().await?;
        ensure!(read_field(client).await?.as_bytes().contains(&SOCKS_PASSWORD_METHOD), "the client has no password");
        client.write_all(&[SOCKS_VERSION, SOCKS_PASSWORD_METHOD]).await?;

        let _version = client.read_u8().await?;
        let credentials = format!("{}:{}", read_field(client).await?, read_field(client).await?);
        client.write_all(&[1, u8::from(credentials != CREDENTIALS)]).await?;

        let [_version, _command, _reserved, address_type] = client.read_u32().await?.to_be_bytes();
        ensure!(address_type == SOCKS_DOMAIN_NAME, "the destination is not a name");
        let action = format!("SOCKS5 {}:{}", read_field(client).await?, client.read_u16().await?);
        self.record(ProxyRequest { action, credentials: Some(credentials) });
        // Report success, with 0.0.0.0:0 as the proxy's own address.
        Ok(client.write_all(&[SOCKS_VERSION, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?)
    }

    fn record(&self, request: ProxyRequest) {
        self.requests.lock().expect("no thread has panicked").push(request);
    }
}

/// Reads a SOCKS field that starts with its length.
async fn read_field(client: &mut impl Stream) -> Result<String> {
    let mut field = vec![0; client.read_u8().await?.into()];
    client.read_exact(&mut field).await?;
    Ok(String::from_utf8(field)?)
}
