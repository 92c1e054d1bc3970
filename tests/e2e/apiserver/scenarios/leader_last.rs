//! Checks rollouts with `dkron-ha.io/rollout: leader-last`, in which the dkron-ha controller deletes pods and the
//! StatefulSet controller recreates them.
//!
//! No pods run here, so the scenarios write the status and labels that the kubelet and the sidecar would write.

use std::thread;

use anyhow::{Result, ensure};
use dkron_ha::common::names::{annotation, label};
use serde_json::{Value, json};
use test_support::kubernetes::command::Output;
use test_support::markdown;
use test_support::wait::wait_until;

use super::controller::QUIET_PERIOD;
use super::samples::SERVERS;
use crate::cluster::{CONTROLLER_TIMEOUT, Cluster};
use crate::namespace::Namespace;

/// The controller replaces the followers and then the leader, and waits for each new pod to be ready. A controller
/// restart in the middle of the rollout does not change that. Scaling afterwards replaces no pods.
pub fn replaces_followers_one_at_a_time_and_the_leader_last(cluster: &Cluster) -> Result<()> {
    let set = LeaderLastSet::create(cluster, "leader-last")?;
    let original_uids = set.pod_uids()?;
    set.set_image("dkron/dkron:4.1.0")?;

    set.wait_until_replaced(2, &original_uids)?;
    thread::sleep(QUIET_PERIOD);
    ensure!(set.pod_uids()?[..2] == original_uids[..2], "another pod was replaced before dkron-2 was ready");
    set.wait_for_rollout_status("waiting", "dkron-2 is not ready yet")?;

    cluster.webhook().while_down(|| set.mark_ready(2, Role::Follower))?;
    set.wait_until_replaced(0, &original_uids)?;
    ensure!(set.pod_uids()?[1] == original_uids[1], "the leader was replaced before the last follower");
    set.mark_ready(0, Role::Follower)?;

    set.wait_until_replaced(1, &original_uids)?;
    set.label_as_leader(2)?;
    set.wait_as_a_pipeline("1s")?.expect_failure()?;
    set.mark_ready(1, Role::Follower)?;
    set.wait_as_a_pipeline("25s")?.ok()?;
    set.wait_for_rollout_status("done", "all servers are updated")?;
    let description = set.namespace.run(&["describe", "statefulset", "dkron"])?.stdout;
    for event in ["updating follower dkron-2", "updating follower dkron-0", "updating leader dkron-1", "RolloutDone"] {
        ensure!(description.matches(event).count() == 1, "expected exactly one Event with {event:?}: {description}");
    }

    let updated_uids = set.pod_uids()?;
    set.namespace.run(&["scale", "statefulset/dkron", "--replicas=2"])?;
    set.namespace.wait_for_pods("dkron", 2)?;
    thread::sleep(QUIET_PERIOD);
    ensure!(set.pod_uids()? == updated_uids[..2], "scaling down replaced a remaining pod");
    Ok(())
}

/// A template whose pods never become ready takes down only one follower. When the template is fixed, the rollout
/// replaces that follower first, although it is not ready, and then continues.
pub fn recovers_from_a_broken_template(cluster: &Cluster) -> Result<()> {
    let set = LeaderLastSet::create(cluster, "leader-last-broken")?;
    let original_uids = set.pod_uids()?;
    set.set_image("dkron/dkron:never")?;
    set.wait_as_a_pipeline("1s")?.expect_failure()?;
    set.wait_until_replaced(2, &original_uids)?;
    let uids_with_broken_pod = set.pod_uids()?;
    thread::sleep(QUIET_PERIOD);

    set.set_image("dkron/dkron:4.1.0")?;
    set.wait_until_replaced(2, &uids_with_broken_pod)?;
    thread::sleep(QUIET_PERIOD);
    ensure!(set.pod_uids()?[..2] == original_uids[..2], "another pod was replaced before dkron-2 was ready");
    set.mark_ready(2, Role::Follower)?;
    set.wait_until_replaced(0, &original_uids)
}

/// Removing the `dkron-ha.io/rollout: leader-last` annotation during a rollout restores the `RollingUpdate` strategy,
/// so that Kubernetes replaces the pods again. The dkron-ha controller then removes its `dkron-ha.io/rollout-status`
/// annotation.
pub fn removing_the_annotation_restores_rolling_updates(cluster: &Cluster) -> Result<()> {
    let set = LeaderLastSet::create(cluster, "leader-last-removed")?;
    let original_uids = set.pod_uids()?;
    set.set_image("dkron/dkron:4.1.0")?;
    set.wait_until_replaced(2, &original_uids)?;
    set.wait_for_rollout_status("waiting", "dkron-2 is not ready yet")?;
    set.namespace.apply(SERVERS)?;
    set.ensure_update_strategy("RollingUpdate")?;
    wait_until("the rollout status annotation to be removed", CONTROLLER_TIMEOUT, || {
        Ok((!set.has_rollout_status()?).then_some(()))
    })
}

/// The first rollout of a StatefulSet that existed before its namespace was opted in replaces pods that are not injected.
pub fn replaces_the_pods_from_before_the_opt_in(cluster: &Cluster) -> Result<()> {
    let (set, original_uids) = LeaderLastSet::opt_in_later(cluster, SERVERS)?;
    set.wait_until_replaced(2, &original_uids)
}

/// The admission policy does not recognise a pod from before the opt-in that names dkron nowhere. An Event says so.
pub fn asks_for_help_with_a_pod_that_it_may_not_delete(cluster: &Cluster) -> Result<()> {
    let (set, original_uids) = LeaderLastSet::opt_in_later(cluster, &SERVERS.replace("dkron/dkron:", "example/cron:"))?;
    let namespace = &set.namespace;
    wait_until("the Event", CONTROLLER_TIMEOUT, || {
        let events = namespace.run(&["get", "events", "--field-selector=reason=RolloutPaused"])?.stdout;
        Ok(events.contains("may not delete dkron-2; delete it to continue").then_some(()))
    })?;
    ensure!(set.pod_uids()? == original_uids, "a pod was replaced");
    Ok(())
}

fn servers_with_leader_last() -> String {
    let plain_template = "      labels: {app: dkron}\n    spec:";
    let annotated_template = plain_template
        .replace("    spec:", &format!("      annotations: {{{}: leader-last}}\n    spec:", annotation::ROLLOUT));
    SERVERS.replace(plain_template, &annotated_template)
}

/// A server's role in Raft.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    Follower,
}

/// A StatefulSet of three servers with the annotation `dkron-ha.io/rollout: leader-last`, in a namespace of its own.
struct LeaderLastSet {
    namespace: Namespace,
}

impl LeaderLastSet {
    fn wait_as_a_pipeline(&self, timeout: &str) -> Result<Output> {
        let commands = markdown::commands(include_str!("../../../../docs/operations.md"), "wait-for-leader-last")?;
        self.namespace.run_from_manual(&commands.join("\n").replace("30m", timeout).replace("5m", timeout), "")
    }

    /// Runs `plain` without injection, and then opts in and starts a leader-last rollout. Also returns the UIDs of the
    /// plain pods.
    fn opt_in_later(cluster: &Cluster, plain: &str) -> Result<(Self, Vec<Value>)> {
        let set = Self { namespace: cluster.new_namespace("leader-last-later", &[])? };
        set.namespace.apply(&plain.replace("  replicas: 3", "  replicas: 3\n  podManagementPolicy: Parallel"))?;
        set.namespace.wait_for_pods("dkron", 3)?;
        let uids = set.pod_uids()?;
        cluster.create_service_accounts(&set.namespace.name)?;
        set.namespace.opt_in()?;
        let ready = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
        for pod in ["dkron-0", "dkron-1", "dkron-2"] {
            set.namespace.run(&["patch", "pod", pod, "--subresource=status", "-p", &ready.to_string()])?;
        }
        let injected =
            servers_with_leader_last().replace("  replicas: 3", "  replicas: 3\n  podManagementPolicy: Parallel");
        set.namespace.apply(&injected)?;
        set.ensure_update_strategy("OnDelete")?;
        Ok((set, uids))
    }

    /// Applies the StatefulSet, and marks all its pods as ready, with `dkron-1` as the leader.
    fn create(cluster: &Cluster, namespace_prefix: &str) -> Result<Self> {
        let namespace = cluster.new_opted_in_namespace(namespace_prefix)?;
        namespace.apply(&servers_with_leader_last())?;
        namespace.wait_for_pods("dkron", 3)?;
        let set = Self { namespace };
        set.ensure_update_strategy("OnDelete")?;
        for (ordinal, role) in [(0, Role::Follower), (1, Role::Leader), (2, Role::Follower)] {
            set.mark_ready(ordinal, role)?;
        }
        thread::sleep(QUIET_PERIOD);
        ensure!(!set.has_rollout_status()?, "the StatefulSet has a rollout status before any rollout");
        Ok(set)
    }

    fn fetch(&self) -> Result<Value> {
        self.namespace.get("statefulset", "dkron")
    }

    fn ensure_update_strategy(&self, expected: &str) -> Result<()> {
        let set = self.fetch()?;
        ensure!(set["spec"]["updateStrategy"]["type"] == expected, "the update strategy is not {expected}: {set}");
        Ok(())
    }

    fn has_rollout_status(&self) -> Result<bool> {
        Ok(self.fetch()?["metadata"]["annotations"].get(annotation::ROLLOUT_STATUS).is_some())
    }

    fn set_image(&self, image: &str) -> Result<()> {
        self.namespace.run(&["set", "image", "statefulset/dkron", &format!("dkron={image}")]).map(drop)
    }

    /// The UIDs of the existing pods, sorted by ordinal.
    fn pod_uids(&self) -> Result<Vec<Value>> {
        let mut pods = self.namespace.kubectl.list_json("pods", &self.namespace.name)?;
        pods.sort_by_key(|pod| pod["metadata"]["name"].to_string());
        Ok(pods.iter().map(|pod| pod["metadata"]["uid"].clone()).collect())
    }

    /// Waits until all three pods exist, and the one with this ordinal no longer has its UID from `old_uids`.
    fn wait_until_replaced(&self, ordinal: usize, old_uids: &[Value]) -> Result<()> {
        wait_until(&format!("dkron-{ordinal} to be replaced"), CONTROLLER_TIMEOUT, || {
            let uids = self.pod_uids()?;
            Ok((uids.len() == 3 && uids[ordinal] != old_uids[ordinal]).then_some(()))
        })
    }

    /// Makes a pod look like a running server. As the sidecar would, it writes the leader label and the
    /// `dkron-ha.io/formed` annotation, which records that the server has reported a leader. As the kubelet would, it
    /// writes a ready status. That status is dated far in the past, so that the dkron-ha controller does not wait for
    /// the pod to have been ready for long enough.
    fn mark_ready(&self, ordinal: usize, role: Role) -> Result<()> {
        let name = format!("dkron-{ordinal}");
        let is_leader = role == Role::Leader;
        let metadata_patch = json!({ "metadata": {
            "labels": { (label::LEADER): is_leader.to_string() },
            "annotations": { (annotation::FORMED): "true" },
        } });
        self.namespace.run(&["patch", "pod", &name, "--type=merge", "-p", &metadata_patch.to_string()])?;

        let condition = json!({ "type": "Ready", "status": "True", "lastTransitionTime": "2020-01-01T00:00:00Z" });
        let container = json!({
            "name": "dkron", "image": "", "imageID": "", "ready": true, "restartCount": 0,
            "state": { "running": { "startedAt": "2020-01-01T00:00:00Z" } },
        });
        let status = json!({ "phase": "Running", "conditions": [condition], "containerStatuses": [container] });
        let status_patch = json!({ "status": status }).to_string();
        self.namespace.run(&["patch", "pod", &name, "--subresource=status", "--type=merge", "-p", &status_patch])?;
        Ok(())
    }

    fn label_as_leader(&self, ordinal: usize) -> Result<()> {
        let leader_label = format!("{}=true", label::LEADER);
        self.namespace.run(&["label", "pod", &format!("dkron-{ordinal}"), &leader_label, "--overwrite"]).map(drop)
    }

    /// Waits until the JSON in the StatefulSet's `dkron-ha.io/rollout-status` annotation has exactly these values in
    /// its `step` and `note` fields.
    fn wait_for_rollout_status(&self, step: &str, note: &str) -> Result<()> {
        wait_until(&format!("the rollout status {step:?} with the note {note:?}"), CONTROLLER_TIMEOUT, || {
            let set = self.fetch()?;
            let text = set["metadata"]["annotations"][annotation::ROLLOUT_STATUS].as_str().unwrap_or("{}");
            let status: Value = serde_json::from_str(text)?;
            Ok((status["step"] == step && status["note"] == note).then_some(()))
        })
    }
}
