//! A TCP proxy in front of the API server that simulates network failures. It passes TLS through unchanged, and a
//! failure affects only its own clients, so other scenarios can keep using the control plane.

use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};

/// How often a stalled connection checks whether the proxy is still stalled.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Forwarding,
    /// Connections stay open and new ones are accepted, but no data is forwarded.
    Stalled,
    /// Every connection is closed, including each new one.
    Disconnected,
}

struct State {
    mode: Mode,
    /// Both sockets of every forwarded connection.
    streams: Vec<TcpStream>,
}

struct Shared {
    state: Mutex<State>,
    stopped: AtomicBool,
}

/// Listens on loopback until it is dropped.
pub struct FaultProxy {
    port: u16,
    shared: Arc<Shared>,
}

impl FaultProxy {
    /// Starts forwarding connections to `target`.
    pub fn start(target: SocketAddr) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("binding a port for the proxy")?;
        let port = listener.local_addr()?.port();
        let state = Mutex::new(State { mode: Mode::Forwarding, streams: Vec::new() });
        let shared = Arc::new(Shared { state, stopped: AtomicBool::default() });
        let thread_shared = Arc::clone(&shared);
        thread::spawn(move || accept_loop(&listener, target, &thread_shared));
        Ok(Self { port, shared })
    }

    /// The port that clients connect to.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Stops forwarding data but keeps connections open, so that requests hang.
    pub fn stall(&self) {
        self.shared.lock().mode = Mode::Stalled;
    }

    /// Closes all current and future connections, so that requests fail at once.
    pub fn disconnect(&self) {
        let mut state = self.shared.lock();
        state.mode = Mode::Disconnected;
        close_all(&mut state.streams);
    }

    /// Closes the existing connections, and forwards new ones normally.
    pub fn restore(&self) {
        let mut state = self.shared.lock();
        close_all(&mut state.streams);
        state.mode = Mode::Forwarding;
    }
}

impl Drop for FaultProxy {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::SeqCst);
        self.disconnect();
        // Connect once to wake the accept loop, so that it sees `stopped` and exits. If connecting fails, the loop's
        // thread runs until the test program exits.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn close_all(streams: &mut Vec<TcpStream>) {
    for stream in streams.drain(..) {
        let _ = stream.shutdown(Shutdown::Both); // fails if the connection is already closed
    }
}

fn accept_loop(listener: &TcpListener, target: SocketAddr, shared: &Arc<Shared>) {
    for client in listener.incoming() {
        if shared.stopped.load(Ordering::SeqCst) {
            return;
        }
        // Ignore a forwarding error. It only closes this connection, which the client sees as an ordinary network
        // failure.
        let _ = client.and_then(|client| forward(client, target, shared));
    }
}

/// Connects to `target`, and starts one thread for each direction of the connection.
fn forward(client: TcpStream, target: SocketAddr, shared: &Arc<Shared>) -> std::io::Result<()> {
    let mut state = shared.lock();
    if state.mode == Mode::Disconnected {
        return client.shutdown(Shutdown::Both);
    }
    let upstream = TcpStream::connect(target)?;
    state.streams.extend([client.try_clone()?, upstream.try_clone()?]);
    for (from, to) in [(client.try_clone()?, upstream.try_clone()?), (upstream, client)] {
        let shared = Arc::clone(shared);
        thread::spawn(move || {
            let _ = copy_data(&from, &to, &shared);
            let _ = from.shutdown(Shutdown::Both);
            let _ = to.shutdown(Shutdown::Both);
        });
    }
    Ok(())
}

/// Copies data until `from` is closed, pausing while the proxy is stalled.
fn copy_data(mut from: &TcpStream, mut to: &TcpStream, shared: &Shared) -> std::io::Result<()> {
    from.set_read_timeout(Some(Duration::from_secs(1)))?;
    let mut buffer = vec![0; 16 * 1024];
    loop {
        let length = match from.read(&mut buffer) {
            Ok(0) => return Ok(()),
            Ok(length) => length,
            Err(error) if [ErrorKind::WouldBlock, ErrorKind::TimedOut].contains(&error.kind()) => continue,
            Err(error) => return Err(error),
        };
        while shared.lock().mode == Mode::Stalled {
            thread::sleep(STALL_POLL_INTERVAL);
        }
        to.write_all(&buffer[..length])?;
    }
}
