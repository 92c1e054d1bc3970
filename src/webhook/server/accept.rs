//! Accepts connections, so many at a time: whoever is too many waits in the kernel's queue.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::connection::{self, ConnectionContext};

/// After a fault that is not one connection's. Most likely no file descriptor is free: asking again at once would only burn the processor.
const PAUSE: Duration = Duration::from_millis(500);

/// A listener, and the connections that it has accepted. Dropping it cuts them off.
pub struct Connections {
    listener: TcpListener,
    context: Arc<ConnectionContext>,
    open: JoinSet<()>,
}

impl Connections {
    /// Nobody is connected yet.
    pub fn new(listener: TcpListener, context: ConnectionContext) -> Self {
        Self { listener, context: Arc::new(context), open: JoinSet::new() }
    }

    /// Serves for ever.
    pub async fn serve(&mut self) {
        loop {
            self.next().await;
        }
    }

    /// Serves until nobody is connected.
    pub async fn serve_until_idle(&mut self) {
        while !self.open.is_empty() {
            self.next().await;
        }
    }

    /// One that comes, or one that ends.
    async fn next(&mut self) {
        let has_room = self.open.len() < self.context.most();
        tokio::select! {
            Some(_) = self.open.join_next() => {}
            accepted = self.listener.accept(), if has_room => match accepted {
                Ok((stream, peer)) => self.begin(stream, peer),
                Err(error) if is_of_one_connection(&error) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections; look at the limits of open files and memory");
                    sleep(PAUSE).await;
                }
            }
        }
    }

    fn begin(&mut self, stream: TcpStream, peer: SocketAddr) {
        self.open.spawn(connection::run(stream, peer, Arc::clone(&self.context)));
    }

    /// Closes the listener. Those in the kernel's queue at this moment are served, too: with the listener it would reset them.
    pub fn close(self) -> JoinSet<()> {
        let Self { listener, context, mut open } = self;
        let Ok(listener) = listener.into_std() else { return open };
        let next = || {
            let (stream, peer) = listener.accept()?;
            stream.set_nonblocking(true)?;
            Ok::<_, io::Error>((TcpStream::from_std(stream)?, peer))
        };
        while open.len() < context.most()
            && let Ok((stream, peer)) = next()
        {
            open.spawn(connection::run(stream, peer, Arc::clone(&context)));
        }
        open
    }
}

/// Whether the fault was one connection's, so that the next may be accepted at once.
fn is_of_one_connection(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionAborted, ConnectionRefused, ConnectionReset, Interrupted};
    matches!(error.kind(), ConnectionAborted | ConnectionRefused | ConnectionReset | Interrupted)
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_shortage_makes_a_pause() {
        for (errno, of_one) in [
            (Errno::CONNABORTED, true),
            (Errno::INTR, true),
            (Errno::MFILE, false),
            (Errno::NFILE, false),
            (Errno::NOBUFS, false),
        ] {
            assert_eq!(is_of_one_connection(&errno.into()), of_one, "{errno}");
        }
    }
}
