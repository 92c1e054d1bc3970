//! A minimal HTTP server on loopback, which the sidecar scenarios use as a mock dkron and as a mock wrapper.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

const IO_TIMEOUT: Duration = Duration::from_secs(2);

/// A status code and a body.
pub type Response = (u16, String);

/// The time at which a request was answered, and its path.
pub type RecordedRequest = (Instant, String);

/// Serves one request at a time until it is dropped.
pub struct MockServer {
    pub port: u16,
    stopped: Arc<AtomicBool>,
    requests: Arc<Mutex<Vec<RecordedRequest>>>,
}

impl MockServer {
    /// Starts a server that calls `handler` with the path of each request.
    pub fn start(handler: impl Fn(&str) -> Response + Send + 'static) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("binding a port for a mock server")?;
        let port = listener.local_addr()?.port();
        let stopped = Arc::<AtomicBool>::default();
        let requests = Arc::<Mutex<Vec<RecordedRequest>>>::default();
        let thread_stopped = Arc::clone(&stopped);
        let thread_requests = Arc::clone(&requests);
        thread::spawn(move || {
            for stream in listener.incoming() {
                if thread_stopped.load(Ordering::SeqCst) {
                    return;
                }
                // If the client disconnects early, its request is not recorded.
                if let Ok(path) = stream.and_then(|stream| serve_request(stream, &handler)) {
                    thread_requests.lock().unwrap_or_else(PoisonError::into_inner).push((Instant::now(), path));
                }
            }
        });
        Ok(Self { port, stopped, requests })
    }

    /// All requests answered so far, oldest first.
    pub fn requests(&self) -> Vec<RecordedRequest> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for MockServer {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        // Connect once to wake the accept loop, so that it sees `stopped` and exits.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

/// Reads one request, which must have no body, and writes the response. Returns the request's path.
fn serve_request(mut stream: TcpStream, handler: impl Fn(&str) -> Response) -> std::io::Result<String> {
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    let mut request = Vec::new();
    let mut buffer = [0; 1024];
    while !request.ends_with(b"\r\n\r\n") {
        let length = stream.read(&mut buffer)?;
        if length == 0 {
            return Err(std::io::ErrorKind::UnexpectedEof.into());
        }
        request.extend_from_slice(&buffer[..length]);
    }
    let request = String::from_utf8_lossy(&request);
    let path = request.split(' ').nth(1).unwrap_or_default().to_owned();
    let (status, body) = handler(&path);
    let length = body.len();
    write!(stream, "HTTP/1.1 {status} Mock\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}")?;
    Ok(path)
}
