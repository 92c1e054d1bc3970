//! `dkron-ha serve`: wires up and runs the webhook server, the certificate reconciler and the controller.

use std::fs;
use std::io::{self, Write as _};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use prometheus_client::registry::Registry;
use tokio::runtime::Runtime;
use tokio::task::{JoinHandle, JoinSet};

use crate::cli::certificate_flags::{CertificateChoice, CertificateFlags};
use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::exit::Exit;
use crate::cli::flags::{ControllerMode, SERVER_HEADING, SettingsFlags};
use crate::cli::log::LogFlags;
use crate::common::config::settings::Settings;
use crate::common::names::object;
use crate::controller::{self, ControllerConfig};
use crate::injection::{ClusterLookup, Engine, NoClusters};
use crate::pki::ca::{BuiltInCa, Reconciler, Rotation, TrustStatus};
use crate::pki::{CertSource, Jitter, install_provider, service_names};
use crate::token_renewal;
use crate::webhook::cluster_cache::ClusterCache;
use crate::webhook::server::{Config, Drain, Limits, Shutdown};

/// Run the admission webhook and the controller
///
/// This is the command of the dkron-ha Deployment. It serves until SIGTERM or SIGINT, and then drains its connections.
#[derive(Debug, Args)]
pub struct Serve {
    #[command(flatten)]
    certificates: CertificateFlags,
    /// IP address to bind the webhook and admin ports to
    #[arg(
        long,
        env = "DKRON_HA_LISTEN",
        default_value_t = IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        value_name = "ADDRESS",
        help_heading = SERVER_HEADING
    )]
    listen: IpAddr,
    /// Seconds to keep serving after SIGTERM, so that every API server can stop using this replica. 0 also skips
    /// waiting for their idle connections to close
    #[arg(long, env = "DKRON_HA_DRAIN", default_value_t = 12, value_name = "SECONDS", help_heading = SERVER_HEADING)]
    drain: u64,
    /// Maximum number of concurrent connections
    #[arg(
        long,
        env = "DKRON_HA_CONNECTIONS",
        default_value_t = Limits::default().max_connections,
        value_name = "NUMBER",
        help_heading = SERVER_HEADING,
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    connections: u32,
    /// Whether to watch StatefulSets, from which servers get their cluster's size, and agents the cluster to join
    #[arg(long, env = "DKRON_HA_WATCH", default_value = "auto", value_name = "MODE", help_heading = SERVER_HEADING)]
    watch: WatchMode,
    /// Whether to run the controller, which manages service accounts, Services and disruption budgets for dkron pods,
    /// and runs leader-last rollouts
    #[arg(
        long,
        env = "DKRON_HA_CONTROLLER",
        default_value = "auto",
        value_name = "MODE",
        help_heading = SERVER_HEADING
    )]
    controller: ControllerMode,
    #[command(flatten)]
    log: LogFlags,
    #[command(flatten)]
    settings: SettingsFlags,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum WatchMode {
    /// Watch when running inside a Kubernetes cluster
    Auto,
    /// Watch using the kubeconfig or the pod's service account, and fail if there is neither
    Always,
    /// Do not watch; every agent must name its cluster
    Never,
}

/// How long startup waits for the initial list of StatefulSets. An API server normally needs well under a second.
const INITIAL_LIST_TIMEOUT: Duration = Duration::from_secs(10);

impl Serve {
    pub fn run(self) -> anyhow::Result<Exit> {
        self.log.init()?;
        install_provider();
        Runtime::new()?.block_on(self.serve())
    }

    async fn serve(self) -> anyhow::Result<Exit> {
        let settings = self.settings.to_settings();
        let namespace = settings.namespace.clone();
        let client = self.kubernetes_client().await?;
        let jitter = Jitter::random();
        let (certificates, rotation) = self.set_up_certificates(&namespace, client.is_some(), jitter)?;
        let trust_status = client.is_some().then(|| Arc::new(TrustStatus::new()));

        let mut config = Config::new(certificates);
        config.ca_status.clone_from(&trust_status);
        config.webhook_addr = (self.listen, settings.ports.webhook).into();
        config.admin_addr = (self.listen, settings.ports.admin).into();
        config.drain = Drain::with_delay(Duration::from_secs(self.drain));
        config.limits = Limits { max_connections: self.connections, ..Limits::default() };
        let shutdown = Shutdown::on_signals()?;
        if let Some(client) = &client {
            tokio::spawn(token_renewal::run(client.clone()));
        }
        let controller_task = self.spawn_controller(&settings, client.clone(), &mut config.registry, shutdown.clone());
        let clusters = self.watch_clusters(client.clone(), &settings).await;
        let engine = Engine::new(settings, clusters);

        let server = config.bind(Arc::new(engine)).await?;
        let webhook = server.local_addr()?;
        let admin = server.admin_addr()?;
        tracing::info!(%webhook, %admin, version = env!("CARGO_PKG_VERSION"), "serving");

        let mut reconciler_task = JoinSet::new();
        if let (Some(client), Some(trust_status)) = (client, trust_status) {
            let built_in_ca = rotation.map(|rotation| BuiltInCa { rotation, resolver: server.served_certificate() });
            let reconciler = Reconciler::new(client, &namespace, trust_status, built_in_ca, server.metrics(), jitter);
            reconciler_task.spawn(reconciler.run());
        }
        tokio::select! {
            result = server.run(shutdown) => {
                if let Some(controller_task) = controller_task {
                    controller_task.await?;
                }
                result.map(|_| Exit::Success).map_err(Into::into)
            }
            // Exit with an error if the certificate reconciler's task ends. It should never end, because it keeps
            // running even after errors from the API server.
            Some(result) = reconciler_task.join_next() => {
                bail!("the certificate reconciler stopped unexpectedly: {result:?}")
            }
        }
    }

    /// Returns the source of the serving certificate and, for the built-in CA, its rotation state.
    fn set_up_certificates(
        &self,
        namespace: &str,
        in_cluster: bool,
        jitter: Jitter,
    ) -> anyhow::Result<(CertSource, Option<Rotation>)> {
        match self.certificates.resolve(in_cluster)? {
            CertificateChoice::Files(directory) => {
                Ok((CertSource::from_directory(directory).context("failed to load the serving certificate")?, None))
            }
            CertificateChoice::BuiltInCa => {
                let rotation = Rotation::new(object::INSTALLATION, namespace, SystemTime::now(), jitter)?;
                Ok((CertSource::from_cert(Arc::clone(rotation.serving_cert())), Some(rotation)))
            }
            CertificateChoice::Ephemeral => {
                let mut hosts = service_names(object::INSTALLATION, namespace);
                hosts.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
                let (source, ca_pem) = CertSource::ephemeral(&hosts, SystemTime::now())?;
                tracing::warn!(
                    hosts = hosts.join(","),
                    "using a temporary CA that is lost on exit; printing its certificate to stdout for use as caBundle"
                );
                io::stdout().write_all(ca_pem.as_bytes())?;
                Ok((source, None))
            }
        }
    }

    /// Returns a Kubernetes client with the in-cluster configuration, or `None` outside a cluster. The kubeconfig is
    /// only tried if a flag explicitly requires a cluster: `--watch=always` or `--certificates=self`.
    async fn kubernetes_client(&self) -> anyhow::Result<Option<kube::Client>> {
        if self.watch == WatchMode::Always || self.certificates.requires_cluster() {
            return Ok(Some(ClusterFlags::default().load_route().await?.into_client()?));
        }
        Ok(kube::Config::incluster().ok().map(kube::Client::try_from).transpose()?)
    }

    fn is_controller_enabled(&self) -> bool {
        self.controller == ControllerMode::Auto && self.watch != WatchMode::Never
    }

    /// Starts the controller if it is enabled. It stops on the first SIGTERM or SIGINT, while the webhook server is
    /// still draining its connections, so that another replica can take over immediately.
    fn spawn_controller(
        &self,
        settings: &Settings,
        client: Option<kube::Client>,
        registry: &mut Registry,
        mut shutdown: Shutdown,
    ) -> Option<JoinHandle<()>> {
        let client = client.filter(|_| self.is_controller_enabled())?;
        let hostname = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        // The PID distinguishes replicas that run on the same host, as they do in tests.
        let identity = format!("{}-{}", hostname.trim(), std::process::id());
        let config = ControllerConfig {
            namespace: settings.namespace.clone(),
            identity,
            settings: settings.clone(),
            metrics: controller::Metrics::register(registry),
        };
        Some(tokio::spawn(controller::run(client, config, async move { shutdown.drain_requested().await })))
    }

    /// Starts watching StatefulSets, and returns the lookup through which the injection engine finds existing dkron
    /// clusters. With `--watch=never` or outside Kubernetes, nothing is watched and the lookup finds no clusters.
    async fn watch_clusters(&self, client: Option<kube::Client>, settings: &Settings) -> Box<dyn ClusterLookup> {
        match (self.watch, client) {
            (WatchMode::Always | WatchMode::Auto, Some(client)) => {
                let cache = ClusterCache::start(client.clone(), settings.options.clone(), INITIAL_LIST_TIMEOUT).await;
                Box::new(if self.is_controller_enabled() { cache.with_namespaces(client) } else { cache })
            }
            (WatchMode::Never, _) => Box::new(NoClusters),
            (_, None) => {
                tracing::info!("not running in Kubernetes, so agents must name the dkron cluster to join");
                Box::new(NoClusters)
            }
        }
    }
}
