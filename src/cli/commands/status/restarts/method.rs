//! Decides how the pods of one workload are restarted. Does no I/O.

use k8s_openapi::api::apps::v1::{DaemonSet, StatefulSet};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Serialize;

use crate::cli::cluster::pod_owner::Owner;
use crate::cli::commands::status::webhook::Webhook;
use crate::clusters::rollout::is_leader_last;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;

/// The object of an owner whose update strategy decides how its pods are restarted.
#[derive(Clone, Copy)]
pub enum PodSet<'a> {
    Stateful(&'a StatefulSet),
    Daemon(&'a DaemonSet),
}

impl<'a> PodSet<'a> {
    pub fn template_metadata(self) -> Option<&'a ObjectMeta> {
        match self {
            Self::Stateful(set) => set.template_metadata(),
            Self::Daemon(set) => set.spec.as_ref()?.template.metadata.as_ref(),
        }
    }
}

enum Method {
    RolloutRestart,
    /// A rollout skips the pods below the StatefulSet's partition.
    RolloutRestartWithPartition(i32),
    /// A rollout that has already started will replace the pods.
    AwaitRollout,
    DeletePods,
    RecreatePods,
}

impl Method {
    fn choose(owner: Owner<'_>, set: Option<PodSet<'_>>, pods: &[&Pod], webhook: Option<&Webhook>) -> Self {
        match (owner, set) {
            (_, Some(PodSet::Stateful(set))) => Self::for_stateful_set(set, pods, webhook),
            (_, Some(PodSet::Daemon(set))) if is_on_delete(set) => Self::DeletePods,
            (Owner::Deployment(_) | Owner::DaemonSet(_), _) => Self::RolloutRestart,
            (Owner::StatefulSet(_) | Owner::Other { .. }, _) => Self::DeletePods,
            (Owner::None, _) => Self::RecreatePods,
        }
    }

    fn for_stateful_set(set: &StatefulSet, pods: &[&Pod], webhook: Option<&Webhook>) -> Self {
        let are_servers = pods.iter().any(|pod| pod.metadata.server_of().is_some());
        if set.is_on_delete() && !(are_servers && is_replaced_by_controller(set, webhook)) {
            return Self::DeletePods;
        }
        let rolling_update = set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.rolling_update.as_ref());
        if let Some(partition @ 1..) = rolling_update.and_then(|update| update.partition) {
            return Self::RolloutRestartWithPartition(partition);
        }
        let has_old_revision =
            |pod: &&Pod| pod.metadata.revision().zip(set.update_revision()).is_some_and(|(own, newest)| own != newest);
        if pods.iter().all(has_old_revision) { Self::AwaitRollout } else { Self::RolloutRestart }
    }
}

/// Whether Kubernetes leaves the pods as they are after `kubectl rollout restart`.
fn is_on_delete(set: &DaemonSet) -> bool {
    set.spec.as_ref().and_then(|spec| spec.update_strategy.as_ref()?.type_.as_deref()) == Some("OnDelete")
}

fn is_replaced_by_controller(set: &StatefulSet, webhook: Option<&Webhook>) -> bool {
    let default_rollout = webhook.and_then(|webhook| webhook.default_rollout);
    webhook.is_none_or(|webhook| webhook.runs_controller) && is_leader_last(set, default_rollout)
}

/// The outdated pods of one workload, and how to restart them. Its keys are part of the output of `status -o json`.
#[derive(Debug, Serialize)]
pub struct Restart {
    /// `None` for bare pods.
    workload: Option<String>,
    pub pods: Vec<String>,
    /// The next command to run. `None` if a rollout is already replacing the pods.
    pub command: Option<String>,
    pub note: Option<String>,
}

impl Restart {
    pub fn new(
        namespace: &str,
        owner: Owner<'_>,
        set: Option<PodSet<'_>>,
        mut pods: Vec<&Pod>,
        webhook: Option<&Webhook>,
    ) -> Self {
        // Sort by length first, so that `dkron-10` comes after `dkron-9`.
        pods.sort_by_key(|pod| (pod.metadata.name().len(), pod.metadata.name()));
        let workload = owner.reference();
        let name = workload.as_deref().unwrap_or_default();
        let next_pod = pods.iter().min_by_key(|pod| pod.metadata.is_leader());
        let delete = next_pod.map(|pod| format!("kubectl -n {namespace} delete pod {}", pod.metadata.name()));
        let restart = Some(format!("kubectl -n {namespace} rollout restart {name}"));
        let one_at_a_time = "one at a time, any leader last, and wait until each is ready again. Start with:";
        let (command, note) = match Method::choose(owner, set, &pods, webhook) {
            Method::RolloutRestart => (restart, None),
            Method::RolloutRestartWithPartition(partition) => {
                (restart, Some(format!("A rollout of {name} skips the pods below its partition of {partition}.")))
            }
            Method::AwaitRollout => (None, Some(format!("The rollout of {name} that is in progress will do this."))),
            Method::DeletePods => (delete, Some(format!("Delete the pods of {name} {one_at_a_time}"))),
            Method::RecreatePods => {
                let note = "Nothing recreates bare pods. Delete them and apply their manifests again";
                (delete, Some(format!("{note}, {one_at_a_time}")))
            }
        };
        Self { workload, pods: pods.iter().map(|pod| pod.metadata.name().to_owned()).collect(), command, note }
    }
}
