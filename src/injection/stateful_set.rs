//! Injects a StatefulSet.
//!
//! Only changes that cannot be made on the pods later are made here. These changes are decided at the first injection
//! and carried forward on every update, so that upgrading dkron-ha or scaling the StatefulSet never triggers a rollout.
//! Values that must not change after the first injection are *pinned* as annotations on the pod template.

use std::ops::ControlFlow::{Break, Continue};

use super::analysis::annotations::Annotations;
use super::analysis::labels::{self, inject_label};
use super::analysis::workload::Workload;
use super::analysis::{discovery, identity, join_targets};
use super::container::entry_point;
use super::container::find_dkron::Hints;
use super::container::sourced::Source;
use super::edit::{Edit, is_same_json, volumes};
use super::object::{Metadata, Object, Spec, UpdateStrategy};
use super::verdict::{Decision, Flow, OrReject, Rejection, Verdict, Warning};
use super::warnings::RoleDetails;
use super::{Engine, KnownClusters, Request, replaced_account};
use crate::common::config::defaults_version;
use crate::common::config::options::{Options, Role, RolloutMode};
use crate::common::diagnostics;
use crate::common::dkron_args::OwnNames;
use crate::common::names::{annotation, label};
use crate::injection::json::{Pointer, Raw, to_raw};

/// Kubernetes' default for `terminationGracePeriodSeconds`.
const DEFAULT_GRACE_PERIOD_SECONDS: i64 = 30;

/// The key and value of an annotation that pins a setting on the pod template.
type PinnedAnnotation = (&'static str, String);

/// A value for `spec.updateStrategy`.
#[derive(serde::Serialize)]
#[serde(tag = "type")]
enum Strategy {
    OnDelete,
    RollingUpdate,
}

/// The injection of one StatefulSet, while its patch is being built.
struct SetInjection<'r, 'a> {
    engine: &'r Engine,
    request: &'r Request<'a>,
    /// The analysis of the new pod template.
    workload: Workload<'a>,
    /// The pod template from before the update, if the request updates a StatefulSet that is already injected.
    injected_template: Option<&'a Object<'a>>,
    /// A warning that the servers may be configured to join another cluster.
    join_warning: Option<Warning>,
    edit: Edit,
}

/// Decides what to do with a StatefulSet. Returns `Continue` with the patch, or `Break` with the verdict for a
/// StatefulSet that will not be injected.
pub fn decide(engine: &Engine, request: &Request<'_>) -> Flow<Verdict> {
    let set = request.object;
    let Some(template) = &set.spec.template else { return Break(Verdict::skip()) };
    let inject_labels = [inject_label(&set.metadata.labels), inject_label(&template.metadata.labels)];
    if inject_labels.contains(&Some(false)) {
        return Break(Verdict::skip());
    }
    let old_template = request.old_object.and_then(|old| old.spec.template.as_deref());
    let injected_template = old_template.filter(|old| old.metadata.is_injected());
    if injected_template.is_none() && request.templates.is_some_and(|(old, new)| is_same_json(old, new)) {
        // Skip an update of an uninjected StatefulSet that leaves the pod template unchanged. Injection would restart
        // the pods, so it is postponed until an update changes the template and restarts them anyway.
        return Break(Verdict::skip());
    }
    let namespace = request.namespace;
    let hints = Hints { is_opted_in: inject_labels.contains(&Some(true)), is_long_running: true };
    let mut workload = Workload::analyze(template, template_path(), &engine.settings.options, hints)?;
    // Report an invalid `dkron-ha.io/` annotation only now that a dkron container has been found, so that a StatefulSet
    // without dkron is never rejected because of such an annotation.
    if let Some(rejection) = workload.annotations.error.take() {
        return Break(Verdict::reject(rejection));
    }
    validate_set_annotations(&set.metadata).or_reject()?;
    let mut join_warning = None;
    // The labels and dkron's join addresses of an injected StatefulSet are not validated again.
    if injected_template.is_none() {
        labels::validate(&set.metadata.labels, &Pointer::new("/metadata/labels")).or_reject()?;
        labels::validate(&template.metadata.labels, &template_path().key("metadata").key("labels")).or_reject()?;
        let name = &*set.metadata.name;
        let service = set.spec.service_name.non_empty_string();
        let labels = Some(template.metadata.labels.iter().collect());
        let own_names = OwnNames { set: name, service: service.as_deref().unwrap_or(name), namespace, labels };
        join_warning = join_targets::check(&workload, &own_names)?;
    }
    workload.validate_resources().or_reject()?;
    // Check now for problems that would make the injection of the pods fail later, because `kubectl apply` shows the
    // user a rejection of the StatefulSet, but not a rejection of its pods.
    if !workload.container.is_wrapped {
        entry_point::resolve(&workload.container, &workload.options).or_reject()?;
        volumes::check_conflicts(&template.spec, &template_path().key("spec"), &workload.container).or_reject()?;
    }
    let role = effective_role(&workload, old_template);
    let injection = SetInjection { engine, request, workload, injected_template, join_warning, edit: Edit::default() };
    // If the manifest does not show whether dkron runs as a server or as an agent, inject the StatefulSet as servers.
    if role == Some(Role::Agent) { injection.inject_agents() } else { injection.inject_servers().or_reject() }
}

/// Returns the role that the manifest sets explicitly, or else the role of an earlier injection, or else the detected
/// role. This order keeps servers from turning into agents when a user removes a variable.
fn effective_role(workload: &Workload<'_>, old_template: Option<&Object<'_>>) -> Option<Role> {
    if matches!(workload.role.source, Source::Annotation | Source::CommandLine | Source::Environment) {
        return workload.role.value;
    }
    injected_role(&workload.object.metadata).or_else(|| injected_role(&old_template?.metadata)).or(workload.role.value)
}

/// Returns the role that a pod template was injected with, or `None` if the template is uninjected.
fn injected_role(metadata: &Metadata<'_>) -> Option<Role> {
    let role = if metadata.labels.get(label::SERVER_OF).is_some() { Role::Server } else { Role::Agent };
    metadata.is_injected().then_some(role)
}

impl SetInjection<'_, '_> {
    fn inject_servers(mut self) -> Result<Verdict, Rejection> {
        let name = &*self.request.object.metadata.name;
        let set_spec = &self.request.object.spec;
        let template_metadata = &self.workload.object.metadata;
        identity::validate_server_name(name)?;
        let policy_warning = self.set_immutable_fields(name)?;
        let warnings = self.join_warning.take().into_iter().chain(policy_warning).collect();
        self.set_update_strategy();
        let mut pinned = vec![self.pin_grace_period()];
        let replicas = if self.injected_template.is_some() {
            // Ignore `spec.replicas` on an update. The first injection stored the initial cluster size in an
            // annotation, and scaling must not change it.
            None
        } else if set_spec.replicas.is_null() {
            Some(1)
        } else {
            set_spec.replicas.parse_or_default()
        };
        // The settings for the initial cluster size are validated on updates too. Otherwise an invalid size would cause
        // each new pod to be rejected.
        let sizes = self.workload.size_sources(self.engine, replicas)?;
        sizes.validate_replicas()?;
        if self.injected_template.is_some() {
            for key in [annotation::INITIAL_CLUSTER_SIZE, annotation::ORDINALS_START, annotation::DEFAULTS_VERSION] {
                if template_metadata.annotations.get(key).is_none() {
                    pinned.extend(self.stored_annotation(key).map(|value| (key, value.to_owned())));
                }
            }
        } else {
            pinned.extend(sizes.effective().value.map(|size| (annotation::INITIAL_CLUSTER_SIZE, size.to_string())));
            let first_ordinal: u32 = set_spec.ordinals.start.parse_or_default();
            pinned.push((annotation::ORDINALS_START, first_ordinal.to_string()));
            // Set `stamp.dkron-ha.io/defaults`, the version of the default options, only on an uninjected template. An
            // injected StatefulSet that is restored from a backup thus keeps the defaults of its first injection.
            if !template_metadata.is_injected() {
                pinned.push((annotation::DEFAULTS_VERSION, defaults_version::CURRENT.into()));
            }
        }
        self.set_metadata(&[(label::INJECTED, "true"), (label::CLUSTER, name), (label::SERVER_OF, name)], &pinned);
        Ok(self.finish(RoleDetails::Server(&sizes), warnings))
    }

    fn inject_agents(mut self) -> Flow<Verdict> {
        let mut pinned = vec![self.pin_grace_period()];
        let cluster = self.cluster_to_pin()?;
        pinned.extend(cluster.map(|cluster| (annotation::CLUSTER, cluster)));
        // Remove the labels `dkron-ha.io/cluster` and `dkron-ha.io/server-of` from the pod template. If the StatefulSet
        // used to run servers, its pods must no longer be discovered as servers.
        for key in [label::CLUSTER, label::SERVER_OF] {
            if let Some(value) = self.workload.object.metadata.labels.get(key) {
                let labels_path = template_path().key("metadata").key("labels");
                self.edit.remove(&labels_path, key, &["labels/", key], Raw(to_raw(value).get()));
            }
        }
        self.set_metadata(&[(label::INJECTED, "true")], &pinned);
        Continue(self.finish(RoleDetails::Agent, Vec::new()))
    }

    /// Returns the cluster name to store in the annotation `dkron-ha.io/cluster` on the agents' pod template, so that
    /// later updates do not depend on which other clusters exist in the namespace.
    ///
    /// Returns `None` if the user configured how to join, or if the namespace has no cluster yet. Agents may be applied
    /// before their servers, in which case the cluster is chosen when each pod is injected.
    fn cluster_to_pin(&self) -> Flow<Option<String>> {
        if self.injected_template.is_some() {
            let is_annotated = self.workload.annotations.options.cluster.is_some();
            return Continue(self.stored_annotation(annotation::CLUSTER).filter(|_| !is_annotated).map(str::to_owned));
        }
        let clusters = self.engine.clusters.as_ref();
        match discovery::plan(&self.workload, self.request, clusters, template_path().key("metadata")) {
            Continue(plan) => Continue(plan.cluster.filter(|_| plan.joins_by_default).map(|cluster| cluster.name)),
            // The agents' manifest does not say which cluster to join. Reject their StatefulSet only if the namespace
            // has several clusters to choose from. If it has none, one may still be created.
            Break(verdict) if matches!(verdict.decision, Decision::Reject(_)) => {
                match clusters.lookup(self.request.namespace, None) {
                    KnownClusters::Found(found) if found.len() > 1 => Break(verdict),
                    _ => Continue(None),
                }
            }
            Break(verdict) => Break(verdict),
        }
    }

    /// Sets `podManagementPolicy` and `serviceName`, which Kubernetes does not allow to change after creation.
    ///
    /// On an update, both fields are reset to their values from before the update, because a manifest that is applied
    /// again arrives with the API server's defaults instead of the injected values. Returns a warning if an explicit
    /// `OrderedReady` policy was replaced, or if an existing StatefulSet has to keep `OrderedReady`.
    fn set_immutable_fields(&mut self, set_name: &str) -> Result<Option<Warning>, Rejection> {
        let spec_path = Pointer::new("/spec");
        let new_spec = &self.request.object.spec;
        let old_spec = self.request.old_object.map(|old| &old.spec);
        let service = old_spec.unwrap_or(new_spec).service_name.non_empty_string();
        if let (Some(service), Some(annotated)) = (&service, &self.workload.annotations.options.service) {
            validate_service_annotation(service, annotated, &template_path().key("metadata"))?;
        }
        let Some(old_spec) = old_spec else {
            self.edit.set(new_spec.pod_management_policy, &spec_path, "podManagementPolicy", &"Parallel");
            if service.is_none() {
                let service = self.workload.options.service.as_deref().unwrap_or(set_name);
                self.edit.set(new_spec.service_name, &spec_path, "serviceName", &service);
            }
            // Warn that `podManagementPolicy: OrderedReady` was replaced only if the user set it explicitly.
            // `OrderedReady` is also the API server's default, so only kubectl's `last-applied-configuration`
            // annotation shows whether the user did.
            let last_applied = self.request.object.metadata.annotations.get(annotation::LAST_APPLIED);
            let is_explicit = last_applied.is_some_and(|json| json.contains(r#""podManagementPolicy":"OrderedReady""#));
            let text = "podManagementPolicy was changed to Parallel; \
                        remove OrderedReady from the manifest to avoid GitOps drift";
            return Ok(is_explicit.then(|| Warning::new(diagnostics::ORDERED_READY_REPLACED, text)));
        };
        for (field, stored, submitted) in [
            ("podManagementPolicy", old_spec.pod_management_policy, new_spec.pod_management_policy),
            ("serviceName", old_spec.service_name, new_spec.service_name),
        ] {
            if !stored.is_null() {
                self.edit.set(submitted, &spec_path, field, &stored);
            }
        }
        let stays_ordered = self.injected_template.is_none()
            && old_spec.pod_management_policy.non_empty_string().as_deref() != Some("Parallel");
        let text = "podManagementPolicy is immutable and stays OrderedReady, so the servers will start one at a time";
        Ok(stays_ordered.then(|| Warning::new(diagnostics::ORDERED_READY_KEPT, text)))
    }

    /// Sets `updateStrategy` to `OnDelete` for leader-last rollouts, in which dkron-ha's controller replaces the pods.
    /// Sets it back to `RollingUpdate` when leader-last rollouts are turned off.
    fn set_update_strategy(&mut self) {
        let submitted = self.request.object.spec.update_strategy;
        let is_on_delete = *submitted.parse_or_default::<UpdateStrategy<'_>>().kind == *"OnDelete";
        let is_leader_last = self.workload.options.rollout == Some(RolloutMode::LeaderLast);
        let was_leader_last = self.stored_annotation(annotation::ROLLOUT) == Some("leader-last");
        let strategy = match (is_leader_last, is_on_delete) {
            (true, false) => Strategy::OnDelete,
            (false, true) if was_leader_last => Strategy::RollingUpdate,
            _ => return,
        };
        self.edit.set(submitted, &Pointer::new("/spec"), "updateStrategy", &strategy);
    }

    /// Raises the termination grace period to the configured minimum, and returns the annotation that stores that
    /// minimum on the pod template. Without the annotation, a new default minimum would change the template and trigger
    /// a rollout.
    fn pin_grace_period(&mut self) -> PinnedAnnotation {
        let Workload { annotations, options, .. } = &self.workload;
        let stored = self.stored_annotation(annotation::GRACE).filter(|_| annotations.options.grace_seconds.is_none());
        let minimum = stored.map_or_else(|| options.grace_seconds.unwrap_or_default().to_string(), str::to_owned);
        let minimum_seconds = minimum.parse().unwrap_or_default();
        raise_grace_period(&mut self.edit, self.workload.spec(), &template_path().key("spec"), minimum_seconds);
        (annotation::GRACE, minimum)
    }

    /// Returns an annotation of the pod template as it was before this update, or `None` if the StatefulSet was not
    /// injected before.
    fn stored_annotation(&self, key: &str) -> Option<&str> {
        self.injected_template?.metadata.annotations.get(key)
    }

    /// Labels the StatefulSet as injected, and adds `template_labels` and the annotations in `pinned` to its pod
    /// template.
    fn set_metadata(&mut self, template_labels: &[(&str, &str)], pinned: &[PinnedAnnotation]) {
        let set_metadata = &self.request.object.metadata;
        let path = Pointer::new("/metadata");
        self.edit.ensure_object(set_metadata.is_present, &path);
        self.edit.merge_map(&set_metadata.labels, &path, "labels", &[(label::INJECTED, "true")]);

        let template_metadata = &self.workload.object.metadata;
        let path = template_path().key("metadata");
        self.edit.ensure_object(template_metadata.is_present, &path);
        // Pods do not inherit the StatefulSet's own labels. So the first injection copies the label
        // `dkron-ha.io/inject` from the StatefulSet to its pod template, and each update copies it from the previous
        // pod template.
        let opt_in_source = self.injected_template.map_or(&set_metadata.labels, |old| &old.metadata.labels);
        let opt_in = inject_label(opt_in_source).map(|_| (label::INJECT, "true"));
        let labels: Vec<_> = template_labels.iter().copied().chain(opt_in).collect();
        let annotations: Vec<_> = pinned.iter().map(|(key, value)| (*key, value.as_str())).collect();
        self.edit.merge_map(&template_metadata.labels, &path, "labels", &labels);
        self.edit.merge_map(&template_metadata.annotations, &path, "annotations", &annotations);
    }

    fn find_shared_service(&self) -> Option<Warning> {
        let Object { metadata, spec, .. } = self.request.object;
        let named = spec.service_name.non_empty_string();
        let service = named.as_deref().or(self.workload.options.service.as_deref()).unwrap_or(&metadata.name);
        let KnownClusters::Found(known) = self.engine.clusters.lookup(self.request.namespace, None) else {
            return None;
        };
        let other = known.iter().find(|other| other.service == service && other.name != *metadata.name)?;
        let text = format!("choose another serviceName; agents that join {service} reach the cluster {}", other.name);
        Some(Warning::new(diagnostics::SERVICE_SHARED, text))
    }

    /// Writes or preserves the annotation `dkron-ha.io/status`, and returns the verdict. Only the first injection
    /// produces warnings, except that every update warns about dkron's settings, and a namespace that has opted out.
    fn finish(mut self, details: RoleDetails<'_>, mut warnings: Vec<Warning>) -> Verdict {
        replaced_account::keep_or_restore(&mut self.edit, self.request, &template_path().key("spec"));
        let metadata = &self.request.object.metadata;
        let path = Pointer::new("/metadata");
        let was_injected = self.injected_template.is_some() || self.workload.object.metadata.is_injected();
        if was_injected {
            warnings.clear();
            if self.engine.clusters.has_opted_out(self.request.namespace) {
                let text = "the namespace is not opted in, but this StatefulSet stays injected; to opt out, use dkron-ha uninject";
                warnings.push(Warning::new(diagnostics::STILL_INJECTED, text));
            }
            let stored_status =
                self.request.old_object.and_then(|old| old.metadata.annotations.get(annotation::STATUS));
            let entry = stored_status.map(|status| (annotation::STATUS, status));
            self.edit.merge_map(&metadata.annotations, &path, "annotations", entry.as_slice());
        } else {
            // Put `dkron-ha.io/status` on the StatefulSet and not on its pod template, so that changing the annotation
            // cannot trigger a rollout.
            self.edit.ensure_object(!metadata.annotations.is_empty(), &path.key("annotations"));
            self.edit.write_status(metadata, &path, &self.workload.container.spec.name);
            warnings.extend(self.workload.warnings(details, self.engine.settings.ports));
        }
        if !was_injected || self.injected_template.is_some() {
            warnings.extend(self.workload.node_name_warning());
        }
        if details.role() == Role::Server {
            let is_update = self.injected_template.is_some();
            if !is_update {
                warnings.extend(self.find_shared_service());
            }
            if !was_injected || is_update {
                warnings.extend(self.workload.setting_warnings());
            }
        }
        Verdict::new(Decision::Patch(self.edit.into_patch()), warnings)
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

/// Returns the pod's `terminationGracePeriodSeconds`, or Kubernetes' default.
pub fn grace_period_seconds(spec: &Spec<'_>) -> i64 {
    spec.grace_period.parse_or_default::<Option<i64>>().unwrap_or(DEFAULT_GRACE_PERIOD_SECONDS)
}

/// Raises the pod's `terminationGracePeriodSeconds` to `minimum_seconds`. Never lowers it.
pub fn raise_grace_period(edit: &mut Edit, spec: &Spec<'_>, spec_path: &Pointer, minimum_seconds: u32) {
    if grace_period_seconds(spec) < minimum_seconds.into() {
        edit.set(spec.grace_period, spec_path, "terminationGracePeriodSeconds", &minimum_seconds);
    }
}

fn template_path() -> Pointer {
    Pointer::new("/spec/template")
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
