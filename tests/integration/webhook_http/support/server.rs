//! Starts the real HTTPS server on the loopback interface. It uses a mock in place of the injection engine, and shuts
//! down without the usual delay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use dkron_ha::common::metrics::render;
use dkron_ha::pki::CertSource;
use dkron_ha::webhook::server::{Config, Drain, Metrics, ServeError, Shutdown, ShutdownOutcome, ShutdownTrigger};
use test_support::wait::asynchronous::wait_until;
use tokio::task::JoinHandle;

use super::client::{self, Client, TlsStream};
use super::reviewer::MockReviewer;
use super::{raw, wait_for};

pub const HOST: &str = "dkron-ha.test.svc";

pub struct TestServer {
    pub address: SocketAddr,
    pub admin_address: SocketAddr,
    /// The CA of the server's certificate, as PEM.
    pub ca_bundle: String,
    pub reviewer: Arc<MockReviewer>,
    pub metrics: Arc<Metrics>,
    pub trigger: ShutdownTrigger,
    pub task: JoinHandle<Result<ShutdownOutcome, ServeError>>,
}

/// Returns a configuration with a certificate from a new CA, and that CA as PEM.
pub fn test_config() -> (Config, String) {
    let (source, ca_bundle) = CertSource::ephemeral(&[HOST.into()], SystemTime::now()).unwrap();
    (config_with_certificates(source), ca_bundle)
}

/// Returns a configuration that listens on free loopback ports.
pub fn config_with_certificates(source: CertSource) -> Config {
    Config {
        webhook_addr: ([127, 0, 0, 1], 0).into(),
        admin_addr: ([127, 0, 0, 1], 0).into(),
        certificate_poll_interval: Duration::from_millis(20),
        drain: Drain { finish_timeout: Duration::from_secs(20), ..Drain::with_delay(Duration::ZERO) },
        ..Config::new(source)
    }
}

impl TestServer {
    pub async fn start() -> Self {
        Self::start_with(|_| ()).await
    }

    /// Starts a server after `customize` has changed the configuration from [`test_config`].
    pub async fn start_with(customize: impl FnOnce(&mut Config)) -> Self {
        let (mut config, ca_bundle) = test_config();
        customize(&mut config);
        Self::start_from_config(config, ca_bundle).await
    }

    /// Starts a server whose clients will trust `ca_bundle`.
    pub async fn start_from_config(config: Config, ca_bundle: String) -> Self {
        let reviewer = MockReviewer::new();
        let server = config.bind(Arc::<MockReviewer>::clone(&reviewer)).await.unwrap();
        let address = server.local_addr().unwrap();
        let admin_address = server.admin_addr().unwrap();
        let metrics = server.metrics();
        let (trigger, shutdown) = Shutdown::channel();
        let task = tokio::spawn(server.run(shutdown));
        Self { address, admin_address, ca_bundle, reviewer, metrics, trigger, task }
    }

    /// Opens a new connection with an HTTP client.
    pub async fn connect(&self) -> Client {
        wait_for("a connection", Client::connect(self.address, client::tls_config(&self.ca_bundle))).await
    }

    /// Opens a new TLS connection, for a test that writes the request by hand.
    pub async fn connect_raw(&self) -> TlsStream {
        let config = client::tls_config(&self.ca_bundle);
        wait_for("a connection", client::connect_tls(self.address, config, HOST)).await.unwrap()
    }

    /// Starts a graceful shutdown, and waits for the server to exit.
    pub async fn shut_down(self) -> ShutdownOutcome {
        self.trigger.drain();
        self.wait_for_exit().await
    }

    pub async fn wait_for_exit(self) -> ShutdownOutcome {
        wait_for("the server to exit", self.task).await.unwrap().unwrap()
    }

    pub async fn wait_until_unready(&self) {
        wait_for("/readyz to return 503", async {
            while raw::get(self.admin_address, "/readyz").await.unwrap().status != 503 {}
        })
        .await;
    }

    /// Whether the metrics page contains exactly this line.
    pub fn has_metric(&self, expected: &str) -> bool {
        render(&self.metrics.registry).unwrap().lines().any(|line| line == expected)
    }

    pub async fn wait_for_metric(&self, expected: &str) {
        wait_until(&format!("the metric `{expected}`"), || self.has_metric(expected)).await;
    }
}
