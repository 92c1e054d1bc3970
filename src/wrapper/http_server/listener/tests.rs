//! Tests of the HTTP server over loopback connections.

use std::net::TcpStream;
use std::sync::Mutex;

use super::*;
use crate::common::connection_slots::MAX_CONNECTIONS;
use crate::wrapper::http_server::routes::tests::snapshot;

/// Binds a free port, and returns it with its number.
fn bind() -> (Listener, u16) {
    let listener = Listener::bind(0).expect("a port");
    let port = listener.socket.local_addr().expect("its address").port();
    (listener, port)
}

fn start_with(handler: Arc<Handler>) -> u16 {
    let (listener, port) = bind();
    listener.serve_with(handler).expect("a thread");
    port
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the port");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("a timeout");
    stream
}

/// Sends a request, and leaves the response unread.
fn start_request(port: u16, path: &str) -> TcpStream {
    let mut stream = connect(port);
    stream.write_all(format!("GET {path} HTTP/1.1\r\n\r\n").as_bytes()).expect("a request");
    stream
}

fn get(port: u16, path: &str) -> String {
    io::read_to_string(start_request(port, path)).expect("a response")
}

#[test]
fn serves_a_new_snapshot_immediately() {
    let (listener, port) = bind();
    let status = Arc::new(SharedStatus::new(snapshot()));
    listener.serve(Arc::clone(&status)).expect("a thread");
    assert!(get(port, "/probe/ready").ends_with("\r\n\r\nleader: a-1\n"));
    let mut next = snapshot();
    next.health.ready = Err("no leader".into());
    status.set_snapshot(next);
    let response = get(port, "/probe/ready");
    assert!(response.starts_with("HTTP/1.1 503 ") && response.ends_with("\r\n\r\nno leader\n"), "{response}");
    assert!(get(port, "/v1/state").contains("\r\nContent-Type: application/json\r\n"));
}

#[test]
fn answers_probes_while_the_slow_routes_hang() {
    let gate = Arc::new(Mutex::new(()));
    let closed_gate = gate.lock().expect("the lock");
    let handler_gate = Arc::clone(&gate);
    let port = start_with(Arc::new(move |request| {
        if request.starts_with(b"GET /v1/") {
            drop(handler_gate.lock());
        }
        request.to_vec()
    }));
    let paths = (0..MAX_CONNECTIONS).flat_map(|number| [format!("/v1/runs/{number}"), format!("/v1/zones/{number}")]);
    let slow: Vec<_> = paths.map(|path| (start_request(port, &path), path)).collect();
    assert!(get(port, "/probe/live").starts_with("GET /probe/live "));

    // The worker still has the first request, whose connection was displaced. No other client may get that response.
    drop(closed_gate);
    for (stream, path) in slow.into_iter().skip(MAX_CONNECTIONS + 1) {
        assert_eq!(io::read_to_string(stream).expect("a response"), format!("GET {path} HTTP/1.1\r\n\r\n"));
    }
}

#[test]
fn answers_probes_while_a_client_does_not_read() {
    // The kernel's socket buffers hold less than this.
    const LARGE: usize = 16 << 20;
    for path in ["/v1/state", "/v1/runs/job"] {
        let port = start_with(Arc::new(|request| vec![b'x'; if request.starts_with(b"GET /v1/") { LARGE } else { 1 }]));
        let mut unread = start_request(port, path);
        unread.peek(&mut [0]).expect("the start of the response");
        assert_eq!(get(port, "/probe/live"), "x");
        assert_eq!(unread.read_to_end(&mut Vec::new()).expect("the response"), LARGE);
    }
}
