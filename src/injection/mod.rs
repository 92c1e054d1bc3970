//! Decides what to add to a Pod or StatefulSet that runs dkron. Uses no I/O, no async code and no clock.
//!
//! To *inject* a pod is to run its dkron under the wrapper, and to add what the wrapper needs. dkron that runs without
//! the wrapper is called *plain*.
//!
//! [`Engine::decide`] is the entry point. It takes an object and returns a [`Verdict`] in three steps:
//!
//! 1. `container` finds dkron and reads its role and settings, and `analysis` works out its cluster.
//! 2. `pod` decides on the changes, and records them through `edit`. `stateful_set` mostly checks the pod template.
//! 3. `warnings` collects what the user should know about the result.
//!
//! [`uninject`] reverts an injection.

mod agent;
mod analysis;
mod clusters;
mod container;
mod edit;
mod explain;
mod injectable;
mod injected_template;
pub mod json;
mod namespace;
mod object;
mod other_workload;
mod pod;
mod profile;
mod stateful_set;
pub mod uninject;
mod verdict;
mod warnings;

use std::borrow::Cow;
use std::ops::ControlFlow::{Break, Continue};

pub use agent::AgentJoin;
pub use analysis::identity::set_of_ownerless_pod;
pub use clusters::{
    ClusterLookup, KnownCluster, KnownClusters, KnownPod, KnownSet, NoClusters, SetMember, server_labels,
};
pub use namespace::find_dependents_of_label;
pub use object::{MAX_CONTAINERS, Object};
pub use pod::exemption;
pub use profile::Profile;
pub use verdict::{Decision, MAX_WARNING_LENGTH, Rejection, Verdict, Warning};

use crate::common::config::options::is_dns_name;
use crate::common::config::settings::Settings;
use crate::common::names::EXCLUDED_NAMESPACES;
use json::Pointer;
use pod::injected_containers::{CachedContainers, ContainerInputs, InjectedContainers};
use pod::resources::ResourcePolicy;

/// The kinds of object that the webhook receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A `v1` Pod.
    Pod,
    /// An `apps/v1` StatefulSet.
    StatefulSet,
    /// Another workload, which is only checked.
    OtherWorkload,
    /// A `v1` Namespace, whose update can only be refused.
    Namespace,
}

/// The parts of an admission request that injection needs.
#[derive(Debug)]
pub struct Request<'a> {
    pub kind: Kind,
    /// The namespace of the request. The object's own metadata may not contain one.
    pub namespace: &'a str,
    pub object: &'a Object<'a>,
    /// For an UPDATE, the object as it was before the update. `None` for a CREATE.
    pub old_object: Option<&'a Object<'a>>,
    /// For an UPDATE of a StatefulSet, the JSON text of the old pod template and of the new one, in that order.
    pub templates: Option<(&'a str, &'a str)>,
}

/// Decides how objects are injected, given the settings of the installation.
pub struct Engine {
    settings: Settings,
    clusters: Box<dyn ClusterLookup>,
    /// The injected containers for the installation's options. They are rendered once, because most pods use them.
    default_containers: Vec<CachedContainers>,
    /// Whether the installation's requests and limits differ from the built-in ones.
    has_custom_resources: bool,
}

impl Engine {
    pub fn new(settings: Settings, clusters: Box<dyn ClusterLookup>) -> Self {
        let options = &settings.options;
        let render = |pod_runs_as_root, resources| {
            let inputs = ContainerInputs { options, resources, pod_runs_as_root, dkron_port: None, sidecar_env: &[] };
            CachedContainers { pod_runs_as_root, resources, containers: inputs.render(&settings) }
        };
        let policies = [ResourcePolicy::AsConfigured, ResourcePolicy::BestEffort, ResourcePolicy::RequestLimits];
        let default_containers =
            policies.into_iter().flat_map(|policy| [render(false, policy), render(true, policy)]).collect();
        let has_custom_resources = options.resources() != Settings::default().options.resources();
        Self { settings, clusters, default_containers, has_custom_resources }
    }

    /// Decides whether to patch, skip or reject the object of `request`.
    pub fn decide(&self, request: &Request<'_>) -> Verdict {
        let namespace = request.namespace;
        if EXCLUDED_NAMESPACES.contains(&namespace) || namespace == self.settings.namespace {
            return Verdict::skip();
        }
        // Validate the namespace, because it becomes part of the servers' DNS names.
        if !namespace.is_empty() && !is_dns_name(namespace) {
            return Verdict::reject(Rejection::malformed(
                Pointer::new("/metadata/namespace"),
                "a valid namespace name",
            ));
        }
        let flow = match request.kind {
            Kind::Pod => pod::decide(self, request),
            Kind::StatefulSet => stateful_set::decide(self, request),
            Kind::OtherWorkload => return other_workload::decide(self, request),
            Kind::Namespace => return namespace::decide(self, request),
        };
        match flow {
            Continue(verdict) | Break(verdict) => verdict,
        }
    }

    /// Decides as if the object in `json` were being created. Returns `None` if it cannot be parsed.
    pub fn decide_creation(&self, kind: Kind, namespace: &str, json: &str) -> Option<Verdict> {
        let object = serde_json::from_str(json).ok()?;
        Some(self.decide(&Request { kind, namespace, object: &object, old_object: None, templates: None }))
    }

    /// Returns the JSON of the injected containers. Returns a cached copy unless the pod has settings that change those
    /// containers.
    fn injected_containers<'a>(&'a self, inputs: &ContainerInputs<'_>) -> Cow<'a, InjectedContainers> {
        let matches = |cached: &&CachedContainers| {
            cached.pod_runs_as_root == inputs.pod_runs_as_root && cached.resources == inputs.resources
        };
        match self.default_containers.iter().find(matches) {
            Some(cached) if inputs.uses_defaults(&self.settings.options) => Cow::Borrowed(&cached.containers),
            _ => Cow::Owned(inputs.render(&self.settings)),
        }
    }
}
