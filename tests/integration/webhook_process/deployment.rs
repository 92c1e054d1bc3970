//! Simulates the Deployment in `deploy/`: two replicas behind a Service. A rollout starts a new replica before it stops
//! an old one (`maxSurge: 1`, `maxUnavailable: 0`).

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use test_support::report::Times;
use tokio::task::JoinSet;
use tokio_rustls::TlsConnector;

use crate::api_server::ApiServer;
use crate::proxy::{Lag, Proxy};
use crate::replica::{Replica, ReplicaConfig};

const REPLICAS: usize = 2;
/// The number of API servers in a highly available control plane.
const API_SERVERS: usize = 3;

/// The webhook's replicas, and the API servers that call them.
pub struct Deployment<'a> {
    config: ReplicaConfig<'a>,
    /// The Service's endpoints, oldest first.
    replicas: VecDeque<Replica>,
    /// One task for each replica that has received SIGTERM. The task returns how long the shutdown took.
    terminating: JoinSet<Result<Duration>>,
    pub api_servers: Vec<Arc<ApiServer>>,
    /// How long each change to the Service's endpoints took to reach each node's simulated kube-proxy.
    pub proxy_lags: Times,
    /// The time from SIGTERM to exit, for each replica.
    pub shutdown_times: Times,
}

impl<'a> Deployment<'a> {
    /// Starts the replicas and waits until they are ready. Every node's simulated kube-proxy knows these first replicas
    /// at once, without the delay that applies to later endpoint changes.
    pub async fn start(
        config: ReplicaConfig<'a>,
        proxy_lag: Lag,
        tls: &TlsConnector,
        idle_timeout: Duration,
    ) -> Result<Self> {
        let mut replicas = VecDeque::new();
        for _ in 0..REPLICAS {
            replicas.push_back(start_ready_replica(&config).await?);
        }
        let endpoints = webhook_addresses(&replicas);
        let new_api_server = |_| Arc::new(ApiServer::new(Proxy::new(proxy_lag, &endpoints), tls.clone(), idle_timeout));
        Ok(Self {
            config,
            replicas,
            terminating: JoinSet::new(),
            api_servers: (0..API_SERVERS).map(new_api_server).collect(),
            proxy_lags: Times::default(),
            shutdown_times: Times::default(),
        })
    }

    /// Replaces every replica. Kubernetes does not count terminating pods as replicas, so this waits only for the new
    /// replicas to become ready, and not for the old ones to exit.
    pub async fn restart(&mut self) -> Result<()> {
        for _ in 0..REPLICAS {
            let new_replica = start_ready_replica(&self.config).await?;
            self.replicas.push_back(new_replica);
            self.publish_endpoints();
            let old_replica = self.replicas.pop_front().context("the Deployment has no replicas")?;
            old_replica.send_signal(Signal::TERM)?;
            self.publish_endpoints();
            self.terminating.spawn(wait_for_shutdown(old_replica, Instant::now()));
        }
        Ok(())
    }

    /// Waits until every replica that has received SIGTERM has exited with code 0.
    pub async fn wait_for_terminating_replicas(&mut self) -> Result<()> {
        while let Some(shutdown_time) = self.terminating.join_next().await {
            self.shutdown_times.push(shutdown_time??);
        }
        Ok(())
    }

    /// Kills the oldest replica and returns its address. Each node's simulated kube-proxy keeps routing to that address
    /// until, after a random delay, it learns of the removal.
    pub async fn kill_oldest(&mut self) -> Result<SocketAddr> {
        let mut replica = self.replicas.pop_front().context("the Deployment has no replicas")?;
        replica.send_signal(Signal::KILL)?;
        self.publish_endpoints();
        replica.wait_for_exit().await?;
        Ok(replica.webhook_address())
    }

    /// Sends the Service's current endpoints to every node's simulated kube-proxy.
    fn publish_endpoints(&mut self) {
        let endpoints = webhook_addresses(&self.replicas);
        for api_server in &self.api_servers {
            self.proxy_lags.push(api_server.proxy.update_endpoints(&endpoints));
        }
    }
}

fn webhook_addresses(replicas: &VecDeque<Replica>) -> Vec<SocketAddr> {
    replicas.iter().map(Replica::webhook_address).collect()
}

async fn start_ready_replica(config: &ReplicaConfig<'_>) -> Result<Replica> {
    let mut replica = Replica::spawn(config)?;
    replica.wait_until_ready().await?;
    Ok(replica)
}

/// Waits for a replica to exit successfully, and returns the time since `signalled_at`.
async fn wait_for_shutdown(mut replica: Replica, signalled_at: Instant) -> Result<Duration> {
    let status = replica.wait_for_exit().await?;
    ensure!(status.success(), "a replica exited with {status} after SIGTERM:\n{}", replica.log());
    Ok(signalled_at.elapsed())
}
