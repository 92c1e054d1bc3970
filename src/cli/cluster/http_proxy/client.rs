//! A Kubernetes client whose connections go through a proxy.

use std::future::ready;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use hyper::Uri;
use hyper::header::{HeaderValue, PROXY_AUTHORIZATION};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{HttpsConnector, MaybeHttpsStream};
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::{Body, ConfigExt as _};
use kube::{Client, Config};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::{BoxError, ServiceBuilder, ServiceExt as _, service_fn};

use super::{PROXY_URL, Protocol, Proxy, is_plain_http, port_of};

/// The time to reach the API server through the proxy. It is shorter than the timeout of a request, so that the error
/// names the proxy.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

impl Proxy {
    /// Creates a client that uses this proxy, and never retries a request.
    ///
    /// # Errors
    /// Fails if the credentials or certificates in `config` are invalid.
    pub fn into_client(self, mut config: Config) -> anyhow::Result<Client> {
        if self.forwards_requests_to(&config.cluster_url) {
            config.headers.extend(self.authorization()?.map(|value| (PROXY_AUTHORIZATION, value)));
        }
        // Like kubectl, verify an HTTPS proxy with the cluster's TLS settings.
        let dialer = Arc::new(Dialer { proxy: self, to_proxy: config.rustls_https_connector()? });
        let connector = service_fn(move |server| Box::pin(Arc::clone(&dialer).connect(server)));
        let connector = config.rustls_https_connector_with_connector(connector)?;
        let service = ServiceBuilder::new()
            .layer(config.base_uri_layer())
            .option_layer(config.auth_layer()?)
            .layer(config.extra_headers_layer()?)
            .map_err(BoxError::from)
            .service(legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(connector));
        Ok(Client::new(service, config.default_namespace))
    }

    /// Whether the proxy gets the requests themselves instead of a tunnel. Many proxies refuse tunnels for plain HTTP.
    fn forwards_requests_to(&self, server: &Uri) -> bool {
        self.protocol != Protocol::Socks5 && is_plain_http(server)
    }

    fn authorization(&self) -> anyhow::Result<Option<HeaderValue>> {
        let Some(credentials) = &self.credentials else { return Ok(None) };
        let encoded = BASE64_STANDARD.encode(format!("{}:{}", credentials.user, credentials.password));
        let mut value = HeaderValue::from_str(&format!("Basic {encoded}"))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

/// Opens connections through a proxy.
struct Dialer {
    proxy: Proxy,
    to_proxy: HttpsConnector<HttpConnector>,
}

impl Dialer {
    /// Connects to `server`. The error is one message without a source, because commands only print the root cause.
    async fn connect(self: Arc<Self>, server: Uri) -> io::Result<ProxyConnection> {
        let cause = match timeout(CONNECT_TIMEOUT, self.open_stream(&server)).await {
            Ok(Ok(stream)) => {
                return Ok(ProxyConnection { stream, forwards_requests: self.proxy.forwards_requests_to(&server) });
            }
            Ok(Err(error)) => error.root_cause().to_string(),
            Err(_) => format!("no response within {CONNECT_TIMEOUT:?}"),
        };
        let bypass = if self.proxy.setting == PROXY_URL {
            "remove proxy-url".into()
        } else {
            format!("add {}:{} to NO_PROXY", server.host().unwrap_or_default(), port_of(&server))
        };
        Err(io::Error::other(format!(
            "the connection through the proxy {} failed: {cause}; check the proxy's address and credentials, or \
             {bypass} to connect directly",
            self.proxy
        )))
    }

    async fn open_stream(&self, server: &Uri) -> anyhow::Result<Stream> {
        let scheme = if self.proxy.protocol == Protocol::Https { "https" } else { "http" };
        let proxy: Uri = format!("{scheme}://{}", self.proxy.address).parse()?;
        let to_proxy = self.to_proxy.clone();
        // Name the port, because hyper-util would assume 443 even for plain HTTP.
        let destination: Uri = format!("{}:{}", server.host().unwrap_or_default(), port_of(server)).parse()?;
        if self.proxy.protocol == Protocol::Socks5 {
            // Connect first, because `SocksV5` would hide why a connection failed.
            let mut stream = Some(to_proxy.oneshot(proxy.clone()).await.map_err(anyhow::Error::from_boxed)?);
            let connected = service_fn(move |_: Uri| ready(stream.take().ok_or(io::ErrorKind::NotConnected)));
            let mut socks = SocksV5::new(proxy, connected);
            if let Some(credentials) = &self.proxy.credentials {
                socks = socks.with_auth(credentials.user.clone(), credentials.password.clone());
            }
            return Ok(socks.oneshot(destination).await?);
        }
        if self.proxy.forwards_requests_to(server) {
            return to_proxy.oneshot(proxy).await.map_err(anyhow::Error::from_boxed);
        }
        let mut tunnel = Tunnel::new(proxy, to_proxy);
        if let Some(authorization) = self.proxy.authorization()? {
            tunnel = tunnel.with_auth(authorization);
        }
        Ok(tunnel.oneshot(destination).await?)
    }
}

type Stream = MaybeHttpsStream<TokioIo<TcpStream>>;

/// A connection to a proxy, which tells hyper whether its requests need the server's full URL.
struct ProxyConnection {
    stream: Stream,
    forwards_requests: bool,
}

impl Connection for ProxyConnection {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.forwards_requests)
    }
}

impl Read for ProxyConnection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: ReadBufCursor<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl Write for ProxyConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buffer)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
