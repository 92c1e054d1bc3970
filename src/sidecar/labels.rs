//! The label `dkron-ha.io/leader`: on the own pod, and on those of servers that lead no more.

use std::error::Error;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};
use tokio::time::{sleep, timeout};

use super::LabelConfig;
use super::metrics::Metrics;
use super::set::Seen;
use crate::common::names::{injected, label};

/// Between two attempts to take the label away at the end.
const FAREWELL_PAUSE: Duration = Duration::from_millis(250);

/// Why a patch is not known to have been carried out.
#[derive(Debug, thiserror::Error)]
pub(super) enum PatchError {
    #[error("no answer from the API server within {0:?}")]
    TimedOut(Duration),
    #[error("the request failed: {0}")]
    Failed(#[source] kube::Error),
}

/// What is known of the labels.
pub(super) struct Labels<'a> {
    pods: Api<Pod>,
    config: &'a LabelConfig,
    metrics: &'a Metrics,
    /// What the own one says, where that is known, and since when.
    own: (Option<bool>, Instant),
    /// Since when this server leads.
    reigns: Option<Instant>,
    /// When a patch failed last, if none was accepted since.
    failed: Option<Instant>,
    /// The read whose rivals have lost their labels.
    cleared: Option<Instant>,
}

impl<'a> Labels<'a> {
    /// Nothing is known yet: a container that died may have left anything.
    pub fn new(client: Client, config: &'a LabelConfig, metrics: &'a Metrics) -> Self {
        let pods = Api::namespaced(client, &config.namespace);
        Self { pods, config, metrics, own: (None, Instant::now()), reigns: None, failed: None, cleared: None }
    }

    /// Makes them true: dkron `leads` or does not, and they were `seen` so.
    pub async fn keep(&mut self, leads: bool, seen: Option<&Seen>) {
        let pace = self.config.pace;
        self.reigns = if leads { self.reigns.or(Some(Instant::now())) } else { None };
        // Somebody may have changed it since it was written.
        if let Some(seen) = seen.filter(|seen| seen.at > self.own.1) {
            self.own = (seen.own_label, seen.at);
        }
        if self.failed.is_some_and(|failed| failed.elapsed() < pace.retry) {
            return;
        }
        if self.own.0 != Some(leads) && !self.write(leads).await {
            return;
        }
        // A leader that died leaves its label behind. Who has led for a moment, and has seen the labels since, takes it away.
        let reigns = self.reigns.filter(|since| since.elapsed() >= pace.reign);
        let news = |seen: &&Seen| reigns.is_some_and(|since| seen.at >= since) && self.cleared != Some(seen.at);
        let Some(seen) = seen.filter(news) else { return };
        for rival in &seen.rivals {
            if !self.set(rival, false).await {
                return;
            }
        }
        self.cleared = Some(seen.at);
    }

    /// The last word is `"false"`, if the API server takes it in time.
    pub async fn farewell(&mut self) {
        let limit = self.config.pace.farewell;
        let attempts = async {
            while !self.write(false).await {
                sleep(FAREWELL_PAUSE).await;
            }
        };
        if timeout(limit, attempts).await.is_err() {
            tracing::error!("the label could not be taken away in time; the next leader does that");
        }
    }

    /// Writes the own one; says whether that is known to be done.
    async fn write(&mut self, leads: bool) -> bool {
        let done = self.set(&self.config.pod, leads).await;
        self.metrics.patched(leads, done);
        self.own = (done.then_some(leads), Instant::now());
        done
    }

    async fn set(&mut self, pod: &str, leads: bool) -> bool {
        let labels = json!({ "labels": { label::LEADER: leads.to_string() } });
        match patch(&self.pods, pod, labels, self.config.pace.api).await {
            Ok(()) => {
                tracing::info!(pod, leader = leads, "label written");
                self.failed = None;
                true
            }
            Err(error) => {
                // An outage is told once, with what led to it: kube alone says no more than "client error (Connect)".
                if self.failed.replace(Instant::now()).is_none() {
                    let error: &dyn Error = &error;
                    tracing::warn!(
                        error,
                        pod,
                        leader = leads,
                        "label not written, trying again; the leader's Service may mislead; run dkron-ha check"
                    );
                }
                false
            }
        }
    }
}

/// Changes the metadata of a pod, and asks for no more than that in return.
pub(super) async fn patch(pods: &Api<Pod>, pod: &str, metadata: Value, limit: Duration) -> Result<(), PatchError> {
    let params = PatchParams { field_manager: Some(injected::LABEL_UPDATER.into()), ..PatchParams::default() };
    let body = Patch::Merge(json!({ "metadata": metadata }));
    match timeout(limit, pods.patch_metadata(pod, &params, &body)).await {
        Ok(answer) => answer.map(drop).map_err(PatchError::Failed),
        Err(_) => Err(PatchError::TimedOut(limit)),
    }
}
