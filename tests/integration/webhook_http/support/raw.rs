//! Writes and reads HTTP/1.1 by hand, for incomplete and malformed requests that an HTTP client would not send.

use std::io;
use std::net::SocketAddr;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::wait_for;

#[derive(Debug)]
pub struct RawResponse {
    pub status: u16,
    /// The body. For [`get`], it is the whole response, including the status line and the headers.
    pub text: String,
}

/// Returns the request line and headers of a POST to `/mutate`. Each line of `extra_headers` must end with CRLF.
pub fn request_head(extra_headers: &str) -> String {
    format!("POST /mutate HTTP/1.1\r\nhost: a\r\ncontent-type: application/json\r\n{extra_headers}\r\n")
}

/// Returns the request line and headers of a POST to `/mutate` with this `Content-Length`.
pub fn head_with_length(length: usize) -> String {
    request_head(&format!("content-length: {length}\r\n"))
}

/// Reads one response. Returns `None` if the server closes the connection without sending one.
pub async fn read_response(stream: &mut (impl AsyncRead + Unpin)) -> Option<RawResponse> {
    wait_for("a response", read_without_timeout(stream)).await
}

async fn read_without_timeout(stream: &mut (impl AsyncRead + Unpin)) -> Option<RawResponse> {
    let mut received = Vec::new();
    loop {
        let text = String::from_utf8_lossy(&received).into_owned();
        if let Some((head, body)) = text.split_once("\r\n\r\n") {
            let content_length = head
                .lines()
                .find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length:").map(str::to_owned))
                .map_or(0, |value| value.trim().parse::<usize>().unwrap());
            if body.len() >= content_length {
                return Some(RawResponse { status: head.split(' ').nth(1)?.parse().ok()?, text: body.to_owned() });
            }
        }
        let mut buffer = [0; 4096];
        match stream.read(&mut buffer).await {
            Ok(0) | Err(_) => return None,
            Ok(length) => received.extend_from_slice(&buffer[..length]),
        }
    }
}

/// Sends a GET request without TLS.
pub async fn get(address: SocketAddr, path: &str) -> io::Result<RawResponse> {
    wait_for("a plain HTTP response", async {
        let mut stream = TcpStream::connect(address).await?;
        let request = format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await?;
        let mut text = String::new();
        stream.read_to_string(&mut text).await?;
        let status = text.split(' ').nth(1).and_then(|status| status.parse().ok());
        Ok(RawResponse { status: status.ok_or(io::ErrorKind::UnexpectedEof)?, text })
    })
    .await
}
