//! A blocking HTTP client without TLS, for loopback and pod addresses and for the sidecar's API proxy. One deadline
//! covers a whole request, from connecting to reading the body.

use std::fmt;
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write as _};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error as _, SeqAccess, Visitor};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{NextTimeout, TcpConnector};
use ureq::{Agent, Error};

use crate::common::names::header;
use crate::wrapper::sys::deadline::{DeadlineReader, time_left};

/// [`request`] rejects a larger response body.
const MAX_BODY_SIZE: u64 = 256 * 1024;

/// The timeout for opening a connection. It is short enough that two failed attempts, such as one to another server's
/// wrapper and one to that server's dkron, together take under a second.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(400);

/// The size of a connection's input buffer and of its output buffer. The HTTP headers of a request or response must fit
/// into one buffer.
const BUFFER_SIZE: usize = 4096;

/// The most headers that a response from the sidecar's API proxy may have. The proxy sends only a few, because it
/// forwards none of dkron's except `Content-Type`.
const MAX_PROXY_HEADERS: usize = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    Get,
    /// `POST` with an empty body.
    Post,
}

/// The destination of a request.
#[derive(Clone, Debug)]
pub enum Endpoint {
    /// An address. Requests to one endpoint and its clones share a connection, which closes when they are dropped.
    Tcp { address: SocketAddr, agent: Agent },
    /// The sidecar's Unix socket, which forwards requests to a dkron that requires TLS or credentials.
    ApiProxy(ApiProxy),
}

/// How to send a request through the sidecar.
#[derive(Clone, Debug)]
pub struct ApiProxy {
    pub socket: PathBuf,
    /// The `username:password` that dkron was started with. The sidecar tries it if dkron rejects its own credentials.
    pub login: Option<String>,
    /// The server to forward the request to. With `None`, that is the dkron in this pod.
    pub peer: Option<IpAddr>,
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        let config = Config::builder()
            // Ignore `HTTP_PROXY` and similar variables, which the pod may set.
            .proxy(None)
            .http_status_as_error(false)
            .max_redirects(0)
            .input_buffer_size(BUFFER_SIZE)
            .output_buffer_size(BUFFER_SIZE)
            .timeout_connect(Some(CONNECT_TIMEOUT))
            .build();
        Self::Tcp { address, agent: Agent::with_parts(config, TcpConnector::default(), IpLiteralResolver) }
    }
}

impl From<&Endpoint> for Endpoint {
    fn from(endpoint: &Endpoint) -> Self {
        endpoint.clone()
    }
}

#[derive(Debug)]
pub struct Response<Body = Vec<u8>> {
    pub status: u16,
    pub body: Body,
}

/// A response whose body has not been read yet.
type StreamingResponse = Response<Box<dyn Read>>;

/// Sends a request and reads the whole response.
///
/// # Errors
/// A socket error, `TimedOut` at the deadline, or `InvalidData` if the response is not HTTP/1 or is too large.
pub fn request(endpoint: impl Into<Endpoint>, method: Method, path: &str, deadline: Instant) -> io::Result<Response> {
    let response = send(&endpoint.into(), method, path, deadline)?;
    let mut body = Vec::new();
    response.body.take(MAX_BODY_SIZE + 1).read_to_end(&mut body)?;
    if body.len() as u64 > MAX_BODY_SIZE {
        return Err(invalid_data("the response body is too large"));
    }
    Ok(Response { status: response.status, body })
}

/// Gets a JSON array of any length, and calls `on_element` for each element as it arrives. dkron lists all agents or
/// all running jobs in one response, and the wrapper's memory must not grow with their number.
///
/// # Errors
/// A socket error, `TimedOut` at the deadline, or `InvalidData` if the response is not such an array or `on_element`
/// fails.
pub fn stream_array<T: DeserializeOwned>(
    endpoint: impl Into<Endpoint>,
    path: &str,
    deadline: Instant,
    on_element: &mut dyn FnMut(T) -> io::Result<()>,
) -> io::Result<()> {
    let response = send(&endpoint.into(), Method::Get, path, deadline)?;
    if response.status != 200 {
        return Err(invalid_data(format!("dkron returned HTTP {}", response.status)));
    }
    let mut json = serde_json::Deserializer::from_reader(BufReader::new(response.body));
    let result = json.deserialize_seq(ArrayVisitor { on_element }).and_then(|()| json.end());
    result.map_err(|error| if error.is_io() { error.into() } else { invalid_data(error) })
}

fn send(endpoint: &Endpoint, method: Method, path: &str, deadline: Instant) -> io::Result<StreamingResponse> {
    let (address, agent) = match endpoint {
        Endpoint::Tcp { address, agent } => (address, agent),
        Endpoint::ApiProxy(proxy) => return send_to_proxy(proxy, method, path, deadline),
    };
    let uri = format!("http://{address}{path}");
    let timeout = Some(time_left(deadline)?);
    let result = match method {
        Method::Get => agent.get(uri).config().timeout_global(timeout).build().call(),
        Method::Post => agent.post(uri).config().timeout_global(timeout).build().send_empty(),
    };
    let response = result.map_err(to_io_error)?;
    Ok(Response { status: response.status().as_u16(), body: Box::new(response.into_body().into_reader()) })
}

/// Sends a request to the sidecar's API proxy. Uses HTTP/1.0, so that the response body is not chunked and ends when
/// the connection closes.
fn send_to_proxy(proxy: &ApiProxy, method: Method, path: &str, deadline: Instant) -> io::Result<StreamingResponse> {
    let mut stream = UnixStream::connect(&proxy.socket)?;
    stream.set_write_timeout(Some(time_left(deadline)?))?;
    let method = if method == Method::Get { "GET" } else { "POST" };
    let login = proxy.login.as_ref().map(|login| utf8_percent_encode(login, NON_ALPHANUMERIC));
    let login = login.map(|login| format!("{}: {login}\r\n", header::LOGIN)).unwrap_or_default();
    let peer = proxy.peer.map(|ip| format!("{}: {ip}\r\n", header::PEER)).unwrap_or_default();
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n{login}{peer}\r\n").as_bytes())?;
    let mut reader = BufReader::new(DeadlineReader { stream, set_timeout: UnixStream::set_read_timeout, deadline });
    let status = read_head(&mut reader)?;
    Ok(Response { status, body: Box::new(reader) })
}

/// Consumes the status line and the headers of a response, and returns the status code.
fn read_head(reader: &mut impl BufRead) -> io::Result<u16> {
    let mut reader = reader.take(MAX_BODY_SIZE);
    let mut head = Vec::new();
    loop {
        // Read one line at a time, so that no part of the body is consumed.
        let is_at_end = reader.read_until(b'\n', &mut head)? == 0;
        let mut headers = [httparse::EMPTY_HEADER; MAX_PROXY_HEADERS];
        let mut response = httparse::Response::new(&mut headers);
        if response.parse(&head).map_err(invalid_data)?.is_complete() || is_at_end {
            return response.code.ok_or_else(|| invalid_data("the sidecar's API proxy sent no HTTP status line"));
        }
    }
}

/// A resolver that only parses the IP address in the URI. It replaces the HTTP client's default resolver, which needs
/// to spawn a thread and so fails if no thread is available.
#[derive(Debug)]
struct IpLiteralResolver;

impl Resolver for IpLiteralResolver {
    fn resolve(&self, uri: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let address = uri.authority().and_then(|authority| authority.as_str().parse().ok());
        let mut addresses = self.empty();
        addresses.push(address.ok_or(Error::HostNotFound)?);
        Ok(addresses)
    }
}

/// A serde visitor that passes the elements of a JSON array to a callback instead of collecting them.
struct ArrayVisitor<'a, T> {
    on_element: &'a mut dyn FnMut(T) -> io::Result<()>,
}

impl<'de, T: Deserialize<'de>> Visitor<'de> for ArrayVisitor<'_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element()? {
            (self.on_element)(element).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

fn to_io_error(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        Error::Timeout(_) => ErrorKind::TimedOut.into(),
        other => invalid_data(other),
    }
}

pub(super) fn invalid_data(message: impl fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, message.to_string())
}

#[cfg(test)]
mod tests;
