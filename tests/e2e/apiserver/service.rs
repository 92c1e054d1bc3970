//! A TCP proxy that imitates a Kubernetes Service: it sends each new connection to the next ready webhook replica.

use std::io;
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use anyhow::{Context, Result};
use dkron_ha::common::names::path::READYZ;

use crate::http;

/// The loopback ports of one replica behind the Service.
#[derive(Clone, Copy)]
pub struct Endpoint {
    pub webhook_port: u16,
    pub admin_port: u16,
}

/// Forwards connections until it is dropped.
pub struct FakeService {
    pub port: u16,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    endpoints: Mutex<Vec<Endpoint>>,
    /// Both sockets of every forwarded connection.
    streams: Mutex<Vec<TcpStream>>,
    stopped: AtomicBool,
}

impl FakeService {
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("binding a port for the fake Service")?;
        let port = listener.local_addr()?.port();
        let shared = Arc::new(Shared::default());
        let thread_shared = Arc::clone(&shared);
        thread::spawn(move || accept_loop(&listener, &thread_shared));
        Ok(Self { port, shared })
    }

    pub fn add(&self, endpoint: Endpoint) {
        lock(&self.shared.endpoints).push(endpoint);
    }

    /// Closes every open connection, so that the next admission request needs a new TLS handshake.
    pub fn close_connections(&self) {
        for stream in lock(&self.shared.streams).drain(..) {
            let _ = stream.shutdown(Shutdown::Both); // fails if the connection is already closed
        }
    }
}

impl Drop for FakeService {
    fn drop(&mut self) {
        self.shared.stopped.store(true, Ordering::SeqCst);
        self.close_connections();
        // Connect once to wake the accept loop, so that it sees `stopped` and exits. If connecting fails, the loop's
        // thread runs until the test program exits.
        let _ = TcpStream::connect((Ipv4Addr::LOCALHOST, self.port));
    }
}

fn accept_loop(listener: &TcpListener, shared: &Arc<Shared>) {
    for client in listener.incoming() {
        if shared.stopped.load(Ordering::SeqCst) {
            return;
        }
        // Ignore a forwarding error. It only closes this connection, which the client sees as an ordinary network
        // failure.
        let _ = client.and_then(|client| forward(client, shared));
    }
}

fn forward(client: TcpStream, shared: &Arc<Shared>) -> io::Result<()> {
    let Some(endpoint) = next_ready(shared) else { return client.shutdown(Shutdown::Both) };
    let upstream = TcpStream::connect((Ipv4Addr::LOCALHOST, endpoint.webhook_port))?;
    // Forward each small write at once. Nagle's algorithm would add up to 40 ms to a request.
    client.set_nodelay(true)?;
    upstream.set_nodelay(true)?;
    lock(&shared.streams).extend([client.try_clone()?, upstream.try_clone()?]);
    for (mut from, mut to) in [(client.try_clone()?, upstream.try_clone()?), (upstream, client)] {
        thread::spawn(move || {
            let _ = io::copy(&mut from, &mut to);
            let _ = from.shutdown(Shutdown::Both);
            let _ = to.shutdown(Shutdown::Both);
        });
    }
    Ok(())
}

/// Picks a ready replica in round-robin order, so that every replica receives requests.
fn next_ready(shared: &Shared) -> Option<Endpoint> {
    let mut endpoints = lock(&shared.endpoints);
    let is_ready =
        |endpoint: &Endpoint| http::get(endpoint.admin_port, READYZ).is_ok_and(|response| response.status == 200);
    let index = endpoints.iter().position(is_ready)?;
    endpoints.rotate_left(index + 1);
    endpoints.last().copied()
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
