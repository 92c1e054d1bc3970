//! Chooses the next step of a leader-last rollout (`dkron-ha.io/rollout: leader-last`). Does no I/O.
//!
//! Kubernetes replaces a StatefulSet's pods from the highest ordinal down, which can move Raft leadership several
//! times. A leader-last StatefulSet has the `OnDelete` update strategy instead. The controller deletes its followers
//! one at a time and its leader last, so that leadership moves once.
//!
//! Each decision uses only the StatefulSet and its pods' readiness, revision and label `dkron-ha.io/leader`. Nothing is
//! remembered between steps, so a controller restart, another template change, a new leader or scaling needs no special
//! handling.
//!
//! The pods of a failed node still count as ready for 40 to 50 s. If another server is deleted in that time, its
//! wrapper delays its shutdown to keep the quorum.

mod server;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use self::server::ServerPod;
use crate::clusters::rollout::{ReportedStatus, STEP_DONE};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::stateful_set::StatefulSetExt as _;

/// After being unready for this long, a server is not expected to recover by itself.
pub const STUCK_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// The progress of a StatefulSet's rollout, and its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RolloutState {
    /// The target revision, from the StatefulSet's `status.updateRevision`.
    pub revision: String,
    /// The number of servers with the target revision.
    pub updated: usize,
    /// The number of servers with another revision.
    pub outdated: usize,
    /// The desired number of servers.
    pub replicas: usize,
    pub step: Step,
}

/// The next step of a rollout. The strings tell the user what the rollout is waiting for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// All servers have the target revision and are ready.
    Done,
    /// Delete a pod, so that the StatefulSet recreates it from the new template.
    Replace(Replacement),
    /// Wait for a change that is expected soon.
    Wait(String),
    /// Wait for time to pass. No watch event marks the end of this wait.
    Settle(String),
    /// Wait for a problem to go away, which may need an operator.
    Pause(String),
}

/// A pod to delete, provided that its UID and `resourceVersion` have not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The pod's name.
    pub pod: String,
    pub uid: String,
    pub resource_version: String,
    /// Whether the pod has the label `dkron-ha.io/leader=true`.
    pub is_leader: bool,
}

/// Works out the state of a StatefulSet's rollout. `pods` must include its uninjected pods.
///
/// Returns `None` if the StatefulSet is being deleted or has no revision yet.
pub fn evaluate(set: &StatefulSet, pods: &[Pod], now: Timestamp) -> Option<RolloutState> {
    let spec = set.spec.as_ref()?;
    let status = set.status.as_ref()?;
    if set.metadata.is_terminating() {
        return None;
    }
    let revision = status.update_revision.clone()?;

    let ordinals = set.ordinals();
    let replicas = ordinals.len();
    let (mut members, surplus): (Vec<_>, Vec<_>) = pods
        .iter()
        .filter_map(|pod| ServerPod::from_pod(pod, set, &revision))
        .partition(|server| ordinals.contains(&server.ordinal));
    members.sort_by_key(|server| server.ordinal);
    let updated = members.iter().filter(|server| server.is_updated).count();
    let outdated = members.len() - updated;

    let step = if status.observed_generation < set.metadata.generation {
        Step::Wait("the StatefulSet controller has not seen the latest change yet".into())
    } else {
        let missing_ordinal = ordinals.clone().find(|ordinal| members.iter().all(|server| server.ordinal != *ordinal));
        let is_ordered = spec.pod_management_policy.as_deref() != Some("Parallel");
        let min_ready = SignedDuration::from_secs(spec.min_ready_seconds.unwrap_or(0).into());
        let servers = ServerPods {
            members: &members,
            surplus: &surplus,
            first_missing: missing_ordinal.map(|ordinal| format!("{}-{ordinal}", set.metadata.name())),
            creation_needs_readiness: missing_ordinal.is_some() && is_ordered,
            replicas,
            min_ready,
            now,
        };
        servers.next_step()
    };
    Some(RolloutState { revision, updated, outdated, replicas, step })
}

/// Finds the server at which an ordinary rollout has stalled for good: it is not ready, and its template has been undone or
/// corrected since. With `OrderedReady`, Kubernetes replaces no pod until that one is ready. The wrapper can be the only
/// reason why it is not, so the rollout of plain dkron would go on.
///
/// All other servers must be ready, so the deletion costs the quorum no more than the rollout's own would.
pub fn find_abandoned_server(set: &StatefulSet, pods: &[Pod]) -> Option<Replacement> {
    let (spec, status) = (set.spec.as_ref()?, set.status.as_ref()?);
    let is_rolling = spec.pod_management_policy.as_deref() != Some("Parallel") && !set.is_on_delete();
    if !is_rolling || set.metadata.is_terminating() || status.observed_generation < set.metadata.generation {
        return None;
    }
    let revision = status.update_revision.as_deref()?;
    let servers = pods.iter().filter(|pod| pod.metadata.server_of().is_some());
    let servers: Vec<_> = servers.filter_map(|pod| ServerPod::from_pod(pod, set, revision)).collect();
    let mut unready = servers.iter().filter(|server| !server.is_ready() || server.is_terminating());
    let server = unready.next().filter(|_| unready.next().is_none())?;
    let partition = spec.update_strategy.as_ref().and_then(|it| it.rolling_update.as_ref()?.partition).unwrap_or(0);
    let is_abandoned = !server.is_updated && server.revision() != status.current_revision.as_deref();
    let is_rolled = set.ordinals().skip(partition.try_into().ok()?).any(|ordinal| ordinal == server.ordinal);
    let are_others_ready = usize::try_from(status.ready_replicas.unwrap_or(0) + 1) == Ok(set.ordinals().len());
    (is_abandoned && is_rolled && are_others_ready && !server.is_terminating()).then(|| server.replacement())
}

/// The servers of one StatefulSet.
struct ServerPods<'s> {
    /// The servers within the StatefulSet's range of ordinals, sorted by ordinal.
    members: &'s [ServerPod<'s>],
    /// The servers outside the StatefulSet's range of ordinals, which Kubernetes will remove.
    surplus: &'s [ServerPod<'s>],
    /// The name of the first pod that should exist and does not.
    first_missing: Option<String>,
    /// Whether a pod is missing and the pod management policy is `OrderedReady`. Kubernetes then creates the missing
    /// pod only once all pods with lower ordinals are ready.
    creation_needs_readiness: bool,
    replicas: usize,
    /// The StatefulSet's `minReadySeconds`. No other delay is needed, because a server is ready only once it has applied
    /// its Raft log.
    min_ready: SignedDuration,
    now: Timestamp,
}

impl<'s> ServerPods<'s> {
    /// Chooses the next step of the rollout.
    fn next_step(&self) -> Step {
        // Never delete a server pod while another one is terminating, even if the rollout did not cause that
        // termination.
        if let Some(server) = self.members.iter().find(|server| server.is_terminating()) {
            return Step::Wait(format!("{} is terminating", server.name()));
        }
        let wait_for_missing = self.first_missing.as_ref().map(|name| Step::Wait(format!("{name} does not exist yet")));
        if self.outdated().next().is_none() {
            return wait_for_missing.or_else(|| self.wait_for_updated()).unwrap_or(Step::Done);
        }

        let followers_first = |server: &&ServerPod<'_>| (server.is_leader(), server.ordinal);
        let expendable = self.outdated().filter(|server| self.is_expendable(server));
        if let Some(server) = expendable.min_by_key(followers_first) {
            return replace(server);
        }
        let unready = self.outdated().filter(|server| !server.is_ready()).min_by_key(followers_first);
        let step_for_unready = unready.map(|server| self.step_for_unready(server));
        if let Some(wait) = wait_for_missing {
            // A server pod is missing, so wait for Kubernetes to create it. The exception is an unready, outdated
            // server under the `OrderedReady` policy: that server can keep Kubernetes from ever creating the missing
            // pod, so replace it now if that is safe.
            let unblocks_creation = |step: &Step| self.creation_needs_readiness && matches!(step, Step::Replace(_));
            return step_for_unready.filter(unblocks_creation).unwrap_or(wait);
        }
        if let Some(server) = self.surplus.first() {
            return Step::Wait(format!("the scale-down has not removed {} yet", server.name()));
        }
        if let Some(wait) = self.wait_for_updated() {
            return wait;
        }
        if let Some(step) = step_for_unready {
            return step;
        }
        if let Some(server) = self.members.iter().find(|server| server.readiness_age(self.now) < self.min_ready) {
            return Step::Settle(format!("{} has only just become ready", server.name()));
        }
        self.step_when_all_ready()
    }

    fn outdated(&self) -> impl Iterator<Item = &'s ServerPod<'s>> {
        self.members.iter().filter(|server| !server.is_updated)
    }

    /// Whether a server can be replaced without checking quorum. That is so if it has never started, or if it is stuck
    /// (unready for `STUCK_TIMEOUT`, with no Raft state to lose) and there is no working cluster in which it could
    /// still be a voter.
    ///
    /// Without this exception, a rollout that fixes a pod template that never worked would wait forever for a quorum.
    fn is_expendable(&self, server: &ServerPod<'_>) -> bool {
        let has_never_started = !server.is_ready() && !server.has_started();
        has_never_started || (!self.is_cluster_working() && server.is_stuck_and_safe_to_delete(self.now))
    }

    fn is_cluster_working(&self) -> bool {
        // With `OrderedReady`, Kubernetes creates a missing pod only once all pods with lower ordinals are ready. To
        // let it do so, the wrappers in those pods may report ready although there is no Raft leader. So while such a
        // pod is missing, the cluster only counts as working if some pod also has the label `dkron-ha.io/leader`.
        let can_trust_readiness = !self.creation_needs_readiness || self.members.iter().any(ServerPod::is_leader);
        self.members.iter().any(ServerPod::knows_a_leader) && can_trust_readiness
    }

    /// Returns a step that waits for the first server that has the target revision but is not ready, if there is one.
    fn wait_for_updated(&self) -> Option<Step> {
        let server = self.members.iter().find(|server| server.is_updated && !server.is_ready())?;
        let name = server.name();
        Some(if server.readiness_age(self.now) < STUCK_TIMEOUT {
            Step::Wait(format!("{name} is not ready yet"))
        } else {
            Step::Pause(format!("{name} is updated but is still not ready after 5 minutes; check its Events and logs"))
        })
    }

    /// Returns the step that replaces `server`, which is outdated and not ready. Pauses the rollout instead if too few
    /// other servers are ready for a quorum, and waits up to `STUCK_TIMEOUT` if `server` is labelled as the leader.
    fn step_for_unready(&self, server: &ServerPod<'_>) -> Step {
        let replicas = self.replicas;
        let ready = self.members.iter().filter(|member| member.is_ready()).count();
        // Require a majority of the servers to be ready. In a cluster of one or two, the servers other than the unready
        // one are never a majority, so it is enough that all of those others are ready.
        let required = (replicas / 2 + 1).min(replicas - 1);
        let name = server.name();
        if ready < required {
            return Step::Pause(format!(
                "quorum is at risk: {ready} of {replicas} servers are ready; check why {name} is not"
            ));
        }
        if server.is_leader() && server.readiness_age(self.now) < STUCK_TIMEOUT {
            return Step::Wait(format!("{name} has the leader label but is not ready"));
        }
        replace(server)
    }

    /// Replaces the outdated follower with the highest ordinal, or the leader if it is the last outdated server.
    fn step_when_all_ready(&self) -> Step {
        let next_follower = self.outdated().filter(|server| !server.is_leader()).last();
        let leaders: Vec<_> = self.members.iter().filter(|server| server.is_leader()).collect();
        match (&leaders[..], next_follower) {
            ([_], Some(follower)) => replace(follower),
            ([leader], None) => replace(leader),
            ([], Some(server)) if self.members.len() == 1 || !self.expects_leader_label() => replace(server),
            ([], _) if self.members.iter().any(|server| server.readiness_age(self.now) < STUCK_TIMEOUT) => {
                Step::Wait("no pod has the leader label".into())
            }
            ([], _) => Step::Pause(
                "all servers have been ready for 5 minutes, but no pod has the leader label; run dkron-ha status"
                    .into(),
            ),
            (several, _) => {
                let names: Vec<_> = several.iter().map(|server| server.name()).collect();
                Step::Wait(format!("several pods have the leader label: {}", names.join(", ")))
            }
        }
    }

    /// Whether one of the pods should have the label `dkron-ha.io/leader`. That is not so if the leader may be an
    /// uninjected pod, which has no sidecar to set the label, or if no server has ever known a leader.
    fn expects_leader_label(&self) -> bool {
        self.members.iter().all(ServerPod::is_injected) && self.members.iter().any(ServerPod::has_seen_leader)
    }
}

fn replace(server: &ServerPod<'_>) -> Step {
    Step::Replace(server.replacement())
}

impl RolloutState {
    /// Whether there is a rollout to advance or report, given the current value of the annotation
    /// `dkron-ha.io/rollout-status`.
    ///
    /// A rollout is in progress while a server is outdated, and then until the annotation reports this revision as
    /// done. A pod that restarts after that does not start a new rollout.
    pub fn is_in_progress(&self, current_status: Option<&str>) -> bool {
        let reported = current_status.map(ReportedStatus::parse);
        let is_report_pending =
            reported.is_some_and(|reported| !reported.is_done() || reported.revision != self.revision);
        self.outdated > 0 || is_report_pending
    }

    /// The value for the annotation `dkron-ha.io/rollout-status`.
    pub fn status_annotation(&self) -> String {
        let (step, note) = match &self.step {
            Step::Done => (STEP_DONE, "all servers are updated"),
            Step::Replace(replacement) => ("replacing", replacement.pod.as_str()),
            Step::Wait(note) | Step::Settle(note) => ("waiting", note.as_str()),
            Step::Pause(note) => ("paused", note.as_str()),
        };
        let (revision, step, note) = (self.revision.clone(), step.into(), note.into());
        let status = ReportedStatus { revision, step, updated: self.updated, servers: self.replicas, note };
        serde_json::to_string(&status).unwrap_or_default()
    }
}

#[cfg(test)]
mod simulation;
#[cfg(test)]
mod tests;
