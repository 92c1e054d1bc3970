//! Which cluster a person means, said as to kubectl.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use tokio::runtime::Builder;

use crate::pki::install_provider;

/// kubectl's flags.
#[derive(Debug, Args)]
#[command(next_help_heading = "Cluster")]
pub struct ClusterFlags {
    /// The kubeconfig file [default: $KUBECONFIG, or ~/.kube/config]
    #[arg(long, global = true, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The context of the kubeconfig [default: its current one]
    #[arg(long, global = true, value_name = "NAME")]
    context: Option<String>,
    /// The namespace of dkron
    #[arg(short, long, global = true, value_name = "NAME")]
    pub namespace: Option<String>,
}

impl ClusterFlags {
    /// Does something with a client whose default namespace is the one that is meant.
    pub fn run<T>(&self, work: impl AsyncFnOnce(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        install_provider();
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let mut config = self.config().await.context("no cluster to ask; name one with --kubeconfig")?;
            config.default_namespace = self.namespace.clone().unwrap_or(config.default_namespace);
            // A pod that does not answer comes as 503, which kube would try again for minutes.
            config.default_retry = false;
            work(Client::try_from(config)?).await
        })
    }

    async fn config(&self) -> anyhow::Result<Config> {
        let options = KubeConfigOptions { context: self.context.clone(), ..KubeConfigOptions::default() };
        let read = match &self.kubeconfig {
            Some(file) => Kubeconfig::read_from(file),
            None => Kubeconfig::read(),
        };
        match read {
            Ok(kubeconfig) => Ok(Config::from_custom_kubeconfig(kubeconfig, &options).await?),
            Err(error) if self.kubeconfig.is_none() && self.context.is_none() => {
                Config::incluster().map_err(|_| anyhow::anyhow!("{error}"))
            }
            Err(error) => anyhow::bail!("{error}"),
        }
    }
}
