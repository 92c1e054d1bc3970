//! The observed state of one namespace, which is the only input of planning.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::RoleBinding;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt as _};

use super::takeover::is_taken_over;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{label, object};

/// The objects of one namespace, as one reconcile has read them. It has only those that a decision depends on, so a new
/// decision may need `read` to keep more.
#[derive(Clone, Debug, Default)]
pub struct ObservedState {
    pub namespace: String,
    /// Whether the namespace has the label `dkron-ha.io/injection=enabled`.
    pub opted_in: bool,
    /// The StatefulSets whose pods the webhook injects, [with the labels](super::injected_sets::mark) that say so.
    pub sets: Vec<StatefulSet>,
    /// The other StatefulSets that run dkron, or that use a Service or a ServiceAccount that the controller manages.
    pub other_sets: Vec<StatefulSet>,
    /// The dkron StatefulSets that are not injected. Empty unless the namespace has the label
    /// `dkron-ha.io/injection=enabled`.
    pub uninjected_sets: Vec<UninjectedSet>,
    /// The pods, injected or not, of each StatefulSet that uses leader-last rollouts, keyed by the StatefulSet's UID.
    /// The pods are read before `sets`, so no pod has a newer revision than its StatefulSet in `sets`.
    pub leader_last_pods: BTreeMap<String, Vec<Pod>>,
    /// The injected pods, except those in a terminal phase. Of the agents, it has one example
    /// for each StatefulSet, one for each account that `earlier_grants` has to know about, and one of all the rest.
    pub pods: Vec<Pod>,
    /// The managed Services, and those of users that have the name of one that a cluster needs.
    pub services: Vec<Service>,
    /// The managed `PodDisruptionBudget`s, and those of users that have the name of one or select a cluster's pods.
    pub budgets: Vec<PodDisruptionBudget>,
    /// The managed `RoleBinding`s, and those of users that have one of their names.
    pub role_bindings: Vec<RoleBinding>,
    /// The managed `ServiceAccount`s, and those of users that have one of their names.
    pub service_accounts: Vec<ServiceAccount>,
    /// The Secret `dkron-ha-token`, if it exists. It is the only one that the controller may read.
    pub secrets: Vec<Secret>,
    /// When the objects were read.
    pub now: Timestamp,
}

/// A dkron StatefulSet that is not injected.
#[derive(Clone, Debug)]
pub struct UninjectedSet {
    pub set: StatefulSet,
    /// Why the StatefulSet is not injected, worded for the user.
    pub reason: String,
}

impl ObservedState {
    /// Whether the namespace has injected pods, or an injected StatefulSet that may create some.
    pub fn has_injected_workloads(&self) -> bool {
        !self.sets.is_empty() || !self.pods.is_empty()
    }

    /// Whether the namespace has a sidecar, or a StatefulSet that may create one.
    pub fn has_servers(&self) -> bool {
        self.sets.iter().any(|set| servers_of(set).is_some())
            || self.pods.iter().any(|pod| pod.metadata.server_of().is_some())
    }

    pub fn needs_backup_secret(&self) -> bool {
        self.pods.iter().any(|pod| pod.metadata.server_of().is_some() && pod.metadata.has_job_backup())
    }
}

pub fn find_by_name<'a, K: Resource>(objects: &'a [K], name: &str) -> Option<&'a K> {
    objects.iter().find(|object| object.meta().name.as_deref() == Some(name))
}

/// Whether an object has the controller's `app.kubernetes.io/managed-by` label.
pub fn has_managed_label(resource: &impl Resource) -> bool {
    resource.labels().get(label::MANAGED_BY).is_some_and(|manager| manager == object::CONTROLLER)
}

/// Whether the controller has created an object, and no user has taken it over.
pub fn is_managed(resource: &impl Resource<DynamicType = ()>) -> bool {
    has_managed_label(resource) && !is_taken_over(resource)
}

/// The ServiceAccount that a StatefulSet's pod template names.
pub fn template_account(set: &StatefulSet) -> Option<&str> {
    set.spec.as_ref()?.template.spec.as_ref()?.service_account_name.as_deref()
}

/// The cluster whose servers a StatefulSet runs, according to the labels of its pod template.
pub fn servers_of(set: &StatefulSet) -> Option<&str> {
    set.template_metadata()?.server_of()
}
