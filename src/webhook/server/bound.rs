//! The order of life: serve, drain, close.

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
use super::admin::{self, Admin};
use super::app_state::AppState;
use super::body::BodyBudget;
use super::config::{Config, ServeError};
use super::connection::ConnectionContext;
use super::metrics::Metrics;
use super::phase::Phase;
use super::renewal;
use super::router::router;
use super::shutdown::Shutdown;
use super::tls;
use super::turn::Turns;
use crate::pki::Served;
use crate::webhook::admission::Reviewer;

/// A server whose ports are open and which serves nothing yet.
pub struct Bound {
    webhook: TcpListener,
    admin: TcpListener,
    acceptor: TlsAcceptor,
    served: Arc<Served>,
    metrics: Arc<Metrics>,
    reviewer: Arc<dyn Reviewer>,
    config: Config,
}

/// How the end came.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Every request was answered.
    Drained,
    /// Connections were dropped: a second signal, or no time left.
    Cut {
        /// How many were still open.
        connections: usize,
    },
}

impl Config {
    /// Opens both ports. From here on connections queue; [`Bound::run`] serves them.
    ///
    /// # Errors
    /// [`ServeError`] where a port is taken.
    pub async fn bind(self, reviewer: Arc<dyn Reviewer>) -> Result<Bound, ServeError> {
        let pair = Arc::clone(&self.certificates.pair);
        renewal::announce(&pair, self.certificates.files.as_ref(), "a certificate is served");
        let metrics = Arc::new(Metrics::new());
        let served = Arc::new(Served::new(pair));
        let acceptor = tls::acceptor(Arc::clone(&served))?;
        let webhook = listen("webhook", self.webhook).await?;
        let admin = listen("admin", self.admin).await?;
        Ok(Bound { webhook, admin, acceptor, served, metrics, reviewer, config: self })
    }
}

async fn listen(purpose: &'static str, address: SocketAddr) -> Result<TcpListener, ServeError> {
    let outcome = match TcpListener::bind(address).await {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && lacks_ipv6(&error) => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        outcome => outcome,
    };
    outcome.map_err(|source| ServeError::Listen { purpose, address, source })
}

fn lacks_ipv6(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

impl Bound {
    /// Address of the HTTPS port.
    ///
    /// # Errors
    /// What the system says.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.webhook.local_addr()
    }

    /// Address of the admin port.
    ///
    /// # Errors
    /// What the system says.
    pub fn admin_addr(&self) -> io::Result<SocketAddr> {
        self.admin.local_addr()
    }

    /// Counters of this server.
    pub fn metrics(&self) -> Arc<Metrics> {
        Arc::clone(&self.metrics)
    }

    /// What is served; whoever keeps a certificate up replaces it there.
    pub fn served(&self) -> Arc<Served> {
        Arc::clone(&self.served)
    }

    /// Serves until `shutdown` asks for the end, and ends in order: unready at once; for the delay everything is still
    /// served, each answer closing its connection; those that ask nothing are left to their clients for a while; then they are
    /// closed, and what is under way may finish.
    ///
    /// # Errors
    /// [`ServeError::Ended`] where a part of the server ended although nobody asked.
    pub async fn run(self, mut shutdown: Shutdown) -> Result<Ended, ServeError> {
        let Self { webhook, admin, acceptor, served, metrics, reviewer, config } = self;
        let Config { certificates, certificate_poll, board, accounts, limits, drain, .. } = config;
        let (phase, watching) = watch::channel(Phase::Serving);
        let state = AppState {
            budget: BodyBudget::new(limits.body_budget),
            turns: Turns::new(reviewer, &limits),
            accounts,
            metrics: Arc::clone(&metrics),
            limits: limits.clone(),
        };
        let (router, counted) = (router(Arc::new(state)), Arc::clone(&metrics));
        let context = ConnectionContext { acceptor, router, limits, metrics: counted, phase: watching.clone() };
        let mut connections = Connections::new(webhook, context);

        let mut beside = JoinSet::new();
        let state = Admin { metrics: Arc::clone(&metrics), served: Arc::clone(&served), board, phase: watching };
        beside.spawn(async move { admin::run(admin, state).await.map_err(|error| format!("admin port: {error}")) });
        if let Some(files) = certificates.files {
            let renewal = renewal::run(files, served, metrics, certificate_poll);
            beside.spawn(async move { renewal.await.map_err(|error| format!("certificate renewal: {error}")) });
        }

        tracing::info!("serving");
        tokio::select! {
            () = shutdown.drain() => {}
            () = connections.serve() => {}
            Some(end) = beside.join_next() => return Err(ServeError::Ended(format!("{end:?}"))),
        }
        let begun = Instant::now();
        phase.send_replace(Phase::Draining);
        tracing::info!(delay_s = drain.delay.as_secs(), "not ready any more; still serving");
        let leaving = async {
            _ = timeout_at(begun + drain.delay, connections.serve()).await;
            _ = timeout_at(begun + drain.idle, connections.serve_until_idle()).await;
        };
        tokio::select! {
            () = leaving => {}
            () = shutdown.end() => {}
        }
        phase.send_replace(Phase::Closing);
        Ok(finish(connections.close(), drain.finish, &mut shutdown).await)
    }
}

/// Lets what is under way finish for so long.
async fn finish(mut open: JoinSet<()>, most: Duration, shutdown: &mut Shutdown) -> Ended {
    tokio::select! {
        _ = timeout(most, async { while open.join_next().await.is_some() {} }) => {}
        () = shutdown.end() => {}
    }
    while open.try_join_next().is_some() {}
    if open.is_empty() {
        tracing::info!("every request was answered");
        return Ended::Drained;
    }
    tracing::warn!(
        connections = open.len(),
        "connections were dropped at the end of the drain; their reviews have failed"
    );
    Ended::Cut { connections: open.len() }
}
