//! Decides which `ServiceAccount`s may access the Secret that holds the job backup. Does no I/O.
//!
//! All dkron clusters in a namespace share one backup Secret, so that the `ClusterRole` `dkron-ha-jobs` can grant
//! access to it by a fixed name. With one Secret per cluster, the controller would have to create a Role for each, and
//! RBAC only lets a user create a Role if that user already has every permission that the Role grants.
//!
//! If jobs can read a ServiceAccount's token, access for that account is also access for the jobs. It is then granted
//! only on request, or where a job could read the same data through dkron's API anyway.

use std::collections::BTreeSet;
use std::fmt;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;

use super::cluster::find_clusters;
use super::observed::{ObservedState, runs_servers, template_account};
use crate::common::config::defaults_version;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;
use crate::common::names::{annotation, env, label, object};
use crate::job_backup::eligibility::{account_name, find_container_with_token, is_backup_enabled};

/// The decision for each ServiceAccount of the server pods that have the job backup enabled.
#[derive(Debug, Default)]
pub struct BackupAccess<'a> {
    pub allowed: BTreeSet<&'a str>,
    pub denied: Vec<Denial<'a>>,
}

/// A ServiceAccount that gets no access, because jobs can read its token. `Display` describes the problem.
#[derive(Debug)]
pub struct Denial<'a> {
    pub account: &'a str,
    /// The StatefulSets of servers that use the account.
    pub sets: Vec<&'a StatefulSet>,
    pub cause: Cause<'a>,
}

/// Why access for a ServiceAccount whose token jobs can read is not granted by default.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause<'a> {
    /// The account is `dkron-ha-server`, or the servers are bare pods. There is no opt-in for these.
    NoOptIn,
    InjectedByEarlierRelease,
    SeveralClusters,
    ApiNeedsCredentials,
    /// The pod with this name uses the account too, and is not an injected dkron pod.
    OtherPod(&'a str),
}

/// Everything that the controller's decisions read from an agent's pod. A namespace can have thousands of agents, so
/// `read` keeps only one of those that are equal in this.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AgentTraits {
    account: Option<String>,
    mounts_token: bool,
    needs_credentials: bool,
}

impl AgentTraits {
    pub fn of(pod: &Pod) -> Self {
        Self {
            account: account_name(pod).map(str::to_owned),
            mounts_token: find_container_with_token(pod).is_some(),
            needs_credentials: needs_credentials(pod),
        }
    }
}

pub fn decide(observed: &ObservedState) -> BackupAccess<'_> {
    let mut access = BackupAccess::default();
    let exposed = exposed_accounts(&observed.pods);
    for account in requesting_accounts(&observed.pods) {
        let uses_account = |set: &&StatefulSet| runs_servers(set) && template_account(set) == Some(account);
        let sets: Vec<_> = observed.sets.iter().filter(uses_account).collect();
        match exposed.contains(account).then(|| find_cause(observed, account, &sets)).flatten() {
            Some(cause) => access.denied.push(Denial { account, sets, cause }),
            None => drop(access.allowed.insert(account)),
        }
    }
    access
}

/// Of the `ServiceAccount`s that need access to the backup, those whose token is mounted outside the sidecar in one of
/// the injected `pods`. [`decide`] needs to know the other pods that use them.
pub fn exposed_accounts(pods: &[Pod]) -> BTreeSet<&str> {
    let exposed = pods.iter().filter(|pod| find_container_with_token(pod).is_some()).filter_map(account_name);
    &requesting_accounts(pods) & &exposed.collect()
}

fn requesting_accounts(pods: &[Pod]) -> BTreeSet<&str> {
    let is_requesting = |pod: &&Pod| pod.metadata.server_of().is_some() && is_backup_enabled(pod);
    pods.iter().filter(is_requesting).filter_map(account_name).collect()
}

/// Returns why `account`, whose token jobs can read, gets no access, or `None` if it does get access.
fn find_cause<'a>(observed: &'a ObservedState, account: &str, sets: &[&StatefulSet]) -> Option<Cause<'a>> {
    let Some(set) = sets.first().filter(|_| account != object::SERVER_ACCOUNT) else { return Some(Cause::NoOptIn) };
    if sets.iter().any(|set| set.metadata.label(label::ALLOW_BACKUP_ACCESS) == Some("true")) {
        return None;
    }
    let defaults = set.template_metadata().and_then(|template| template.annotation(annotation::DEFAULTS_VERSION));
    if !defaults_version::allows_shared_token(defaults) {
        return Some(Cause::InjectedByEarlierRelease);
    }
    // Pods that wait for their StatefulSet to be restored are no cluster yet, but their jobs are in the backup.
    let is_of_another_cluster = |pod: &Pod| pod.metadata.server_of().is_some_and(|name| name != set.metadata.name());
    if find_clusters(observed).len() > 1 || observed.pods.iter().any(is_of_another_cluster) {
        return Some(Cause::SeveralClusters);
    }
    if observed.pods.iter().any(needs_credentials) {
        return Some(Cause::ApiNeedsCredentials);
    }
    // While a running StatefulSet is being opted in, some of its own pods are not injected yet.
    let belongs_to_set =
        |pod: &Pod| pod.owner_references().iter().any(|owner| Some(&owner.uid) == set.metadata.uid.as_ref());
    let other = observed.other_pods.iter().find(|pod| account_name(pod) == Some(account) && !belongs_to_set(pod));
    other.map(|pod| Cause::OtherPod(pod.metadata.name()))
}

/// Whether the pod runs Dkron Pro, for which the webhook sets up the sidecar's API proxy.
fn needs_credentials(pod: &Pod) -> bool {
    pod.variable(env::API_PROXY_SOCKET).is_some()
}

impl Denial<'_> {
    /// Says how to turn the backup on.
    pub fn fix(&self, namespace: &str) -> String {
        match self.sets.first().filter(|_| self.cause != Cause::NoOptIn) {
            Some(set) => format!(
                "to back up anyway and let jobs read the backup: kubectl -n {namespace} label statefulset {} {}=true",
                set.metadata.name(),
                label::ALLOW_BACKUP_ACCESS
            ),
            None => "set automountServiceAccountToken: false on those pods, and do not mount the token in them".into(),
        }
    }
}

impl fmt::Display for Denial<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dkron pods mount the token of ServiceAccount {}", self.account)?;
        match self.cause {
            Cause::NoOptIn => Ok(()),
            Cause::InjectedByEarlierRelease => f.write_str(", and an earlier release injected the StatefulSet"),
            Cause::SeveralClusters => f.write_str(", and the namespace has several dkron clusters"),
            Cause::ApiNeedsCredentials => f.write_str(", and dkron's API may require credentials"),
            Cause::OtherPod(pod) => write!(f, ", and {pod}, which is not an injected dkron pod, uses that account too"),
        }
    }
}

#[cfg(test)]
mod tests;
