//! Serves one connection: the TLS handshake, a sequence of HTTP/1.1 requests, and a close that lets the last response
//! reach the client.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use axum::body::Body;
use axum::http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{HttpService, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::AlertDescription;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
use tower_service::Service as _;

use super::Limits;
use super::metrics::Metrics;
use super::phase::Phase;

/// The size of a connection's buffer, which also limits the size of the request headers. Bodies are streamed through
/// it.
const BUFFER_BYTES: usize = 64 * 1024;
/// The maximum amount of data that the server reads and discards while it closes a connection. It reads this data
/// because closing a socket with unread data would reset the connection.
const MAX_LINGER_BYTES: usize = 8 * 1024 * 1024;

/// The future of one HTTP response. It is boxed because hyper's `poll_without_shutdown` requires it to be `Unpin`.
type ResponseFuture = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

/// The state that all connections share.
pub struct ConnectionContext {
    pub acceptor: TlsAcceptor,
    pub router: Router,
    pub limits: Limits,
    pub metrics: Arc<Metrics>,
    pub phase: watch::Receiver<Phase>,
}

/// Serves `stream` until either side closes it, or a timeout expires.
pub async fn run(stream: TcpStream, peer: SocketAddr, context: Arc<ConnectionContext>) {
    let _gauge_guard = context.metrics.track_connection();
    // Disable Nagle's algorithm. Responses are written in one piece, so it would only add latency.
    let _ = stream.set_nodelay(true);
    match timeout(context.limits.handshake_timeout, context.acceptor.accept(stream)).await {
        Ok(Ok(stream)) => {
            if let Some(stream) = serve_requests(stream, peer, &context).await {
                let _ = timeout(context.limits.linger_timeout, linger(stream)).await;
            }
        }
        Ok(Err(error)) => report_handshake_failure(peer, &context.metrics, &error),
        Err(_) => {
            context.metrics.record_handshake_failure("deadline");
            tracing::debug!(%peer, "the TLS handshake timed out");
        }
    }
}

/// Serves requests until the connection ends, and returns the stream so that it can be closed gracefully. Returns
/// `None` if the first request did not arrive in time.
async fn serve_requests(
    stream: TlsStream<TcpStream>,
    peer: SocketAddr,
    context: &ConnectionContext,
) -> Option<TlsStream<TcpStream>> {
    let has_received_request = Arc::new(AtomicBool::new(false));
    let mut connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(context.limits.idle_timeout)
        .max_buf_size(BUFFER_BYTES)
        .serve_connection(TokioIo::new(stream), service(context, Arc::clone(&has_received_request)));

    let mut first_request_timer = pin!(sleep(context.limits.first_request_timeout));
    let mut phase = context.phase.clone();
    let mut closing = pin!(async { phase.wait_for(|phase| *phase == Phase::Closing).await.map(drop) });
    // `select!` must not poll a future again after it has completed. These two flags record whether the timer for the
    // first request, and the wait for the server's `Closing` phase, have completed.
    let mut is_timer_pending = true;
    let mut is_closing = false;
    let result = loop {
        tokio::select! {
            result = poll_fn(|cx| connection.poll_without_shutdown(cx)) => break result,
            () = &mut first_request_timer, if is_timer_pending => {
                is_timer_pending = false;
                if !has_received_request.load(Ordering::Relaxed) {
                    tracing::debug!(%peer, "closing a connection that sent no request in time");
                    return None;
                }
            }
            _ = &mut closing, if !is_closing => {
                is_closing = true;
                Pin::new(&mut connection).graceful_shutdown();
            }
        }
    };
    if let Err(error) = result {
        tracing::debug!(%peer, %error, "the connection ended with an error");
    }
    Some(connection.into_parts().io.into_inner())
}

/// Wraps the router to record that a request has arrived, and to add `Connection: close` to responses during shutdown.
fn service(
    context: &ConnectionContext,
    has_received_request: Arc<AtomicBool>,
) -> impl HttpService<Incoming, ResBody = Body, Error = Infallible, Future = ResponseFuture> + Unpin {
    let router = context.router.clone();
    let phase = context.phase.clone();
    service_fn(move |request: Request<Incoming>| -> ResponseFuture {
        has_received_request.store(true, Ordering::Relaxed);
        let mut router = router.clone();
        let phase = phase.clone();
        Box::pin(async move {
            let mut response = router.call(request).await?;
            if *phase.borrow() > Phase::Serving {
                response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
            }
            Ok(response)
        })
    })
}

/// Shuts down the write side, and discards whatever the client still sends. Closing a socket with unread data resets
/// the connection, and the client could then lose a response that it has not read yet, such as a 413.
async fn linger(mut stream: TlsStream<TcpStream>) {
    if stream.shutdown().await.is_err() {
        return;
    }
    // Read from the TCP stream directly, because discarded data does not need to be decrypted.
    let (tcp, _) = stream.get_mut();
    let mut buffer = vec![0; 16 * 1024];
    let mut remaining = MAX_LINGER_BYTES;
    while let Ok(length @ 1..) = tcp.read(&mut buffer).await {
        let Some(rest) = remaining.checked_sub(length) else { return };
        remaining = rest;
    }
}

fn report_handshake_failure(peer: SocketAddr, metrics: &Metrics, error: &io::Error) {
    let tls_error = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    let Some(tls_error) = tls_error else {
        metrics.record_handshake_failure("closed");
        tracing::debug!(%peer, %error, "the client disconnected during the TLS handshake");
        return;
    };
    metrics.record_handshake_failure("tls");
    if let rustls::Error::AlertReceived(
        AlertDescription::BadCertificate | AlertDescription::UnknownCA | AlertDescription::CertificateUnknown,
    ) = tls_error
    {
        tracing::warn!(
            %peer,
            error = %tls_error,
            "a client rejected the webhook's certificate; check the caBundle of the MutatingWebhookConfiguration"
        );
    } else {
        tracing::info!(%peer, error = %tls_error, "the TLS handshake failed");
    }
}
