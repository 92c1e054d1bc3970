//! Accepts HTTP connections and serves each on a worker thread, with limits on their number, size and duration.

use std::io::{self, Write};
use std::net::{Ipv4Addr, Ipv6Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::routes::{self, find_head_end};
use super::shared_status::SharedStatus;
use crate::wrapper::sys::deadline::read_before;
use crate::wrapper::sys::threads;

/// Concurrent connections beyond this number are closed without a response. The kubelet opens at most three for its
/// probes, and the wrapper of each other server opens one.
const MAX_CONNECTIONS: usize = 16;

/// A request is rejected if its headers are still incomplete after this many bytes.
const MAX_REQUEST_SIZE: usize = 4096;

/// The timeout for receiving a request, and again for sending the response.
const IO_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay after a failed `accept`, for example when the process has run out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A bound port that is not being served yet.
#[derive(Debug)]
pub struct Listener {
    socket: TcpListener,
}

impl Listener {
    /// Binds `port` on all addresses.
    ///
    /// # Errors
    /// The port cannot be bound, for example because it is in use.
    pub fn bind(port: u16) -> io::Result<Self> {
        // Bind an IPv6 socket, which also accepts IPv4 connections. On a node without IPv6, fall back to IPv4.
        let socket = TcpListener::bind((Ipv6Addr::UNSPECIFIED, port))
            .or_else(|_| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)))?;
        Ok(Self { socket })
    }

    /// Serves `status` in the background until the process exits.
    ///
    /// # Errors
    /// The thread that accepts connections cannot be spawned.
    pub fn serve(self, status: Arc<SharedStatus>) -> io::Result<()> {
        // Every open connection holds a clone of `permits`, so its reference count is the number of connections plus
        // one.
        let permits = Arc::new(());
        let accept_loop = move || loop {
            let Ok((stream, _)) = self.socket.accept() else {
                thread::sleep(ACCEPT_RETRY_DELAY);
                continue;
            };
            if Arc::strong_count(&permits) > MAX_CONNECTIONS {
                continue;
            }
            let permit = Arc::clone(&permits);
            let status = Arc::clone(&status);
            let serve = move || {
                let _ = serve_connection(stream, &status);
                drop(permit);
            };
            // If the thread cannot be spawned, the connection is closed and the client retries.
            let _ = threads::run_task(Box::new(serve));
        };
        threads::spawn_detached("listener", Box::new(accept_loop))
    }
}

/// Reads one request and sends the response.
fn serve_connection(mut stream: TcpStream, status: &SharedStatus) -> io::Result<()> {
    let deadline = Instant::now() + IO_TIMEOUT;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    let mut request = Vec::new();
    let mut chunk = [0; 1024];
    while find_head_end(&request).is_none() && request.len() < MAX_REQUEST_SIZE {
        let length = read_before(&mut stream, &mut chunk, deadline)?;
        if length == 0 {
            return Ok(());
        }
        request.extend_from_slice(&chunk[..length]);
    }
    stream.write_all(&routes::handle(&request, status).to_bytes())?;
    stream.shutdown(Shutdown::Write)
}

#[cfg(test)]
mod tests;
