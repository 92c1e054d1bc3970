//! Sends requests to the HTTP server of the wrapper under test.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use serde_json::Value;

use crate::wait::wait_until;

pub fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("connect to the wrapper");
    stream.set_read_timeout(Some(Duration::from_secs(20))).expect("set the read timeout");
    stream
}

/// Sends raw bytes, and returns whatever the wrapper sends back before it closes the connection.
pub fn send(port: u16, request: &[u8]) -> String {
    let mut stream = connect(port);
    let _ = stream.write_all(request);
    let mut response = Vec::new();
    let _ = stream.read_to_end(&mut response);
    String::from_utf8_lossy(&response).into_owned()
}

/// Sends a request as the kubelet would, and returns the whole response.
pub fn get(port: u16, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nUser-Agent: kube-probe/1.34\r\nConnection: close\r\n\r\n");
    send(port, request.as_bytes())
}

/// Returns the status code, or 0 if there is no response.
pub fn get_status(port: u16, path: &str) -> u16 {
    get(port, path).split(' ').nth(1).and_then(|code| code.parse().ok()).unwrap_or(0)
}

pub fn get_body(port: u16, path: &str) -> String {
    get(port, path).split_once("\r\n\r\n").expect("a complete HTTP response").1.to_owned()
}

pub fn get_json(port: u16, path: &str) -> Value {
    serde_json::from_str(&get_body(port, path)).expect("a JSON body")
}

/// Waits until the readiness probe returns this status, with a body that contains `message`.
pub fn wait_for_readiness(port: u16, status: u16, message: &str) {
    wait_until(&format!("the readiness probe to return {status} with {message:?}"), || {
        let response = get(port, "/probe/ready");
        response.starts_with(&format!("HTTP/1.1 {status} ")) && response.contains(message)
    });
}
