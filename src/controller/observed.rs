//! The observed state of one namespace, which is the only input of planning.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::RoleBinding;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt as _};

use super::release::is_taken_over;
use crate::clusters::objects::budget_name;
use crate::clusters::{self, Cluster, DkronSet, NamespaceObjects};
use crate::common::config::options::Options;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::{label, object};

/// The objects of one namespace, as one reconcile has read them. It has only those that a decision depends on, so a new
/// decision may need `read` to keep more.
#[derive(Clone, Debug, Default)]
pub struct ObservedState {
    pub namespace: String,
    /// Whether the namespace has the label `dkron-ha.io/injection=enabled`.
    pub opted_in: bool,
    /// The installation's options.
    pub defaults: Options,
    /// The StatefulSets that run dkron, or that use a Service or a ServiceAccount that the controller manages.
    pub sets: Vec<StatefulSet>,
    /// The dkron StatefulSets that are not injected. Empty unless the namespace has the label
    /// `dkron-ha.io/injection=enabled`.
    pub uninjected_sets: Vec<UninjectedSet>,
    /// The pods, injected or not, of each StatefulSet that uses leader-last rollouts, keyed by the StatefulSet's UID.
    /// The pods are read before `sets`, so no pod has a newer revision than its StatefulSet in `sets`.
    pub leader_last_pods: BTreeMap<String, Vec<Pod>>,
    /// The injected pods, except those in a terminal phase. Of the agents, it has one example for each StatefulSet,
    /// and one of all the rest. It also has one plain server of
    /// each StatefulSet that has any.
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
    /// The Lease `dkron-ha-scheduler`, if it exists, and a cluster may have a plain leader or has no running server.
    pub leases: Vec<Lease>,
    /// When this controller last saw a server of each cluster run, by the cluster's name.
    pub last_running: BTreeMap<String, Timestamp>,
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
    pub fn objects(&self) -> NamespaceObjects<'_> {
        NamespaceObjects { is_opted_in: self.opted_in, sets: &self.sets, pods: &self.pods }
    }

    /// All clusters, including plain ones.
    pub fn clusters(&self) -> Vec<Cluster<'_>> {
        clusters::find(self.objects(), &self.defaults)
    }

    /// The clusters that need Services and a budget.
    pub fn managed_clusters(&self) -> Vec<Cluster<'_>> {
        self.clusters().into_iter().filter(Cluster::is_managed).collect()
    }

    /// Whether the namespace has injected pods, or an injected StatefulSet that may create some.
    pub fn has_injected_workloads(&self) -> bool {
        let is_injected = |set| DkronSet::of(set, self.objects(), &self.defaults).is_some_and(DkronSet::is_injected);
        self.pods.iter().any(|pod| pod.metadata.is_injected()) || self.sets.iter().any(is_injected)
    }

    pub fn needs_backup_secret(&self) -> bool {
        self.pods.iter().any(|pod| {
            pod.metadata.is_injected() && pod.metadata.server_of().is_some() && pod.metadata.has_job_backup()
        })
    }
}

/// Whether an object has the controller's `app.kubernetes.io/managed-by` label.
pub fn has_managed_label(resource: &impl Resource) -> bool {
    resource.labels().get(label::MANAGED_BY).is_some_and(|manager| manager == object::CONTROLLER)
}

/// Whether the controller has created an object, and no user has taken it over.
pub fn is_managed(resource: &impl Resource<DynamicType = ()>) -> bool {
    has_managed_label(resource) && !is_taken_over(resource)
}

/// Whether the controller may delete the budget. One with its name and its label stays its own even if a user has applied
/// it, as with an export of the namespace.
pub fn is_deletable_budget(budget: &PodDisruptionBudget) -> bool {
    is_managed(budget) || (has_managed_label(budget) && budget.metadata.name().ends_with(&budget_name("")))
}

/// The ServiceAccount that a StatefulSet's pod template names.
pub fn template_account(set: &StatefulSet) -> Option<&str> {
    set.spec.as_ref()?.template.spec.as_ref()?.service_account_name.as_deref()
}
