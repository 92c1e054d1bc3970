//! The StatefulSet pass: only what a pod cannot be given later, written once and carried forward ever after.

use super::annotations::Annotations;
use super::edit::{Edit, same};
use super::joining::belonging;
use super::object::{Metadata, Object, Spec, Strategy, chosen_account, is_injected};
use super::others::{Own, joins_own};
use super::program::program;
use super::said::By;
use super::verdict::{Decision, Outcome, Rejection, Verdict, Warning};
use super::warnings::Part;
use super::workload::Workload;
use super::{Engine, KnownClusters, Request, account, identity, labels, opted, volumes};
use crate::common::config::options::{Options, Role, Rollout};
use crate::common::diagnostics;
use crate::common::names::{annotation, label};
use crate::injection::json::{Pointer, quoted};

/// The set under review.
struct Set<'r, 'n> {
    engine: &'r Engine,
    request: &'r Request<'n>,
    /// What its template runs.
    workload: Workload<'n>,
    /// The template of the old object, if it was stamped already.
    stamped: Option<&'n Object<'n>>,
    /// Whether it is a cluster of its own.
    doubt: Option<Warning>,
    edit: Edit,
}

/// Decides about a StatefulSet.
///
/// # Errors
/// The verdict of a set that is not stamped.
pub fn stateful_set(engine: &Engine, request: &Request<'_>) -> Outcome<Verdict> {
    let Some(template) = &request.object.spec.template else { return Ok(Verdict::skip()) };
    let meta = &template.metadata;
    let both = [&request.object.metadata.labels, &meta.labels];
    if both.iter().any(|labels| opted(labels) == Some(false)) {
        return Ok(Verdict::skip());
    }
    let old = request.old.and_then(|old| old.spec.template.as_deref());
    let stamped = old.filter(|old| is_injected(&old.metadata));
    if stamped.is_none() && request.templates.is_some_and(|(old, new)| same(old, new)) {
        // A set from before the opt-in is stamped when its template changes anyway; stamping it now would roll it.
        return Ok(Verdict::skip());
    }
    let wanted = both.iter().any(|labels| opted(labels) == Some(true));
    let (namespace, options) = (request.namespace, &engine.settings.options);
    let mut workload = Workload::understand(template, at_template(), namespace, options, (wanted, true))?;
    // Only now: a stray annotation of another workload is not ours to refuse.
    if let Some(fault) = workload.annotations.fault.take() {
        return Err(fault.into());
    }
    misplaced(&request.object.metadata)?;
    let mut doubt = None;
    if let Some(old) = stamped {
        // What runs stays: neither does it lose an account, nor is it refused for what was accepted.
        workload.asks_here |= chosen_account(&old.spec).as_deref() == Some(account::ours(Role::Agent));
    } else {
        labels::speak(&request.object.metadata.labels, &Pointer::of("/metadata/labels"))?;
        labels::speak(&meta.labels, &at_template().key("metadata").key("labels"))?;
        let (set, service) = (&*request.object.metadata.name, request.object.spec.service.text());
        doubt = joins_own(&workload, &Own { set, service: service.as_deref().unwrap_or(set), namespace })?;
    }
    workload.resources_fit()?;
    // Faults of the template are said here, where `kubectl apply` shows them, and not when the controller makes pods.
    if !workload.container.wrapped {
        program(&workload.container, &workload.options)?;
        volumes::free(&template.spec, &at_template().key("spec"), &workload.container)?;
    }
    // Where nothing plain is said, what was stamped once stands: a variable that somebody took away must not turn servers
    // into agents. A first time it may be a server, unless everything visible speaks for an agent.
    let is_said = matches!(workload.role.by, By::Annotation | By::CommandLine | By::Variable);
    let stamp = || stamped_role(meta).or_else(|| stamped_role(&old?.metadata));
    let role = if is_said { None } else { stamp() }.or(workload.role.value);
    let set = Set { engine, request, workload, stamped, doubt, edit: Edit::default() };
    if role == Some(Role::Agent) { set.agent() } else { Ok(set.server()?) }
}

/// The role that a template was stamped with; `None` if it never was.
fn stamped_role(meta: &Metadata<'_>) -> Option<Role> {
    let role = if meta.labels.get(label::SERVER_OF).is_some() { Role::Server } else { Role::Agent };
    is_injected(meta).then_some(role)
}

type Frozen = Vec<(&'static str, String)>;

impl Set<'_, '_> {
    fn server(mut self) -> Result<Verdict, Rejection> {
        let name = &*self.request.object.metadata.name;
        identity::usable(name)?;
        let told = self.doubt.take().into_iter().chain(self.immutable(name)?).collect();
        self.update_strategy();
        let mut frozen = vec![self.grace()];
        let replicas = match self.request.object.spec.replicas {
            _ if self.stamped.is_some() => None,
            absent if absent.is_null() => Some(1),
            written => written.read(),
        };
        // Of a stamped set only for its refusals: pods with a number that is none would be refused too, one by one.
        let sizes = self.workload.sizes(self.engine, replicas)?;
        sizes.fits()?;
        if self.stamped.is_some() {
            for name in [annotation::INITIAL_CLUSTER_SIZE, annotation::ORDINALS_START, annotation::DEFAULTS] {
                let present = self.workload.object.metadata.annotations.get(name).is_some();
                frozen.extend(self.carried(name).filter(|_| !present).map(|value| (name, value.to_owned())));
            }
        } else {
            let size = sizes.chosen().value;
            frozen.extend(size.map(|size| (annotation::INITIAL_CLUSTER_SIZE, size.to_string())));
            let start: u32 = self.request.object.spec.ordinals.start.read();
            frozen.push((annotation::ORDINALS_START, start.to_string()));
            // A set that comes back from a backup is as old as its stamp.
            frozen.extend((!is_injected(&self.workload.object.metadata)).then(|| (annotation::DEFAULTS, "2".into())));
        }
        self.metadata(&[(label::INJECTED, "true"), (label::CLUSTER, name), (label::SERVER_OF, name)], &frozen);
        Ok(self.done(Part::Server(&sizes), told))
    }

    fn agent(mut self) -> Outcome<Verdict> {
        let mut frozen = vec![self.grace()];
        let cluster = self.cluster_to_join()?;
        let finds = cluster.is_some();
        frozen.extend(cluster.map(|cluster| (annotation::CLUSTER, cluster)));
        for name in [label::CLUSTER, label::SERVER_OF] {
            // A set of servers that became one of agents must not be found as servers any more.
            if let Some(old) = self.workload.object.metadata.labels.get(name) {
                let at = at_template().key("metadata").key("labels");
                self.edit.remove(&at, &Pointer::step(name), &["labels/", name], &quoted(old));
            }
        }
        self.metadata(&[(label::INJECTED, "true")], &frozen);
        Ok(self.done(Part::Agent(finds), Vec::new()))
    }

    /// The cluster is frozen at stamping, so that an update never depends on what else lives in the namespace. Agents may be
    /// applied before their servers: then the pods find out.
    ///
    /// `None` where the user configured the joining, or nothing is known yet.
    fn cluster_to_join(&self) -> Outcome<Option<String>> {
        if self.stamped.is_some() {
            let said = self.workload.annotations.options.cluster.is_some();
            return Ok(self.carried(annotation::CLUSTER).filter(|_| !said).map(str::to_owned));
        }
        let (path, clusters) = (at_template().key("metadata"), self.engine.clusters.as_ref());
        match belonging(&self.workload, self.request, clusters, path) {
            Err(refused) if matches!(refused.decision, Decision::Reject(_)) => {
                match clusters.of(self.request.namespace, None) {
                    KnownClusters::These(these) if these.len() > 1 => Err(refused),
                    _ => Ok(None),
                }
            }
            Ok(belonging) => Ok(belonging.cluster.filter(|_| belonging.by.is_some()).map(|known| known.name)),
            Err(undecided) => Err(undecided),
        }
    }

    /// Fields that Kubernetes never lets change again: decided at CREATE, carried forward at UPDATE, since a re-applied
    /// manifest arrives with the API server's defaults in their place.
    fn immutable(&mut self, name: &str) -> Result<Option<Warning>, Rejection> {
        let at = Pointer::of("/spec");
        let new = &self.request.object.spec;
        let spec = self.request.old.map_or(new, |old| &old.spec);
        let service = spec.service.text();
        if let (Some(service), Some(said)) = (&service, &self.workload.annotations.options.service) {
            same_service(service, said, &at_template().key("metadata"))?;
        }
        let mut set = |old, field, value: &str| self.edit.set(old, &at, field, value);
        if self.request.old.is_none() {
            set(new.pod_management, "podManagementPolicy", "\"Parallel\"");
            if service.is_none() {
                set(new.service, "serviceName", &quoted(self.workload.options.service.as_deref().unwrap_or(name)));
            }
            // The object has the default in it; only kubectl's note tells that a person wrote it.
            let applied = self.request.object.metadata.annotations.get(annotation::LAST_APPLIED);
            let is_written = applied.is_some_and(|text| text.contains(r#""podManagementPolicy":"OrderedReady""#));
            let text = "podManagementPolicy becomes Parallel; take OrderedReady out, or GitOps tools show a difference";
            return Ok(is_written.then(|| Warning::new(diagnostics::ORDERED_READY_REPLACED, text)));
        }
        for (was, is, field) in [
            (spec.pod_management, new.pod_management, "podManagementPolicy"),
            (spec.service, new.service, "serviceName"),
        ] {
            if !was.is_null() {
                set(is, field, was.0);
            }
        }
        let ordered = self.stamped.is_none() && spec.pod_management.text().as_deref() != Some("Parallel");
        let text = "the set stays OrderedReady, which cannot be changed; its servers start one after another";
        Ok(ordered.then(|| Warning::new(diagnostics::ORDERED_READY_KEPT, text)))
    }

    /// `OnDelete` where the controller of dkron-ha replaces the pods; back to the default where it was that and is no more.
    fn update_strategy(&mut self) {
        let old = self.request.object.spec.update_strategy;
        let on_delete = *old.read::<Strategy<'_>>().kind == *"OnDelete";
        let leader_last = self.workload.options.rollout == Some(Rollout::LeaderLast);
        let was_leader_last = self.carried(annotation::ROLLOUT) == Some("leader-last");
        let strategy = match (leader_last, on_delete) {
            (true, false) => r#"{"type":"OnDelete"}"#,
            (false, true) if was_leader_last => r#"{"type":"RollingUpdate"}"#,
            _ => return,
        };
        self.edit.set(old, &Pointer::of("/spec"), "updateStrategy", strategy);
    }

    /// Raises the grace period, never lowers it, and freezes the floor: a later default must not change the template.
    fn grace(&mut self) -> (&'static str, String) {
        let Workload { annotations, options, .. } = &self.workload;
        let carried = self.carried(annotation::GRACE).filter(|_| annotations.options.grace.is_none());
        let floor = carried.map_or_else(|| options.grace.unwrap_or_default().to_string(), str::to_owned);
        let (spec, seconds) = (self.workload.spec(), floor.parse().unwrap_or_default());
        raise_grace(&mut self.edit, spec, &at_template().key("spec"), seconds);
        (annotation::GRACE, floor)
    }

    /// An annotation of the stamped template.
    fn carried(&self, name: &str) -> Option<&str> {
        self.stamped?.metadata.annotations.get(name)
    }

    fn metadata(&mut self, labels: &[(&str, &str)], frozen: &Frozen) {
        let (set, template) = (&self.request.object.metadata, &self.workload.object.metadata);
        let at = Pointer::of("/metadata");
        self.edit.object(set.is_there, &at);
        self.edit.merge(&set.labels, &at, "labels", &[(label::INJECTED, "true")]);
        let at = at_template().key("metadata");
        self.edit.object(template.is_there, &at);
        // Pods never see the set's own labels: a wish that stands there has to reach them, from the first time on.
        let wishes = self.stamped.map_or(&set.labels, |old| &old.metadata.labels);
        let wish = opted(wishes).map(|_| (label::INJECT, "true"));
        let labels: Vec<_> = labels.iter().copied().chain(wish).collect();
        let frozen: Vec<(&str, &str)> = frozen.iter().map(|(name, value)| (*name, value.as_str())).collect();
        self.edit.merge(&template.labels, &at, "labels", &labels);
        self.edit.merge(&template.annotations, &at, "annotations", &frozen);
    }

    /// The account, and the warnings: those are for the moment of stamping, and an update that only carries forward repeats
    /// none.
    fn done(mut self, part: Part<'_>, mut told: Vec<Warning>) -> Verdict {
        let role = if matches!(part, Part::Server(_)) { Role::Server } else { Role::Agent };
        account::swap(&mut self.edit, &self.workload, &at_template().key("spec"), role);
        let already = self.stamped.is_some() || is_injected(&self.workload.object.metadata);
        let (meta, at) = (&self.request.object.metadata, Pointer::of("/metadata"));
        if already {
            told.clear();
            let record = self.request.old.and_then(|old| old.metadata.annotations.get(annotation::STATUS));
            self.edit.merge(
                &meta.annotations,
                &at,
                "annotations",
                record.map(|text| (annotation::STATUS, text)).as_slice(),
            );
        } else {
            // For `uninject`. On the set itself: in the template it would be part of what rolls it.
            self.edit.object(!meta.annotations.is_empty(), &at.key("annotations"));
            self.edit.sign(meta, &at, &self.workload.container.json.name);
            told.extend(self.workload.warnings(part, self.engine.settings.ports));
        }
        Verdict::of(Decision::Patch(self.edit.into_patch()), told)
    }
}

/// A pod has one DNS name, and its Service is the set's or its own.
///
/// # Errors
/// A [`Rejection`] where the annotation asks for another.
pub fn same_service(service: &str, said: &str, metadata: &Pointer) -> Result<(), Rejection> {
    if service == said {
        return Ok(());
    }
    Err(Rejection {
        code: diagnostics::MALFORMED_ANNOTATION,
        path: metadata.key("annotations").key(annotation::SERVICE),
        problem: format!("{said:?} differs from the Service {service:?} that names the pods"),
        fix: "take the annotation out, or leave serviceName (subdomain) empty".into(),
    })
}

/// `terminationGracePeriodSeconds` of a pod.
pub fn grace(spec: &Spec<'_>) -> i64 {
    spec.grace.read::<Option<i64>>().unwrap_or(30)
}

/// Raises it to `floor` seconds where it is lower.
pub fn raise_grace(edit: &mut Edit, spec: &Spec<'_>, at: &Pointer, floor: u32) {
    if grace(spec) < floor.into() {
        edit.set(spec.grace, at, "terminationGracePeriodSeconds", &floor.to_string());
    }
}

fn at_template() -> Pointer {
    Pointer::of("/spec/template")
}

/// Options on the set itself would be ignored in silence: pods never see them.
fn misplaced(metadata: &Metadata<'_>) -> Result<(), Rejection> {
    let path = Pointer::of("/metadata/annotations");
    let Annotations { options, fault } = Annotations::of(&metadata.annotations, &Pointer::root());
    if let Some(fault) = fault {
        return Err(fault);
    }
    if options == Options::default() {
        return Ok(());
    }
    Err(Rejection {
        code: diagnostics::UNKNOWN_ANNOTATION,
        path,
        problem: "dkron-ha.io annotations on the StatefulSet itself are not read".into(),
        fix: "move them to spec.template.metadata.annotations".into(),
    })
}
