//! Ports on the loopback interface, and requests to the sidecar.
//!
//! The requests block, so they run on another thread than the sidecar under test.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;

use test_support::http::{self, Response};
use test_support::ports;
use test_support::wait::{DEFAULT_TIMEOUT, eventually_some};
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;

pub fn free_port() -> u16 {
    ports::free(ports::SIDECAR_SUITE)
}

/// Listens on a port of 127.0.0.1 that the kernel chooses.
pub async fn listen_on_loopback() -> (TcpListener, SocketAddr) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("bind a port");
    let address = listener.local_addr().expect("a local address");
    (listener, address)
}

/// Sends a GET request to a port of 127.0.0.1, as soon as that port accepts connections.
pub async fn get(port: u16, path: &str) -> Response {
    request(port, "GET", path).await
}

/// Like [`get`], for any method. The request has no body.
pub async fn request(port: u16, method: &str, path: &str) -> Response {
    let connect = move || {
        let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
        stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).map(|()| stream)
    };
    send(connect, format!("{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n")).await
}

/// Sends a request without a body to the sidecar's API proxy. `request_line` is the method and the path.
pub async fn ask_proxy(socket: &Path, request_line: &str, headers: &[(&str, &str)]) -> Response {
    let headers: String = headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect();
    send_to_proxy(socket, &format!("{request_line} HTTP/1.0\r\n{headers}\r\n")).await
}

pub async fn send_to_proxy(socket: &Path, request: &str) -> Response {
    let socket = socket.to_owned();
    let connect = move || {
        let stream = UnixStream::connect(&socket)?;
        stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).map(|()| stream)
    };
    send(connect, request.to_owned()).await
}

async fn send<S: Read + Write>(connect: impl Fn() -> io::Result<S> + Send + 'static, request: String) -> Response {
    let exchange = move || http::exchange(eventually_some("a connection", || connect().ok()), request.as_bytes());
    spawn_blocking(exchange).await.expect("the request does not panic").expect("a response")
}
