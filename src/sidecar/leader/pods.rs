//! Watches the injected pods of the namespace. Followers do this too, because the status of a deleted pod is gone by the
//! time that another server has become the leader.

use k8s_openapi::api::core::v1::Pod;
use kube::Api;
use kube::api::ListParams;
use kube::runtime::watcher::Event;
use tokio::sync::watch;

use crate::common::k8s::cache::Cache;
use crate::common::k8s::watch::watch_forever;
use crate::common::names::label;
use crate::health::PodSummary;
use crate::job_runs::unblock::proof::Terminations;

#[derive(Default)]
pub struct Pods {
    pub terminations: watch::Sender<Terminations>,
    summaries: Cache<PodSummary>,
}

impl Pods {
    /// Runs forever.
    pub async fn watch(&self, pods: Api<Pod>) {
        let filter = ListParams::default().labels(&format!("{}=true", label::INJECTED));
        let record = |event: &Event<Pod>| {
            if let Event::InitApply(pod) | Event::Apply(pod) | Event::Delete(pod) = event {
                self.terminations.send_modify(|terminations| terminations.record(pod));
            }
            self.summaries.apply(event, PodSummary::new);
        };
        watch_forever(pods, filter, record).await;
    }

    /// Returns a receiver that is notified of each change of a pod.
    pub fn changes(&self) -> watch::Receiver<Terminations> {
        self.terminations.subscribe()
    }

    /// Returns `None` until the pods have been listed.
    pub fn list(&self, namespace: &str) -> Option<Vec<PodSummary>> {
        self.summaries.has_synced().then(|| self.summaries.list(namespace))
    }
}
