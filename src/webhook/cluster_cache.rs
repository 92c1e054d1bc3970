//! An in-memory list of the StatefulSets, the opted-in namespaces and the injected pods, kept up to date by watches.
//!
//! Admission requests look them up here, so only the opt-in of a namespace calls the API server. Memory use grows with
//! the number of those, not with the number of other pods or namespaces. A *plain* pod is one that is not injected.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::{Namespace, Pod};
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::{Api, Client, Resource as _};
use serde_json::value::RawValue;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use crate::common::config::options::Options;
use crate::common::k8s::cache::Cache;
use crate::common::k8s::error::describe;
use crate::common::k8s::list;
use crate::common::k8s::request::within;
use crate::common::k8s::watched_set::WatchedSet;
use crate::common::names::label;
use crate::injection::{ClusterLookup, KnownClusters, KnownPod, KnownSet, SetMember, find_dependents_of_label};

const SYNC_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long the request for a pod waits for the watch to deliver its StatefulSet. Kubernetes creates the pod within
/// milliseconds of a change, so the request can arrive first.
const SET_TIMEOUT: Duration = Duration::from_secs(1);

/// The API server waits 3 s for the answer about a namespace.
const POD_LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The field selector for pods that have not ended.
const UNFINISHED: &str = "status.phase!=Succeeded,status.phase!=Failed";

/// How many requests may wait at once, for a StatefulSet or for a list of pods. Further requests do not wait, so that
/// pods with made-up owners cannot hold up others.
const MAX_WAITING_REQUESTS: usize = 16;

/// Answers the injection engine's questions about other objects than the one that is being admitted.
#[derive(Clone)]
pub struct ClusterCache {
    /// `None` unless the webhook may list pods.
    client: Option<Client>,
    sets: Cache<KnownSet>,
    /// The opted-in namespaces. This cache never syncs unless [`Self::with_namespaces`] is called.
    opted_in: Cache<()>,
    /// The injected pods that have not ended. This cache never syncs unless [`Self::with_namespaces`] is called.
    pods: Cache<KnownPod>,
    /// Each request that waits holds one of these `MAX_WAITING_REQUESTS` permits.
    waiting: Arc<Semaphore>,
}

impl ClusterCache {
    fn new(sets: Cache<KnownSet>) -> Self {
        Self {
            client: None,
            sets,
            opted_in: Cache::default(),
            pods: Cache::default(),
            waiting: Arc::new(Semaphore::new(MAX_WAITING_REQUESTS)),
        }
    }

    /// Starts watching the StatefulSets, and waits for the initial list, so that a new webhook replica gives the same
    /// responses as an old one. The wait is limited to `sync_timeout`, because only agents that do not name their cluster
    /// cannot be admitted without the list. `defaults` are the installation's options.
    ///
    /// Must be called inside a Tokio runtime.
    pub async fn start(client: Client, defaults: Options, sync_timeout: Duration) -> Self {
        let summary = move |WatchedSet(set): &WatchedSet| Some(KnownSet::of(set, &defaults));
        let sets = Cache::spawn(Api::all(client), ListParams::default(), summary);
        let synced = async {
            while !sets.has_synced() {
                sleep(SYNC_POLL_INTERVAL).await;
            }
        };
        if timeout(sync_timeout, synced).await.is_err() {
            tracing::warn!(
                "timed out waiting for the list of StatefulSets; until it arrives, admission requests for agents that \
                 do not name their cluster fail with HTTP 500"
            );
        }
        Self::new(sets)
    }

    /// Also watches the opted-in namespaces and the injected pods, which only an installation with the controller may do.
    #[must_use]
    pub fn with_namespaces(self, client: Client) -> Self {
        let selection = ListParams::default().labels(&format!("{}={}", label::INJECTION, label::INJECTION_ENABLED));
        let injected = format!("{}=true", label::INJECTED);
        let pods = ListParams::default().labels(&injected).fields(UNFINISHED);
        Self {
            client: Some(client.clone()),
            pods: Cache::spawn(Api::<PartialObjectMeta<Pod>>::all(client.clone()), pods, |pod| {
                KnownPod::of(&pod.metadata)
            }),
            opted_in: Cache::spawn(Api::<PartialObjectMeta<Namespace>>::all(client), selection, |_| Some(())),
            ..self
        }
    }
}

impl ClusterLookup for ClusterCache {
    fn lookup(&self, namespace: &str, name: Option<&str>) -> KnownClusters {
        if !self.sets.has_synced() {
            return KnownClusters::NotSynced;
        }
        let servers = self.pods.list_matching(namespace, |pod| pod.server_of.is_some());
        let sets = self.sets.list_matching(namespace, KnownSet::may_form_cluster);
        KnownClusters::select(sets.into_iter().filter_map(|set| set.joinable_cluster(&servers)), name)
    }

    fn find_set(&self, namespace: &str, pod: &SetMember<'_>) -> Option<KnownSet> {
        let find = || self.sets.get(namespace, pod.set).filter(|set| set.has_member(pod));
        find().or_else(|| {
            // The watch may be behind, so wait for it, unless the pod names no owner or too many requests are waiting.
            let _permit = self.waiting.try_acquire().ok().filter(|_| pod.set_uid.is_some())?;
            let deadline = Instant::now() + SET_TIMEOUT;
            block_in_place(|| {
                while find().is_none() && Instant::now() < deadline {
                    std::thread::sleep(SYNC_POLL_INTERVAL);
                }
            });
            find()
        })
    }

    fn is_running_plain(&self, namespace: &str, set: &str) -> bool {
        self.pods.has_synced()
            && self.sets.get(namespace, set).is_some_and(|set| set.has_ready_pod)
            && self.pods.list_matching(namespace, |pod| pod.server_of.as_deref() == Some(set)).is_empty()
    }

    fn find_dependents_of_label(&self, namespace: &str) -> Option<BTreeSet<String>> {
        let mut sets = self.sets.list(namespace);
        // Without the pods, nothing shows that those of a StatefulSet are plain.
        for set in &mut sets {
            set.has_ready_pod &= self.pods.has_synced();
        }
        self.sets.has_synced().then(|| find_dependents_of_label(&sets, &self.pods.list(namespace)))
    }

    fn visit_plain_pods(&self, namespace: &str, visit: &mut dyn FnMut(&str)) {
        let (Some(client), Ok(_permit)) = (&self.client, self.waiting.try_acquire()) else { return };
        let pods = kube::core::Request::new(Pod::url_path(&(), Some(namespace)));
        let params = ListParams::default().labels(&format!("!{}", label::INJECTED)).fields(UNFINISHED);
        let visit_if_dkron = |pod: &RawValue| {
            if pod.get().contains("dkron") {
                visit(pod.get());
            }
            kube::Result::<()>::Ok(())
        };
        let read = list::read_pages(client, |params| pods.list(params), params, POD_LIST_TIMEOUT, visit_if_dkron);
        if let Err(error) = block_in_place(|| Handle::current().block_on(within(POD_LIST_TIMEOUT, read))) {
            tracing::warn!(
                error = describe(&error),
                "failed to list the pods of a namespace that opts in; run dkron-ha check"
            );
        }
    }

    fn has_opted_out(&self, namespace: &str) -> bool {
        self.opted_in.has_synced() && self.opted_in.get("", namespace).is_none()
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::api::apps::v1::StatefulSet;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
    use k8s_openapi::jiff::Timestamp;
    use kube::runtime::watcher::Event;
    use serde_json::{Value, json};

    use super::*;
    use crate::common::config::settings::Settings;
    use crate::injection::{Decision, Engine, Kind, KnownCluster, Request};

    fn set(name: &str, is_server: bool) -> StatefulSet {
        let service = if name == "a" { "s" } else { "" };
        let container =
            json!({"name": "d", "image": "dkron/dkron", "args": ["agent", format!("--server={is_server}")]});
        serde_json::from_value(json!({
            "metadata": {"name": name, "namespace": "billing", "uid": "new"},
            "spec": {"selector": {}, "serviceName": service, "template": {"spec": {"containers": [container]}}}
        }))
        .unwrap()
    }

    fn record(cache: &ClusterCache, event: &Event<StatefulSet>) {
        cache.sets.apply(event, |set| Some(KnownSet::of(set, &Options::builtin())));
    }

    #[test]
    fn a_pod_waits_for_the_version_of_its_stateful_set_that_has_created_it() {
        let cache = ClusterCache::new(Cache::default());
        let mut scaled = set("a", true);
        record(&cache, &Event::InitApply(scaled.clone()));
        record(&cache, &Event::InitDone);
        let find =
            |set_uid, ordinal| cache.find_set("billing", &SetMember { set: "a", set_uid, ordinal: Some(ordinal) });
        assert_eq!(find(Some("new"), 0).unwrap().ordinals, 0..1);
        assert_eq!(find(Some("other"), 0), None);
        scaled.spec.as_mut().unwrap().replicas = Some(3);
        std::thread::scope(|scope| {
            let request = scope.spawn(|| find(Some("new"), 2));
            while cache.waiting.available_permits() == MAX_WAITING_REQUESTS && !request.is_finished() {
                std::thread::yield_now();
            }
            record(&cache, &Event::Apply(scaled));
            assert_eq!(request.join().unwrap().unwrap().ordinals, 0..3);
        });
    }

    #[test]
    fn refuses_a_rollout_only_for_a_running_plain_single_server_without_a_volume() {
        let is_refused = |replicas: i32, ready: i32, is_injected: bool| {
            let cache = ClusterCache::new(Cache::default());
            let mut old = set("a", true);
            old.spec.as_mut().unwrap().replicas = Some(replicas);
            old.status.get_or_insert_default().ready_replicas = Some(ready);
            record(&cache, &Event::InitApply(old.clone()));
            record(&cache, &Event::InitDone);
            let pod: Pod = serde_json::from_value(
                json!({"metadata": {"name": "a-0", "namespace": "billing", "labels": {label::SERVER_OF: "a"}}}),
            )
            .unwrap();
            for event in [Event::InitApply(pod), Event::InitDone] {
                cache.pods.apply(&event, |pod| KnownPod::of(&pod.metadata).filter(|_| is_injected));
            }
            let json = serde_json::to_string(&old).unwrap();
            let object = &serde_json::from_str(&json).unwrap();
            let templates = Some(("{}", r#"{"metadata": {}}"#));
            let request =
                Request { kind: Kind::StatefulSet, namespace: "billing", object, old_object: Some(object), templates };
            matches!(Engine::new(Settings::default(), Box::new(cache)).decide(&request).decision, Decision::Reject(_))
        };
        assert!(is_refused(1, 1, false));
        assert!(!is_refused(1, 1, true) && !is_refused(1, 0, false) && !is_refused(3, 3, false));
    }

    #[test]
    fn the_agents_of_a_stateful_set_stay_with_the_cluster_that_was_the_only_one() {
        let admit_agent = |second_cluster_at| {
            let cache = ClusterCache::new(Cache::default());
            for (name, second) in [("b", 1), ("workers", 2), ("a", second_cluster_at)] {
                let mut set = set(name, name != "workers");
                set.metadata.creation_timestamp = Some(Time(Timestamp::from_second(second).unwrap()));
                record(&cache, &Event::InitApply(set));
            }
            record(&cache, &Event::InitDone);
            let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "workers", "uid": "new", "controller": true});
            let pod = json!({
                "metadata": {"name": "workers-0", "ownerReferences": [owner]},
                "spec": set("workers", false).spec.unwrap().template.spec,
            });
            let engine = Engine::new(Settings::default(), Box::new(cache));
            match engine.decide_creation(Kind::Pod, "billing", &pod.to_string()).unwrap().decision {
                Decision::Patch(patch) => String::from_utf8(patch.into_json()).unwrap(),
                other => format!("{other:?}"),
            }
        };
        assert!(admit_agent(3).contains("b-join.billing.svc"), "{}", admit_agent(3));
        assert!(admit_agent(2).contains("several dkron clusters"));
    }

    /// Admits a pod of the StatefulSet `a`, whose status has the revisions `old` and `new`.
    fn admit(set_patch: &Value, revision: &str, pod_patch: &Value) -> &'static str {
        let cache = ClusterCache::new(Cache::default());
        let mut stored = json!(set("a", true));
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "a", "uid": "new", "controller": true});
        let metadata = json!({"name": "a-0", "labels": {label::REVISION: revision}, "ownerReferences": [owner]});
        let mut pod = json!({"metadata": metadata, "spec": stored["spec"]["template"]["spec"]});
        stored["status"] = json!({"replicas": 1, "currentRevision": "old", "updateRevision": "new"});
        json_patch::merge(&mut stored, set_patch);
        json_patch::merge(&mut pod, pod_patch);
        record(&cache, &Event::InitApply(serde_json::from_value(stored).unwrap()));
        record(&cache, &Event::InitDone);
        let engine = Engine::new(Settings::default(), Box::new(cache));
        match engine.decide_creation(Kind::Pod, "billing", &pod.to_string()).unwrap().decision {
            Decision::Patch(_) => "injected",
            Decision::Skip(_) => "plain",
            Decision::Reject(_) | Decision::Retry => "refused",
        }
    }

    #[test]
    fn a_pod_is_judged_by_its_own_revision() {
        let (nothing, opted_out) = (json!({}), json!({"metadata": {"labels": {label::INJECT: "false"}}}));
        let mistake = json!({"spec": {"volumes": [{"name": "dkron-ha", "emptyDir": {}}]}});
        let template = |patch: &Value| json!({"spec": {"template": patch}});
        for (set, revision, pod, expected) in [
            (&template(&opted_out), "old", &nothing, "injected"),
            (&template(&opted_out), "newer than the status", &nothing, "injected"),
            (&template(&mistake), "old", &nothing, "injected"),
            (&template(&mistake), "new", &mistake, "plain"),
            (&nothing, "old", &mistake, "plain"),
            (&opted_out, "old", &nothing, "plain"),
            // Another webhook has added the mistake, and a plain server would not find the others.
            (&nothing, "new", &mistake, "refused"),
            (&nothing, "newer than the status", &mistake, "refused"),
        ] {
            assert_eq!(admit(set, revision, pod), expected, "{set} {revision} {pod}");
        }
    }

    #[test]
    fn uses_a_list_only_once_it_is_complete() {
        let cache = ClusterCache::new(Cache::default());
        let apply = |event| {
            record(&cache, &event);
            cache.lookup("billing", None)
        };
        let service = |name: &str| if name == "a" { "s".to_owned() } else { name.to_owned() };
        let cluster = |name: &&str| KnownCluster {
            name: (*name).to_owned(),
            service: service(name),
            labels: format!("dkron-ha.io/cluster={name},dkron-ha.io/injected=true,dkron-ha.io/server-of={name}"),
            created_at: None,
        };
        let clusters = |names: &[&str]| KnownClusters::Found(names.iter().map(cluster).collect());
        assert_eq!(apply(Event::Init), KnownClusters::NotSynced);
        assert_eq!(apply(Event::InitApply(set("a", true))), KnownClusters::NotSynced);
        assert_eq!(apply(Event::InitApply(set("workers", false))), KnownClusters::NotSynced);
        assert_eq!(apply(Event::InitDone), clusters(&["a"]));
        assert_eq!(apply(Event::Apply(set("b", true))), clusters(&["a", "b"]));
        assert_eq!(cache.lookup("audit", None), clusters(&[]));
        assert_eq!(apply(Event::Delete(set("a", true))), clusters(&["b"]));
        assert_eq!(apply(Event::Init), clusters(&["b"]), "the old list is used until the new one is complete");
        assert_eq!(apply(Event::InitDone), clusters(&[]));
    }
}
