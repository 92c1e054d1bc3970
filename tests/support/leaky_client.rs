//! A client with a connection leak, for the ports that answer probes.

use std::io::{self, ErrorKind, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::thread;

use tokio::net::TcpSocket;
use tokio::runtime::Builder;

use crate::http;
use crate::wait::DEFAULT_TIMEOUT;

/// How many connections a port keeps open, according to the manual.
pub const MAX_CONNECTIONS: usize = 32;

/// More than [`MAX_CONNECTIONS`], but few enough for the kernel's accept queue, which keeps them in order.
const LEAKED_CONNECTIONS: usize = 100;

/// What a client has sent on a connection that it then neither reads nor closes.
const LEAKED_REQUESTS: [&str; 3] =
    ["", "GET /metrics HTTP/1.1\r\nHost:", "GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: keep-alive\r\n\r\n"];

/// Opens more connections than the server keeps, and sends `request` on each.
pub fn leak(server: SocketAddr, request: &str) -> Vec<TcpStream> {
    let open = |_| {
        let mut stream = TcpStream::connect(server).expect("a connection");
        // The server may have closed the connection already.
        let _ = stream.write_all(request.as_bytes());
        stream
    };
    (0..LEAKED_CONNECTIONS).map(open).collect()
}

/// Asserts that `path` returns 200 at the first attempt beside each kind of leak, and that leaks do not pile up.
pub fn assert_answered_beside_leaks(server: SocketAddr, path: &str) {
    let mut leaked = Vec::new();
    for request in LEAKED_REQUESTS {
        leaked.extend(leak(server, request));
        let status = http::get(server, path, DEFAULT_TIMEOUT).map(|response| response.status);
        assert!(matches!(status, Ok(200)), "{path} beside connections that sent {request:?}: {status:?}");
        leaked.retain(is_open);
        assert!(leaked.len() <= MAX_CONNECTIONS, "{} connections that sent {request:?} are open", leaked.len());
    }
}

/// Asserts that a request for `path` returns 200 although another address leaks connections while it is being sent.
/// `server` must be on the loopback interface.
pub fn assert_slow_request_outlasts_leaks(server: SocketAddr, path: &str) {
    let mut slow = connect_from(Ipv4Addr::new(127, 0, 0, 2), server).expect("a connection");
    slow.write_all(format!("GET {path} HTTP/1.0\r\n").as_bytes()).expect("send the request line");
    assert_answered_beside_leaks(server, path);
    assert_eq!(http::exchange(slow, b"\r\n").expect("a response to the slow request").status, 200);
}

/// Discards what the server has sent, and returns whether it could still send more.
pub fn is_open(mut stream: &TcpStream) -> bool {
    stream.set_nonblocking(true).expect("a non-blocking socket");
    io::copy(&mut stream, &mut io::sink()).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}

/// The standard library cannot choose the source address. Tokio can, on a thread that has no runtime yet.
fn connect_from(source: Ipv4Addr, server: SocketAddr) -> io::Result<TcpStream> {
    let connect = async move {
        let socket = TcpSocket::new_v4()?;
        socket.bind((source, 0).into())?;
        socket.connect(server).await?.into_std()
    };
    let connecting = thread::spawn(|| Builder::new_current_thread().enable_io().build()?.block_on(connect));
    let stream = connecting.join().expect("connecting does not panic")?;
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(DEFAULT_TIMEOUT))?;
    Ok(stream)
}
