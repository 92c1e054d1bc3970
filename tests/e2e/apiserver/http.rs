//! A minimal HTTP client for the probes and metrics that the webhook and the sidecar serve on loopback.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::time::Duration;

use anyhow::{Context, Result};

/// The timeout for each of connecting, writing and reading.
const IO_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Response {
    pub status: u16,
    pub body: String,
}

/// Sends a GET request. It uses HTTP/1.0, so that the body is not chunked and ends when the connection closes.
pub fn get(port: u16, path: &str) -> Result<Response> {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let mut stream = TcpStream::connect_timeout(&address, IO_TIMEOUT)?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    write!(stream, "GET {path} HTTP/1.0\r\nHost: {address}\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").context("the HTTP response has no complete header")?;
    let status = head.split(' ').nth(1).context("the HTTP response has no status code")?.parse()?;
    Ok(Response { status, body: body.to_owned() })
}
