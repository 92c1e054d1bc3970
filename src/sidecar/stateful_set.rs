//! Reads this pod's StatefulSet and its pods from the API server, writes `desired.json` for the wrapper, and publishes
//! a [`Snapshot`] for the sidecar's other tasks.
//!
//! The objects are read again periodically, and whenever a watch reports a change. The watches only trigger reads, and
//! are never taken as proof that nothing changed, because a silent watch may be broken. The wrapper removes servers
//! from Raft based on `desired.json`, so the file must not look newer than its data. Only a consistent read from the
//! API server therefore renews the file, and the file's age counts from the start of that read.

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::FutureExt as _;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::jiff::Timestamp;
use kube::api::ListParams;
use kube::core::{Expression, PartialObjectMeta, Selector};
use kube::{Api, Client, Resource as _};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::SidecarConfig;
use super::desired;
use super::metrics::Metrics;
use crate::common::atomic_file::{self, WriteMode};
use crate::common::clock;
use crate::common::config::options::UnblockMode;
use crate::common::k8s::backup_heartbeat::ServerLife;
use crate::common::k8s::list::{self, Measured};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::k8s::watch::watch_forever;
use crate::common::moment::Moment;
use crate::common::names::{annotation, label};
use crate::common::protocol::announcement::Announcement;
use crate::common::protocol::desired_file;
use crate::health::Replicas;
use crate::job_runs::catch_up::{self, Window};
use crate::job_runs::overview::response::UnblockRequest;
use crate::job_runs::requests::Request;

/// The delay between a watch event and the read of the StatefulSet and its pods that it triggers. Changes tend to come
/// in bursts, and the delay lets one read cover a whole burst.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);

/// What the sidecar's other tasks need to know from one read of this pod, its StatefulSet and its peers.
#[derive(Clone, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the pod")]
pub(super) struct Snapshot {
    pub read_started: Instant,
    /// The name of this pod's dkron cluster.
    pub cluster: Option<String>,
    /// This pod's leader label, or `None` if it is missing or invalid.
    pub leader_label: Option<bool>,
    /// Whether this pod has the annotation that says its cluster has had a leader.
    pub has_formed_annotation: bool,
    /// Whether the job backup is enabled for this pod.
    pub backup_enabled: bool,
    pub is_terminating: bool,
    /// `None` if the pod has no StatefulSet.
    pub replicas: Option<Replicas>,
    /// Whether the sidecar may close lost executions by itself.
    pub unblocks_jobs: bool,
    /// Whether the cluster has an uninjected server, or is opted out and is going to get one.
    pub may_get_plain_leader: bool,
    pub default_catch_up: Window,
    /// The request that `dkron-ha jobs unblock` has put on this pod.
    pub unblock_request: Option<UnblockRequest>,
    /// The requests of `dkron-ha jobs run` on this pod.
    pub run_requests: Vec<Request>,
    /// The names of the cluster's other pods whose leader label is `"true"`.
    pub other_labeled_leaders: Vec<String>,
    /// The addresses of the cluster's server pods.
    pub server_ips: Vec<IpAddr>,
    /// One for each of the cluster's injected server pods.
    pub server_lives: Vec<ServerLife>,
    /// Whether this pod is terminating while another server, which is not, runs dkron. That one may carry the jobs on.
    pub has_successor: bool,
    /// What this pod tells the agents while it is the leader.
    pub announcement: Option<Announcement>,
    /// A reference to this pod, for Events.
    pub pod: ObjectReference,
    /// A reference to this pod's StatefulSet, for Events. `None` if the pod has no StatefulSet.
    pub set: Option<ObjectReference>,
    /// The UID of the StatefulSet that owns this pod. While the pod terminates, `set` may already be another one.
    pub owner_uid: Option<String>,
    pub set_created_at: Option<Timestamp>,
}

/// How to find the server pods of this pod's cluster.
struct PeerSelector {
    /// The name of the StatefulSet, or `None` if the servers are pods without a controller.
    set_name: Option<String>,
    /// The label selector for listing the server pods. For a StatefulSet, this is its `spec.selector`. A dkron-ha label
    /// would not do, because pods that the webhook has not injected lack it. `spec.selector` is immutable, so it only
    /// has to be read once.
    selector: Selector,
}

impl PeerSelector {
    fn is_for_bare_pods(&self) -> bool {
        self.set_name.is_none()
    }

    fn selection(&self) -> ListParams {
        ListParams::default().labels_from(&self.selector)
    }
}

/// The Kubernetes objects from one read of this pod, its StatefulSet and its peers.
struct Objects {
    /// When the read of these objects started, on the monotonic system clock, which the wrapper reads too.
    started_moment: Moment,
    started_instant: Instant,
    own_pod: Pod,
    pods: Vec<Pod>,
    set: Option<StatefulSet>,
}

/// Repeats forever: reads the StatefulSet and its pods, writes `desired.json`, and sends a `Snapshot` to the sidecar's
/// other tasks.
pub(super) async fn run(
    client: Client,
    config: SidecarConfig,
    metrics: Arc<Metrics>,
    snapshots: watch::Sender<Option<Snapshot>>,
) {
    let sets = Api::<StatefulSet>::namespaced(client.clone(), &config.namespace);
    let pods = Api::<Pod>::namespaced(client.clone(), &config.namespace);
    let boot_id = desired_file::boot_id();
    let mut peers = None;
    let mut changes = None;
    let mut last_set = None;
    let mut is_failing = false;
    loop {
        let was_bare = peers.as_ref().is_some_and(PeerSelector::is_for_bare_pods);
        let result = timeout(config.timing.api_timeout, read_objects(&sets, &pods, &mut peers, &config.pod)).await;
        // A StatefulSet has adopted this pod, so the watches have to be started again with its selector.
        if was_bare && !peers.as_ref().is_some_and(PeerSelector::is_for_bare_pods) {
            changes = None;
        }
        let result = result.map_err(Into::into).and_then(|read| read.map_err(Box::<dyn Error + Send + Sync>::from));
        metrics.record_read(result.is_ok());
        let delay = match result {
            Ok(mut objects) => {
                // If the StatefulSet is gone and takes this pod with it, its last known version stands in for it.
                objects.set = objects.set.or_else(|| desired::as_deleting(last_set.take()?, &objects.own_pod));
                last_set.clone_from(&objects.set);
                if is_failing {
                    is_failing = false;
                    tracing::info!("the StatefulSet and its pods can be read again");
                    // Restart the watches of the StatefulSet and its pods, because after an API server outage they may
                    // hang, or be in a long backoff.
                    changes = None;
                }
                metrics.set_desired_replicas(objects.set.as_ref().and_then(|set| set.spec.as_ref()?.replicas));
                write_desired_file(&objects, &config, boot_id.as_deref());
                snapshots.send_replace(Some(to_snapshot(&objects)));
                if changes.is_none()
                    && let Some(peers) = &peers
                {
                    changes = Some(Changes::watch(peers, &client, &config.namespace));
                }
                config.timing.resync_interval
            }
            Err(error) => {
                // Log only the first failure of an outage.
                if !is_failing {
                    is_failing = true;
                    let error: &dyn Error = &*error;
                    tracing::warn!(
                        error,
                        "failed to read the StatefulSet and its pods, retrying; the wrapper's desired.json will expire \
                         if this lasts; check the API server, and run dkron-ha check"
                    );
                }
                config.timing.retry_delay
            }
        };
        wait_for_change(changes.as_ref().filter(|_| !is_failing), delay).await;
    }
}

/// Waits for a watch event, but no longer than `max_wait`.
async fn wait_for_change(changes: Option<&Changes>, max_wait: Duration) {
    let Some(Changes { changed, .. }) = changes else { return sleep(max_wait).await };
    if timeout(max_wait, changed.notified()).await.is_ok() {
        sleep(DEBOUNCE_DELAY).await;
        // Discard the events that have arrived meanwhile. The next read covers them all.
        changed.notified().now_or_never();
    }
}

/// Reads the StatefulSet and its pods. `peers` caches the selector for listing those pods. If it is `None`, this
/// function first reads the pod `own_name` to find the selector.
async fn read_objects(
    sets: &Api<StatefulSet>,
    pods: &Api<Pod>,
    peers: &mut Option<PeerSelector>,
    own_name: &str,
) -> kube::Result<Objects> {
    let started_moment = clock::now().at;
    let started_instant = Instant::now();
    if peers.is_none() {
        *peers = find_peer_selector(sets, &pods.get(own_name).await?).await?;
    }
    let mut listed = list_peers(pods, peers.as_ref()).await?;
    let own_pod = match listed.iter().find(|pod| pod.metadata.name.as_deref() == Some(own_name)) {
        Some(pod) => pod.clone(),
        None => pods.get(own_name).await?,
    };
    // A pod that was restored from a backup has no owner until its StatefulSet adopts it.
    if peers.as_ref().is_some_and(PeerSelector::is_for_bare_pods) && desired::owning_set(&own_pod).is_some() {
        *peers = find_peer_selector(sets, &own_pod).await?;
        listed = list_peers(pods, peers.as_ref()).await?;
    }
    let set = match desired::owning_set(&own_pod) {
        Some(owner) => sets.get_opt(&owner.name).await?,
        None => None,
    };
    Ok(Objects { started_moment, started_instant, own_pod, pods: listed, set })
}

/// Determines how to list the server pods of `own_pod`'s cluster. Returns `None` if the pod's StatefulSet does not
/// exist, or if the pod has neither a StatefulSet nor the label `dkron-ha.io/server-of`.
async fn find_peer_selector(sets: &Api<StatefulSet>, own_pod: &Pod) -> kube::Result<Option<PeerSelector>> {
    let Some(owner) = desired::owning_set(own_pod) else {
        // Without a StatefulSet, only the label `dkron-ha.io/server-of` shows which pods belong to the same cluster.
        let cluster = own_pod.metadata.server_of();
        let selector = cluster.map(|cluster| Expression::Equal(label::SERVER_OF.into(), cluster.into()).into());
        return Ok(selector.map(|selector| PeerSelector { set_name: None, selector }));
    };
    let spec = sets.get_opt(&owner.name).await?.and_then(|set| set.spec);
    let selector = spec.and_then(|spec| Selector::try_from(spec.selector).ok());
    Ok(selector.map(|selector| PeerSelector { set_name: Some(owner.name.clone()), selector }))
}

/// Lists the pods that can be servers of this cluster. The selector can match any number of other pods too.
async fn list_peers(pods: &Api<Pod>, peers: Option<&PeerSelector>) -> kube::Result<Vec<Pod>> {
    let mut found = Vec::new();
    let Some(peers) = peers else { return Ok(found) };
    let keep_peer = |Measured { object, .. }| {
        if desired::is_possible_peer(peers.set_name.as_deref(), &object) {
            found.push(object);
        }
        kube::Result::<()>::Ok(())
    };
    list::for_each(pods, &peers.selection(), keep_peer).await?;
    Ok(found)
}

fn may_get_plain_leader(Objects { pods, set, .. }: &Objects) -> bool {
    let Some(set) = set else { return false };
    let is_plain_server =
        |pod: &Pod| pod.metadata.owning_set() == Some(set.metadata.name()) && !pod.metadata.is_injected();
    set.metadata.has_opted_out()
        || set.template_metadata().is_some_and(ObjectMeta::has_opted_out)
        || pods.iter().any(is_plain_server)
}

fn to_snapshot(objects: &Objects) -> Snapshot {
    let own_pod = &objects.own_pod;
    let annotation = |key| own_pod.metadata.annotation(key);
    let servers = objects.pods.iter().filter(|pod| pod.metadata.server_of() == own_pod.metadata.server_of());
    Snapshot {
        has_successor: own_pod.metadata.is_terminating()
            && servers.clone().any(|pod| pod.runs_dkron() && !pod.metadata.is_terminating()),
        server_lives: servers.map(ServerLife::of).collect(),
        read_started: objects.started_instant,
        cluster: own_pod.metadata.server_of().map(str::to_owned),
        leader_label: desired::leader_label(own_pod),
        has_formed_annotation: own_pod.metadata.has_seen_leader(),
        backup_enabled: own_pod.metadata.has_job_backup(),
        is_terminating: own_pod.metadata.is_terminating(),
        replicas: objects.set.as_ref().map(Replicas::of),
        unblocks_jobs: annotation(annotation::UNBLOCK_JOBS).is_none_or(|mode| mode == UnblockMode::Auto.text()),
        may_get_plain_leader: may_get_plain_leader(objects),
        default_catch_up: annotation(annotation::CATCH_UP).and_then(|text| catch_up::parse_window(text).ok()?),
        unblock_request: annotation(annotation::UNBLOCK_REQUEST).and_then(|json| serde_json::from_str(json).ok()),
        run_requests: own_pod.metadata.annotations.as_ref().map(Request::from_annotations).unwrap_or_default(),
        other_labeled_leaders: desired::other_labeled_leaders(objects.set.as_ref(), &objects.pods, own_pod),
        server_ips: desired::server_ips(objects.set.as_ref(), &objects.pods, own_pod),
        announcement: desired::announcement(own_pod),
        pod: own_pod.object_ref(&()),
        set: objects.set.as_ref().map(|set| set.object_ref(&())),
        owner_uid: desired::owning_set(own_pod).map(|owner| owner.uid.clone()),
        set_created_at: objects.set.as_ref().and_then(|set| Some(set.metadata.creation_timestamp.as_ref()?.0)),
    }
}

/// Writes `desired.json`. A failure is only logged, because the wrapper can run without the file.
fn write_desired_file(objects: &Objects, config: &SidecarConfig, boot_id: Option<&str>) {
    let desired = objects.set.as_ref().and_then(|set| desired::desired_state(set, &objects.pods, &config.pod));
    let Some((desired, boot_id)) = desired.zip(boot_id) else { return };
    let json = desired_file::to_json(&desired, boot_id, objects.started_moment).map_err(Into::into);
    let result = json.and_then(|json| atomic_file::write(&config.desired_file, json.as_bytes(), WriteMode::Transient));
    if let Err(error) = result {
        tracing::warn!(
            %error,
            path = %config.desired_file.display(),
            "failed to write desired.json, so the wrapper will not know the desired number of servers; \
             check whether the volume is full"
        );
    }
}

/// Watches the StatefulSet and its pods, until it is dropped.
struct Changes {
    changed: Arc<Notify>,
    _watches: JoinSet<()>,
}

impl Changes {
    fn watch(peers: &PeerSelector, client: &Client, namespace: &str) -> Self {
        let changed = Arc::new(Notify::new());
        let mut watches = JoinSet::new();
        let pods = Api::<PartialObjectMeta<Pod>>::namespaced(client.clone(), namespace);
        let notify = Arc::clone(&changed);
        watches.spawn(watch_forever(pods, peers.selection(), move |_| notify.notify_one()));
        if let Some(set_name) = &peers.set_name {
            let sets = Api::<PartialObjectMeta<StatefulSet>>::namespaced(client.clone(), namespace);
            let by_name = list::named(set_name);
            let notify = Arc::clone(&changed);
            watches.spawn(watch_forever(sets, by_name, move |_| notify.notify_one()));
        }
        Self { changed, _watches: watches }
    }
}
