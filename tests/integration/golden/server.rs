//! Runs the real HTTPS webhook server, with the real injection engine, inside the test process.

use dkron_ha::cli::commands::demo::client::WebhookClient;
use dkron_ha::cli::offline::SharedClusters;
use dkron_ha::common::config::settings::Settings;
use dkron_ha::injection::Engine;
use dkron_ha::pki::{self, CertSource};
use dkron_ha::webhook::server::{Config, Drain, Shutdown, ShutdownTrigger};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::task::JoinHandle;

const SERVER_NAME: &str = "dkron-ha.dkron-ha.svc";

pub struct TestServer {
    address: SocketAddr,
    ca_pem: String,
    shutdown_trigger: ShutdownTrigger,
    task: JoinHandle<()>,
}

impl TestServer {
    /// Starts the server on a free loopback port, with a certificate from a temporary CA.
    pub async fn start(clusters: SharedClusters) -> Self {
        let (certificates, ca_pem) =
            CertSource::ephemeral(&[SERVER_NAME.into()], SystemTime::now()).expect("a temporary CA");
        let mut config = Config::new(certificates);
        config.webhook_addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        config.admin_addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        config.drain = Drain::with_delay(Duration::ZERO);
        let engine = Engine::new(Settings::default(), Box::new(clusters));
        let server = config.bind(Arc::new(engine)).await.expect("the server binds its ports");
        let address = server.local_addr().expect("a local address");
        let (shutdown_trigger, shutdown) = Shutdown::channel();
        let task = tokio::spawn(async move {
            server.run(shutdown).await.expect("a clean shutdown");
        });
        Self { address, ca_pem, shutdown_trigger, task }
    }

    pub async fn connect(&self) -> WebhookClient {
        WebhookClient::connect(self.address, SERVER_NAME, &self.ca_pem, pki::provider())
            .await
            .expect("a TLS connection")
    }

    /// Shuts the server down, and fails the test if the server has panicked.
    pub async fn stop(self) {
        self.shutdown_trigger.drain();
        self.task.await.expect("the server does not panic");
    }
}
