//! Ports on the loopback interface, and a minimal HTTP client.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::time::{sleep, timeout};

use crate::listener;
use crate::wait::DEFAULT_TIMEOUT;

/// Returns an unused port that no other test in this process receives.
///
/// The range is below the ephemeral ports, and above the ports that `tests/integration/wrapper_process` uses.
pub async fn free_port() -> u16 {
    static NEXT: AtomicU16 = AtomicU16::new(0);
    loop {
        let port = 30_000 + NEXT.fetch_add(1, Ordering::Relaxed) % 2_000;
        if let Ok(probe) = TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).await {
            listener::close(probe.into_std().expect("the probe's socket"));
            return port;
        }
    }
}

/// Listens on a port of 127.0.0.1 that the kernel chooses.
pub async fn listen_on_loopback() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bind a port");
    let address = listener.local_addr().expect("a local address");
    (listener, address)
}

pub struct RawResponse {
    /// The status line and the headers.
    pub head: String,
    pub body: String,
}

impl RawResponse {
    pub fn status(&self) -> u16 {
        self.head.split(' ').nth(1).and_then(|status| status.parse().ok()).expect("a status code")
    }
}

/// Sends a GET request to a port of 127.0.0.1, as soon as that port accepts connections.
pub async fn get(port: u16, path: &str) -> RawResponse {
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    send_request(async || TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await, &request).await
}

/// Sends a request without a body to the sidecar's API proxy. `request_line` is the method and the path.
pub async fn ask_proxy(socket: &Path, request_line: &str, headers: &[(&str, &str)]) -> RawResponse {
    let headers: Vec<String> = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    let request = format!("{request_line} HTTP/1.0\r\n{}\r\n", headers.concat());
    send_request(async || UnixStream::connect(socket).await, &request).await
}

/// Retries `connect` until it succeeds, sends `request`, and reads until the server closes the connection.
pub async fn send_request<S>(connect: impl AsyncFn() -> io::Result<S>, request: &str) -> RawResponse
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let exchange = async {
        let mut stream = loop {
            match connect().await {
                Ok(stream) => break stream,
                Err(_) => sleep(Duration::from_millis(10)).await,
            }
        };
        stream.write_all(request.as_bytes()).await.expect("send the request");
        let mut response = String::new();
        stream.read_to_string(&mut response).await.expect("read the response");
        response
    };
    let response = timeout(DEFAULT_TIMEOUT, exchange).await.expect("a response before the timeout");
    let (head, body) = response.split_once("\r\n\r\n").expect("a complete HTTP response");
    RawResponse { head: head.to_owned(), body: body.to_owned() }
}
