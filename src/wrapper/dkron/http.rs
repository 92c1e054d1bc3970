//! HTTP requests in plain text to loopback and pod addresses, and through the label updater's door, each within one deadline.

use std::fmt;
use std::io::{self, BufRead as _, BufReader, ErrorKind, Read, Write as _};
use std::marker::PhantomData;
use std::net::SocketAddr;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use serde::de::{Deserialize, DeserializeOwned, Deserializer, Error as _, SeqAccess, Visitor};
use ureq::config::Config;
use ureq::http::Uri;
use ureq::unversioned::resolver::{ResolvedSocketAddrs, Resolver};
use ureq::unversioned::transport::{NextTimeout, TcpConnector};
use ureq::{Agent, Error};

use crate::wrapper::deadline::left;
use crate::wrapper::state_machine::Told;

/// A longer body is refused by [`ask`].
const MOST_BODY: u64 = 256 * 1024;

/// Longest time for a connection to come about; together with a second try elsewhere it stays below a second.
const CONNECT: Duration = Duration::from_millis(400);

/// For each direction of a connection: heads and what people read are shorter.
const BUFFER: usize = 4096;

/// What is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// `GET`.
    Get,
    /// `POST`, with an empty body.
    Post,
}

/// Where a question goes.
#[derive(Clone, Debug)]
pub enum At {
    /// To whoever listens there.
    Network(SocketAddr),
    /// To a dkron that wants TLS or credentials: a Unix socket, behind which the label updater asks it.
    Door(PathBuf),
}

impl From<SocketAddr> for At {
    fn from(address: SocketAddr) -> Self {
        Self::Network(address)
    }
}

impl From<&At> for At {
    fn from(at: &At) -> Self {
        at.clone()
    }
}

/// Asks for `path` and reads the whole answer before `end`, connecting included: its status and its body.
///
/// # Errors
/// Whatever the sockets say; `TimedOut` when the time is over; `InvalidData` for what is no HTTP/1, or too long.
pub fn ask(at: impl Into<At>, method: Method, path: &str, end: Instant) -> io::Result<(u16, Vec<u8>)> {
    let (status, answer) = send(&at.into(), method, path, end)?;
    let mut body = Vec::new();
    answer.take(MOST_BODY + 1).read_to_end(&mut body)?;
    if body.len() as u64 > MOST_BODY { Err(invalid("the answer is too long")) } else { Ok((status, body)) }
}

/// Asks for a list of any length, of which `take` gets each element as it comes: dkron lists every agent and every running job in one
/// answer, and memory must not grow with them.
///
/// # Errors
/// Those of [`ask`]; `InvalidData` for another answer than such a list; what `take` says, as `InvalidData`.
pub fn each<T: DeserializeOwned>(
    at: impl Into<At>,
    path: &str,
    end: Instant,
    take: &mut dyn FnMut(T) -> io::Result<()>,
) -> io::Result<()> {
    let (status, answer) = send(&at.into(), Method::Get, path, end)?;
    if status != 200 {
        return Err(invalid(format!("dkron answers {status}")));
    }
    let mut json = serde_json::Deserializer::from_reader(BufReader::new(answer));
    let read = json.deserialize_seq(Each(take, PhantomData)).and_then(|()| json.end());
    read.map_err(|error| if error.is_io() { error.into() } else { invalid(error) })
}

/// What an outcome of [`ask`] tells about who is there.
pub fn told<T>(outcome: io::Result<T>) -> Told<T> {
    match outcome {
        Ok(answer) => Told::Answer(answer),
        Err(error) => match error.kind() {
            ErrorKind::ConnectionRefused => Told::Nobody,
            ErrorKind::InvalidData => Told::Unreadable,
            _ => Told::Silence,
        },
    }
}

type Answer = (u16, Box<dyn Read>);

fn send(at: &At, method: Method, path: &str, end: Instant) -> io::Result<Answer> {
    match at {
        At::Network(address) => by_network(*address, method, path, end),
        At::Door(door) => by_door(door, method, path, end),
    }
}

/// By HTTP/1.0, so that the body comes as it is and ends with the connection.
fn by_door(door: &Path, method: Method, path: &str, end: Instant) -> io::Result<Answer> {
    let mut stream = UnixStream::connect(door)?;
    stream.set_write_timeout(Some(left(end)?))?;
    let method = if method == Method::Get { "GET" } else { "POST" };
    stream.write_all(format!("{method} {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut answer = BufReader::new(Until { stream, end });
    let mut line = String::new();
    (&mut answer).take(MOST_BODY).read_line(&mut line)?;
    let status = line.split(' ').nth(1).and_then(|status| status.parse().ok()).ok_or_else(|| invalid("no HTTP"))?;
    while !line.trim_end().is_empty() {
        line.clear();
        (&mut answer).take(MOST_BODY).read_line(&mut line)?;
    }
    Ok((status, Box::new(answer)))
}

/// A stream that is read until then.
struct Until {
    stream: UnixStream,
    end: Instant,
}

impl Read for Until {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            self.stream.set_read_timeout(Some(left(self.end)?))?;
            match self.stream.read(buffer) {
                // As a timeout shows: `left` decides.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return read,
            }
        }
    }
}

fn by_network(address: SocketAddr, method: Method, path: &str, end: Instant) -> io::Result<Answer> {
    let config = Config::builder()
        // Pods may have the variables of one.
        .proxy(None)
        .http_status_as_error(false)
        .max_redirects(0)
        .max_idle_connections(0)
        .input_buffer_size(BUFFER)
        .output_buffer_size(BUFFER)
        .timeout_connect(Some(CONNECT))
        .timeout_global(Some(left(end)?))
        .build();
    let agent = Agent::with_parts(config, TcpConnector::default(), Literal);
    let uri = format!("http://{address}{path}");
    let answer = match method {
        Method::Get => agent.get(uri).header("Connection", "close").call(),
        Method::Post => agent.post(uri).header("Connection", "close").send_empty(),
    };
    let answer = answer.map_err(plain)?;
    Ok((answer.status().as_u16(), Box::new(answer.into_body().into_reader())))
}

/// The address stands in the question: looking it up would take a thread, which there may not be.
#[derive(Debug)]
struct Literal;

impl Resolver for Literal {
    fn resolve(&self, uri: &Uri, _: &Config, _: NextTimeout) -> Result<ResolvedSocketAddrs, Error> {
        let address = uri.authority().and_then(|authority| authority.as_str().parse().ok());
        let mut addresses = self.empty();
        addresses.push(address.ok_or(Error::HostNotFound)?);
        Ok(addresses)
    }
}

/// Elements of a list, one by one.
struct Each<'a, T>(&'a mut dyn FnMut(T) -> io::Result<()>, PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for Each<'_, T> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut elements: A) -> Result<(), A::Error> {
        while let Some(element) = elements.next_element()? {
            (self.0)(element).map_err(A::Error::custom)?;
        }
        Ok(())
    }
}

fn plain(error: Error) -> io::Error {
    match error {
        Error::Io(error) => error,
        Error::Timeout(_) => ErrorKind::TimedOut.into(),
        other => invalid(other),
    }
}

fn invalid(what: impl fmt::Display) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, what.to_string())
}

#[cfg(test)]
mod tests;
