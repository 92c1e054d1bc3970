//! Tests of the HTTP server over loopback connections.

use std::io::Read;

use super::*;
use crate::wrapper::http_server::routes::tests::snapshot;

/// Starts a server, and returns its port and the status that it serves.
fn start_server() -> (u16, Arc<SharedStatus>) {
    let listener = Listener::bind(0).expect("a port");
    let port = listener.socket.local_addr().expect("its address").port();
    let status = Arc::new(SharedStatus::new(snapshot()));
    listener.serve(Arc::clone(&status)).expect("a thread");
    (port, status)
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the port");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    stream
}

fn send(port: u16, request: &[u8]) -> String {
    let mut stream = connect(port);
    let _ = stream.write_all(request);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    String::from_utf8_lossy(&response).into_owned()
}

fn get(port: u16, path: &str) -> String {
    send(port, format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n").as_bytes())
}

#[test]
fn serves_a_new_snapshot_immediately() {
    let (port, status) = start_server();
    assert!(get(port, "/probe/ready").ends_with("\r\n\r\nleader: a-1\n"));
    let mut next = snapshot();
    next.health.ready = Err("no leader".into());
    status.set_snapshot(next);
    let response = get(port, "/probe/ready");
    assert!(response.starts_with("HTTP/1.1 503 ") && response.ends_with("\r\n\r\nno leader\n"), "{response}");
    assert!(get(port, "/v1/state").contains("\r\nContent-Type: application/json\r\n"));
}

#[test]
fn limits_the_size_duration_and_number_of_requests() {
    let (port, _) = start_server();
    let endless = [b"GET /probe/live HTTP/1.1\r\nX: ".as_slice(), &vec![b'x'; 1 << 20]].concat();
    let response = send(port, &endless);
    assert!(!response.contains("200 OK"), "{response}");

    // Use a new server for the test of `MAX_CONNECTIONS`, because the previous connection may still count against the
    // old server's limit.
    let (port, _) = start_server();
    // Open `MAX_CONNECTIONS` idle connections, so that the server closes the next one. After two seconds the idle ones
    // time out.
    let opened = Instant::now();
    let mut idle: Vec<_> = (0..MAX_CONNECTIONS).map(|_| connect(port)).collect();
    let response = get(port, "/probe/live");
    if opened.elapsed() < Duration::from_secs(1) {
        assert_eq!(response, "", "a connection over the limit must be closed without a response");
    }
    for stream in &mut idle {
        assert_eq!(stream.read(&mut [0; 1]).unwrap_or(0), 0);
    }
    let deadline = Instant::now() + Duration::from_secs(20);
    while !get(port, "/probe/live").contains("200 OK") {
        assert!(Instant::now() < deadline, "the server did not accept connections again");
    }
}
