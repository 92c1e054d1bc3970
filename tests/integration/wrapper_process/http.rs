//! Sends requests to the HTTP server of the wrapper under test.

use std::net::{Ipv4Addr, TcpStream};

use serde_json::Value;
use test_support::http::{self, Response};
use test_support::wait::{DEFAULT_TIMEOUT, eventually};

pub fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("connect to the wrapper");
    stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).expect("set the read timeout");
    stream
}

/// Sends a request as the kubelet would. Returns `None` if the wrapper closes the connection without a response.
fn get(port: u16, path: &str) -> Option<Response> {
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nUser-Agent: kube-probe/1.34\r\nConnection: close\r\n\r\n");
    http::exchange(connect(port), request.as_bytes()).ok()
}

/// Returns the status code, or 0 if there is no response.
pub fn get_status(port: u16, path: &str) -> u16 {
    get(port, path).map_or(0, |response| response.status)
}

pub fn get_body(port: u16, path: &str) -> String {
    get(port, path).expect("a complete HTTP response").body
}

pub fn get_json(port: u16, path: &str) -> Value {
    serde_json::from_str(&get_body(port, path)).expect("a JSON body")
}

/// Waits until the readiness probe returns this status, with a body that contains `message`.
pub fn wait_for_readiness(port: u16, status: u16, message: &str) {
    eventually(&format!("the readiness probe to return {status} with {message:?}"), || {
        get(port, "/probe/ready").is_some_and(|response| response.status == status && response.body.contains(message))
    });
}
