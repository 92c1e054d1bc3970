//! How an agent finds the servers.

use super::Request;
use super::clusters::{Clusters, KnownCluster, KnownClusters};
use super::command::Runs;
use super::said::By;
use super::verdict::{Decision, Outcome, Rejection, Verdict};
use super::workload::Workload;
use crate::common::config::options::Options;
use crate::common::diagnostics;
use crate::common::names::{env, label};
use crate::injection::json::Pointer;

/// Which servers an agent belongs to, as far as that can be known here, and how it finds them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Belonging {
    /// A variable that is added for it to join by, and its value; nothing where the user configured it.
    pub by: Option<(&'static str, String)>,
    /// The cluster: the one that it is made to join, or where it joins by itself the only one that it can be.
    pub cluster: Option<KnownCluster>,
}

/// Decides where the agent belongs and how it joins.
///
/// # Errors
/// The refusal where none is named and not exactly one is known in the namespace; [`Decision::NotYet`] where that is about to be
/// known.
pub fn belonging(
    workload: &Workload<'_>,
    request: &Request<'_>,
    clusters: &dyn Clusters,
    path: Pointer,
) -> Outcome<Belonging> {
    let Workload { container, options, .. } = workload;
    let known = clusters.of(request.namespace, options.cluster.as_deref());
    let cluster = cluster(options, &known);
    if ["retry-join", "join"].iter().any(|name| container.setting(name).by != By::Nobody) {
        return Ok(Belonging { by: None, cluster });
    }
    // A configuration file or a script may already say how: dkron's environment would win over its file, so the wrapper looks first.
    let readable = matches!(container.runs, Runs::Agent(_) | Runs::FlagsFirst(_));
    let unseen = !readable || container.may_have_configuration();
    let cluster = match (cluster, known) {
        (Some(cluster), _) => cluster,
        (None, _) if unseen => return Ok(Belonging::default()),
        (None, KnownClusters::NotYet) => return Err(Verdict::of(Decision::NotYet, Vec::new()).into()),
        (None, KnownClusters::These(these)) => return Err(unknown(path, &these).into()),
        (None, KnownClusters::NotWatched) => return Err(unknown(path, &[]).into()),
    };
    // One label and no comma: dkron splits its environment at commas, and a wider selector would merge two clusters.
    let value = format!(
        "provider=k8s namespace={} label_selector=\"{}={}\"",
        request.namespace,
        label::SERVER_OF,
        cluster.name
    );
    let variable = if unseen { env::JOIN } else { env::DKRON_RETRY_JOIN };
    Ok(Belonging { by: Some((variable, value)), cluster: Some(cluster) })
}

/// The cluster that is named, with the Service of its set where that is known; else the only one that there is.
fn cluster(options: &Options, known: &KnownClusters) -> Option<KnownCluster> {
    let these = if let KnownClusters::These(known) = known { known.as_slice() } else { &[] };
    let Some(name) = &options.cluster else {
        return if let [only] = these { Some(only.clone()) } else { None };
    };
    let named = these.iter().find(|known| known.name == *name).cloned();
    let service = || options.service.as_ref().unwrap_or(name).clone();
    Some(named.unwrap_or_else(|| KnownCluster { name: name.clone(), service: service() }))
}

fn unknown(path: Pointer, known: &[KnownCluster]) -> Rejection {
    let names: Vec<&str> = known.iter().map(|known| known.name.as_str()).collect();
    let problem = if names.is_empty() {
        "no dkron cluster of this namespace is known here".into()
    } else {
        format!("this namespace has several dkron clusters: {}", names.join(", "))
    };
    Rejection {
        code: diagnostics::WHICH_CLUSTER,
        path,
        problem,
        fix: "name the one that the agent joins in the annotation dkron-ha.io/cluster, or give --retry-join".into(),
    }
}
