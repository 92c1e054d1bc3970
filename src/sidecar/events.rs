//! What the wrapper of this pod says, and nobody else's word: Events on the own pod, and the annotation that its cluster has formed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Api, Client};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::metrics::Metrics;
use super::set::Seen;
use super::{LabelConfig, labels, neighbours};
use crate::common::clock;
use crate::common::moment::Moment;
use crate::common::names::{DOMAIN, annotation, injected, path};
use crate::common::protocol::notices::{Notice, Notices};
use crate::common::protocol::state::Owner;

/// What the reporter did: it looked.
const ACTION: &str = "Watching";

/// What was said so long before this program began was told by an earlier life of it.
const EARLIER: Duration = Duration::from_secs(60);

/// An Event says at most so often at a time that something happened: an outage of the API server may last for hours.
const AT_ONCE: u32 = 5;

/// Bytes of a note: Kubernetes takes no more than 1024.
const LONGEST_NOTE: usize = 1000;

/// What was told of one reason.
struct Line {
    text: String,
    count: u32,
    /// It raises the count of its last Event of this reason, whatever the text: another text has another one.
    recorder: Recorder,
}

/// What is read of the wrapper's state.
#[derive(Deserialize)]
pub(super) struct State {
    namespace: String,
    pod: String,
    formed: bool,
    pub owner: Option<Owner>,
}

/// Asks the wrapper and writes, for ever. Whose Events they are is known with the first read.
pub(super) async fn tell(
    client: Client,
    config: LabelConfig,
    metrics: Arc<Metrics>,
    seen: watch::Receiver<Option<Seen>>,
) {
    let began = clock::now().at;
    let pods = Api::<Pod>::namespaced(client.clone(), &config.namespace);
    let (mut lines, mut life, mut formed) = (BTreeMap::<String, Line>::new(), None, false);
    loop {
        sleep(config.pace.notices).await;
        let Some(seen) = seen.borrow().clone() else { continue };
        if !formed && !seen.own_formed && state(&config).await.is_some_and(|state| state.formed) {
            let formed_too = json!({ "annotations": { annotation::FORMED: "true" } });
            formed = labels::patch(&pods, &config.pod, formed_too, config.pace.api).await.is_ok();
        }
        let Some(notices) = ask::<Notices>(&config, path::NOTICES).await else { continue };
        if !notices.is_of(&config.namespace, &config.pod) {
            continue;
        }
        if life.replace(notices.began()) != Some(notices.began()) {
            for line in lines.values_mut() {
                line.count = 0;
            }
        }
        for notice in notices.all() {
            let recorder = || recorder(&client, &config);
            let line = lines.entry(notice.reason.to_string()).or_insert_with(|| {
                let is_old = began.since(Moment(notice.at)) > EARLIER;
                Line { text: notice.text.clone(), count: if is_old { notice.count } else { 0 }, recorder: recorder() }
            });
            if line.text != notice.text {
                (line.text, line.recorder) = (notice.text.clone(), recorder());
            }
            line.count = line.count.max(notice.count.saturating_sub(AT_ONCE));
            while line.count < notice.count && line.write(notice, &seen, &metrics, config.pace.api).await {
                line.count += 1;
            }
        }
    }
}

impl Line {
    /// Writes an Event, or raises its count; says whether nothing is left to be tried.
    async fn write(&self, notice: &Notice, seen: &Seen, metrics: &Metrics, limit: Duration) -> bool {
        let event = Event {
            type_: if notice.warning { EventType::Warning } else { EventType::Normal },
            reason: notice.reason.to_string(),
            note: Some(shortened(&notice.text)),
            action: ACTION.into(),
            secondary: seen.set.clone(),
        };
        publish(&self.recorder, &event, &seen.pod, metrics, limit).await
    }
}

/// Who writes Events in the name of this label updater.
pub(super) fn recorder(client: &Client, config: &LabelConfig) -> Recorder {
    let controller = format!("{DOMAIN}/{}", injected::LABEL_UPDATER);
    Recorder::new(client.clone(), Reporter { controller, instance: Some(config.pod.clone()) })
}

/// Says whether nothing is left to be tried.
pub(super) async fn publish(
    recorder: &Recorder,
    event: &Event,
    about: &ObjectReference,
    metrics: &Metrics,
    limit: Duration,
) -> bool {
    let told = match timeout(limit, recorder.publish(event, about)).await {
        Ok(Ok(())) => "written",
        Ok(Err(error @ kube::Error::Api(_))) => {
            tracing::warn!(%error, event.reason, "Event refused; dkron-ha check tells whether the account has its role");
            "refused"
        }
        _ => "failed",
    };
    metrics.told(told);
    told != "failed"
}

/// What the own wrapper says of itself.
pub(super) async fn state(config: &LabelConfig) -> Option<State> {
    // On the network of a node the port may be another pod's.
    let is_own = |state: &State| (&state.namespace, &state.pod) == (&config.namespace, &config.pod);
    ask::<State>(config, path::STATE).await.filter(is_own)
}

/// What the wrapper says there, if that is understood.
async fn ask<T: DeserializeOwned>(config: &LabelConfig, path: &str) -> Option<T> {
    let (status, text) = neighbours::wrapper(config, path).await.ok()?;
    (status == 200).then(|| serde_json::from_str(&text).ok()).flatten()
}

pub(super) fn shortened(text: &str) -> String {
    text.char_indices().take_while(|(at, _)| *at < LONGEST_NOTE).map(|(_, letter)| letter).collect()
}
