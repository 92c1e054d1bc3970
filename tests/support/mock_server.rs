//! A mock HTTP server that records its requests. It serves one request at a time.

use std::io::{self, BufRead as _, BufReader, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::ports;
use crate::wait::DEFAULT_TIMEOUT;

#[derive(Clone, Debug)]
pub struct Request {
    /// The request line and the headers, exactly as they were sent.
    pub head: String,
    pub body: Vec<u8>,
    pub received_at: Instant,
}

impl Request {
    /// The method and the path, such as `GET /v1/leader`.
    pub fn line(&self) -> &str {
        self.head.split_once(" HTTP/").map_or("", |(line, _)| line)
    }

    pub fn header(&self, name: &str) -> Option<&str> {
        let mut headers = self.head.lines().filter_map(|line| line.split_once(": "));
        headers.find(|(key, _)| key.eq_ignore_ascii_case(name)).map(|(_, value)| value)
    }

    /// The path, with its query.
    pub fn path(&self) -> &str {
        self.head.split(' ').nth(1).unwrap_or_default()
    }
}

/// What the server does with a request.
#[derive(Clone)]
pub enum Behaviour {
    Respond {
        status: u16,
        body: String,
    },
    /// Serves other requests for this long, and only then records this one and responds with status 200.
    RespondAfter {
        delay: Duration,
        body: String,
    },
    /// Closes the connection without a response.
    Close,
    /// Keeps the connection open without a response, until the server is dropped.
    Hang,
}

pub fn respond(status: u16, body: impl Into<String>) -> Behaviour {
    Behaviour::Respond { status, body: body.into() }
}

pub trait Handler: Fn(&Request) -> Behaviour + Send + 'static {}

impl<F: Fn(&Request) -> Behaviour + Send + 'static> Handler for F {}

struct State {
    handler: Box<dyn Handler>,
    requests: Vec<Request>,
    connection_count: usize,
}

/// A running server. Once it is dropped, its port refuses connections and can be used again.
pub struct MockServer<Address = SocketAddr> {
    pub address: Address,
    state: Arc<Mutex<State>>,
    _listener: Listener,
}

impl MockServer {
    pub fn start(address: impl Into<SocketAddr>, handler: impl Handler) -> io::Result<Self> {
        let listener = TcpListener::bind(address.into())?;
        Ok(Self::spawn(listener.local_addr()?, listener.try_clone()?.into(), handler, move || {
            let (stream, _) = listener.accept()?;
            stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).map(|()| stream)
        }))
    }
}

impl MockServer<PathBuf> {
    pub fn on_unix_socket(path: &Path, handler: impl Handler) -> io::Result<Self> {
        let listener = UnixListener::bind(path)?;
        Ok(Self::spawn(path.to_owned(), listener.try_clone()?.into(), handler, move || {
            let (stream, _) = listener.accept()?;
            stream.set_read_timeout(Some(DEFAULT_TIMEOUT)).map(|()| stream)
        }))
    }
}

impl<Address> MockServer<Address> {
    fn spawn<Stream: Read + Write + Send + 'static>(
        address: Address,
        listener: OwnedFd,
        handler: impl Handler,
        accept: impl Fn() -> io::Result<Stream> + Send + 'static,
    ) -> Self {
        let state = Arc::new(Mutex::new(State { handler: Box::new(handler), requests: vec![], connection_count: 0 }));
        let thread_state = Arc::clone(&state);
        thread::spawn(move || serve(accept, &thread_state));
        Self { address, state, _listener: Listener(Some(listener)) }
    }

    pub fn set_handler(&self, handler: impl Handler) {
        lock(&self.state).handler = Box::new(handler);
    }

    /// The requests so far, oldest first. A request is listed before its client receives the response.
    pub fn requests(&self) -> Vec<Request> {
        lock(&self.state).requests.clone()
    }

    /// Also counts the connections that did not carry a complete request.
    pub fn connection_count(&self) -> usize {
        lock(&self.state).connection_count
    }
}

/// Dropping this ends the server's thread, but does not wait for it. That thread may be reading from a client that runs
/// on the caller's own thread.
struct Listener(Option<OwnedFd>);

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some(listener) = self.0.take() {
            ports::close(listener);
        }
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve<Stream: Read + Write + Send + 'static>(accept: impl Fn() -> io::Result<Stream>, state: &Arc<Mutex<State>>) {
    let mut hanging_streams = Vec::new();
    loop {
        let mut stream = match accept() {
            Ok(stream) => stream,
            // Linux returns this error once the listener has been shut down.
            Err(error) if error.kind() == ErrorKind::InvalidInput => return,
            Err(_) => continue,
        };
        lock(state).connection_count += 1;
        let Some(request) = read_request(&mut stream) else { continue };
        let behaviour = (lock(state).handler)(&request);
        if !matches!(behaviour, Behaviour::RespondAfter { .. }) {
            lock(state).requests.push(request.clone());
        }
        match behaviour {
            Behaviour::Respond { status, body } => write_response(stream, status, &body),
            Behaviour::RespondAfter { delay, body } => {
                let state = Arc::clone(state);
                thread::spawn(move || {
                    thread::sleep(delay);
                    lock(&state).requests.push(request);
                    write_response(stream, 200, &body);
                });
            }
            Behaviour::Close => {}
            Behaviour::Hang => hanging_streams.push(stream),
        }
    }
}

fn write_response(mut stream: impl Write, status: u16, body: &str) {
    let head = format!("HTTP/1.1 {status} Mock\r\nContent-Length: {}\r\nConnection: close", body.len());
    // The client may have given up.
    let _ = stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes());
}

/// Returns `None` if the connection ends or times out first.
fn read_request(stream: impl Read) -> Option<Request> {
    let mut reader = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        reader.read_line(&mut head).ok().filter(|length| *length > 0)?;
    }
    let mut request = Request { head, body: Vec::new(), received_at: Instant::now() };
    request.body.resize(request.header("content-length").map_or(Ok(0), str::parse).ok()?, 0);
    reader.read_exact(&mut request.body).ok().map(|()| request)
}
