//! Decides which cluster an agent joins.
//!
//! The first of these rules that gives a cluster applies:
//!
//! 1. The cluster that the option `dkron-ha.io/cluster` names.
//! 2. The only cluster in the agent's namespace.
//! 3. For a StatefulSet of agents, the only cluster that existed when it was created. Adding a second cluster to the
//!    namespace therefore does not break the existing agents.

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

/// Decides which cluster the agent joins, and how. `set` is the agent's StatefulSet, if it has one.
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
    let cluster =
        select_cluster(options, &known).or_else(|| only_cluster_before_set(set?, request.namespace, &known, clusters));
    if container.has_join_setting() {
        return Continue(JoinPlan { joins_by_default: false, cluster });
    }
    if cluster.is_some() {
        return Continue(JoinPlan { joins_by_default: true, cluster });
    }
    // A script or a configuration file may have a join setting, so the agent is not rejected for the lack of one.
    if container.may_have_hidden_settings() {
        return Continue(JoinPlan::default());
    }
    Break(match known {
        KnownClusters::NotSynced => Verdict::new(Decision::Retry, Vec::new()),
        KnownClusters::Found(found) => reject_unknown_cluster(metadata_path, &found),
        KnownClusters::NotWatched => reject_unknown_cluster(metadata_path, &[]),
    })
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

/// Returns the cluster that already existed when the StatefulSet `set` was created, provided that there is exactly one.
fn only_cluster_before_set(
    set: &str,
    namespace: &str,
    known: &KnownClusters,
    clusters: &dyn ClusterLookup,
) -> Option<KnownCluster> {
    let KnownClusters::Found(found) = known else { return None };
    let agents = clusters.find_set(namespace, &SetMember { set, set_uid: None, ordinal: None })?;
    let mut earlier = found.iter().filter(|cluster| cluster.created_at <= agents.created_at);
    let first = earlier.next()?;
    if earlier.next().is_some() { None } else { Some(first.clone()) }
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
