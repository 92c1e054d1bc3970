//! The clusters of servers that live in a namespace.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::{Resource as _, ResourceExt as _};
use serde_json::{Value, json};

use super::world::{World, name};
use crate::common::names::{env, label, port};

/// Labels, as Kubernetes has them.
pub type Labels = BTreeMap<String, String>;

/// A StatefulSet of servers, or bare pods that are called alike.
#[derive(Clone, Debug, PartialEq)]
pub struct Cluster {
    /// Its name, which is the set's.
    pub name: String,
    /// The Service that gives the servers their names.
    pub service: String,
    /// Where their dkron serves HTTP.
    pub http_port: u16,
    /// Labels of its pods.
    pub labels: Labels,
    /// With whom everything that was made for it goes; bare pods come and go one by one, and nothing goes with one of them.
    pub owner: Option<OwnerReference>,
    /// Whom Events are about.
    pub regarding: ObjectReference,
    /// How many servers bare pods are, the missing ones among them: no set says so.
    pub bare: Option<u32>,
}

impl Cluster {
    /// An object for this cluster, without its spec.
    pub fn object(&self, api_version: &str, kind: &str, namespace: &str, name: &str) -> Value {
        let labels = json!({ (label::CLUSTER): self.name });
        let mut metadata = json!({ "name": name, "namespace": namespace, "labels": labels });
        if let Some(owner) = &self.owner {
            metadata["ownerReferences"] = json!([owner]);
        }
        json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata })
    }
}

/// Every cluster, by name: those of sets, and bare pods where no set has their name.
pub fn clusters(world: &World) -> Vec<Cluster> {
    let mut found: BTreeMap<String, Cluster> = BTreeMap::new();
    for set in &world.sets {
        let name = name(&set.metadata);
        let Some(spec) = &set.spec else { continue };
        let labels = spec.template.metadata.as_ref().and_then(|meta| meta.labels.clone()).unwrap_or_default();
        if labels.get(label::SERVER_OF).is_none_or(|cluster| cluster != name) {
            continue;
        }
        let cluster = Cluster {
            name: name.to_owned(),
            service: spec.service_name.clone().filter(|name| !name.is_empty()).unwrap_or_else(|| name.to_owned()),
            labels,
            http_port: http_port(world, name),
            owner: set.owner_ref(&()),
            regarding: set.object_ref(&()),
            bare: None,
        };
        found.insert(name.to_owned(), cluster);
    }
    for pod in &world.pods {
        let labels = pod.labels().clone();
        let server_of = labels.get(label::SERVER_OF).filter(|_| pod.owner_references().is_empty());
        let Some(name) = server_of.cloned() else { continue };
        let subdomain = pod.spec.as_ref().and_then(|spec| spec.subdomain.clone()).filter(|name| !name.is_empty());
        let cluster = found.entry(name.clone()).or_insert_with(|| Cluster {
            http_port: http_port(world, &name),
            service: subdomain.unwrap_or_else(|| name.clone()),
            name,
            labels,
            owner: None,
            regarding: pod.object_ref(&()),
            bare: Some(1),
        });
        cluster.bare = cluster.bare.map(|servers| servers.max(least_servers(pod)));
    }
    found.into_values().collect()
}

/// What one bare pod says of their number: by the size of the first bootstrap, and by its own ordinal.
fn least_servers(pod: &Pod) -> u32 {
    let sizes = numbers(pod, env::INITIAL_CLUSTER_SIZE);
    let ordinal = name(&pod.metadata).rsplit_once('-').and_then(|(_, ordinal)| ordinal.parse::<u32>().ok());
    sizes.chain(ordinal.map(|ordinal| ordinal.saturating_add(1))).max().unwrap_or(1)
}

/// As the webhook has told the wrappers.
fn http_port(world: &World, cluster: &str) -> u16 {
    let servers = world.pods.iter().filter(|pod| pod.labels().get(label::SERVER_OF).is_some_and(|of| of == cluster));
    servers.flat_map(|pod| numbers(pod, env::DKRON_HTTP_PORT)).next().unwrap_or(port::DKRON_HTTP)
}

/// What the variables of this name say.
fn numbers<T: std::str::FromStr>(pod: &Pod, name: &str) -> impl Iterator<Item = T> {
    let variables =
        pod.spec.iter().flat_map(|spec| &spec.containers).flat_map(|container| container.env.iter().flatten());
    variables.filter(move |variable| variable.name == name).filter_map(|said| said.value.as_deref()?.parse().ok())
}
