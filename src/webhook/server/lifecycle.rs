//! The server's lifecycle: opening the ports, serving, and shutting down gracefully.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use rustix::io::Errno;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout, timeout_at};
use tokio_rustls::TlsAcceptor;

use super::accept::Connections;
use super::admin::{self, AdminState};
use super::app_state::AppState;
use super::body::BodyBudget;
use super::concurrency::ReviewLimiter;
use super::config::{Config, ServeError};
use super::connection::ConnectionContext;
use super::metrics::Metrics;
use super::phase::Phase;
use super::renewal;
use super::router::router;
use super::shutdown::Shutdown;
use super::tls;
use crate::pki::CertResolver;
use crate::webhook::admission::Reviewer;

/// A server whose ports are open, but which is not serving yet.
pub struct BoundServer {
    webhook_listener: TcpListener,
    admin_listener: TcpListener,
    acceptor: TlsAcceptor,
    served_certificate: Arc<CertResolver>,
    metrics: Arc<Metrics>,
    reviewer: Arc<dyn Reviewer>,
    config: Config,
}

/// How a shutdown ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownOutcome {
    /// All in-flight requests completed.
    Drained,
    /// Open connections were dropped, because of a second signal or because the drain timed out.
    Aborted {
        /// The number of connections that were still open.
        connections: usize,
    },
}

impl Config {
    /// Opens both ports. Connections queue up until [`BoundServer::run`] serves them.
    ///
    /// # Errors
    /// Fails if a port cannot be bound, or TLS cannot be set up.
    pub async fn bind(mut self, reviewer: Arc<dyn Reviewer>) -> Result<BoundServer, ServeError> {
        let pair = Arc::clone(&self.certificates.initial);
        renewal::log_certificate(&pair, self.certificates.files.as_ref(), "loaded the serving certificate");
        let metrics = Arc::new(Metrics::new(std::mem::take(&mut self.registry)));
        let served = Arc::new(CertResolver::new(pair));
        let acceptor = tls::acceptor(Arc::clone(&served))?;
        let webhook_listener = listen("webhook", self.webhook_addr).await?;
        let admin_listener = listen("admin", self.admin_addr).await?;
        Ok(BoundServer {
            webhook_listener,
            admin_listener,
            acceptor,
            served_certificate: served,
            metrics,
            reviewer,
            config: self,
        })
    }
}

/// Binds `address`. `[::]` falls back to `0.0.0.0` on hosts without IPv6.
async fn listen(purpose: &'static str, address: SocketAddr) -> Result<TcpListener, ServeError> {
    let result = match TcpListener::bind(address).await {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && is_ipv6_unavailable(&error) => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        result => result,
    };
    result.map_err(|source| ServeError::Listen { purpose, address, source })
}

fn is_ipv6_unavailable(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

impl BoundServer {
    /// Returns the address of the HTTPS port.
    ///
    /// # Errors
    /// Fails if the operating system cannot report the address.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.webhook_listener.local_addr()
    }

    /// Returns the address of the admin port.
    ///
    /// # Errors
    /// Fails if the operating system cannot report the address.
    pub fn admin_addr(&self) -> io::Result<SocketAddr> {
        self.admin_listener.local_addr()
    }

    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.metrics)
    }

    /// Returns the holder of the served certificate, through which a renewed certificate can be installed.
    pub fn served_certificate(&self) -> Arc<CertResolver> {
        Arc::clone(&self.served_certificate)
    }

    /// Serves until `shutdown` is requested, and then shuts down gracefully:
    ///
    /// 1. The server becomes unready at once, and from then on every response closes its connection.
    /// 2. It keeps accepting connections and requests for the drain delay.
    /// 3. It waits for clients to close their idle connections, up to the idle timeout.
    /// 4. It closes the listener and the idle connections, and lets in-flight requests finish.
    ///
    /// # Errors
    /// Returns [`ServeError::TaskExited`] if a background task exits before a shutdown is requested.
    pub async fn run(self, mut shutdown: Shutdown) -> Result<ShutdownOutcome, ServeError> {
        let Self { webhook_listener, admin_listener, acceptor, served_certificate: served, metrics, reviewer, config } =
            self;
        let Config { certificates, certificate_poll_interval: certificate_poll, ca_status, limits, drain, .. } = config;
        let (phase_tx, phase) = watch::channel(Phase::Serving);
        let state = AppState {
            body_budget: BodyBudget::new(limits.body_budget_bytes),
            limiter: ReviewLimiter::new(reviewer, &limits),
            metrics: Arc::clone(&metrics),
            limits: limits.clone(),
        };
        let router = router(Arc::new(state));
        let context =
            ConnectionContext { acceptor, router, limits, metrics: Arc::clone(&metrics), phase: phase.clone() };
        let mut connections = Connections::new(webhook_listener, context);

        let mut tasks = JoinSet::new();
        let state = AdminState { metrics: Arc::clone(&metrics), served: Arc::clone(&served), ca_status, phase };
        tasks.spawn(async move { match admin::run(admin_listener, state).await {} });
        if let Some(files) = certificates.files {
            let renewal = renewal::run(files, served, metrics, certificate_poll);
            tasks.spawn(async move { renewal.await.map_err(|error| format!("certificate renewal: {error}")) });
        }

        tracing::info!("serving");
        tokio::select! {
            () = shutdown.drain_requested() => {}
            () = connections.serve() => {}
            Some(result) = tasks.join_next() => return Err(ServeError::TaskExited(format!("{result:?}"))),
        }
        let drain_started = Instant::now();
        phase_tx.send_replace(Phase::Draining);
        tracing::info!(delay_s = drain.delay.as_secs(), "shutting down: reporting unready, but still serving requests");
        let draining = async {
            _ = timeout_at(drain_started + drain.delay, connections.serve()).await;
            _ = timeout_at(drain_started + drain.idle_timeout, connections.serve_until_empty()).await;
        };
        tokio::select! {
            () = draining => {}
            () = shutdown.abort_requested() => {}
        }
        phase_tx.send_replace(Phase::Closing);
        Ok(finish_connections(connections.close(), drain.finish_timeout, &mut shutdown).await)
    }
}

/// Waits up to `limit` for the open connections to finish, and then drops the rest.
async fn finish_connections(mut open: JoinSet<()>, limit: Duration, shutdown: &mut Shutdown) -> ShutdownOutcome {
    tokio::select! {
        _ = timeout(limit, async { while open.join_next().await.is_some() {} }) => {}
        () = shutdown.abort_requested() => {}
    }
    while open.try_join_next().is_some() {}
    if open.is_empty() {
        tracing::info!("shutdown complete; all in-flight requests finished");
        return ShutdownOutcome::Drained;
    }
    tracing::warn!(
        connections = open.len(),
        "dropped open connections at the end of the shutdown; any admission requests on them failed"
    );
    ShutdownOutcome::Aborted { connections: open.len() }
}
