//! A minimal HTTP client. It keeps the response's headers exactly as they were sent, so that tests can compare them.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// The status line and the headers.
    pub head: String,
    pub body: String,
}

impl Response {
    /// Parses the body as JSON. Fails unless the status is 2xx.
    pub fn json(&self) -> Result<Value> {
        ensure!((200..300).contains(&self.status), "status {}: {}", self.status, self.body);
        Ok(serde_json::from_str(&self.body)?)
    }

    /// Parses the body as JSON, whatever the status is. Any other body counts as null.
    pub fn json_or_null(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_default()
    }

    /// The header lines, such as `X-Whom: dkron-0`.
    pub fn headers(&self) -> impl Iterator<Item = &str> {
        self.head.lines().skip(1)
    }

    /// The value of the header with this name and case, or `""`.
    pub fn header(&self, name: &str) -> &str {
        self.headers().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }
}

pub fn get(at: impl Into<SocketAddr>, path: &str, timeout: Duration) -> Result<Response> {
    request(at, "GET", path, None, timeout)
}

pub fn post(at: impl Into<SocketAddr>, path: &str, body: &Value, timeout: Duration) -> Result<Response> {
    request(at, "POST", path, Some(&body.to_string()), timeout)
}

/// Sends one request. It uses HTTP/1.0, so that the response is not chunked and ends when the connection closes.
pub fn request(
    at: impl Into<SocketAddr>,
    method: &str,
    path: &str,
    body: Option<&str>,
    timeout: Duration,
) -> Result<Response> {
    send(at.into(), &format!("{method} {path}"), "application/json", body.unwrap_or_default(), timeout)
}

/// Uploads a file as the form field `file`, like `curl --form`.
pub fn post_file(at: impl Into<SocketAddr>, path: &str, contents: &str, timeout: Duration) -> Result<Response> {
    post_file_as(at, path, "file", contents, timeout)
}

/// Like [`post_file`], with another name for the form field.
pub fn post_file_as(
    at: impl Into<SocketAddr>,
    path: &str,
    field: &str,
    contents: &str,
    timeout: Duration,
) -> Result<Response> {
    const BOUNDARY: &str = "end-of-the-uploaded-file";
    let disposition = format!(r#"Content-Disposition: form-data; name="{field}"; filename="upload""#);
    let body = format!("--{BOUNDARY}\r\n{disposition}\r\n\r\n{contents}\r\n--{BOUNDARY}--\r\n");
    send(at.into(), &format!("POST {path}"), &format!("multipart/form-data; boundary={BOUNDARY}"), &body, timeout)
}

fn send(at: SocketAddr, method_and_path: &str, content_type: &str, body: &str, timeout: Duration) -> Result<Response> {
    let deadline = Instant::now() + timeout;
    let stream = TcpStream::connect_timeout(&at, timeout)?;
    stream.set_write_timeout(Some(timeout))?;
    let head = format!("{method_and_path} HTTP/1.0\r\nHost: {at}\r\nContent-Type: {content_type}\r\n");
    exchange(Until { stream, deadline }, format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
}

/// Sends `request` as it is, and reads the response until the server closes the connection.
pub fn exchange(mut stream: impl Read + Write, request: &[u8]) -> Result<Response> {
    stream.write_all(request)?;
    let mut received = Vec::new();
    stream.read_to_end(&mut received)?;
    let text = String::from_utf8_lossy(&received);
    let (head, body) = text.split_once("\r\n\r\n").context("not an HTTP response")?;
    let status = head.split(' ').nth(1).context("no HTTP status")?.parse()?;
    Ok(Response { status, head: head.to_owned(), body: body.to_owned() })
}

/// A connection whose reads all share one deadline.
struct Until {
    stream: TcpStream,
    deadline: Instant,
}

impl Read for Until {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let left = self.deadline.checked_duration_since(Instant::now()).ok_or(ErrorKind::TimedOut)?;
        self.stream.set_read_timeout(Some(left))?;
        self.stream.read(buffer)
    }
}

impl Write for Until {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.stream.write(buffer)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}
