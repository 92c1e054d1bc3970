//! Decides what to apply, delete and report in one namespace. Does no I/O.
//!
//! [`plan`] compares the [`ObservedState`] with what the namespace's clusters need, and returns the writes as a
//! [`Plan`]. An object is *managed* if the controller has created it and no user has taken it over. A *budget* is a
//! PodDisruptionBudget, and a *plain* pod is one that runs dkron without being injected.

mod rollouts;

use k8s_openapi::Metadata;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use k8s_openapi::jiff::SignedDuration;
use kube::Resource;
use serde::Serialize;
use serde_json::{Value, json};

use super::cluster::{event_target, services_used_by};
use super::diff::is_up_to_date;
use super::observed::{ObservedState, UninjectedSet, is_deletable_budget, is_managed, template_account};
use super::rollout::Replacement;
use super::{plain_leader, release, stopped_servers};
use crate::clusters::services::{find_other_owner, find_problems};
use crate::clusters::{Cluster, DkronSet, NextPods, PlainReason, objects};
use crate::common::diagnostics;
use crate::common::job_error::JobError;
use crate::common::k8s::backup_heartbeat::ServersStopped;
use crate::common::k8s::metadata::{MetadataExt as _, find_by_name};
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::selector::budget_selects;
use crate::common::names::{label, object};
use crate::install;

/// A restore creates `ServiceAccount`s and Services, without their owners, before the pods and StatefulSets that need
/// them. A younger one may therefore only look unused. A periodic reconcile deletes it later.
const RESTORE_TIME: SignedDuration = SignedDuration::from_mins(10);

/// The changes that one reconcile makes. They are executed in the order of the fields.
#[derive(Debug, Default, PartialEq)]
pub struct Plan {
    /// A merge patch that records on the scheduler's Lease what a restore of the job backup needs to know.
    pub lease_patch: Option<Value>,
    /// Merge patches that hand objects over to the users who have applied them.
    pub release: Vec<Value>,
    /// The desired state of objects that are missing or out of date, for server-side apply.
    pub apply: Vec<Value>,
    /// Objects to delete only if every apply has succeeded, because one of those replaces them.
    pub superseded: Vec<Value>,
    /// The Secret for the job backup, to be created unless it exists. The controller has no permission to read it, so
    /// planning cannot tell whether it does. It is never deleted, because the backup must outlast everything else.
    pub backup_secret: Option<Value>,
    /// The objects that the controller manages and that are no longer needed.
    pub delete: Vec<Value>,
    pub status_updates: Vec<RolloutStatusUpdate>,
    /// Server pods to delete, so that their StatefulSet recreates them from the new template.
    pub replacements: Vec<Replacement>,
    pub events: Vec<PlannedEvent>,
    /// Whether to reconcile again after a short delay. Set when a rollout is only waiting for time to pass, because no
    /// watch event would then trigger the next reconcile.
    pub requeue_soon: bool,
}

/// A change to the `dkron-ha.io/rollout-status` annotation of a StatefulSet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutStatusUpdate {
    pub set_name: String,
    pub set_uid: String,
    /// The new value. `None` removes the annotation.
    pub status: Option<String>,
}

/// A Kubernetes Event to publish.
#[derive(Clone, Debug, PartialEq)]
pub struct PlannedEvent {
    pub regarding: ObjectReference,
    pub related: Option<ObjectReference>,
    pub is_warning: bool,
    pub reason: &'static str,
    pub note: String,
}

impl PlannedEvent {
    fn normal(regarding: ObjectReference, reason: &'static str, note: String) -> Self {
        Self { regarding, related: None, is_warning: false, reason, note }
    }

    pub(super) fn warning(regarding: ObjectReference, reason: &'static str, note: String) -> Self {
        Self { is_warning: true, ..Self::normal(regarding, reason, note) }
    }
}

/// Plans the changes for a namespace.
///
/// The objects that the controller manages are deleted once the namespace has neither the label
/// `dkron-ha.io/injection=enabled` nor any injected workloads, unless a remaining StatefulSet still uses them.
pub fn plan(observed: &ObservedState) -> Plan {
    let mut clusters = observed.clusters();
    let mut plan = Plan { lease_patch: lease_patch(observed, &clusters), ..Plan::default() };
    plan.release.extend(observed.services.iter().filter_map(release::release_service));
    plan.release.extend(observed.budgets.iter().filter_map(release::release));
    if !observed.opted_in && !observed.has_injected_workloads() {
        plan.clean_up(observed);
        return plan;
    }
    plan.ensure_accounts(observed, clusters.iter().any(Cluster::is_injected));
    clusters.retain(Cluster::is_managed);
    for cluster in &clusters {
        plan.ensure_cluster_objects(observed, cluster, &clusters);
    }
    plan.backup_secret = observed.needs_backup_secret().then(|| install::jobs_secret(&observed.namespace));
    for set in clusters.iter().filter_map(Cluster::set).filter(|set| set.next_pods.are_injected()) {
        plan.advance_rollout(observed, set.object);
    }
    for UninjectedSet { set, reason } in &observed.uninjected_sets {
        plan.events.push(PlannedEvent::warning(set.object_ref(&()), "NotInjected", reason.clone()));
    }
    plan
}

/// Returns the merge patch for the annotations of the scheduler's Lease, or `None` if they need no change.
fn lease_patch(observed: &ObservedState, clusters: &[Cluster<'_>]) -> Option<Value> {
    let lease = observed.leases.first()?;
    let mut changes = plain_leader::annotation_changes(lease, clusters);
    // Only the changes for a plain leader require that the Lease is unchanged since it was read. A conflict with a
    // sidecar's last heartbeat must not delay the record of a stop.
    let version = lease.metadata.resource_version.as_ref().filter(|_| !changes.is_empty());
    for cluster in clusters {
        let last_running = observed.last_running.get(cluster.name).copied();
        if let Some(record) = stopped_servers::missing_record(&lease.metadata, cluster, last_running, observed.now) {
            changes.insert(ServersStopped::key(cluster.name), to_json(&record).to_string().into());
        }
    }
    let mut metadata = json!({ "annotations": changes });
    if let Some(version) = version {
        metadata["resourceVersion"] = json!(version);
    }
    (!changes.is_empty()).then(|| json!({ "metadata": metadata }))
}

impl Plan {
    /// Plans to apply `desired`, unless the existing object with its name is up to date or is not managed by the
    /// controller. `existing` lists the namespace's objects of the same kind as `desired`.
    ///
    /// If the object does not exist yet, returns its kind and name for the `Created` Event.
    fn ensure<K: Resource<DynamicType = ()> + Metadata<Ty = ObjectMeta> + Serialize>(
        &mut self,
        existing: &[K],
        mut desired: Value,
    ) -> Option<String> {
        let kind = desired["kind"].as_str()?;
        let name = desired["metadata"]["name"].as_str()?;
        let current = find_by_name(existing, name);
        if current.is_some_and(|current| !is_managed(current)) {
            return None;
        }
        let created = current.is_none().then(|| format!("{kind} {name}"));
        desired["metadata"]["labels"][label::MANAGED_BY] = object::CONTROLLER.into();
        if current.is_none_or(|current| !is_up_to_date(&to_json(current), &desired)) {
            self.apply.push(desired);
        }
        created
    }

    /// Plans to delete those of `objects` that the controller manages.
    fn delete_managed<'a, K: Resource<DynamicType = ()> + Serialize + 'a>(
        &mut self,
        objects: impl IntoIterator<Item = &'a K>,
    ) {
        self.delete.extend(objects.into_iter().filter(|object| is_managed(*object)).map(to_json));
    }

    /// Plans to delete the managed objects of a namespace that no longer uses dkron-ha. After `dkron-ha uninject`, the
    /// servers still join each other through the headless Service, and may still run as a managed ServiceAccount.
    fn clean_up(&mut self, observed: &ObservedState) {
        let sets = || observed.sets.iter();
        let is_service_used = |name: &str| sets().flat_map(services_used_by).any(|used| used == name);
        // Each managed `RoleBinding` for a ServiceAccount has the name of that account.
        let is_account_used = |name: &str| sets().any(|set| template_account(set) == Some(name));
        let may_be_restored = |object: &ObjectMeta| {
            let is_new = |created: &Time| observed.now.duration_since(created.0) < RESTORE_TIME;
            object.owner_references.as_ref().is_none_or(Vec::is_empty)
                && object.creation_timestamp.as_ref().is_some_and(is_new)
        };
        let services = observed.services.iter().filter(|service| !may_be_restored(&service.metadata));
        self.delete_managed(services.filter(|service| !is_service_used(service.metadata.name())));
        self.delete.extend(observed.budgets.iter().filter(|budget| is_deletable_budget(budget)).map(to_json));
        self.delete_managed(&observed.secrets);
        // Delete the `RoleBinding`s and `ServiceAccount`s last, in case something still needs their permissions.
        self.delete_managed(observed.role_bindings.iter().filter(|binding| !is_account_used(binding.metadata.name())));
        let accounts = observed.service_accounts.iter().filter(|account| !may_be_restored(&account.metadata));
        self.delete_managed(accounts.filter(|account| !is_account_used(account.metadata.name())));
    }

    /// Plans the objects that `dkron-ha manifests --for-namespace` prints, except the job backup. The token only exists
    /// while a sidecar needs it.
    fn ensure_accounts(&mut self, observed: &ObservedState, has_sidecars: bool) {
        let namespace = &observed.namespace;
        for name in object::ACCOUNTS {
            self.ensure(&observed.service_accounts, install::service_account(name, namespace));
        }
        for role in object::BOUND_ROLES {
            self.ensure(&observed.role_bindings, install::role_binding(role, namespace));
        }
        if has_sidecars {
            self.ensure(&observed.secrets, install::token_secret(namespace));
        } else {
            self.delete_managed(&observed.secrets);
        }
    }

    /// Plans a cluster's Services and PodDisruptionBudget, and one Event that lists those of them that did not exist
    /// before.
    fn ensure_cluster_objects(&mut self, observed: &ObservedState, cluster: &Cluster<'_>, clusters: &[Cluster<'_>]) {
        let mut created = Vec::new();
        let [headless_name, leader_name, join_name] = cluster.service_names();
        if self.claim_service(observed, &headless_name, cluster, clusters) {
            created.extend(self.ensure_headless_service(observed, cluster));
        }
        if leader_name != headless_name && self.claim_service(observed, &leader_name, cluster, clusters) {
            created.extend(self.ensure(&observed.services, objects::leader_service(&observed.namespace, cluster)));
        }
        if join_name != headless_name && self.claim_service(observed, &join_name, cluster, clusters) {
            created.extend(self.ensure(&observed.services, objects::join_service(&observed.namespace, cluster)));
        }
        created.extend(self.ensure_budget(observed, cluster));
        if cluster.set().is_some_and(|set| set.next_pods == NextPods::Plain(PlainReason::NamespaceNotOptedIn)) {
            let note = format!(
                "the namespace has lost the label {}, so the next pods will be plain dkron, which needs its own join \
                 settings and Service; put the label back, or run dkron-ha opt-out {}",
                label::INJECTION,
                cluster.name
            );
            self.events.push(PlannedEvent::warning(event_target(cluster), "NotInjected", note));
        }
        if !created.is_empty() {
            let note = format!("created {}", created.join(", "));
            self.events.push(PlannedEvent::normal(event_target(cluster), "Created", note));
        }
    }

    /// Returns whether the Service `name` is this cluster's, and plans a warning if it is not.
    fn claim_service(
        &mut self,
        observed: &ObservedState,
        name: &str,
        cluster: &Cluster<'_>,
        clusters: &[Cluster<'_>],
    ) -> bool {
        let Some(owner) = find_other_owner(name, cluster, clusters, &observed.services) else { return true };
        let detail = format!("the Service {name} belongs to the cluster {}; each cluster needs its own", owner.name);
        let note = JobError::new(diagnostics::SERVICE_SHARED, detail).to_string();
        let warning = PlannedEvent::warning(event_target(cluster), "ServiceShared", note);
        self.events.push(PlannedEvent { related: Some(event_target(owner)), ..warning });
        false
    }

    /// Plans to apply the cluster's headless Service. If a user has created a Service with that name, it is never
    /// changed. If the user's Service cannot give the servers DNS names, that only causes a warning Event, because the
    /// wrappers can also find each other by IP address.
    fn ensure_headless_service(&mut self, observed: &ObservedState, cluster: &Cluster<'_>) -> Option<String> {
        let existing = find_by_name(&observed.services, cluster.service_name());
        let Some(user_service) = existing.filter(|service| !is_managed(*service)) else {
            return self.ensure(&observed.services, objects::headless_service(&observed.namespace, cluster));
        };
        let problems = find_problems(user_service, cluster).join("; ");
        if !problems.is_empty() {
            let note =
                format!("Service {} cannot give the servers their DNS names: {problems}", cluster.service_name());
            self.events.push(PlannedEvent::warning(event_target(cluster), "ServiceCannotWork", note));
        }
        None
    }

    /// Plans a cluster's PodDisruptionBudget. If another budget selects the same pods, the controller's budget is
    /// deleted instead, because Kubernetes refuses to evict a pod that two budgets select.
    fn ensure_budget(&mut self, observed: &ObservedState, cluster: &Cluster<'_>) -> Option<String> {
        let managed = |name: &str| find_by_name(&observed.budgets, name).filter(|budget| is_deletable_budget(budget));
        let current = managed(&objects::budget_name(cluster.name));
        // Up to 0.4.0, the budget had the cluster's own name.
        let with_old_name = managed(cluster.name);
        let mut others = observed.budgets.iter().filter(|budget| ![current, with_old_name].contains(&Some(*budget)));
        // A budget counts the ready pods that it selects. It would block evictions for good if the other servers are
        // not meant to be ready, or are not injected. The StatefulSet's status lags, so it alone does not remove a
        // budget.
        let is_mixed = |set: DkronSet<'_>| set.has_plain_pods() && (current.is_none() || !set.next_pods.are_injected());
        if others.any(|other| budget_selects(other, &cluster.pod_labels()))
            || cluster.injected_servers().any(Pod::is_ready_only_as_leader)
            || cluster.set().is_some_and(is_mixed)
        {
            self.delete.extend(current.into_iter().chain(with_old_name).map(to_json));
            return None;
        }
        let created = self.ensure(&observed.budgets, objects::budget(&observed.namespace, cluster));
        // The budget with the old name is only deleted once its successor exists.
        if created.is_some() {
            self.superseded.extend(with_old_name.map(to_json));
        } else {
            self.delete_managed(current.and(with_old_name));
        }
        created
    }
}

/// Serializes a Kubernetes object, including its `apiVersion` and `kind`. This cannot fail for `k8s_openapi` types.
fn to_json(object: &impl Serialize) -> Value {
    serde_json::to_value(object).unwrap_or_default()
}

#[cfg(test)]
mod tests;
