//! Hands a Service or a PodDisruptionBudget over to a user who has applied their own manifest to it. Does no I/O.
//!
//! An apply merges the manifest into the existing object. The controller's label, owner reference, ports and selector
//! would therefore stay, and the object would be deleted with the StatefulSet.
//!
//! To *release* an object is to remove those leftovers. What the user has applied is read from the annotation that
//! `kubectl apply` writes, or else from the `managedFields` of a server-side apply.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Service, ServicePort};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ManagedFieldsEntry, ObjectMeta, OwnerReference};
use kube::Resource;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{SERVICE_PORT_NAMES, annotation, label, object};

/// The parts of a user's manifest that overlap with what the controller sets.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Manifest {
    metadata: ManifestMetadata,
    spec: ManifestSpec,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ManifestMetadata {
    labels: Option<BTreeMap<String, Value>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ManifestSpec {
    /// `None` if the apply has replaced the selector, as a server-side apply does.
    selector: Option<BTreeMap<String, Value>>,
    ports: Vec<PortKey>,
}

#[derive(Deserialize)]
struct PortKey {
    port: i32,
    protocol: Option<String>,
}

impl Manifest {
    /// Returns `None` unless a user has applied a part of the `spec`. `kubectl edit` and `kubectl patch` are no apply.
    fn applied_to(metadata: &ObjectMeta) -> Option<Self> {
        let last_applied = metadata.annotation(annotation::LAST_APPLIED).and_then(|json| json.parse::<Value>().ok());
        if let Some(manifest) = last_applied.filter(|manifest| has_fields(&manifest["spec"])) {
            return Some(Self::deserialize(manifest).unwrap_or_default());
        }
        metadata.managed_fields.iter().flatten().find_map(applied_fields).map(Self::from_managed_fields)
    }

    /// Reconstructs a manifest from the `fieldsV1` of a server-side apply. It has keys without values, such as `f:app`
    /// for a label and `k:{"port":80,"protocol":"TCP"}` for a port.
    fn from_managed_fields(fields: &Value) -> Self {
        let keys = |pointer| fields.pointer(pointer).and_then(Value::as_object).into_iter().flat_map(|map| map.keys());
        let labels = keys("/f:metadata/f:labels").filter_map(|key| Some((key.strip_prefix("f:")?.into(), Value::Null)));
        let ports = keys("/f:spec/f:ports").filter_map(|key| serde_json::from_str(key.strip_prefix("k:")?).ok());
        let spec = ManifestSpec { selector: None, ports: ports.collect() };
        Self { metadata: ManifestMetadata { labels: Some(labels.collect()) }, spec }
    }

    fn lists(&self, port: &ServicePort) -> bool {
        let is_same = |listed: &PortKey| {
            let [one, other] = [&listed.protocol, &port.protocol].map(|protocol| protocol.as_deref().unwrap_or("TCP"));
            listed.port == port.port && one == other
        };
        self.spec.ports.iter().any(is_same)
    }
}

/// The fields of someone else's server-side apply. A tool that only applies labels or annotations takes nothing over.
fn applied_fields(entry: &ManagedFieldsEntry) -> Option<&Value> {
    let is_foreign =
        entry.operation.as_deref() == Some("Apply") && entry.manager.as_deref() != Some(object::CONTROLLER);
    let fields = &entry.fields_v1.as_ref()?.0;
    (is_foreign && has_fields(&fields["f:spec"])).then_some(fields)
}

/// A typed client sends `spec: {}` even if it sets nothing there.
fn has_fields(spec: &Value) -> bool {
    spec.as_object().is_some_and(|fields| !fields.is_empty())
}

/// Whether this is a Service or a budget that a user has applied. The accounts and their bindings stay with the
/// controller, because `dkron-ha manifests --for-namespace` prints them for users to apply.
pub fn is_taken_over<K: Resource<DynamicType = ()>>(resource: &K) -> bool {
    matches!(&*K::kind(&()), "Service" | "PodDisruptionBudget") && Manifest::applied_to(resource.meta()).is_some()
}

/// Returns a merge patch that removes the controller's labels and owner reference from an object that a user has
/// applied, if it still has them.
///
/// An object keeps them if the user's manifest has the controller's label too, because the next apply would put it
/// back.
pub fn release<K: Resource<DynamicType = ()>>(resource: &K) -> Option<Value> {
    let metadata = resource.meta();
    let manifest = Manifest::applied_to(metadata)?;
    if metadata.label(label::MANAGED_BY) != Some(object::CONTROLLER)
        || manifest.metadata.labels.is_some_and(|labels| labels.contains_key(label::MANAGED_BY))
    {
        return None;
    }
    let owners = metadata.owner_references.iter().flatten();
    let is_ours =
        |owner: &OwnerReference| owner.kind == "StatefulSet" && Some(&*owner.name) == metadata.label(label::CLUSTER);
    let other_owners: Vec<_> = owners.filter(|owner| !is_ours(owner)).collect();
    Some(json!({
        "apiVersion": K::api_version(&()),
        "kind": K::kind(&()),
        "metadata": {
            "name": metadata.name,
            "resourceVersion": metadata.resource_version,
            "labels": { (label::MANAGED_BY): null, (label::CLUSTER): null },
            "ownerReferences": other_owners,
        },
    }))
}

/// Like [`release`], but also removes the controller's ports and selector labels that the user's manifest lacks.
///
/// An earlier version of dkron-ha may have reverted the user's changes. So the ports are only changed if one of them is
/// the user's, and likewise the selector. Otherwise the Service keeps what it has until their next apply.
pub fn release_service(service: &Service) -> Option<Value> {
    let mut patch = release(service)?;
    let (manifest, spec) = (Manifest::applied_to(&service.metadata)?, service.spec.as_ref()?);
    let ports = || spec.ports.iter().flatten();
    // The name of one of the controller's ports may end in `-<port number>`.
    let is_ours = |port: &ServicePort| {
        let name = port.name.as_deref().unwrap_or_default();
        SERVICE_PORT_NAMES.contains(&name.strip_suffix(&format!("-{}", port.port)).unwrap_or(name))
    };
    if ports().any(|port| manifest.lists(port)) {
        let is_kept = |port: &&ServicePort| manifest.lists(port) || !is_ours(port);
        patch["spec"]["ports"] = json!(ports().filter(is_kept).collect::<Vec<_>>());
    }
    let keys = || spec.selector.iter().flat_map(BTreeMap::keys);
    if let Some(applied) = manifest.spec.selector
        && keys().any(|key| applied.contains_key(key))
    {
        let is_left_over = |key: &&String| [label::SERVER_OF, label::CLUSTER, label::LEADER].contains(&key.as_str());
        for key in keys().filter(is_left_over).filter(|key| !applied.contains_key(*key)) {
            patch["spec"]["selector"][key] = Value::Null;
        }
    }
    Some(patch)
}
