//! Passes on to Kubernetes what this pod's wrapper reports.
//!
//! A notice is a message that the wrapper queues for the sidecar, which publishes it as an Event on the pod. The
//! wrapper keeps only the latest notice for each Event reason, with the number of times that the reason has occurred.
//! This module also sets the pod annotation `dkron-ha.io/formed` once the wrapper reports that its cluster has had a
//! leader, and warns if dkron keeps rejecting the sidecar's credentials.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::runtime::events::{Event, EventType, Recorder, Reporter};
use kube::{Api, Client};
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::metrics::Metrics;
use super::stateful_set::Snapshot;
use super::{SidecarConfig, labels, wrapper_client};
use crate::common::clock;
use crate::common::diagnostics;
use crate::common::moment::Moment;
use crate::common::names::{DOMAIN, annotation, injected, path};
use crate::common::protocol::notices::{Notice, Notices};
use crate::common::protocol::state::{DiskOwner, SerfMember};

/// The `action` field of the Events that the sidecar publishes for the wrapper's messages (`Notice`).
const EVENT_ACTION: &str = "Watching";

/// If a message from the wrapper (`Notice`) was already this old when the sidecar started, it is not published as an
/// Event, because a previous sidecar process is assumed to have done that.
const ALREADY_PUBLISHED_AGE: Duration = Duration::from_secs(60);

/// If a wrapper message (`Notice`) has occurred more often than this since it was last published as an Event, only this
/// many occurrences are published, and the rest are skipped. The limit is needed because an API server outage can last
/// for hours and leave a large backlog.
const MAX_BACKLOG: u32 = 5;

/// The length at which an Event's `note` (its message) is truncated. Kubernetes rejects an Event whose note exceeds
/// 1024 bytes.
const MAX_NOTE_BYTES: usize = 1000;

/// dkron must have rejected the sidecar for this many polls before that is reported. The first rejections are normal if
/// only the wrapper knows the login.
const REJECTIONS_BEFORE_REPORT: u32 = 5;

/// Tracks which of the wrapper's messages with one Event `reason` have already been published as Events.
struct EventSeries {
    text: String,
    /// How many occurrences of the wrapper's message with this Event reason have been published or skipped.
    count: u32,
    /// Publishes the Events. It is replaced with a new `Recorder` whenever the message text changes, because a kube
    /// `Recorder` only increments the count of its last Event with the same reason, and would never publish the new
    /// text.
    recorder: Recorder,
}

/// The fields that the sidecar needs from the JSON document in which the wrapper reports its state.
#[derive(Deserialize)]
pub(super) struct WrapperState {
    /// The leader that dkron knows.
    pub leader: Option<IgnoredAny>,
    #[serde(default)]
    pub members: Vec<SerfMember>,
    namespace: String,
    pod: String,
    #[serde(default)]
    pub cluster: String,
    formed: bool,
    pub owner: Option<DiskOwner>,
}

/// Polls the wrapper for its messages (`Notice`) and publishes them as Events, forever. An Event needs a reference to
/// the pod object, so nothing is published until `snapshots` delivers the first read of this pod.
pub(super) async fn run(
    client: Client,
    config: SidecarConfig,
    metrics: Arc<Metrics>,
    snapshots: watch::Receiver<Option<Snapshot>>,
) {
    let mut publisher = NoticePublisher {
        client: &client,
        config: &config,
        metrics: &metrics,
        sidecar_started: clock::now().at,
        series_by_reason: BTreeMap::new(),
    };
    let pods = Api::<Pod>::namespaced(client.clone(), &config.namespace);
    let mut wrapper_started = None;
    let mut has_annotated = false;
    let mut rejections = 0_u32;
    loop {
        sleep(config.timing.notice_poll_interval).await;
        let notices = fetch_json::<Notices>(&config, path::NOTICES).await;
        let notices = notices.filter(|notices| notices.is_from(&config.namespace, &config.pod));
        if let Some(notices) = &notices {
            config.dkron.observed.set_port(notices.dkron_port);
        }
        let Some(snapshot) = snapshots.borrow().clone() else { continue };
        rejections = if config.dkron.observed.is_rejected() { rejections.saturating_add(1) } else { 0 };
        if rejections == REJECTIONS_BEFORE_REPORT && !report_rejection(&client, &config, &snapshot, &metrics).await {
            // The next poll then reaches the limit again, and retries the Event.
            rejections -= 1;
        }
        let lacks_annotation = !has_annotated && !snapshot.has_formed_annotation;
        if lacks_annotation && fetch_wrapper_state(&config).await.is_some_and(|state| state.formed) {
            let metadata = json!({ "annotations": { annotation::FORMED: "true" } });
            has_annotated =
                labels::patch_metadata(&pods, &config.pod, metadata, config.timing.api_timeout).await.is_ok();
        }

        let Some(notices) = notices else { continue };
        // If the wrapper has restarted, it counts the occurrences of each message from zero again, so reset the counts
        // of published occurrences too.
        if wrapper_started != Some(notices.began()) {
            wrapper_started = Some(notices.began());
            for series in publisher.series_by_reason.values_mut() {
                series.count = 0;
            }
        }
        for notice in notices.all() {
            publisher.publish_new_occurrences(notice, &snapshot).await;
        }
    }
}

/// Publishes each occurrence of a notice once, although the wrapper serves the same notices at every poll.
struct NoticePublisher<'a> {
    client: &'a Client,
    config: &'a SidecarConfig,
    metrics: &'a Metrics,
    sidecar_started: Moment,
    series_by_reason: BTreeMap<String, EventSeries>,
}

impl NoticePublisher<'_> {
    /// Stops at a failure. The remaining occurrences are then published after the next poll.
    async fn publish_new_occurrences(&mut self, notice: &Notice, snapshot: &Snapshot) {
        let Self { client, config, metrics, sidecar_started, .. } = *self;
        let series = self.series_by_reason.entry(notice.reason.to_string()).or_insert_with(|| {
            let is_already_published = sidecar_started.since(Moment(notice.at)) > ALREADY_PUBLISHED_AGE;
            let count = if is_already_published { notice.count } else { 0 };
            EventSeries { text: notice.text.clone(), count, recorder: new_recorder(client, config) }
        });
        if series.text != notice.text {
            series.text.clone_from(&notice.text);
            series.recorder = new_recorder(client, config);
        }
        series.count = series.count.max(notice.count.saturating_sub(MAX_BACKLOG));
        while series.count < notice.count && series.publish(notice, snapshot, metrics, config.timing.api_timeout).await
        {
            series.count += 1;
        }
    }
}

/// Warns that dkron rejects the sidecar's credentials. Returns `false` if the attempt should be retried.
async fn report_rejection(client: &Client, config: &SidecarConfig, snapshot: &Snapshot, metrics: &Metrics) -> bool {
    let code = diagnostics::CREDENTIALS_REJECTED;
    let note = format!(
        "{code}: {} with HTTP 401 or 403; if dkron uses ACLs, name a Secret with a token in the annotation \
         {DOMAIN}/acl-token-secret; see {}",
        code.title(),
        code.docs_link()
    );
    tracing::warn!("{note}");
    let event = new_event(EventType::Warning, EVENT_ACTION, "CredentialsRejected", &note);
    let event = Event { secondary: snapshot.set.clone(), ..event };
    publish(&new_recorder(client, config), &event, &snapshot.pod, metrics, config.timing.api_timeout).await
}

impl EventSeries {
    /// Creates the Event or increments its count. Returns `false` if the attempt should be retried.
    async fn publish(&self, notice: &Notice, snapshot: &Snapshot, metrics: &Metrics, limit: Duration) -> bool {
        let type_ = if notice.warning { EventType::Warning } else { EventType::Normal };
        let event = new_event(type_, EVENT_ACTION, &notice.reason, &notice.text);
        let event = Event { secondary: snapshot.set.clone(), ..event };
        publish(&self.recorder, &event, &snapshot.pod, metrics, limit).await
    }
}

/// Creates a recorder that names this sidecar as the reporter of its Events.
pub(super) fn new_recorder(client: &Client, config: &SidecarConfig) -> Recorder {
    let controller = format!("{DOMAIN}/{}", injected::SIDECAR_CONTAINER);
    Recorder::new(client.clone(), Reporter { controller, instance: Some(config.pod.clone()) })
}

/// Publishes an Event. Returns `false` if the attempt should be retried: the API server was unreachable, overloaded or
/// failing. An Event that it rejected for any other reason is not retried.
pub(super) async fn publish(
    recorder: &Recorder,
    event: &Event,
    regarding: &ObjectReference,
    metrics: &Metrics,
    limit: Duration,
) -> bool {
    let outcome = match timeout(limit, recorder.publish(event, regarding)).await {
        Ok(Ok(())) => "written",
        Ok(Err(kube::Error::Api(status))) if status.code == 429 || status.code >= 500 => "failed",
        Ok(Err(error @ kube::Error::Api(_))) => {
            tracing::warn!(
                %error,
                event.reason,
                "the API server rejected an Event; run dkron-ha check to verify the ServiceAccount's permissions"
            );
            "refused"
        }
        _ => "failed",
    };
    metrics.record_event(outcome);
    outcome != "failed"
}

/// Fetches the state of this pod's wrapper.
pub(super) async fn fetch_wrapper_state(config: &SidecarConfig) -> Option<WrapperState> {
    // Ignore a response that names another pod. With `hostNetwork`, the wrapper's port may belong to the wrapper of
    // another pod.
    let is_own_pod = |state: &WrapperState| state.namespace == config.namespace && state.pod == config.pod;
    fetch_json::<WrapperState>(config, path::STATE).await.filter(is_own_pod)
}

/// Fetches a JSON document from the wrapper. Returns `None` if the request fails or the response cannot be parsed.
async fn fetch_json<T: DeserializeOwned>(config: &SidecarConfig, path: &str) -> Option<T> {
    wrapper_client::get(config, path).await.ok()?.json()
}

/// Builds an Event, with the characters of `note` that start within its first [`MAX_NOTE_BYTES`] bytes.
pub(super) fn new_event(type_: EventType, action: &str, reason: &str, note: &str) -> Event {
    let kept = note.char_indices().take_while(|(offset, _)| *offset < MAX_NOTE_BYTES);
    let note = Some(kept.map(|(_, character)| character).collect());
    Event { type_, reason: reason.into(), note, action: action.into(), secondary: None }
}
