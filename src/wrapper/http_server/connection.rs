//! One HTTP connection, from its request to its response. Nothing here waits for the client.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::os::fd::AsFd as _;
use std::time::Instant;

use nix::poll::{PollFd, PollFlags};

use super::routes::{self, find_head_end};
use crate::common::connection_slots::CONNECTION_TIMEOUT;

/// A request is rejected if its headers are still incomplete after this many bytes.
const MAX_REQUEST_SIZE: usize = 4096;

/// Turns the bytes of a request into those of its response.
pub type Handler = dyn Fn(&[u8]) -> Vec<u8> + Send + Sync;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Receiving,
    /// The request is for a slow route, and waits for the worker.
    Queued,
    /// The worker is building the response.
    Handling,
    Sending,
}

#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    deadline: Instant,
    pub phase: Phase,
    /// The request so far, or in the phase `Sending` the rest of the response.
    buffer: Vec<u8>,
}

impl Connection {
    pub fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nonblocking(true)?;
        Ok(Self { stream, deadline: Instant::now() + CONNECTION_TIMEOUT, phase: Phase::Receiving, buffer: Vec::new() })
    }

    /// Returns what the connection needs from its socket to continue, unless it waits for the worker.
    pub fn awaited_event(&self) -> Option<PollFd<'_>> {
        match self.phase {
            Phase::Receiving => Some(PollFd::new(self.stream.as_fd(), PollFlags::POLLIN)),
            Phase::Sending => Some(PollFd::new(self.stream.as_fd(), PollFlags::POLLOUT)),
            Phase::Queued | Phase::Handling => None,
        }
    }

    /// Receives and sends as much as the socket allows. Returns whether the connection must stay open.
    pub fn advance(&mut self, handler: &Handler) -> bool {
        let is_unfinished = match self.receive(handler).and_then(|()| self.send()) {
            Ok(()) => self.phase != Phase::Sending,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        is_unfinished && Instant::now() < self.deadline
    }

    /// Returns the queued request, for the worker.
    pub fn start_handling(&mut self) -> Vec<u8> {
        self.phase = Phase::Handling;
        std::mem::take(&mut self.buffer)
    }

    pub fn respond(&mut self, response: Vec<u8>) {
        self.phase = Phase::Sending;
        self.buffer = response;
    }

    fn receive(&mut self, handler: &Handler) -> io::Result<()> {
        let mut chunk = [0; MAX_REQUEST_SIZE];
        while self.phase == Phase::Receiving {
            let length = self.stream.read(&mut chunk[..MAX_REQUEST_SIZE - self.buffer.len()])?;
            if length == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            self.buffer.reserve_exact(length);
            self.buffer.extend_from_slice(&chunk[..length]);
            if routes::is_slow(&self.buffer) {
                self.phase = Phase::Queued;
            } else if find_head_end(&self.buffer).is_some() || self.buffer.len() == MAX_REQUEST_SIZE {
                self.respond(handler(&self.buffer));
            }
        }
        Ok(())
    }

    fn send(&mut self) -> io::Result<()> {
        if self.phase != Phase::Sending {
            return Ok(());
        }
        while !self.buffer.is_empty() {
            let length = self.stream.write(&self.buffer)?;
            self.buffer.drain(..length);
        }
        self.stream.shutdown(Shutdown::Write)
    }
}
