//! Admits a StatefulSet.
//!
//! Its pods are injected when they are created, so its template and its metadata stay as their owner wrote them, and a
//! tool that compares them with its manifest sees no drift. The webhook checks the template now, because `kubectl
//! apply` shows the rejection of a StatefulSet, but not that of its pods.
//!
//! [`decide`] is the entry point. For servers, it also sets the three fields that exist only on the StatefulSet:
//! `podManagementPolicy`, `serviceName` and `updateStrategy`. [`injected_template`] handles the one case in which the
//! template is patched, which is that an earlier release has injected it.

use std::ops::ControlFlow::{Break, Continue};

use k8s_openapi::api::apps::v1::StatefulSet;

use super::analysis::annotations::Annotations;
use super::analysis::labels::{self, inject_label};
use super::analysis::workload::Workload;
use super::analysis::{discovery, join_targets};
use super::container::command::Invocation;
use super::container::entry_point;
use super::container::find_dkron::Hints;
use super::edit::{Edit, is_same_json};
use super::object::{ManagedFields, Metadata, Object, UpdateStrategy};
use super::verdict::{Decision, Flow, OrReject, Rejection, Verdict, Warning};
use super::warnings::RoleDetails;
use super::{Engine, KnownCluster, KnownClusters, KnownSet, Request, injected_template};
use crate::common::config::options::{Options, Role, RolloutMode, Storage};
use crate::common::diagnostics;
use crate::common::dkron_args::OwnNames;
use crate::common::k8s::metadata::MetadataExt;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{annotation, label};
use crate::injection::json::{List, Pointer};

const POD_MANAGEMENT_POLICY: &str = "podManagementPolicy";
const ORDERED_READY: &str = "OrderedReady";

/// The field managers that never replace a StatefulSet whose stored policy differs from their manifest's. Terraform
/// does.
const TOLERANT_MANAGERS: [&str; 3] = ["kubectl-create", "helm", "helm-controller"];

/// A value for `spec.updateStrategy`.
#[derive(serde::Serialize)]
#[serde(tag = "type")]
enum Strategy {
    OnDelete,
    RollingUpdate,
}

/// A pod template whose pods can be injected.
struct Template<'a> {
    workload: Workload<'a>,
    /// If the manifest does not show whether dkron runs as a server or as an agent, the pods are injected as servers.
    role: Role,
    /// A warning that the servers may be configured to join another cluster.
    join_warning: Option<Warning>,
}

impl<'a> Template<'a> {
    /// Returns `Break` with the verdict for a StatefulSet whose pods are not injected. `injected` is its pod template
    /// as an earlier release has stored it.
    fn examine(set: &'a Object<'a>, namespace: &str, defaults: &Options, injected: Option<&Object<'_>>) -> Flow<Self> {
        let Some(template) = &set.spec.template else { return Break(Verdict::skip()) };
        let set_label = inject_label(&set.metadata.labels);
        let template_label = inject_label(&template.metadata.labels);
        let inject_labels = [set_label, template_label];
        if inject_labels.contains(&Some(false)) {
            return Break(Verdict::skip());
        }
        let hints = Hints { is_opted_in: inject_labels.contains(&Some(true)), is_long_running: true };
        let workload = Workload::analyze(template, template_path(), defaults, hints)?;
        let (name, container) = (&*set.metadata.name, &workload.container);
        let mut join_warning = None;
        if injected.is_none() {
            let is_recognised = container.has_dkron_image || matches!(container.invocation, Invocation::Agent(_));
            if set_label == Some(true) && template_label.is_none() && !is_recognised {
                return Break(Verdict::reject(misplaced_inject_label()));
            }
            let service = set.spec.service_name.non_empty_string();
            let labels = Some(template.metadata.labels.iter().collect());
            let own_names = OwnNames { set: name, service: service.as_deref().unwrap_or(name), namespace, labels };
            join_warning = join_targets::check(&workload, &own_names)?;
        }
        let role = injected_template::role(&workload, injected).or(workload.role.value).unwrap_or(Role::Server);
        workload.check_injectable(name, role, defaults).or_reject()?;
        Continue(Self { workload, role, join_warning })
    }
}

impl KnownSet {
    /// Summarizes a stored StatefulSet, and judges its template as an admission would. `defaults` are the
    /// installation's options.
    pub fn of(set: &StatefulSet, defaults: &Options) -> Self {
        let json = serde_json::to_string(set).unwrap_or_default();
        let role = serde_json::from_str(&json).ok().and_then(|object: Object<'_>| {
            let injected = object.spec.template.as_deref().filter(|template| template.metadata.is_injected());
            Some(Template::examine(&object, set.metadata.namespace(), defaults, injected).continue_value()?.role)
        });
        let status = set.status.as_ref();
        let is_observed = status.is_some_and(|status| status.observed_generation >= set.metadata.generation);
        Self {
            name: set.metadata.name().to_owned(),
            uid: set.metadata.uid.clone().unwrap_or_default(),
            created_at: set.metadata.creation_timestamp.as_ref().map(|time| time.0),
            ordinals: set.ordinals(),
            has_ready_pod: status.is_some_and(|status| status.ready_replicas > Some(0)),
            is_terminating: set.metadata.is_terminating(),
            has_opted_out: set.metadata.has_opted_out(),
            has_injected_template: set.template_metadata().is_some_and(MetadataExt::is_injected),
            newest_revision: set.update_revision().filter(|_| is_observed).map(Into::into),
            current_revision: status.and_then(|status| status.current_revision.clone()),
            role,
            cluster: (role.is_some() || set.mentions_dkron()).then(|| Box::new(KnownCluster::of(set))),
        }
    }
}

/// The admission of one StatefulSet, while its patch is being built.
struct SetAdmission<'r, 'a> {
    engine: &'r Engine,
    request: &'r Request<'a>,
    template: Template<'a>,
    edit: Edit,
    warnings: Vec<Warning>,
}

/// Decides what to do with a StatefulSet. Returns `Continue` with the patch, or `Break` with the verdict for a
/// StatefulSet whose pods will not be injected.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Flow<Verdict> {
    let old_template = request.old_object.and_then(|old| old.spec.template.as_deref());
    let injected = old_template.filter(|old| old.metadata.is_injected());
    // An update that replaces no pod, such as scaling, gets neither a rejection nor a warning for its template.
    let keeps_template = injected.is_none() && request.templates.is_some_and(|(old, new)| is_same_json(old, new));
    let template = match Template::examine(request.object, request.namespace, &engine.settings.options, injected) {
        Break(_) if keeps_template => return Break(Verdict::skip()),
        examined => examined?,
    };
    let mut admission = SetAdmission { engine, request, template, edit: Edit::default(), warnings: Vec::new() };
    if !keeps_template {
        let was_injected = injected.is_some();
        admission.validate(was_injected).or_reject()?;
        admission.check_cluster(was_injected)?;
        admission.warn_about_settings();
        admission.check_rollout_keeps_jobs().or_reject()?;
    }
    let SetAdmission { template, edit, .. } = &mut admission;
    if let Some(injected) = injected {
        injected_template::carry_forward(edit, request, &template.workload, template.role, injected);
    }
    if template.role == Role::Server {
        admission.set_immutable_fields();
        admission.set_update_strategy(old_template);
    }
    Continue(Verdict::new(Decision::Patch(admission.edit.into_patch()), admission.warnings))
}

impl SetAdmission<'_, '_> {
    /// Rejects the mistakes in annotations, labels and the entry point for which the StatefulSet's pods would not be
    /// rejected. A StatefulSet that an earlier release has injected (`was_injected`) is not held to later rules.
    fn validate(&mut self, was_injected: bool) -> Result<(), Rejection> {
        let Self { request, template, .. } = self;
        let (set, workload) = (request.object, &mut template.workload);
        if let Some(rejection) = workload.annotations.error.take() {
            return Err(rejection);
        }
        validate_set_annotations(&set.metadata)?;
        workload.validate_resources()?;
        // The stored template of an earlier release differs from every manifest, so there only a new image counts as a
        // change that needs a known entry point.
        let old_template = request.old_object.and_then(|old| old.spec.template.as_deref());
        let image = &*workload.container.spec.image;
        let has_image = |old: &Object<'_>| old.spec.containers.iter().any(|container| *container.image == *image);
        let keeps_injected_image = was_injected && old_template.is_some_and(has_image);
        if !keeps_injected_image {
            entry_point::require_known(&workload.container, &workload.options)?;
        }
        let service = request.old_object.unwrap_or(set).spec.service_name.non_empty_string();
        if template.role == Role::Server
            && let Some(service) = &service
            && let Some(annotated) = &workload.annotations.options.service
        {
            validate_service_annotation(service, annotated, &template_metadata_path())?;
        }
        if !was_injected {
            labels::validate(&set.metadata.labels, &Pointer::new("/metadata/labels"))?;
            labels::validate(&workload.object.metadata.labels, &template_metadata_path().key("labels"))?;
        }
        Ok(())
    }

    /// Checks the size of the cluster that servers form, or which cluster agents join, and collects the warnings for
    /// their pods. A template that an earlier release has injected gets none of that.
    fn check_cluster(&mut self, was_injected: bool) -> Flow<()> {
        let Self { engine, request, template, warnings, .. } = self;
        let (set, workload) = (request.object, &template.workload);
        if was_injected || workload.object.metadata.is_injected() {
            if engine.clusters.has_opted_out(request.namespace) {
                let text = "the namespace is not opted in, but this StatefulSet stays injected; to opt out, use dkron-ha opt-out";
                warnings.push(Warning::new(diagnostics::STILL_INJECTED, text));
            }
        } else if template.role == Role::Server {
            let sizes = workload.size_sources(&engine.settings.options, Some(set.spec.replicas())).or_reject()?;
            sizes.validate_replicas().or_reject()?;
            warnings.extend(template.join_warning.take());
            warnings.extend(workload.warnings(RoleDetails::Server(&sizes), engine.settings.ports));
        } else {
            // Agents may be applied before their servers, so they are only rejected if there are several clusters.
            let clusters = engine.clusters.as_ref();
            if let Break(verdict) =
                discovery::plan(workload, request, Some(&set.metadata.name), clusters, template_metadata_path())
                && matches!(clusters.lookup(request.namespace, None), KnownClusters::Found(found) if found.len() > 1)
            {
                return Break(verdict);
            }
            warnings.extend(workload.warnings(RoleDetails::Agent, engine.settings.ports));
        }
        Continue(())
    }

    /// Collects the warnings about dkron's settings, and for new servers about a Service that another cluster uses.
    fn warn_about_settings(&mut self) {
        self.warnings.extend(self.template.workload.node_name_warning());
        if self.template.role == Role::Server {
            let shared_service = self.find_shared_service();
            if self.request.old_object.is_none() {
                self.warnings.extend(shared_service);
            }
            self.warnings.extend(self.template.workload.setting_warnings());
        }
    }

    /// Rejects an update that would restart a single uninjected server without a volume. That server has no peer to get
    /// its jobs from, and no backup before it is injected.
    fn check_rollout_keeps_jobs(&self) -> Result<(), Rejection> {
        let Request { namespace, object, old_object, .. } = *self.request;
        let name = &*object.metadata.name;
        let Some(old) = old_object else { return Ok(()) };
        let is_ephemeral = |template: &Object<'_>| {
            let hints = Hints { is_opted_in: true, is_long_running: true };
            let workload = Workload::analyze(template, template_path(), &self.engine.settings.options, hints);
            workload.continue_value().is_some_and(|workload| workload.storage.value == Some(Storage::Ephemeral))
        };
        let loses_jobs = self.template.role == Role::Server
            && old.spec.replicas() == 1
            && old.spec.template.as_deref().is_some_and(is_ephemeral)
            && self.engine.clusters.is_running_plain(namespace, name);
        if !loses_jobs {
            return Ok(());
        }
        Err(Rejection {
            code: diagnostics::ROLLOUT_LOSES_JOBS,
            path: template_path(),
            problem: "the only server has no volume and is not injected yet, so a restart would lose its jobs".into(),
            fix: format!("run `dkron-ha opt-in -n {namespace} {name}` first"),
        })
    }

    /// Sets `podManagementPolicy` and `serviceName`, which Kubernetes does not allow to change after creation, unless
    /// the manifest names them. A manifest that replaces the StatefulSet arrives with the defaults again, so an update
    /// keeps the stored values.
    fn set_immutable_fields(&mut self) {
        let (set, spec_path) = (self.request.object, Pointer::new("/spec"));
        let has_default_policy = set.spec.pod_management_policy.non_empty_string().is_none_or(|it| it == ORDERED_READY);
        let (is_parallel, service) = if let Some(old) = self.request.old_object {
            let policy = old.spec.pod_management_policy.non_empty_string();
            (policy.as_deref() == Some("Parallel"), old.spec.service_name.non_empty_string())
        } else {
            let service = self.template.workload.options.service.as_deref().unwrap_or(&set.metadata.name);
            (may_choose_policy(set), Some(service.into()))
        };
        if has_default_policy && is_parallel {
            self.edit.set(set.spec.pod_management_policy, &spec_path, POD_MANAGEMENT_POLICY, &"Parallel");
        } else if has_default_policy {
            let text = "podManagementPolicy stays OrderedReady, so the servers will start one at a time";
            self.warnings.push(Warning::new(diagnostics::ORDERED_READY_KEPT, text));
        }
        if let Some(service) = service.filter(|_| set.spec.service_name.non_empty_string().is_none()) {
            self.edit.set(set.spec.service_name, &spec_path, "serviceName", &service);
        }
    }

    /// Sets `updateStrategy` to `OnDelete` for leader-last rollouts, in which dkron-ha's controller replaces the pods.
    /// Sets it back to `RollingUpdate` when leader-last rollouts are turned off.
    fn set_update_strategy(&mut self, old_template: Option<&Object<'_>>) {
        let submitted = self.request.object.spec.update_strategy;
        let is_on_delete = *submitted.parse_or_default::<UpdateStrategy<'_>>().kind == *"OnDelete";
        let is_leader_last = self.template.workload.options.rollout == Some(RolloutMode::LeaderLast);
        let old_mode = old_template.and_then(|old| old.metadata.annotations.get(annotation::ROLLOUT));
        let strategy = match (is_leader_last, is_on_delete) {
            (true, false) => Strategy::OnDelete,
            (false, true) if old_mode == Some("leader-last") => Strategy::RollingUpdate,
            _ => return,
        };
        self.edit.set(submitted, &Pointer::new("/spec"), "updateStrategy", &strategy);
    }

    /// Returns a warning if another cluster in the namespace has the same headless Service.
    fn find_shared_service(&self) -> Option<Warning> {
        let Object { metadata, spec, .. } = self.request.object;
        let named = spec.service_name.non_empty_string();
        let service = named.as_deref().or(self.template.workload.options.service.as_deref()).unwrap_or(&metadata.name);
        let KnownClusters::Found(known) = self.engine.clusters.lookup(self.request.namespace, None) else {
            return None;
        };
        let other = known.iter().find(|other| other.service == service && other.name != *metadata.name)?;
        let text = format!("choose another serviceName; agents that join {service} reach the cluster {}", other.name);
        Some(Warning::new(diagnostics::SERVICE_SHARED, text))
    }
}

/// Whether it is certain that another `podManagementPolicy` for this new StatefulSet makes no tool replace it.
///
/// The API server has already filled in the default, so only the records of `kubectl apply` and of a server-side apply
/// show whether the manifest names a policy.
fn may_choose_policy(set: &Object<'_>) -> bool {
    if let Some(manifest) = set.metadata.annotations.get(annotation::LAST_APPLIED) {
        return !manifest.contains(POD_MANAGEMENT_POLICY);
    }
    let managers: List<ManagedFields<'_>> = set.metadata.managed_fields.parse_or_default();
    let allows = |entry: &ManagedFields<'_>| match &*entry.operation {
        "Apply" => !entry.fields.0.contains(POD_MANAGEMENT_POLICY),
        _ => TOLERANT_MANAGERS.contains(&&*entry.manager),
    };
    set.spec.pod_management_policy.is_null() || managers.first().is_some_and(allows)
}

/// The API server sends a pod to the webhook only if the pod itself shows that it runs dkron.
fn misplaced_inject_label() -> Rejection {
    Rejection {
        code: diagnostics::INVALID_LABEL,
        path: Pointer::new("/metadata/labels").key(label::INJECT),
        problem: "pods do not inherit this label, and would not be recognised as dkron without it".into(),
        fix: "add the label to spec.template.metadata.labels".into(),
    }
}

/// Checks that the annotation `dkron-ha.io/service` matches `service`, which is the StatefulSet's `serviceName` or the
/// pod's `subdomain`. A pod has only one DNS name, so the two cannot differ.
///
/// # Errors
/// The rejection points at the annotation.
pub fn validate_service_annotation(service: &str, annotated: &str, metadata_path: &Pointer) -> Result<(), Rejection> {
    if service == annotated {
        return Ok(());
    }
    Err(Rejection {
        code: diagnostics::MALFORMED_ANNOTATION,
        path: metadata_path.key("annotations").key(annotation::SERVICE),
        problem: format!("{annotated:?} differs from the Service {service:?} that gives the pods their DNS names"),
        fix: "remove the annotation, or leave serviceName (subdomain for a bare pod) empty".into(),
    })
}

fn template_path() -> Pointer {
    Pointer::new("/spec/template")
}

fn template_metadata_path() -> Pointer {
    Pointer::new("/spec/template/metadata")
}

/// Rejects `dkron-ha.io/` options that are annotated on the StatefulSet instead of on its pod template. Pods do not
/// inherit the StatefulSet's annotations, so such options would be silently ignored.
fn validate_set_annotations(metadata: &Metadata<'_>) -> Result<(), Rejection> {
    let Annotations { options, error } = Annotations::parse(&metadata.annotations, &Pointer::root());
    if let Some(rejection) = error {
        return Err(rejection);
    }
    if options == Options::default() {
        return Ok(());
    }
    Err(Rejection {
        code: diagnostics::UNKNOWN_ANNOTATION,
        path: Pointer::new("/metadata/annotations"),
        problem: "dkron-ha.io annotations on the StatefulSet itself have no effect".into(),
        fix: "move them to spec.template.metadata.annotations".into(),
    })
}
