//! The own set and its pods at the API server: read whole, whenever a watch says that something has changed and from time to time,
//! told to the wrapper, and to whoever keeps the label.
//!
//! A watch alone would not do: one that is silent may be broken, and the wrapper removes servers by what it is told. So the file
//! counts from the moment when a consistent read began, and is not renewed by anything less.

use std::error::Error;
use std::fmt::Display;
use std::mem;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::stream::{BoxStream, select};
use futures_util::{Stream, StreamExt as _};
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::api::ListParams;
use kube::core::{Expression, PartialObjectMeta, Selector};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource as _};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::LabelConfig;
use super::desired;
use super::metrics::Metrics;
use crate::common::atomic_file::{self, Kind};
use crate::common::clock;
use crate::common::k8s::watch::pauses;
use crate::common::moment::Moment;
use crate::common::names::label;
use crate::common::protocol::desired_file as file;
use crate::job_backup::eligibility;

/// Pods in one answer: the selector of a set may fit far more pods than it owns, and this program has 64 MiB.
const PAGE: u32 = 50;

/// After a change, until it is read: changes come in groups.
const SETTLE: Duration = Duration::from_millis(100);

/// What one read says of the own pod and of the labels.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    /// When the read began.
    pub at: Instant,
    /// What the label of the own pod says, if it says anything.
    pub own_label: Option<bool>,
    /// The own pod is annotated as having known a leader.
    pub own_formed: bool,
    /// The own pod is to keep a copy of the jobs.
    pub wants_copy: bool,
    /// Another container of it that has the token of its account.
    pub shares_token_with: Option<String>,
    /// Other pods of the set whose labels say that they lead.
    pub rivals: Vec<String>,
    /// The own pod and its set, as other objects name them.
    pub pod: ObjectReference,
    /// See there; bare pods have none.
    pub set: Option<ObjectReference>,
}

/// Where the servers of the own cluster are found. By the set's own selector, since servers that are older than the opt-in have no label
/// of dkron-ha; it never changes.
struct Kin {
    /// The set's name; bare pods have none.
    set: Option<String>,
    selector: Selector,
}

/// Everything that was read at once.
struct Read {
    at: (Moment, Instant),
    own: Pod,
    pods: Vec<Pod>,
    set: Option<StatefulSet>,
}

/// Reads, writes the file, and tells, for ever.
pub(super) async fn follow(
    client: Client,
    config: LabelConfig,
    metrics: Arc<Metrics>,
    tell: watch::Sender<Option<Seen>>,
) {
    let sets = Api::<StatefulSet>::namespaced(client.clone(), &config.namespace);
    let pods = Api::<Pod>::namespaced(client.clone(), &config.namespace);
    let boot = file::boot_id();
    let (mut kin, mut changes, mut last) = (None, None, None);
    let mut was_away = false;
    loop {
        let outcome = timeout(config.pace.api, read(&sets, &pods, &mut kin, &config.pod)).await;
        let outcome = outcome.map_err(Into::into).and_then(|read| read.map_err(Box::<dyn Error + Send + Sync>::from));
        metrics.read(outcome.is_ok());
        let wait = match outcome {
            Ok(mut read) => {
                read.set = read.set.or_else(|| desired::gone_with(last.take()?, &read.own));
                last.clone_from(&read.set);
                if mem::take(&mut was_away) {
                    tracing::info!("the API server answers again");
                    // The watches from before may hang, or wait long until they try again.
                    changes = None;
                }
                write(&read, &config, boot.as_deref());
                tell.send_replace(Some(seen(&read)));
                changes = changes.or_else(|| Some(watched(kin.as_ref()?, &client, &config.namespace)));
                config.pace.confirm
            }
            Err(error) => {
                if !mem::replace(&mut was_away, true) {
                    let error: &dyn Error = &*error;
                    tracing::warn!(
                        error,
                        "the set and its pods cannot be read: the wrapper does without Kubernetes' word soon"
                    );
                }
                config.pace.retry
            }
        };
        change(changes.as_mut().filter(|_| !was_away), wait).await;
    }
}

/// Waits until something may have changed.
async fn change(changes: Option<&mut BoxStream<'static, ()>>, at_most: Duration) {
    let Some(changes) = changes else { return sleep(at_most).await };
    if let Ok(Some(())) = timeout(at_most, changes.next()).await {
        sleep(SETTLE).await;
        while let Ok(Some(())) = timeout(Duration::ZERO, changes.next()).await {}
    }
}

/// Reads the set and its pods; the first time the own pod says which those are.
async fn read(sets: &Api<StatefulSet>, pods: &Api<Pod>, kin: &mut Option<Kin>, own: &str) -> kube::Result<Read> {
    let at = (clock::now().at, Instant::now());
    if kin.is_none() {
        *kin = find_kin(sets, &pods.get(own).await?).await?;
    }
    let listed = match &kin {
        Some(kin) => list(pods, kin).await?,
        None => Vec::new(),
    };
    let own = match listed.iter().find(|pod| pod.metadata.name.as_deref() == Some(own)) {
        Some(own) => own.clone(),
        None => pods.get(own).await?,
    };
    let set = match desired::owner(&own) {
        Some(owner) => sets.get_opt(&owner.name).await?,
        None => None,
    };
    Ok(Read { at, own, pods: listed, set })
}

/// `None` while the set of the own pod is gone.
async fn find_kin(sets: &Api<StatefulSet>, own: &Pod) -> kube::Result<Option<Kin>> {
    let Some(owner) = desired::owner(own) else {
        // Nothing but this label says which bare pods belong together.
        let cluster = own.metadata.labels.as_ref().and_then(|labels| labels.get(label::SERVER_OF));
        let selects = |cluster: &String| Expression::Equal(label::SERVER_OF.into(), cluster.clone()).into();
        return Ok(cluster.map(|cluster| Kin { set: None, selector: selects(cluster) }));
    };
    let spec = sets.get_opt(&owner.name).await?.and_then(|set| set.spec);
    let selector = spec.and_then(|spec| Selector::try_from(spec.selector).ok());
    Ok(selector.map(|selector| Kin { set: Some(owner.name.clone()), selector }))
}

async fn list(pods: &Api<Pod>, kin: &Kin) -> kube::Result<Vec<Pod>> {
    let mut found = Vec::new();
    let mut page = ListParams::default().labels_from(&kin.selector).limit(PAGE);
    loop {
        let listed = pods.list(&page).await?;
        found.extend(listed.items.into_iter().filter(|pod| desired::is_kin(kin.set.as_deref(), pod)));
        match listed.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return Ok(found),
        }
    }
}

fn seen(read: &Read) -> Seen {
    Seen {
        at: read.at.1,
        own_label: desired::leader_label(&read.own),
        own_formed: desired::is_formed(&read.own),
        wants_copy: eligibility::wants_copy(&read.own),
        shares_token_with: eligibility::shares_token_with(&read.own).map(str::to_owned),
        rivals: desired::rivals(read.set.as_ref(), &read.pods, &read.own),
        pod: read.own.object_ref(&()),
        set: read.set.as_ref().map(|set| set.object_ref(&())),
    }
}

/// Writes the file; without it the wrapper goes on, only with less.
fn write(read: &Read, config: &LabelConfig, boot: Option<&str>) {
    let desired = read.set.as_ref().and_then(|set| desired::desired(set, &read.pods, &config.pod));
    let Some((desired, boot)) = desired.zip(boot) else { return };
    let text = file::to_json(&desired, boot, read.at.0).map_err(Into::into);
    let written = text.and_then(|text| atomic_file::write(&config.desired, text.as_bytes(), Kind::News));
    if let Err(error) = written {
        tracing::warn!(%error, path = %config.desired.display(), "not written: the wrapper will not know how many servers are wanted; is the volume full?");
    }
}

/// Something of the set or its pods has changed. Only that it has: what it is now, a read says.
fn watched(kin: &Kin, client: &Client, namespace: &str) -> BoxStream<'static, ()> {
    let of_pods = watcher::Config::default().labels_from(&kin.selector);
    let pods = Api::<PartialObjectMeta<Pod>>::namespaced(client.clone(), namespace);
    let pods = events(watcher(pods, of_pods).backoff(pauses()));
    let Some(set) = &kin.set else { return pods };
    let of_set = watcher::Config::default().fields(&format!("metadata.name={set}"));
    let sets = Api::<PartialObjectMeta<StatefulSet>>::namespaced(client.clone(), namespace);
    select(pods, events(watcher(sets, of_set).backoff(pauses()))).boxed()
}

/// One item for each event; an interruption is worth a read too, and the watch goes on by itself.
fn events<T, E>(stream: impl Stream<Item = Result<T, E>> + Send + 'static) -> BoxStream<'static, ()>
where
    T: Send + 'static,
    E: Display + Send + 'static,
{
    let tell = |event: Result<T, E>| {
        if let Err(error) = event {
            tracing::debug!(%error, "a watch was interrupted");
        }
    };
    stream.map(tell).boxed()
}
