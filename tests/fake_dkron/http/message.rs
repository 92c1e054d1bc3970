//! Parses HTTP requests, and writes responses with the same headers, in the same order, as Go's HTTP server and gin.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::ops::Range;

use serde_json::Value;

use crate::time;

/// The limit on the buffered bytes of a request. Reading fails if the head or body is still incomplete at this size.
const MAX_BUFFERED_BYTES: usize = 32 << 20;

pub struct Request {
    pub method: String,
    pub path: String,
    /// Whether the query contains `pretty`, which asks for indented JSON.
    pub pretty: bool,
    /// The range of list items that the query parameters `_start` and `_end` select.
    pub page: Range<usize>,
    /// The query parameter `output_size_limit`: how many bytes of each execution's output to return.
    pub output_size_limit: usize,
    pub body: Vec<u8>,
    /// Whether to close the connection after the response.
    pub closes_connection: bool,
}

impl Request {
    /// Reads the next request. Any bytes that follow it stay in `buffer` for the next call.
    ///
    /// # Errors
    /// Fails if the connection breaks or closes, or if the request is too large or is not HTTP/1.
    pub fn read(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<Self> {
        let head_length = loop {
            if let Some(position) = buffer.windows(4).position(|window| window == b"\r\n\r\n") {
                break position;
            }
            read_more(stream, buffer)?;
        };
        let head = String::from_utf8_lossy(&buffer[..head_length]).into_owned();
        buffer.drain(..head_length + 4);
        let request_line = head.lines().next().unwrap_or_default();
        let mut parts = request_line.split(' ');
        let (Some(method), Some(target), Some(version)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let header = |name: &str| {
            let mut headers = head.lines().skip(1).filter_map(|line| line.split_once(':'));
            headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_ascii_lowercase())
        };
        if header("expect").is_some() {
            stream.write_all(b"HTTP/1.1 100 Continue\r\n\r\n")?;
        }
        let body_length = header("content-length").and_then(|length| length.parse().ok()).unwrap_or(0);
        while buffer.len() < body_length {
            read_more(stream, buffer)?;
        }
        let connection = header("connection").unwrap_or_default();
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let query_number = |prefix| query.split('&').find_map(|pair| pair.strip_prefix(prefix)?.parse().ok());
        Ok(Self {
            method: method.to_owned(),
            path: path.to_owned(),
            page: query_number("_start=").unwrap_or(0)..query_number("_end=").unwrap_or(usize::MAX),
            output_size_limit: query_number("output_size_limit=").unwrap_or(usize::MAX),
            pretty: query.split('&').any(|pair| pair.split('=').next() == Some("pretty")),
            closes_connection: connection == "close" || (version == "HTTP/1.0" && connection != "keep-alive"),
            body: buffer.drain(..body_length).collect(),
        })
    }

    /// The text of the file that a `multipart/form-data` body has in `field`. The body's first line is its boundary.
    pub fn form_file(&self, field: &str) -> Option<&str> {
        let (boundary, parts) = str::from_utf8(&self.body).ok()?.trim_start().split_once("\r\n")?;
        let delimiter = format!("\r\n{boundary}");
        let name = format!(" name=\"{field}\"");
        let mut parts = parts.split(&delimiter).filter_map(|part| part.split_once("\r\n\r\n"));
        parts.find(|(head, _)| head.contains(&name) && head.contains(" filename=")).map(|(_, text)| text)
    }
}

fn read_more(stream: &mut TcpStream, buffer: &mut Vec<u8>) -> io::Result<()> {
    let mut chunk = [0; 4096];
    match stream.read(&mut chunk)? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ if buffer.len() > MAX_BUFFERED_BYTES => Err(io::ErrorKind::InvalidData.into()),
        count => {
            buffer.extend(&chunk[..count]);
            Ok(())
        }
    }
}

pub struct Response {
    status: u16,
    body: String,
    content_type: ContentType,
    extra_headers: Vec<(&'static str, String)>,
    /// Whether to send `X-Whom` with the node's name. dkron only adds that header to the routes under `/v1`.
    has_whom_header: bool,
}

enum ContentType {
    Json,
    /// dkron's handler set no content type, so Go's HTTP server detects plain text from the body, and writes
    /// `Content-Type` as the last header.
    Sniffed,
    /// The content type that gin, dkron's web framework, sends in its response for an unknown route.
    PlainText,
    None,
}

impl Response {
    fn new(status: u16, body: String, content_type: ContentType) -> Self {
        Self { status, body, content_type, extra_headers: Vec::new(), has_whom_header: true }
    }

    pub fn json(status: u16, value: &Value, pretty: bool) -> Self {
        let body = if pretty { to_indented_json(value) } else { escape_html(&value.to_string()) };
        Self::new(status, body, ContentType::Json)
    }

    /// A response whose `Content-Type` is plain text. It imitates a dkron handler that sends its status before it sets
    /// a content type, which makes Go's HTTP server detect the type from the body.
    pub fn sniffed(status: u16, body: &str) -> Self {
        Self::new(status, body.to_owned(), ContentType::Sniffed)
    }

    /// A response in the layout of Go's expvar package: a JSON object with one variable on each line.
    pub fn expvar(variables: &[(&str, Value)]) -> Self {
        let lines: Vec<String> = variables.iter().map(|(name, value)| format!("{name:?}: {value}")).collect();
        Self::new(200, format!("{{\n{}\n}}\n", lines.join(",\n")), ContentType::Json).without_whom_header()
    }

    pub fn empty(status: u16) -> Self {
        Self::new(status, String::new(), ContentType::None)
    }

    pub fn unknown_route() -> Self {
        Self::new(404, "404 page not found".to_owned(), ContentType::PlainText).without_whom_header()
    }

    pub fn with_header(mut self, name: &'static str, value: String) -> Self {
        self.extra_headers.push((name, value));
        self
    }

    pub fn without_whom_header(mut self) -> Self {
        self.has_whom_header = false;
        self
    }

    pub fn write(&self, stream: &mut TcpStream, node_name: &str) -> io::Result<()> {
        let mut lines = vec![format!("HTTP/1.1 {} {}", self.status, reason_phrase(self.status))];
        match self.content_type {
            ContentType::Json => lines.push("Content-Type: application/json; charset=utf-8".to_owned()),
            ContentType::PlainText => lines.push("Content-Type: text/plain".to_owned()),
            ContentType::Sniffed | ContentType::None => {}
        }
        lines.extend(self.extra_headers.iter().map(|(name, value)| format!("{name}: {value}")));
        if self.has_whom_header {
            lines.push(format!("X-Whom: {node_name}"));
        }
        lines.push(format!("Date: {}", time::format_http_date(time::now())));
        lines.push(format!("Content-Length: {}", self.body.len()));
        if matches!(self.content_type, ContentType::Sniffed) {
            lines.push("Content-Type: text/plain; charset=utf-8".to_owned());
        }
        stream.write_all((lines.join("\r\n") + "\r\n\r\n" + &self.body).as_bytes())
    }
}

/// Escapes `<`, `>` and `&`, as Go's JSON encoder does.
fn escape_html(json: &str) -> String {
    json.replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026")
}

fn to_indented_json(value: &Value) -> String {
    let mut json = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    let mut serializer = serde_json::Serializer::with_formatter(&mut json, formatter);
    let result = serde::Serialize::serialize(value, &mut serializer);
    result.map(|()| escape_html(&String::from_utf8_lossy(&json))).unwrap_or_default()
}

fn reason_phrase(status: u16) -> &'static str {
    match status {
        200 => "OK",
        201 => "Created",
        400 => "Bad Request",
        404 => "Not Found",
        422 => "Unprocessable Entity",
        _ => "Internal Server Error",
    }
}
