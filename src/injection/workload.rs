//! What was understood of a pod that runs dkron. Injection, warnings and `inject --explain` read it; nothing here edits.

use super::annotations::Annotations;
use super::container::Container;
use super::object::{Object, Spec, chosen_account, is_injected};
use super::probes::{Probe, leaves, probes};
use super::recognise::{View, recognise};
use super::role::{self, Known};
use super::said::{By, Said};
use super::size::Sizes;
use super::storage::storage;
use super::verdict::{Decision, Outcome, Rejection, Verdict};
use super::{Engine, pro};
use crate::common::config::options::{JobsCopy, Options, Storage, is_name};
use crate::common::diagnostics;
use crate::common::names::annotation;
use crate::injection::json::{Pointer, Raw};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// A pod, or the template of one, that runs dkron.
#[derive(Debug)]
pub struct Workload<'n> {
    /// The object.
    pub object: &'n Object<'n>,
    /// Where it stands in what is reviewed: a template has a path.
    pub at: Pointer,
    /// What its annotations say.
    pub annotations: Annotations,
    /// The same, with the defaults of the installation.
    pub options: Options,
    /// dkron's container.
    pub container: Container<'n>,
    /// Server or agent.
    pub role: Known,
    /// What lies under the data directory.
    pub storage: Said<Storage>,
    /// Port of dkron's HTTP API.
    pub http_port: Said<u16>,
    /// What its probes ask.
    pub probes: [Probe<'n>; 3],
    /// Its discovery asks the API server for pods of its own namespace, or may: the account of agents is for that.
    pub asks_here: bool,
    /// The service account that somebody chose.
    pub account: Option<Cow<'n, str>>,
    /// Variables by which the label updater speaks with dkron Pro, as JSON.
    pub of_pro: Vec<String>,
    /// The preStop hook, if it makes dkron leave, and whether there are other hooks.
    pub leaving_hook: Option<(Raw<'n>, bool)>,
}

impl<'n> Workload<'n> {
    /// Looks at the pod `object` at the place `at`. `wanted`: the label asks for injection; `lasting`: it is kept running.
    ///
    /// # Errors
    /// The verdict of what is no dkron, cannot be told, or is to stay as it is.
    pub fn understand(
        object: &'n Object<'n>,
        at: Pointer,
        namespace: &str,
        defaults: &Options,
        (wanted, lasting): (bool, bool),
    ) -> Outcome<Self> {
        let annotations = Annotations::of(&object.metadata.annotations, &at);
        let options = annotations.options.clone().over(defaults);
        let view = View { annotations: &annotations.options, options: &options, wanted, lasting };
        let found = recognise(&object.spec, &at.key("spec"), view);
        let is_nothing = matches!(&found, Err(verdict) if matches!(verdict.decision, Decision::Skip(None)));
        if let Some(left) = elsewhere(&object.spec).filter(|_| !is_nothing) {
            return Err(left.into());
        }
        let container = found?;
        // Containers are called by name in the record of what was changed.
        if let Some((list, number, _)) = object.spec.all_containers().find(|(.., one)| !is_name(&one.name)) {
            let path = at.key("spec").key(list).index(number).key("name");
            return Err(Rejection::misfit(path, "the name of a container").into());
        }
        let hooks: BTreeMap<String, Raw<'n>> = container.json.lifecycle.read();
        let hook = hooks.get("preStop").copied().filter(|hook| leaves(*hook));
        let http_port = container.http_port();
        Ok(Self {
            role: role::role(&container, &options),
            storage: storage(&container, &object.spec, &options),
            probes: probes(&container, http_port.value),
            http_port,
            leaving_hook: hook.map(|hook| (hook, hooks.len() > 1)),
            asks_here: container.asks_in(namespace),
            account: chosen_account(&object.spec),
            of_pro: pro::variables(&container),
            object,
            at,
            annotations,
            options,
            container,
        })
    }

    /// All that speaks for the size of its cluster; `replicas` are those of a set.
    ///
    /// # Errors
    /// A [`Rejection`] for a number that is none.
    pub fn sizes(&self, engine: &Engine, replicas: Option<u32>) -> Result<Sizes, Rejection> {
        let annotation = self.annotations.options.initial_cluster_size;
        let default = engine.settings.options.initial_cluster_size;
        let replicas = replicas.filter(|replicas| *replicas > 0);
        Sizes { annotation, default, replicas, ..Sizes::default() }.read(&self.container)
    }

    /// Where a server keeps a copy of the jobs. What the first release has stamped has none until somebody asks.
    pub fn jobs_copy(&self) -> Said<JobsCopy> {
        let meta = &self.object.metadata;
        let is_old = is_injected(meta) && meta.annotations.get(annotation::DEFAULTS).is_none();
        let usual = Said::is(if is_old { JobsCopy::None } else { JobsCopy::Secret }, By::Nobody);
        self.options.jobs_copy.map_or(usual, |said| Said::is(said, By::Annotation))
    }

    /// The pod's spec.
    pub fn spec(&self) -> &'n Spec<'n> {
        &self.object.spec
    }

    /// Requests and limits that do not go together are refused by the API server, where only the controller would hear it.
    ///
    /// # Errors
    /// A [`Rejection`] that names the pair.
    pub fn resources_fit(&self) -> Result<(), Rejection> {
        self.options.above_its_limit().map_or(Ok(()), |problem| {
            Err(Rejection {
                code: diagnostics::MALFORMED_ANNOTATION,
                path: self.at.key("metadata").key("annotations"),
                problem,
                fix: "set both, the request not above the limit".into(),
            })
        })
    }
}

/// The verdict of a pod for nodes on which no wrapper runs.
fn elsewhere(spec: &Spec<'_>) -> Option<Verdict> {
    if *spec.os.name == *"windows" || spec.node_selector.get("kubernetes.io/os") == Some("windows") {
        return Some(Verdict::left(diagnostics::WINDOWS, "a pod for Windows nodes is left as it is"));
    }
    let architecture =
        spec.node_selector.get("kubernetes.io/arch").filter(|name| !["amd64", "arm64"].contains(name))?;
    let text = format!("a pod for {architecture} nodes is left as it is; the wrapper runs on amd64 and arm64");
    Some(Verdict::left(diagnostics::ARCHITECTURE, text))
}
