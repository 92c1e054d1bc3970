//! Chooses the cluster that a command means. Does no I/O.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};

use crate::clusters::{self, Cluster, DkronSet, NamespaceObjects};
use crate::common::config::options::Options;

/// Finds the dkron clusters of a namespace. It uses the built-in options, because a command does not know those of the
/// installation. They matter only for a StatefulSet without an injected pod.
pub fn find_clusters(objects: NamespaceObjects<'_>) -> Vec<Cluster<'_>> {
    clusters::find(objects, &Options::builtin())
}

/// The StatefulSets of servers and those of agents.
pub fn find_dkron_sets(objects: NamespaceObjects<'_>) -> Vec<DkronSet<'_>> {
    let defaults = Options::builtin();
    objects.sets.iter().filter_map(|set| DkronSet::of(set, objects, &defaults)).collect()
}

/// The clusters that a `jobs` command can mean if it names none: the injected ones, or else the plain ones. Which of
/// them are running does not count, or a command would write to another cluster while its usual one is scaled to zero.
pub fn default_candidates(mut clusters: Vec<Cluster<'_>>) -> Vec<Cluster<'_>> {
    if clusters.iter().any(Cluster::is_injected) {
        clusters.retain(Cluster::is_injected);
    }
    clusters
}

/// Like [`select_name`], for the clusters of a namespace.
///
/// # Errors
/// As for [`select_name`].
pub fn select<'a>(
    requested: Option<&str>,
    clusters: Vec<Cluster<'a>>,
    description: &str,
) -> anyhow::Result<Cluster<'a>> {
    let name = select_name(requested, &clusters.iter().map(|cluster| cluster.name).collect(), description)?;
    clusters.into_iter().find(|cluster| cluster.name == name).context("the cluster is gone")
}

/// Returns the name from a kubectl-style argument: `dkron` for both `statefulset/dkron` and `dkron`.
pub fn strip_kind_prefix(argument: &str) -> &str {
    argument.rsplit_once('/').map_or(argument, |(_, name)| name)
}

/// Selects the `requested` dkron cluster from `available`, or the only available one if none was requested.
/// `description` is a noun phrase for error messages, such as "dkron cluster in namespace billing".
///
/// # Errors
/// Fails if there is no match or the choice is ambiguous. The message lists the available clusters.
pub fn select_name(requested: Option<&str>, available: &BTreeSet<&str>, description: &str) -> anyhow::Result<String> {
    let names = available.iter().copied().collect::<Vec<_>>().join(", ");
    match (requested.map(strip_kind_prefix), available.first()) {
        (_, None) => bail!("found no {description}"),
        (Some(name), _) if available.contains(name) => Ok(name.to_owned()),
        (Some(name), _) => bail!("no {description} is named {name}; available: {names}"),
        (None, Some(only)) if available.len() == 1 => Ok((*only).to_owned()),
        (None, _) => bail!("found more than one {description}; specify one of: {names}"),
    }
}
