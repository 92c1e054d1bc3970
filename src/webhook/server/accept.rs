//! Accepts TCP connections up to the connection limit. Further clients wait in the kernel's accept queue.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::{self, ConnectionContext};

/// The delay after an accept error that is not specific to one connection. The likely cause is a lack of file
/// descriptors, so retrying at once would only waste CPU.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A listener and the connections that it has accepted. Dropping this aborts the connections.
pub struct Connections {
    listener: TcpListener,
    context: Arc<ConnectionContext>,
    open: JoinSet<()>,
}

impl Connections {
    pub fn new(listener: TcpListener, context: ConnectionContext) -> Self {
        Self { listener, context: Arc::new(context), open: JoinSet::new() }
    }

    /// Accepts and serves connections forever.
    pub async fn serve(&mut self) {
        loop {
            self.step().await;
        }
    }

    /// Accepts and serves connections until none is open.
    pub async fn serve_until_empty(&mut self) {
        while !self.open.is_empty() {
            self.step().await;
        }
    }

    /// Waits until a connection is accepted or an open one ends.
    async fn step(&mut self) {
        let is_below_limit = self.open.len() < self.context.limits.max_connections as usize;
        tokio::select! {
            Some(_) = self.open.join_next() => {}
            accepted = self.listener.accept(), if is_below_limit => match accepted {
                Ok((stream, peer)) => _ = self.open.spawn(connection::run(stream, peer, Arc::clone(&self.context))),
                Err(error) if is_connection_error(&error) => {}
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection; check the open file and memory limits");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    /// Closes the listener and returns the tasks of the open connections. Connections in the kernel's accept queue are
    /// accepted first, because closing the listener would reset them.
    pub fn close(self) -> JoinSet<()> {
        let Self { listener, context, mut open } = self;
        let Ok(listener) = listener.into_std() else { return open };
        let accept_queued = || {
            let (stream, peer) = listener.accept()?;
            stream.set_nonblocking(true)?;
            Ok::<_, io::Error>((TcpStream::from_std(stream)?, peer))
        };
        while open.len() < context.limits.max_connections as usize
            && let Ok((stream, peer)) = accept_queued()
        {
            open.spawn(connection::run(stream, peer, Arc::clone(&context)));
        }
        open
    }
}

/// Whether the error only affects one connection, so that the next one can be accepted at once.
fn is_connection_error(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_resource_exhaustion_delays_the_next_accept() {
        for (errno, expected) in [
            (Errno::CONNABORTED, true),
            (Errno::INTR, true),
            (Errno::MFILE, false),
            (Errno::NFILE, false),
            (Errno::NOBUFS, false),
        ] {
            assert_eq!(is_connection_error(&errno.into()), expected, "{errno}");
        }
    }
}
