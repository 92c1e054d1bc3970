//! Serves all HTTP connections on one thread, which never waits for a single client or for a slow route.
//!
//! A worker handles the requests for slow routes, one at a time.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Ipv4Addr, Ipv6Addr, TcpListener};
use std::os::fd::AsFd as _;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};

use super::connection::{Connection, Handler, Phase};
use super::routes;
use super::shared_status::SharedStatus;
use crate::common::connection_slots::ConnectionSlots;
use crate::wrapper::sys::threads;

/// How often the deadlines of open connections are checked.
const DEADLINE_CHECK_MILLIS: u16 = 1000;

/// The delay after a failed `accept` or `poll`, for example when the process has run out of file descriptors.
const RETRY_DELAY: Duration = Duration::from_millis(100);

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
        socket.set_nonblocking(true)?;
        Ok(Self { socket })
    }

    /// Serves `status` in the background until the process exits.
    ///
    /// # Errors
    /// The server's thread cannot be spawned.
    pub fn serve(self, status: Arc<SharedStatus>) -> io::Result<()> {
        self.serve_with(Arc::new(move |request| routes::handle(request, &status).to_bytes()))
    }

    fn serve_with(self, handler: Arc<Handler>) -> io::Result<()> {
        let mut server =
            AcceptLoop { socket: self.socket, handler, slots: ConnectionSlots::default(), slow_request: None };
        let serve = move || loop {
            if server.step().is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
                thread::sleep(RETRY_DELAY);
            }
        };
        threads::spawn_detached("listener", Box::new(serve))
    }
}

struct AcceptLoop {
    socket: TcpListener,
    handler: Arc<Handler>,
    slots: ConnectionSlots<Connection>,
    /// The request that the worker is handling. Its connection may have been closed since.
    slow_request: Option<SlowRequest>,
}

impl AcceptLoop {
    /// Accepts only one connection, and serves the open ones first, so that a burst of new connections does not displace
    /// a request that has arrived.
    fn step(&mut self) -> io::Result<()> {
        self.wait_for_event()?;
        if let Some(response) = self.slow_request.as_mut().and_then(SlowRequest::take_response) {
            self.slow_request = None;
            if let Some(connection) = self.slots.next_in_turn(|connection| connection.phase == Phase::Handling) {
                connection.respond(response);
            }
        }
        self.slots.retain(|connection| connection.advance(&*self.handler));
        while self.slow_request.is_none()
            && let Some(connection) = self.slots.next_in_turn(|connection| connection.phase == Phase::Queued)
        {
            match SlowRequest::start(connection.start_handling(), Arc::clone(&self.handler)) {
                Ok(request) => self.slow_request = Some(request),
                // The connection is closed without a response, and the client retries.
                Err(_) => connection.respond(Vec::new()),
            }
        }
        let (stream, client) = self.socket.accept()?;
        drop(self.slots.insert(client.ip(), Connection::new(stream)?));
        Ok(())
    }

    fn wait_for_event(&self) -> io::Result<()> {
        let mut events = vec![PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)];
        events.extend(self.slow_request.as_ref().map(|request| PollFd::new(request.output.as_fd(), PollFlags::POLLIN)));
        events.extend(self.slots.connections().filter_map(Connection::awaited_event));
        match poll(&mut events, self.slots.connections().next().map(|_| DEADLINE_CHECK_MILLIS)) {
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

/// A request on a worker thread. The response comes back through a socket, so that `poll` can wait for it.
struct SlowRequest {
    output: UnixStream,
    response: Vec<u8>,
}

impl SlowRequest {
    fn start(request: Vec<u8>, handler: Arc<Handler>) -> io::Result<Self> {
        let (output, mut input) = UnixStream::pair()?;
        output.set_nonblocking(true)?;
        threads::run_task(Box::new(move || drop(input.write_all(&handler(&request)))))?;
        Ok(Self { output, response: Vec::new() })
    }

    /// Returns `None` until the worker has finished.
    fn take_response(&mut self) -> Option<Vec<u8>> {
        match self.output.read_to_end(&mut self.response) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            _ => Some(std::mem::take(&mut self.response)),
        }
    }
}

#[cfg(test)]
mod tests;
