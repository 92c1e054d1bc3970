//! The plain HTTP server for the probes and metrics of the sidecar and the webhook. `axum::serve` would keep any number
//! of connections for ever, until the process has no memory or file descriptor left for a probe.

use std::convert::Infallible;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet, yield_now};
use tokio::time::{sleep, timeout};

use super::connection_slots::{CONNECTION_TIMEOUT, ConnectionSlots};

/// The size limit of a connection's buffer, and so of the request headers.
const BUFFER_BYTES: usize = 32 * 1024;

/// The delay after a failed `accept`, for example when the process has run out of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Serves one request on each connection, until the future is dropped.
pub async fn serve(listener: TcpListener, router: Router) -> Infallible {
    let mut tasks = JoinSet::new();
    let mut slots = ConnectionSlots::<AbortHandle>::default();
    loop {
        let Ok((stream, client)) = listener.accept().await else {
            sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        slots.retain(|task| !task.is_finished());
        if let Some(displaced) = slots.insert(client.ip(), tasks.spawn(serve_connection(stream, router.clone()))) {
            displaced.abort();
        }
        // Let the connections make progress, so that a burst of new ones does not displace a request that has arrived.
        yield_now().await;
    }
}

async fn serve_connection(stream: TcpStream, router: Router) {
    let connection = http1::Builder::new()
        .keep_alive(false)
        .max_buf_size(BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), TowerToHyperService::new(router));
    let _ = timeout(CONNECTION_TIMEOUT, connection).await;
}
