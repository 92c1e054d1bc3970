//! Tells the agents in the namespace where the leader is.
//!
//! An agent's wrapper has no Kubernetes client, may be unable to resolve names, and may have been injected before its
//! cluster existed. So the leader's sidecar sends it the leader's address. It does not decide which agents belong to this
//! cluster: only their wrappers know dkron's join settings.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::Method;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, Client};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::common::names::{env, label};
use crate::common::protocol::announcement::Announcement;
use crate::sidecar::stateful_set::{PAGE_SIZE, Snapshot};
use crate::sidecar::{SidecarConfig, wrapper_client};

/// A new leader repeats its announcement after this time. The interval then doubles, up to [`MAX_INTERVAL`].
const FIRST_INTERVAL: Duration = Duration::from_secs(2);

const MAX_INTERVAL: Duration = Duration::from_secs(60);

const CONCURRENT_REQUESTS: usize = 8;

/// Announces this pod whenever its dkron leads, forever.
pub async fn run(
    client: Client,
    config: SidecarConfig,
    snapshots: watch::Receiver<Option<Snapshot>>,
    mut is_leader: watch::Receiver<bool>,
) {
    let pods = Api::namespaced(client, &config.namespace);
    while is_leader.wait_for(|leads| *leads).await.is_ok() {
        let announce_repeatedly = async {
            let mut interval = FIRST_INTERVAL;
            loop {
                let own_pod = snapshots.borrow().as_ref().and_then(|snapshot| snapshot.announcement.clone());
                if let Some(own_pod) = own_pod
                    && let Err(error) = announce(&pods, &config, &own_pod).await
                {
                    tracing::debug!(%error, "failed to list the agents");
                }
                sleep(interval).await;
                interval = MAX_INTERVAL.min(interval * 2);
            }
        };
        tokio::select! {
            () = announce_repeatedly => {}
            _ = is_leader.wait_for(|leads| !leads) => {}
        }
    }
}

/// Sends `own_pod` to every agent. An agent that cannot be reached is skipped: it can still find the servers by itself.
async fn announce(pods: &Api<Pod>, config: &SidecarConfig, own_pod: &Announcement) -> anyhow::Result<()> {
    let path = own_pod.to_request_path();
    let agents = format!("{}=true,!{}", label::INJECTED, label::SERVER_OF);
    let mut params = ListParams::default().labels(&agents).limit(PAGE_SIZE);
    loop {
        let page = timeout(config.timing.api_timeout, pods.list(&params)).await??;
        let addresses: Vec<_> = page.items.into_iter().filter_map(|pod| wrapper_address(&pod)).collect();
        let send = |ip| wrapper_client::request(config, ip, Method::POST, &path).map(drop);
        stream::iter(addresses).for_each_concurrent(CONCURRENT_REQUESTS, send).await;
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(()),
        }
    }
}

/// The address of an agent's wrapper, if the agent is running and its wrapper listens. Otherwise the port may belong to
/// another program.
fn wrapper_address(pod: &Pod) -> Option<IpAddr> {
    let mut variables =
        pod.spec.iter().flat_map(|spec| &spec.containers).flat_map(|container| container.env.iter().flatten());
    let is_closed =
        variables.any(|variable| variable.name == env::REPORT_RUNS && variable.value.as_deref() == Some("false"));
    let status = pod.status.as_ref().filter(|status| status.phase.as_deref() == Some("Running") && !is_closed)?;
    status.pod_ip.as_ref()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn contacts_only_a_running_agent_whose_wrapper_listens() {
        let address = |phase: &str, report_runs: &str| {
            let container = json!({"name": "dkron", "env": [{"name": env::REPORT_RUNS, "value": report_runs}]});
            let pod = json!({"spec": {"containers": [container]}, "status": {"phase": phase, "podIP": "10.0.0.9"}});
            wrapper_address(&serde_json::from_value(pod).expect("a pod"))
        };
        assert_eq!(address("Running", "true"), Some([10, 0, 0, 9].into()));
        assert_eq!(address("Running", "false"), None);
        assert_eq!(address("Failed", "true"), None);
    }
}
