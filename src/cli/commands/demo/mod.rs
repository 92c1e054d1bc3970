//! `dkron-ha demo`: starts the real HTTPS webhook server on localhost, and acts as the API server for a manifest.

mod changes;
pub mod client;
mod report;
mod summary;
#[cfg(test)]
mod tests;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use clap::Args;
use tokio::runtime::Runtime;

use crate::cli::commands::demo::client::WebhookClient;
use crate::cli::commands::demo::report::ConnectionStats;
use crate::cli::exit::Exit;
use crate::cli::flags::PodFlags;
use crate::cli::input::read_documents;
use crate::cli::offline::{OfflineCluster, SharedClusters, apply_documents};
use crate::cli::terminal::output::Stream;
use crate::common::k8s::manifest;
use crate::common::names::object;
use crate::injection::Engine;
use crate::pki::{self, CertSource, service_names};
use crate::webhook::server::{Config, Drain, Shutdown};

const EXAMPLE_MANIFEST: &str = include_str!("demo.yaml");

/// Show what the webhook injects and why, without a Kubernetes cluster
///
/// Starts the webhook on a free local port with a temporary CA, sends it the admission requests that an API server
/// would send for a plain dkron manifest, and prints the changes to each object.
#[derive(Debug, Args)]
pub struct Demo {
    /// Manifest file to use instead of the built-in example, or - for stdin; can be repeated
    #[arg(short, long = "filename", value_name = "FILE")]
    filename: Vec<PathBuf>,
    /// Namespace for objects that do not specify one
    #[arg(short, long, value_name = "NAME", default_value = "default")]
    namespace: String,
    /// Print a full diff of each object instead of a summary
    #[arg(long)]
    full: bool,
    #[command(flatten)]
    settings: PodFlags,
}

impl Demo {
    pub(in crate::cli) fn run(self) -> anyhow::Result<Exit> {
        let documents = if self.filename.is_empty() {
            manifest::read(EXAMPLE_MANIFEST.as_bytes())?
        } else {
            read_documents(&self.filename)?
        };
        let clusters = SharedClusters::default();
        let engine = Engine::new(self.settings.to_settings(), Box::new(clusters.clone()));
        let cluster =
            OfflineCluster { default_namespace: self.namespace, preview_pods: true, dkron_clusters: clusters };

        let started = Instant::now();
        let runtime = Runtime::new()?;
        let hosts = service_names(object::INSTALLATION, object::INSTALLATION);
        let server_name = hosts.first().cloned().unwrap_or_default();
        let (certificates, ca_pem) = CertSource::ephemeral(&hosts, SystemTime::now())?;
        let mut config = Config::new(certificates);
        config.webhook_addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        config.admin_addr = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        config.drain = Drain::with_delay(Duration::ZERO);
        let (shutdown_trigger, shutdown) = Shutdown::channel();
        let server = runtime.block_on(config.bind(Arc::new(engine)))?;
        let address = server.local_addr()?;
        let server_task = runtime.spawn(server.run(shutdown));
        let mut client = runtime.block_on(WebhookClient::connect(address, &server_name, &ca_pem, pki::provider()))?;
        let startup_time = started.elapsed();

        let mut latencies = Vec::new();
        let mut call_webhook = |request: &str| {
            let sent = Instant::now();
            let response = runtime.block_on(client.send_review(request));
            latencies.push(sent.elapsed());
            response
        };
        let applied = apply_documents(&documents, &cluster, &mut call_webhook)?;
        let stats = ConnectionStats {
            address,
            server_name: &server_name,
            tls_version: client.tls_version(),
            startup_time,
            latencies: &latencies,
        };
        let exit = report::write(&mut Stream::new(anstream::stdout().lock()), &stats, &applied, self.full)?;

        drop(client);
        shutdown_trigger.drain();
        runtime.block_on(server_task)??;
        Ok(exit)
    }
}
