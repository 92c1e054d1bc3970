//! The kubectl-style flags that select a Kubernetes cluster and namespace, and the client that is built from them.

use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;
use kube::config::{Cluster, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use tokio::runtime::Builder;

use super::http_proxy::Proxy;
use crate::pki::install_provider;

#[derive(Debug, Default, Args)]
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
    /// The flags that make kubectl select the same cluster, each after a space and quoted for a shell.
    pub fn for_kubectl(&self) -> String {
        let flag = |name: &str, value: &str| format!(" --{name}='{}'", value.replace('\'', r"'\''"));
        let kubeconfig = self.kubeconfig.iter().map(|path| flag("kubeconfig", &path.to_string_lossy()));
        kubeconfig.chain(self.context.iter().map(|context| flag("context", context))).collect()
    }

    /// Runs `work` on a new runtime, with a client whose default namespace is `--namespace` or that of the context.
    pub fn with_client<T>(&self, work: impl AsyncFnOnce(Client) -> anyhow::Result<T>) -> anyhow::Result<T> {
        install_provider();
        Builder::new_current_thread().enable_all().build()?.block_on(async {
            let mut route = self
                .load_route()
                .await
                .context("failed to load the Kubernetes configuration; check --kubeconfig and --context")?;
            if let Some(namespace) = &self.namespace {
                route.config.default_namespace.clone_from(namespace);
            }
            // Disable kube's automatic retries. The API server's pod proxy returns 503 for an unreachable pod, which
            // kube would otherwise retry for minutes.
            route.config.default_retry = false;
            work(route.into_client()?).await
        })
    }

    /// Loads the kubeconfig. If it cannot be read, and neither `--kubeconfig` nor `--context` was given, falls back to
    /// the in-cluster configuration.
    pub async fn load_route(&self) -> anyhow::Result<Route> {
        let loaded = match &self.kubeconfig {
            Some(file) => Kubeconfig::read_from(file),
            None => Kubeconfig::read(),
        };
        match loaded {
            Ok(kubeconfig) => Route::from_kubeconfig(kubeconfig, self.context.clone()).await,
            Err(error) if self.kubeconfig.is_none() && self.context.is_none() => {
                let config = Config::incluster().map_err(|_| anyhow::anyhow!("{error}"))?;
                Ok(Route { config, proxy: ProxySettings::Ignored })
            }
            Err(error) => anyhow::bail!("{error}"),
        }
    }
}

/// How to reach an API server.
pub struct Route {
    config: Config,
    proxy: ProxySettings,
}

enum ProxySettings {
    /// The in-cluster configuration never uses a proxy, although some platforms set `HTTPS_PROXY` in every container.
    Ignored,
    /// The kubeconfig's `proxy-url` applies, or else the environment.
    Honoured { proxy_url: Option<String> },
}

impl Route {
    async fn from_kubeconfig(mut kubeconfig: Kubeconfig, context: Option<String>) -> anyhow::Result<Self> {
        // A placeholder keeps kube from parsing the real `proxy-url` or `HTTPS_PROXY`, and failing on an unused one.
        let proxy_url = find_cluster(&mut kubeconfig, context.as_deref())
            .and_then(|cluster| cluster.proxy_url.replace("http://placeholder".into()));
        let options = KubeConfigOptions { context, ..KubeConfigOptions::default() };
        let mut config = Config::from_custom_kubeconfig(kubeconfig, &options).await?;
        config.proxy_url = None;
        // A credential plugin may ask for the cluster's settings, and must not see the placeholder.
        if let Some(cluster) = config.auth_info.exec.as_mut().and_then(|plugin| plugin.cluster.as_mut()) {
            cluster.proxy_url.clone_from(&proxy_url);
        }
        Ok(Self { config, proxy: ProxySettings::Honoured { proxy_url } })
    }

    /// Creates the client, which goes through a proxy if kubectl would.
    pub fn into_client(self) -> anyhow::Result<Client> {
        let proxy = match &self.proxy {
            ProxySettings::Ignored => None,
            ProxySettings::Honoured { proxy_url } => {
                Proxy::select(&self.config.cluster_url, proxy_url.as_deref(), |name| std::env::var(name).ok())?
            }
        };
        match proxy {
            Some(proxy) => proxy.into_client(self.config),
            None => Ok(Client::try_from(self.config)?),
        }
    }
}

/// Returns the cluster of `context`, or of the current context.
fn find_cluster<'a>(kubeconfig: &'a mut Kubeconfig, context: Option<&str>) -> Option<&'a mut Cluster> {
    let name = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|context| context.name == name)?.context.as_ref()?;
    kubeconfig.clusters.iter_mut().find(|cluster| cluster.name == context.cluster)?.cluster.as_mut()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kubectl_gets_the_same_kubeconfig_and_context() {
        let flags = ClusterFlags { kubeconfig: Some("/a b".into()), context: Some("it's".into()), namespace: None };
        assert_eq!(flags.for_kubectl(), r" --kubeconfig='/a b' --context='it'\''s'");
        assert_eq!(ClusterFlags::default().for_kubectl(), "");
    }
}
