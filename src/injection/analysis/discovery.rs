//! Decides which cluster an agent joins.

use std::ops::ControlFlow::{Break, Continue};

use super::workload::Workload;
use crate::common::config::options::Options;
use crate::common::diagnostics;
use crate::injection::Request;
use crate::injection::clusters::{ClusterLookup, KnownCluster, KnownClusters, SetMember};
use crate::injection::json::Pointer;
use crate::injection::verdict::{Decision, Flow, Rejection, Verdict};

/// How an agent joins its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JoinPlan {
    /// Whether the wrapper makes dkron join `cluster`, unless it finds a join setting that the manifest does not show.
    pub joins_by_default: bool,
    /// The cluster that the agent names, or else the only cluster in its namespace.
    pub cluster: Option<KnownCluster>,
}

/// Decides which cluster the agent joins, and how. The agents of the StatefulSet `set` stay with the cluster that was the
/// only one when it was created.
///
/// Returns `Break` with a verdict if the agent has no join configuration of its own, names no cluster, and the
/// namespace does not have exactly one cluster. The verdict is a rejection that points at `metadata_path`, or
/// `Decision::Retry` if the list of clusters has not been loaded yet.
pub fn plan(
    workload: &Workload<'_>,
    request: &Request<'_>,
    set: Option<&str>,
    clusters: &dyn ClusterLookup,
    metadata_path: Pointer,
) -> Flow<JoinPlan> {
    let Workload { container, options, .. } = workload;
    let known = clusters.lookup(request.namespace, options.cluster.as_deref());
    let cluster = select_cluster(options, &known).or_else(|| {
        let KnownClusters::Found(found) = &known else { return None };
        let agents = clusters.find_set(request.namespace, &SetMember { set: set?, set_uid: None, ordinal: None })?;
        let mut earlier = found.iter().filter(|cluster| cluster.created_at <= agents.created_at);
        earlier.next().filter(|_| earlier.next().is_none()).cloned()
    });
    if container.has_join_setting() {
        return Continue(JoinPlan { joins_by_default: false, cluster });
    }
    let cluster = match (cluster, known) {
        (Some(cluster), _) => cluster,
        (None, _) if container.may_have_hidden_settings() => return Continue(JoinPlan::default()),
        (None, KnownClusters::NotSynced) => return Break(Verdict::new(Decision::Retry, Vec::new())),
        (None, KnownClusters::Found(found)) => return Break(reject_unknown_cluster(metadata_path, &found)),
        (None, KnownClusters::NotWatched) => return Break(reject_unknown_cluster(metadata_path, &[])),
    };
    Continue(JoinPlan { joins_by_default: true, cluster: Some(cluster) })
}

/// Returns the cluster named by `options.cluster` (the annotation `dkron-ha.io/cluster`), even if it does not exist
/// yet. If that option is unset, returns the namespace's cluster, provided that there is exactly one.
fn select_cluster(options: &Options, known: &KnownClusters) -> Option<KnownCluster> {
    let found = if let KnownClusters::Found(found) = known { found.as_slice() } else { &[] };
    let Some(name) = &options.cluster else {
        return if let [only] = found { Some(only.clone()) } else { None };
    };
    let existing = found.iter().find(|cluster| cluster.name == *name).cloned();
    let service = options.service.as_ref().unwrap_or(name).clone();
    Some(existing.unwrap_or(KnownCluster { name: name.clone(), service, ..KnownCluster::default() }))
}

fn reject_unknown_cluster(path: Pointer, candidates: &[KnownCluster]) -> Verdict {
    let names: Vec<&str> = candidates.iter().map(|cluster| cluster.name.as_str()).collect();
    let problem = if names.is_empty() {
        "no dkron cluster is known in this namespace".into()
    } else {
        format!("this namespace has several dkron clusters: {}", names.join(", "))
    };
    Verdict::reject(Rejection {
        code: diagnostics::AMBIGUOUS_CLUSTER,
        path,
        problem,
        fix: "set the annotation dkron-ha.io/cluster to the cluster that the agent should join, or pass --retry-join"
            .into(),
    })
}
