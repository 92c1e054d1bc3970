//! A cache of watched objects that keeps only the part of each object that its user needs. Whole objects would take
//! tens of kilobytes each, and a cluster can have thousands.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use kube::api::ListParams;
use kube::runtime::watcher::Event;
use kube::{Api, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;

use super::watch;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    /// Empty for an object that is not namespaced.
    namespace: String,
    name: String,
}

#[derive(Debug)]
struct Contents<V> {
    /// `None` until the first list is complete.
    current: Option<BTreeMap<Key, V>>,
    /// The list that is being received. It replaces `current` once it is complete.
    incoming: BTreeMap<Key, V>,
}

/// A handle to a cache. Clones share its contents.
#[derive(Clone, Debug)]
pub struct Cache<V>(Arc<RwLock<Contents<V>>>);

impl<V> Default for Cache<V> {
    fn default() -> Self {
        Self(Arc::new(RwLock::new(Contents { current: None, incoming: BTreeMap::new() })))
    }
}

impl<V: Clone + Send + Sync + 'static> Cache<V> {
    /// Spawns a task that caches the `summary` of each object that `selection` selects, until the Tokio runtime shuts
    /// down.
    pub fn spawn<K>(
        api: Api<K>,
        selection: ListParams,
        summary: impl Fn(&K) -> Option<V> + Send + Sync + 'static,
    ) -> Self
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Send + Sync + 'static,
    {
        let cache = Self::default();
        let writer = cache.clone();
        tokio::spawn(watch::watch_forever(api, selection, move |event| writer.apply(event, &summary)));
        cache
    }

    /// Updates the cache from a watch event. An object without a `summary` is treated as absent.
    pub fn apply<K: Resource>(&self, event: &Event<K>, summary: impl Fn(&K) -> Option<V>) {
        let key = |object: &K| Key { namespace: object.namespace().unwrap_or_default(), name: object.name_any() };
        let mut contents = self.0.write().unwrap_or_else(PoisonError::into_inner);
        let Contents { current, incoming } = &mut *contents;
        match event {
            Event::Init => incoming.clear(),
            Event::InitApply(object) => incoming.extend(summary(object).map(|value| (key(object), value))),
            Event::InitDone => *current = Some(std::mem::take(incoming)),
            Event::Apply(object) | Event::Delete(object) => {
                let Some(current) = current else { return };
                match summary(object).filter(|_| matches!(event, Event::Apply(_))) {
                    Some(value) => current.insert(key(object), value),
                    None => current.remove(&key(object)),
                };
            }
        }
    }

    /// Whether the cache has received its first complete list.
    pub fn has_synced(&self) -> bool {
        self.0.read().unwrap_or_else(PoisonError::into_inner).current.is_some()
    }

    /// Returns the summary of one object. `namespace` is empty if the object is not namespaced.
    pub fn get(&self, namespace: &str, name: &str) -> Option<V> {
        let key = Key { namespace: namespace.into(), name: name.into() };
        self.0.read().unwrap_or_else(PoisonError::into_inner).current.as_ref()?.get(&key).cloned()
    }

    /// Returns the summaries that are wanted, from all namespaces.
    pub fn all_matching(&self, is_wanted: impl Fn(&V) -> bool) -> Vec<V> {
        let contents = self.0.read().unwrap_or_else(PoisonError::into_inner);
        contents.current.iter().flat_map(BTreeMap::values).filter(|value| is_wanted(value)).cloned().collect()
    }

    /// Returns the summaries of all objects in `namespace`.
    pub fn list(&self, namespace: &str) -> Vec<V> {
        self.list_matching(namespace, |_| true)
    }

    /// Like [`Self::list`], but copies only the summaries that are wanted.
    pub fn list_matching(&self, namespace: &str, is_wanted: impl Fn(&V) -> bool) -> Vec<V> {
        let first = Key { namespace: namespace.into(), name: String::new() };
        let contents = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let from_first = contents.current.iter().flat_map(|current| current.range(&first..));
        let values = from_first.take_while(|(key, _)| key.namespace == namespace).map(|(_, value)| value);
        values.filter(|value| is_wanted(value)).cloned().collect()
    }
}
