//! Turns the next step of a leader-last rollout into a pod deletion, a status annotation and an Event.

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{ObjectReference, Pod};
use kube::Resource as _;

use super::{Plan, PlannedEvent, RolloutStatusUpdate};
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::annotation;
use crate::controller::observed::ObservedState;
use crate::controller::rollout::{self, RolloutState, Step};

impl Plan {
    /// Plans the next rollout step of an injected StatefulSet. If the StatefulSet does not use leader-last rollouts,
    /// removes the annotation `dkron-ha.io/rollout-status` that an earlier rollout may have left, and only ends a stall.
    pub(super) fn advance_rollout(&mut self, observed: &ObservedState, set: &StatefulSet) {
        let Some(pods) = set.metadata.uid.as_ref().and_then(|uid| observed.leader_last_pods.get(uid)) else {
            self.set_rollout_status(set, None);
            if let Some(replacement) = rollout::find_abandoned_server(set, &observed.pods) {
                let note = format!("replacing {}, which is not ready and has a withdrawn template", replacement.pod);
                self.events.push(PlannedEvent::normal(set.object_ref(&()), "Replacing", note));
                self.replacements.push(replacement);
            }
            return;
        };
        let Some(state) = rollout::evaluate(set, pods, observed.now) else { return };
        if !state.is_in_progress(current_status(set)) {
            return;
        }
        self.set_rollout_status(set, Some(state.status_annotation()));
        self.events.extend(event_for_step(set, &state));
        match state.step {
            Step::Replace(replacement) => self.replacements.push(replacement),
            Step::Settle(_) => self.requeue_soon = true,
            Step::Done | Step::Wait(_) | Step::Pause(_) => {}
        }
    }

    fn set_rollout_status(&mut self, set: &StatefulSet, status: Option<String>) {
        if current_status(set) != status.as_deref() {
            self.status_updates.push(RolloutStatusUpdate {
                set_name: set.metadata.name().to_owned(),
                set_uid: set.metadata.uid.clone().unwrap_or_default(),
                status,
            });
        }
    }
}

fn current_status(set: &StatefulSet) -> Option<&str> {
    set.metadata.annotation(annotation::ROLLOUT_STATUS)
}

/// Returns the Event that reports a rollout step. `Step::Wait` and `Step::Settle` get no Event, and only show in the
/// annotation `dkron-ha.io/rollout-status`.
fn event_for_step(set: &StatefulSet, state: &RolloutState) -> Option<PlannedEvent> {
    let regarding = set.object_ref(&());
    let RolloutState { revision, updated, replicas, .. } = state;
    match &state.step {
        Step::Replace(replacement) => {
            let role = if replacement.is_leader { "leader" } else { "follower" };
            let note = format!(
                "updating {role} {} to revision {revision}; {updated} of {replicas} servers are updated",
                replacement.pod
            );
            let pod = ObjectReference {
                name: Some(replacement.pod.clone()),
                uid: Some(replacement.uid.clone()),
                namespace: regarding.namespace.clone(),
                ..Pod::default().object_ref(&())
            };
            Some(PlannedEvent { related: Some(pod), ..PlannedEvent::normal(regarding, "Replacing", note) })
        }
        Step::Pause(note) => Some(PlannedEvent::warning(regarding, "RolloutPaused", note.clone())),
        Step::Done => {
            let note = format!("all {replicas} servers are updated to revision {revision}");
            Some(PlannedEvent::normal(regarding, "RolloutDone", note))
        }
        Step::Wait(_) | Step::Settle(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::controller::test_data::{NOW, from_json, leader, ready_for, server, timestamp, unready_for};

    /// A namespace in which the StatefulSet `dkron` is rolling out revision `b`. Its two servers have the given
    /// revisions, and `dkron-0` is the leader.
    fn mid_rollout(current_status: Option<&str>, revisions: [&str; 2]) -> ObservedState {
        let annotations = current_status.map(|status| json!({ (annotation::ROLLOUT_STATUS): status }));
        let set = json!({
            "metadata": { "name": "dkron", "namespace": "billing", "uid": "u-1", "annotations": annotations },
            "spec": { "replicas": 2, "minReadySeconds": 5, "selector": {}, "template": {} },
            "status": { "replicas": 2, "updateRevision": "b" },
        });
        let pods = [leader(0, revisions[0]), server(1, revisions[1])].map(from_json);
        ObservedState {
            namespace: "billing".into(),
            opted_in: true,
            sets: vec![from_json(set)],
            leader_last_pods: [("u-1".to_owned(), pods.into())].into(),
            now: timestamp(NOW),
            ..ObservedState::default()
        }
    }

    fn plan(observed: &ObservedState) -> Plan {
        let mut plan = Plan::default();
        plan.advance_rollout(observed, &observed.sets[0]);
        plan
    }

    fn status(step: &str, updated: usize, note: &str) -> String {
        let status = json!({ "revision": "b", "step": step, "updated": updated, "servers": 2, "note": note });
        status.to_string()
    }

    fn reasons_and_notes(plan: &Plan) -> Vec<(&str, &str)> {
        plan.events.iter().map(|event| (event.reason, &*event.note)).collect()
    }

    #[test]
    fn a_replacement_deletes_the_pod_updates_the_status_and_publishes_an_event() {
        let plan = plan(&mid_rollout(None, ["a", "a"]));
        assert_eq!(plan.replacements.iter().map(|replacement| &*replacement.pod).collect::<Vec<_>>(), ["dkron-1"]);
        let update = RolloutStatusUpdate {
            set_name: "dkron".into(),
            set_uid: "u-1".into(),
            status: Some(status("replacing", 0, "dkron-1")),
        };
        assert_eq!(plan.status_updates, [update]);
        let note = "updating follower dkron-1 to revision b; 0 of 2 servers are updated";
        assert_eq!(reasons_and_notes(&plan), [("Replacing", note)]);
        assert_eq!(plan.events[0].regarding.uid.as_deref(), Some("u-1"));
        assert_eq!(plan.events[0].related.as_ref().unwrap().uid.as_deref(), Some("p-1"));
    }

    #[test]
    fn skips_an_unchanged_status_and_reports_completion_once() {
        let replacing = status("replacing", 1, "dkron-0");
        let last_step = plan(&mid_rollout(Some(&replacing), ["a", "b"]));
        assert!(last_step.status_updates.is_empty() && last_step.replacements[0].is_leader);
        let note = "updating leader dkron-0 to revision b; 1 of 2 servers are updated";
        assert_eq!(reasons_and_notes(&last_step), [("Replacing", note)]);

        let completion = plan(&mid_rollout(Some(&replacing), ["b", "b"]));
        let done = status("done", 2, "all servers are updated");
        assert_eq!(completion.status_updates[0].status.as_ref(), Some(&done));
        assert_eq!(reasons_and_notes(&completion), [("RolloutDone", "all 2 servers are updated to revision b")]);

        let after = plan(&mid_rollout(Some(&done), ["b", "b"]));
        assert!(after.status_updates.is_empty(), "{after:?}");
        assert!(after.events.is_empty() && after.replacements.is_empty(), "{after:?}");
    }

    #[test]
    fn removes_the_status_when_leader_last_is_turned_off() {
        let mut observed = mid_rollout(Some("{}"), ["a", "b"]);
        observed.leader_last_pods.clear();
        let plan = plan(&observed);
        assert_eq!(plan.status_updates[0].status, None);
        assert!(plan.replacements.is_empty() && plan.events.is_empty());
    }

    #[test]
    fn settling_requeues_soon_and_only_a_pause_warns() {
        let plan_with_follower = |follower| {
            let mut observed = mid_rollout(None, ["a", "b"]);
            observed.leader_last_pods.get_mut("u-1").expect("the StatefulSet's pods")[1] = from_json(follower);
            plan(&observed)
        };
        let settling = plan_with_follower(ready_for(server(1, "b"), 2));
        assert!(
            settling.requeue_soon && settling.replacements.is_empty() && settling.events.is_empty(),
            "{settling:?}"
        );
        let waiting = plan_with_follower(unready_for(server(1, "b"), 2));
        assert!(!waiting.requeue_soon && waiting.replacements.is_empty() && waiting.events.is_empty(), "{waiting:?}");
        let paused = plan_with_follower(unready_for(server(1, "b"), 600));
        assert!(paused.replacements.is_empty() && paused.events[0].is_warning, "{paused:?}");
        assert_eq!(paused.events[0].reason, "RolloutPaused");
    }
}
