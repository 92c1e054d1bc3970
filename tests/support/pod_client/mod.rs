//! A minimal HTTP client for calling dkron and the wrapper at a pod's address.

mod diagnostics;
pub mod jobs;
pub mod raft;

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::port::DKRON_HTTP;
use serde_json::Value;

pub use diagnostics::describe_server;

pub struct HttpResponse {
    pub status: u16,
    pub body: Vec<u8>,
}

impl HttpResponse {
    /// Parses the body as JSON. Fails unless the status is 2xx.
    pub fn json(&self) -> Result<Value> {
        ensure!((200..300).contains(&self.status), "status {}: {}", self.status, String::from_utf8_lossy(&self.body));
        Ok(serde_json::from_slice(&self.body)?)
    }
}

pub fn get(at: (Ipv4Addr, u16), path: &str, timeout: Duration) -> Result<HttpResponse> {
    request(at, "GET", path, None, timeout)
}

pub fn post(at: (Ipv4Addr, u16), path: &str, body: &Value, timeout: Duration) -> Result<HttpResponse> {
    request(at, "POST", path, Some(&body.to_string()), timeout)
}

/// Sends one request. It uses HTTP/1.0, so that the response is not chunked and ends when the connection closes.
pub fn request(
    at: (Ipv4Addr, u16),
    method: &str,
    path: &str,
    body: Option<&str>,
    timeout: Duration,
) -> Result<HttpResponse> {
    let end = Instant::now() + timeout;
    let mut stream = TcpStream::connect_timeout(&SocketAddr::from(at), timeout)?;
    stream.set_write_timeout(Some(timeout))?;
    let body = body.unwrap_or_default();
    let head = format!("{method} {path} HTTP/1.0\r\nHost: {}:{}\r\nContent-Type: application/json\r\n", at.0, at.1);
    stream.write_all(format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut received = Vec::new();
    let mut part = [0; 4096];
    loop {
        let left = end.saturating_duration_since(Instant::now());
        ensure!(!left.is_zero(), "no complete response within {timeout:?}");
        stream.set_read_timeout(Some(left))?;
        match stream.read(&mut part) {
            Ok(0) => break,
            Ok(length) => received.extend_from_slice(&part[..length]),
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => return Err(error.into()),
        }
    }
    let head_end = received.windows(4).position(|four| four == b"\r\n\r\n").context("not an HTTP response")?;
    let head = String::from_utf8_lossy(&received[..head_end]).into_owned();
    let status = head.split(' ').nth(1).context("no HTTP status")?.parse()?;
    Ok(HttpResponse { status, body: received.split_off(head_end + 4) })
}

/// The leader's name according to `/v1/leader`, provided that it is alive in Serf and has an RPC address.
pub fn leader(address: Ipv4Addr, timeout: Duration) -> Option<String> {
    let response = get((address, DKRON_HTTP), "/v1/leader", timeout).ok()?;
    if response.status != 200 {
        return None;
    }
    let member: Value = serde_json::from_slice(&response.body).ok()?;
    let rpc_addr = member["Tags"]["rpc_addr"].as_str()?;
    (!rpc_addr.is_empty() && member["Status"] == 1).then(|| member["Name"].as_str().map(str::to_owned))?
}
