//! The injection engine: an object in, a verdict out. No I/O, no async, no clock.
//!
//! [`Engine::decide`] is the whole decision. `workload` has all that is understood of a pod, with a file for each question; `pod` and
//! `stateful_set` are the two passes that change something, and `warnings` what people are told.

mod account;
mod annotations;
mod clusters;
mod command;
mod container;
mod containers;
mod edit;
mod explain;
mod identity;
mod image;
mod joining;
pub mod json;
mod labels;
mod misplaced;
mod object;
mod others;
mod pod;
mod pro;
mod probes;
mod program;
mod recognise;
mod role;
mod said;
mod size;
mod stateful_set;
mod storage;
pub mod uninject;
mod verdict;
mod volumes;
mod warnings;
mod workload;

pub use clusters::{Clusters, KnownCluster, KnownClusters, NoClusters};
pub use object::{MAX_CONTAINERS, Object};
pub use verdict::{Decision, Rejection, Verdict, WARNING_LENGTH, Warning};

use crate::common::config::options::is_name;
use crate::common::config::settings::Settings;
use crate::common::names::{EXCLUDED_NAMESPACES, label};
use crate::injection::json::{Map, Pointer};
use containers::Injected;
use std::borrow::Cow;

/// What is reviewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `v1` Pod.
    Pod,
    /// `apps/v1` StatefulSet.
    StatefulSet,
}

/// An object on its way into the API server.
#[derive(Debug)]
pub struct Request<'n> {
    /// Its kind.
    pub kind: Kind,
    /// Namespace of the request; objects need not carry it.
    pub namespace: &'n str,
    /// The object.
    pub object: &'n Object<'n>,
    /// The object before an UPDATE; `None` at CREATE.
    pub old: Option<&'n Object<'n>>,
    /// Texts of a set's template before and after an UPDATE.
    pub templates: Option<(&'n str, &'n str)>,
}

/// Texts of the injected containers.
#[derive(Clone, Debug)]
struct ContainerTexts {
    install: String,
    label_updater: String,
}

/// The engine: settings, and what was prepared from them once.
pub struct Engine {
    settings: Settings,
    clusters: Box<dyn Clusters>,
    /// For pods that override nothing, of others and of root.
    prepared: [ContainerTexts; 2],
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine").field("settings", &self.settings).finish_non_exhaustive()
    }
}

impl Engine {
    /// Prepares an engine.
    pub fn new(settings: Settings, clusters: Box<dyn Clusters>) -> Self {
        let text = |is_root| {
            let plain = Injected { options: &settings.options, is_root, dkron_port: None, of_pro: &[] };
            ContainerTexts { install: plain.install(), label_updater: plain.label_updater(&settings) }
        };
        let prepared = [text(false), text(true)];
        Self { settings, clusters, prepared }
    }

    /// Decides about an object.
    pub fn decide(&self, request: &Request<'_>) -> Verdict {
        let namespace = request.namespace;
        if EXCLUDED_NAMESPACES.contains(&namespace) || namespace == self.settings.namespace {
            return Verdict::skip();
        }
        // Names of servers are made of it.
        if !namespace.is_empty() && !is_name(namespace) {
            return *Box::<Verdict>::from(Rejection::misfit(
                Pointer::of("/metadata/namespace"),
                "the name of a namespace",
            ));
        }
        let verdict = match request.kind {
            Kind::Pod => pod::pod(self, request),
            Kind::StatefulSet => stateful_set::stateful_set(self, request),
        };
        verdict.unwrap_or_else(|early| *early)
    }

    /// Texts of the injected containers, prepared where the pod overrides nothing that they show.
    fn containers<'a>(&'a self, wanted: &Injected<'_>) -> Cow<'a, ContainerTexts> {
        let ours = Injected { options: &self.settings.options, ..wanted.clone() };
        if wanted.dkron_port.is_none() && wanted.of_pro.is_empty() && wanted.shown() == ours.shown() {
            return Cow::Borrowed(&self.prepared[usize::from(wanted.is_root)]);
        }
        Cow::Owned(ContainerTexts { install: wanted.install(), label_updater: wanted.label_updater(&self.settings) })
    }
}

/// What the label `dkron-ha.io/inject` says.
fn opted(labels: &Map<'_>) -> Option<bool> {
    match labels.get(label::INJECT) {
        Some("true") => Some(true),
        Some("false") => Some(false),
        _ => None,
    }
}
