//! Simulates the parts of the API server's webhook client that matter during a rollout.
//!
//! The client speaks HTTP/1.1 over TLS. It keeps idle connections in a pool, and reuses the most recent one first. It
//! retries a POST only if the connection came from the pool and no byte of the request was written.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Result;
use dkron_ha::common::names::path;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use crate::certificates::SERVICE_HOST;
use crate::fixtures::Fixture;
use crate::proxy::Proxy;

/// The `timeoutSeconds` of the webhook configuration.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(3);

const MAX_IDLE_CONNECTIONS: usize = 25;

pub struct ApiServer {
    /// The Service proxy on this API server's node.
    pub proxy: Proxy,
    tls: TlsConnector,
    /// How long an idle connection stays in the pool.
    idle_timeout: Duration,
    pool: Mutex<Vec<Connection>>,
}

struct Connection {
    sender: SendRequest<Full<Bytes>>,
    endpoint: SocketAddr,
    last_used: Instant,
}

/// A request that got the expected response.
#[derive(Clone, Copy, Debug)]
pub struct Success {
    /// Whether the connection was opened for this request.
    pub is_new_connection: bool,
    /// Whether the response had the header `Connection: close`.
    pub closes_connection: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The proxy had no endpoint for the Service.
    NoEndpoint,
    /// The TCP connection or the TLS handshake failed.
    ConnectFailed,
    /// The connection closed before the response was complete.
    Interrupted,
    TimedOut,
    /// The response had a status other than 200.
    Status(StatusCode),
    /// The response body differed from the expected one.
    WrongResponse,
}

/// A request that failed. In a real cluster, the user would see an error.
#[derive(Clone, Copy, Debug)]
pub struct Failure {
    pub kind: FailureKind,
    /// The endpoint of the last attempt.
    pub endpoint: Option<SocketAddr>,
    /// The start of the last attempt.
    pub attempted_at: Instant,
}

/// The endpoint and start time of the latest attempt to send a request. They are stored outside the request's future,
/// so that they are still available after a timeout has dropped that future.
struct Attempt {
    endpoint: Option<SocketAddr>,
    started: Instant,
}

impl ApiServer {
    pub fn new(proxy: Proxy, tls: TlsConnector, idle_timeout: Duration) -> Self {
        Self { proxy, tls, idle_timeout, pool: Mutex::default() }
    }

    /// Sends the fixture's request, and checks the response.
    pub async fn call_webhook(&self, fixture: &Fixture) -> Result<Success, Failure> {
        let mut attempt = Attempt { endpoint: None, started: Instant::now() };
        let result = timeout(WEBHOOK_TIMEOUT, self.post(fixture, &mut attempt)).await;
        let result = result.unwrap_or(Err(FailureKind::TimedOut));
        result.map_err(|kind| Failure { kind, endpoint: attempt.endpoint, attempted_at: attempt.started })
    }

    async fn post(&self, fixture: &Fixture, attempt: &mut Attempt) -> Result<Success, FailureKind> {
        let mut request = build_request(&fixture.request).map_err(|_| FailureKind::WrongResponse)?;
        loop {
            attempt.started = Instant::now();
            let pooled = self.take_from_pool();
            let is_new_connection = pooled.is_none();
            let mut connection = if let Some(connection) = pooled {
                connection
            } else {
                attempt.endpoint = self.proxy.choose_endpoint();
                let endpoint = attempt.endpoint.ok_or(FailureKind::NoEndpoint)?;
                self.connect(endpoint).await.map_err(|_| FailureKind::ConnectFailed)?
            };
            attempt.endpoint = Some(connection.endpoint);
            let response = match connection.sender.try_send_request(request).await {
                Ok(response) => response,
                Err(mut error) => match error.take_message() {
                    Some(unsent) if !is_new_connection => {
                        request = unsent;
                        continue;
                    }
                    _ => return Err(FailureKind::Interrupted),
                },
            };
            let (head, body) = response.into_parts();
            let body = body.collect().await.map_err(|_| FailureKind::Interrupted)?.to_bytes();
            let closes_connection = head.headers.get(CONNECTION).is_some_and(|value| value == "close");
            if !closes_connection {
                self.return_to_pool(connection);
            }
            return match head.status {
                StatusCode::OK if body == fixture.expected_response => {
                    Ok(Success { is_new_connection, closes_connection })
                }
                StatusCode::OK => Err(FailureKind::WrongResponse),
                status => Err(FailureKind::Status(status)),
            };
        }
    }

    async fn connect(&self, endpoint: SocketAddr) -> Result<Connection> {
        let stream = TcpStream::connect(endpoint).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(ServerName::try_from(SERVICE_HOST)?, stream).await?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Connection { sender, endpoint, last_used: Instant::now() })
    }

    /// Returns the most recently used connection that is neither known to be closed nor idle for too long.
    fn take_from_pool(&self) -> Option<Connection> {
        let mut pool = self.lock_pool();
        while let Some(connection) = pool.pop() {
            if self.is_reusable(&connection) {
                return Some(connection);
            }
        }
        None
    }

    fn return_to_pool(&self, connection: Connection) {
        let mut pool = self.lock_pool();
        pool.retain(|pooled| self.is_reusable(pooled));
        if pool.len() < MAX_IDLE_CONNECTIONS {
            pool.push(Connection { last_used: Instant::now(), ..connection });
        }
    }

    fn is_reusable(&self, connection: &Connection) -> bool {
        !connection.sender.is_closed() && connection.last_used.elapsed() < self.idle_timeout
    }

    fn lock_pool(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.pool.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn build_request(body: &Bytes) -> hyper::http::Result<Request<Full<Bytes>>> {
    Request::post(format!("{}?timeout=3s", path::MUTATE))
        .header(HOST, SERVICE_HOST)
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(body.clone()))
}
