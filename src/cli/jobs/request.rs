//! Puts a [request](crate::job_runs::repair) on the leader's pod, and follows the sidecar's reply.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::sleep;

use crate::cli::api_client::find_leader_pod;
use crate::cli::cluster_health::fetch_jobs_status;
use crate::common::diagnostics::RUNS_NOT_CHECKED;
use crate::common::job_error::JobError;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::job_runs::repair::{Reply, Request};

pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// How long to wait for a new leader's first check of the runs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the leader's sidecar has checked the runs that were due before its scheduler started, and returns the time
/// up to which it has checked them. Fails if that sidecar takes no requests.
pub async fn wait_until_checked(client: &Client, set: Option<&str>) -> anyhow::Result<Timestamp> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    loop {
        let pod = find_leader_pod(client, set).await?;
        let status = fetch_jobs_status(client, &pod).await?;
        let (name, namespace) = (pod.metadata.name(), client.default_namespace());
        let problem = match status.audit {
            Some(audit) if audit.replies.is_none() => {
                format!("the sidecar of {name} is too old for this; restart the servers to upgrade it")
            }
            Some(audit) if Some(audit.checked_until) >= status.running_since => return Ok(audit.checked_until),
            _ if Instant::now() >= deadline => format!(
                "the sidecar of {name} has not checked the runs, or is too old to; see `dkron-ha status -n {namespace}`"
            ),
            _ => {
                sleep(POLL_INTERVAL).await;
                continue;
            }
        };
        bail!(JobError::new(RUNS_NOT_CHECKED, problem));
    }
}

/// A request that follows the leadership from pod to pod.
pub struct Posted<'a> {
    client: &'a Client,
    set: Option<&'a str>,
    request: Request,
    /// The pods that may have the annotation.
    pods: Vec<String>,
}

impl<'a> Posted<'a> {
    pub fn new(client: &'a Client, set: Option<&'a str>, request: Request) -> Self {
        Self { client, set, request, pods: Vec::new() }
    }

    /// Makes sure that the leader has the request, and returns its reply if it has one yet.
    pub async fn poll(&mut self) -> anyhow::Result<Option<Reply>> {
        let pod = find_leader_pod(self.client, self.set).await?;
        let (name, key) = (pod.metadata.name(), self.request.annotation());
        if pod.metadata.annotation(&key).is_none() {
            self.pods.push(name.to_owned());
            let result = annotate(self.client, name, &key, Some(serde_json::to_string(&self.request)?)).await;
            result.with_context(|| format!("cannot patch the pod {name}"))?;
        }
        let replies = fetch_jobs_status(self.client, &pod).await?.audit.and_then(|audit| audit.replies);
        Ok(replies.into_iter().flatten().find(|reply| reply.id == self.request.id))
    }

    /// Removes the request. One that stays behind expires, so a failure does not fail the command.
    pub async fn withdraw(mut self) {
        self.pods.dedup();
        for pod in &self.pods {
            let _ = annotate(self.client, pod, &self.request.annotation(), None).await;
        }
    }
}

/// Sets or removes an annotation of a pod.
pub async fn annotate(client: &Client, pod: &str, key: &str, value: Option<String>) -> kube::Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {key: value}}}));
    let pods = Api::<Pod>::default_namespaced(client.clone());
    pods.patch_metadata(pod, &PatchParams::default(), &patch).await.map(drop)
}
