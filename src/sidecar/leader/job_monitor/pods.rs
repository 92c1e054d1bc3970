//! Watches the injected pods of the namespace. Followers do this too, because the status of a deleted pod is gone by the
//! time that another server has become the leader.

use std::collections::BTreeMap;

use futures_util::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::runtime::watcher::Event;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, ResourceExt as _};
use tokio::sync::watch;

use super::proof::Terminations;
use crate::common::k8s::watch::reconnect_backoff;
use crate::common::names::label;
use crate::health::PodSummary;
use crate::sidecar::leader::context::Context;
use crate::sidecar::stateful_set::PAGE_SIZE;

#[derive(Default)]
pub struct Pods {
    pub terminations: watch::Sender<Terminations>,
    /// The pods that exist, by name. `None` until they have been listed.
    pub summaries: watch::Sender<Option<Summaries>>,
}

type Summaries = BTreeMap<String, PodSummary>;

impl Pods {
    /// Runs forever.
    pub async fn watch(&self, context: &Context) {
        let pods = Api::<Pod>::namespaced(context.client.clone(), &context.config.namespace);
        let filter = watcher::Config::default().labels(&format!("{}=true", label::INJECTED)).page_size(PAGE_SIZE);
        let mut events = watcher(pods, filter).backoff(reconnect_backoff()).boxed();
        let mut listed = Summaries::new();
        while let Some(event) = events.next().await {
            if let Ok(Event::InitApply(pod) | Event::Apply(pod) | Event::Delete(pod)) = &event {
                self.terminations.send_modify(|terminations| terminations.record(pod));
            }
            match event {
                Ok(Event::Init) => listed.clear(),
                Ok(Event::InitApply(pod)) => {
                    listed.extend(PodSummary::new(&pod).map(|summary| (pod.name_any(), summary)));
                }
                Ok(Event::InitDone) => drop(self.summaries.send_replace(Some(std::mem::take(&mut listed)))),
                Ok(Event::Apply(pod)) => self.replace(pod.name_any(), PodSummary::new(&pod)),
                Ok(Event::Delete(pod)) => self.replace(pod.name_any(), None),
                Err(error) => tracing::debug!(%error, "the watch of dkron containers was interrupted"),
            }
        }
    }

    fn replace(&self, name: String, summary: Option<PodSummary>) {
        self.summaries.send_modify(|summaries| {
            let summaries = summaries.get_or_insert_default();
            summaries.remove(&name);
            summaries.extend(summary.map(|summary| (name, summary)));
        });
    }
}
