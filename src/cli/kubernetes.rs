//! The kubectl-style flags that select a Kubernetes cluster and namespace, and the client that is built from them.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use tokio::runtime::Builder;

use crate::pki::install_provider;

#[derive(Debug, Args)]
#[command(next_help_heading = "Cluster")]
pub struct ClusterFlags {
    /// Path to the kubeconfig file [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Name of the kubeconfig context to use [default: the current context]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// Namespace that dkron runs in
    #[arg(short, long, global = true, value_name = "NAME")]
    pub namespace: Option<String>,
}

impl ClusterFlags {
    /// Runs `work` on a new runtime, with a client whose default namespace is `--namespace` or that of the context.
    pub fn with_client<T>(&self, work: impl AsyncFnOnce(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        install_provider();
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let mut config = self
                .load_config()
                .await
                .context("failed to load the Kubernetes configuration; check --kubeconfig and --context")?;
            config.default_namespace = self.namespace.clone().unwrap_or(config.default_namespace);
            // Disable kube's automatic retries. The API server's pod proxy returns 503 for an unreachable pod, which
            // kube would otherwise retry for minutes.
            config.default_retry = false;
            work(Client::try_from(config)?).await
        })
    }

    /// Loads the kubeconfig. If it cannot be read, and neither `--kubeconfig` nor `--context` was given, falls back to
    /// the in-cluster configuration.
    async fn load_config(&self) -> anyhow::Result<Config> {
        let options = KubeConfigOptions { context: self.context.clone(), ..KubeConfigOptions::default() };
        let loaded = match &self.kubeconfig {
            Some(file) => Kubeconfig::read_from(file),
            None => Kubeconfig::read(),
        };
        match loaded {
            Ok(kubeconfig) => Ok(Config::from_custom_kubeconfig(kubeconfig, &options).await?),
            Err(error) if self.kubeconfig.is_none() && self.context.is_none() => {
                Config::incluster().map_err(|_| anyhow::anyhow!("{error}"))
            }
            Err(error) => anyhow::bail!("{error}"),
        }
    }
}
