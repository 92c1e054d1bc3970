//! Watches the namespaces, and the objects in them that concern dkron-ha. A change to any of them queues its namespace.
//!
//! [`Watches::run`] starts one watch for each kind. Only the namespaces are cached. The other watches are just
//! triggers, because each reconcile reads its objects from the API server.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Mutex;

use k8s_openapi::api::core::v1::{Namespace, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::RoleBinding;
use kube::api::ListParams;
use kube::core::PartialObjectMeta;
use kube::runtime::watcher::Event;
use kube::{Api, Client, Resource, ResourceExt as _};
use tokio::sync::Notify;

use super::observed::has_managed_label;
use super::queue::{Priority, Queue};
use crate::common::clock;
use crate::common::k8s::cache::Cache;
use crate::common::k8s::list::named;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::k8s::watch::watch_forever;
use crate::common::k8s::watched_set::WatchedSet;
use crate::common::mutex::lock;
use crate::common::names::{EXCLUDED_NAMESPACES, label, object};

/// A namespace that may be reconciled.
#[derive(Clone, Debug)]
pub struct ActiveNamespace {
    pub name: String,
    pub opted_in: bool,
    version: u64,
}

impl ActiveNamespace {
    fn from_metadata(namespace: &PartialObjectMeta<Namespace>) -> Option<Self> {
        let name = namespace.name_any();
        let opted_in = namespace.metadata.is_opted_in();
        let is_active = namespace.metadata.deletion_timestamp.is_none() && !EXCLUDED_NAMESPACES.contains(&&*name);
        is_active.then(|| Self { name, opted_in, version: resource_version(namespace) })
    }
}

/// Only used to order the work, so it does no harm if an API server's versions are not numbers.
fn resource_version(object: &impl Resource) -> u64 {
    object.meta().resource_version.as_ref().and_then(|version| version.parse().ok()).unwrap_or(0)
}

#[derive(Default)]
pub struct Watches {
    /// Signalled when a namespace has been queued.
    pub queued: Notify,
    pub queue: Mutex<Queue>,
    namespaces: Cache<ActiveNamespace>,
    /// The namespaces in which a watch has seen an injected object, or one that the controller manages. They are
    /// reconciled even without the label `dkron-ha.io/injection=enabled`.
    tracked: Mutex<BTreeSet<String>>,
}

impl Watches {
    /// Runs all watches. Never returns.
    pub async fn run(&self, client: &Client) {
        let injected = ListParams::default().labels(&format!("{}=true", label::INJECTED));
        let managed = ListParams::default().labels(&format!("{}={}", label::MANAGED_BY, object::CONTROLLER));
        let token = ListParams { label_selector: managed.label_selector.clone(), ..named(object::TOKEN_SECRET) };
        tokio::join!(
            watch_forever(Api::all(client.clone()), ListParams::default(), |event| self.on_namespace_event(event)),
            watch_forever(Api::all(client.clone()), ListParams::default(), |event| self.on_set_event(event)),
            self.watch_objects::<Pod>(client, &injected),
            self.watch_objects::<ServiceAccount>(client, &managed),
            self.watch_objects::<RoleBinding>(client, &managed),
            self.watch_objects::<Service>(client, &managed),
            self.watch_objects::<Secret>(client, &token),
            watch_forever(Api::all(client.clone()), ListParams::default(), |event| self.on_budget_event(event)),
        );
    }

    /// Whether the namespaces have been listed. Until then, [`Self::namespace_to_reconcile`] finds none.
    pub fn has_synced(&self) -> bool {
        self.namespaces.has_synced()
    }

    /// Returns the namespace, unless it is gone, excluded, or has nothing to do with dkron-ha.
    pub fn namespace_to_reconcile(&self, name: &str) -> Option<ActiveNamespace> {
        self.namespaces.get("", name).filter(|namespace| self.is_relevant(namespace))
    }

    fn is_relevant(&self, namespace: &ActiveNamespace) -> bool {
        namespace.opted_in || lock(&self.tracked).contains(&namespace.name)
    }

    fn on_namespace_event(&self, event: &Event<PartialObjectMeta<Namespace>>) {
        self.namespaces.apply(event, ActiveNamespace::from_metadata);
        match event {
            Event::Init | Event::InitApply(_) => {}
            Event::InitDone => {
                for namespace in self.namespaces.list("").iter().filter(|namespace| self.is_relevant(namespace)) {
                    self.request(&namespace.name, Priority::Listed(Reverse(namespace.version)));
                }
            }
            Event::Apply(namespace) => self.request(&namespace.name_any(), Priority::Urgent),
            Event::Delete(namespace) => {
                lock(&self.tracked).remove(&namespace.name_any());
            }
        }
    }

    async fn watch_objects<K>(&self, client: &Client, selection: &ListParams)
    where
        K: Resource<DynamicType = ()> + Clone,
    {
        let on_event = |event: &Event<PartialObjectMeta<K>>| self.on_object_event(event);
        watch_forever(Api::all(client.clone()), selection.clone(), on_event).await;
    }

    fn on_object_event(&self, event: &Event<impl Resource>) {
        match event {
            Event::Init | Event::InitDone => {}
            Event::InitApply(object) => self.track(object, Priority::Listed(Reverse(resource_version(object)))),
            Event::Apply(object) | Event::Delete(object) => self.track(object, Priority::Urgent),
        }
    }

    /// No label selects the StatefulSets that run dkron. The others can change their status many times a second, and
    /// each reconcile reads all of them, so they only count when they are deleted.
    fn on_set_event(&self, event: &Event<WatchedSet>) {
        let (Event::InitApply(WatchedSet(set)) | Event::Apply(WatchedSet(set)) | Event::Delete(WatchedSet(set))) =
            event
        else {
            return;
        };
        let may_affect_plan = set.mentions_dkron() || matches!(event, Event::Delete(_));
        if set.metadata.is_injected()
            || (may_affect_plan && self.namespace_to_reconcile(set.metadata.namespace()).is_some())
        {
            self.on_object_event(event);
        }
    }

    /// The users' budgets are watched too, because no pod can be evicted while both theirs and ours select it.
    fn on_budget_event(&self, event: &Event<PodDisruptionBudget>) {
        let (Event::InitApply(budget) | Event::Apply(budget) | Event::Delete(budget)) = event else { return };
        // Most events only report a new status.
        let has_new_spec =
            budget.status.as_ref().and_then(|status| status.observed_generation) != budget.metadata.generation;
        if has_managed_label(budget) {
            self.on_object_event(event);
        } else if (has_new_spec || matches!(event, Event::Delete(_)))
            && let Some(namespace) = self.namespace_to_reconcile(budget.metadata.namespace())
        {
            self.request(&namespace.name, Priority::Urgent);
        }
    }

    /// Queues the object's namespace, and keeps reconciling it even if it is not opted in.
    fn track(&self, object: &impl Resource, priority: Priority) {
        if let Some(namespace) = &object.meta().namespace {
            lock(&self.tracked).insert(namespace.clone());
            self.request(namespace, priority);
        }
    }

    fn request(&self, namespace: &str, priority: Priority) {
        lock(&self.queue).request(namespace, priority, clock::now().at);
        self.queued.notify_one();
    }
}
