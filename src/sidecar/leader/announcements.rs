//! Tells the agents in the namespace where the leader is.
//!
//! An agent's wrapper has no Kubernetes client, may be unable to resolve names, and may have been injected before its
//! cluster existed. So the leader's sidecar sends it the leader's address. It does not decide which agents belong to this
//! cluster: only their wrappers know dkron's join settings.

use std::net::IpAddr;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use hyper::Method;
use tokio::sync::watch;
use tokio::time::sleep;

use super::context::Context;
use super::pods::Pods;
use crate::common::protocol::announcement::Announcement;
use crate::health::PodSummary;
use crate::sidecar::{SidecarConfig, wrapper_client};

/// A new leader repeats its announcement after this time. The interval then doubles, up to [`MAX_INTERVAL`].
const FIRST_INTERVAL: Duration = Duration::from_secs(2);

const MAX_INTERVAL: Duration = Duration::from_secs(60);

const CONCURRENT_REQUESTS: usize = 8;

/// Announces this pod whenever its dkron leads, forever.
pub async fn run(context: &Context, pods: &Pods, mut is_leader: watch::Receiver<bool>) {
    while is_leader.wait_for(|leads| *leads).await.is_ok() {
        let announce_repeatedly = async {
            let mut interval = FIRST_INTERVAL;
            loop {
                let own_pod = context.snapshots.borrow().as_ref().and_then(|snapshot| snapshot.announcement.clone());
                let Some((own_pod, pods)) = own_pod.zip(pods.list(context)) else {
                    sleep(context.config.timing.retry_delay).await;
                    continue;
                };
                announce(pods, &context.config, &own_pod).await;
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
async fn announce(pods: Vec<PodSummary>, config: &SidecarConfig, own_pod: &Announcement) {
    let path = own_pod.to_request_path();
    let addresses: Vec<_> = pods.into_iter().filter_map(|pod| agent_address(&pod)).collect();
    let send = |ip| wrapper_client::request(config, ip, Method::POST, &path).map(drop);
    stream::iter(addresses).for_each_concurrent(CONCURRENT_REQUESTS, send).await;
}

/// The address of an agent's wrapper, if the agent is running and its wrapper listens. Otherwise the port may belong to
/// another program.
fn agent_address(pod: &PodSummary) -> Option<IpAddr> {
    pod.ips.first().copied().filter(|_| !pod.is_server && pod.running_since.is_some() && pod.wrapper_port.is_some())
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    #[test]
    fn contacts_only_a_running_agent_whose_wrapper_listens() {
        let ip = IpAddr::from([10, 0, 0, 9]);
        let running_since = Some(Timestamp::UNIX_EPOCH);
        let agent = PodSummary { ips: vec![ip], running_since, wrapper_port: Some(8947), ..PodSummary::default() };
        assert_eq!(agent_address(&agent), Some(ip));
        assert_eq!(agent_address(&PodSummary { wrapper_port: None, ..agent.clone() }), None);
        assert_eq!(agent_address(&PodSummary { running_since: None, ..agent.clone() }), None);
        assert_eq!(agent_address(&PodSummary { is_server: true, ..agent }), None);
    }
}
