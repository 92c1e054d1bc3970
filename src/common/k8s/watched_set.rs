//! A StatefulSet as the watches of the whole Kubernetes cluster read it.
//!
//! No label selects the StatefulSets that run dkron, so those watches get every change to the status of every other one.
//! Parsing the pod templates and the managed fields of those would take most of the webhook's CPU time.

use std::borrow::Cow;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{StatefulSet, StatefulSetOrdinals, StatefulSetSpec, StatefulSetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::Resource;
use serde::de::Error as _;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// If the word `dkron` is nowhere in the StatefulSet, it has only its identity, its ordinals and its status.
#[derive(Clone, Debug)]
pub struct WatchedSet(pub StatefulSet);

#[derive(Deserialize)]
struct Outline {
    metadata: Identity,
    #[serde(default)]
    spec: Size,
    status: Option<StatefulSetStatus>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Identity {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    generation: Option<i64>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
}

#[derive(Default, Deserialize)]
struct Size {
    replicas: Option<i32>,
    ordinals: Option<StatefulSetOrdinals>,
}

impl From<Outline> for StatefulSet {
    fn from(Outline { metadata, spec: Size { replicas, ordinals }, status }: Outline) -> Self {
        let metadata = ObjectMeta {
            name: metadata.name,
            namespace: metadata.namespace,
            uid: metadata.uid,
            resource_version: metadata.resource_version,
            generation: metadata.generation,
            creation_timestamp: metadata.creation_timestamp,
            deletion_timestamp: metadata.deletion_timestamp,
            ..ObjectMeta::default()
        };
        Self { metadata, spec: Some(StatefulSetSpec { replicas, ordinals, ..StatefulSetSpec::default() }), status }
    }
}

impl<'de> Deserialize<'de> for WatchedSet {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let json = <&RawValue>::deserialize(deserializer)?.get();
        let set = if json.contains("dkron") {
            serde_json::from_str(json)
        } else {
            serde_json::from_str::<Outline>(json).map(StatefulSet::from)
        };
        set.map(Self).map_err(D::Error::custom)
    }
}

impl Resource for WatchedSet {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind(unit: &()) -> Cow<'_, str> {
        StatefulSet::kind(unit)
    }

    fn group(unit: &()) -> Cow<'_, str> {
        StatefulSet::group(unit)
    }

    fn version(unit: &()) -> Cow<'_, str> {
        StatefulSet::version(unit)
    }

    fn plural(unit: &()) -> Cow<'_, str> {
        StatefulSet::plural(unit)
    }

    fn meta(&self) -> &ObjectMeta {
        &self.0.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.0.metadata
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::common::config::options::Options;
    use crate::injection::KnownSet;

    #[test]
    fn the_webhook_knows_the_same_about_a_set_as_if_it_had_read_all_of_it() {
        for (image, containers) in [("postgres:17", 0), ("dkron/dkron:4.2.1", 1)] {
            let time = "2027-01-01T00:00:00Z";
            let pod = json!({"containers": [{"name": "main", "image": image, "args": ["agent", "--server"]}]});
            let json = json!({
                "metadata": {"name": "a", "namespace": "b", "uid": "1", "generation": 2, "creationTimestamp": time,
                    "deletionTimestamp": time},
                "spec": {"replicas": 3, "ordinals": {"start": 5}, "selector": {}, "template": {"spec": pod}},
                "status": {"replicas": 3, "readyReplicas": 1, "observedGeneration": 2, "updateRevision": "a-2"},
            })
            .to_string();
            let (WatchedSet(watched), whole) =
                (serde_json::from_str(&json).unwrap(), serde_json::from_str(&json).unwrap());
            assert_eq!(KnownSet::of(&watched, &Options::default()), KnownSet::of(&whole, &Options::default()));
            assert_eq!(watched.spec.unwrap().template.spec.unwrap_or_default().containers.len(), containers);
        }
    }
}
