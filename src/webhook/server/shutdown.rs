//! Shutdown requests. They come from signals in production, and from a `ShutdownTrigger` in tests and `dkron-ha demo`.

use std::io;

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// What the server has been asked to do, in order of increasing urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Requested {
    Serve,
    Drain,
    Abort,
}

/// Receives shutdown requests, for example in [`BoundServer::run`](super::BoundServer::run).
#[derive(Clone, Debug)]
pub struct Shutdown(watch::Receiver<Requested>);

/// Sends shutdown requests. Dropping the trigger does not request a shutdown.
#[derive(Debug)]
pub struct ShutdownTrigger(watch::Sender<Requested>);

impl Shutdown {
    pub fn channel() -> (ShutdownTrigger, Self) {
        let (sender, receiver) = watch::channel(Requested::Serve);
        (ShutdownTrigger(sender), Self(receiver))
    }

    /// Installs handlers for SIGTERM and SIGINT. The first signal requests a graceful shutdown, and the second an
    /// immediate one. Must be called inside a Tokio runtime.
    ///
    /// # Errors
    /// Fails if a signal handler cannot be installed.
    pub fn on_signals() -> io::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let (trigger, shutdown) = Self::channel();
        tokio::spawn(async move {
            for requested in [Requested::Drain, Requested::Abort] {
                let name = tokio::select! {
                    _ = terminate.recv() => "SIGTERM",
                    _ = interrupt.recv() => "SIGINT",
                };
                tracing::info!(signal = name, second = requested == Requested::Abort, "received a shutdown signal");
                trigger.0.send_replace(requested);
            }
        });
        Ok(shutdown)
    }

    /// Waits until a graceful or an immediate shutdown is requested.
    pub async fn drain_requested(&mut self) {
        self.wait_for(Requested::Drain).await;
    }

    /// Waits until an immediate shutdown is requested.
    pub async fn abort_requested(&mut self) {
        self.wait_for(Requested::Abort).await;
    }

    async fn wait_for(&mut self, requested: Requested) {
        if self.0.wait_for(|current| *current >= requested).await.is_err() {
            // The `ShutdownTrigger` was dropped, so no shutdown request can arrive any more.
            std::future::pending::<()>().await;
        }
    }
}

impl ShutdownTrigger {
    /// Requests a graceful shutdown, as the first SIGTERM or SIGINT does. This never overrides a request for an
    /// immediate shutdown.
    pub fn drain(&self) {
        self.0.send_modify(|current| *current = Requested::Drain.max(*current));
    }

    /// Requests an immediate shutdown, as a second SIGTERM or SIGINT does.
    pub fn abort(&self) {
        self.0.send_replace(Requested::Abort);
    }
}
