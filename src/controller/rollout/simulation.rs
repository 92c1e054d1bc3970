//! Runs leader-last rollouts against a small simulated cluster.
//!
//! Servers start, elect a leader, crash and terminate. Users scale the StatefulSet, delete pods and apply templates,
//! some of them broken. The controller can be killed between a decision and its write. Each run is determined by its
//! seed.
//!
//! All times are in seconds since the Unix epoch.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde_json::{Value, json};

use super::*;
use crate::common::names::annotation;
use crate::common::names::label;
use crate::controller::test_data::{from_json, server, timestamp};

const TICK_SECONDS: i64 = 2;

struct SimulatedPod {
    uid: u64,
    resource_version: u64,
    revision: usize,
    /// The time from which dkron is running in this pod. A crash moves this time into the future.
    up_at: i64,
    /// Until this time another container of the pod is down, so the pod is not ready even if dkron is up.
    other_container_down_until: i64,
    is_ready: bool,
    readiness_changed_at: i64,
    /// When the pod disappears. `Some` while it is terminating.
    gone_at: Option<i64>,
    has_leader_label: bool,
    has_seen_leader: bool,
}

#[derive(Clone, Copy)]
struct Leader {
    ordinal: u32,
    elected_at: i64,
}

#[derive(Default)]
struct Simulation {
    random: Rng,
    now: i64,
    replicas: u32,
    /// Whether the pod management policy is `OrderedReady` rather than `Parallel`.
    is_ordered: bool,
    /// The revision of the current template.
    revision: usize,
    /// The latest revision that the StatefulSet controller has seen.
    observed_revision: usize,
    /// The revisions with which dkron never starts.
    broken_revisions: BTreeSet<usize>,
    /// The pods by ordinal.
    pods: BTreeMap<u32, SimulatedPod>,
    leader: Option<Leader>,
    last_uid: u64,
    /// The ordinals of servers that were up when the controller deleted them, and are not ready again yet.
    being_replaced: BTreeSet<u32>,
    /// How often the controller has deleted the leader.
    failovers: usize,
}

impl Simulation {
    /// A StatefulSet without any pods yet.
    fn new(seed: u64, replicas: u32) -> Self {
        let random = Rng::with_seed(seed);
        Self { random, now: 1_000_000, replicas, is_ordered: seed.is_multiple_of(4), ..Self::default() }
    }

    /// A healthy cluster that has just bootstrapped.
    fn bootstrapped(seed: u64, replicas: u32) -> Self {
        let mut simulation = Self::new(seed, replicas);
        simulation.run_until_done();
        for _ in 0..10 {
            simulation.tick();
        }
        assert!(simulation.leader.is_some() && simulation.failovers == 0);
        simulation
    }

    fn one_in(&mut self, outcomes: u64) -> bool {
        self.random.u64(..outcomes) == 0
    }

    /// Whether dkron runs in this pod and the pod is not terminating.
    fn is_up(&self, ordinal: u32) -> bool {
        self.pods.get(&ordinal).is_some_and(|pod| {
            pod.gone_at.is_none() && self.now >= pod.up_at && !self.broken_revisions.contains(&pod.revision)
        })
    }

    fn up_ordinals(&self) -> Vec<u32> {
        self.pods.keys().copied().filter(|ordinal| self.is_up(*ordinal)).collect()
    }

    /// The number of servers that must be up for a leader to exist. In a cluster of two, one server is enough, because
    /// a graceful shutdown of the other shrinks the cluster to one.
    fn quorum(&self) -> usize {
        let replicas = self.replicas as usize;
        (replicas / 2 + 1).min(replicas.saturating_sub(1)).max(1)
    }

    /// Advances time, and lets Kubernetes and the servers react.
    fn tick(&mut self) {
        self.now += TICK_SECONDS;
        let now = self.now;
        self.pods.retain(|_, pod| pod.gone_at.is_none_or(|gone_at| now < gone_at));
        self.create_missing_pods();
        let end_ordinal = self.pods.keys().next_back().map_or(0, |highest| highest + 1);
        for surplus in self.replicas..end_ordinal {
            self.terminate(surplus);
        }
        self.observed_revision = self.revision;
        self.elect();
        self.update_pod_statuses();
    }

    fn create_missing_pods(&mut self) {
        for ordinal in 0..self.replicas {
            if self.is_ordered && self.pods.range(..ordinal).any(|(_, pod)| !pod.is_ready) {
                break;
            }
            if !self.pods.contains_key(&ordinal) {
                self.last_uid += 1;
                let pod = SimulatedPod {
                    uid: self.last_uid,
                    resource_version: 0,
                    revision: self.observed_revision,
                    up_at: self.now + self.random.i64(4..24),
                    other_container_down_until: 0,
                    is_ready: false,
                    readiness_changed_at: self.now,
                    gone_at: None,
                    has_leader_label: false,
                    has_seen_leader: false,
                };
                self.pods.insert(ordinal, pod);
            }
        }
    }

    fn elect(&mut self) {
        let up = self.up_ordinals();
        if up.len() < self.quorum() {
            self.leader = None;
        } else if self.leader.is_none_or(|leader| !up.contains(&leader.ordinal)) {
            self.leader = self.random.choice(up).map(|ordinal| Leader { ordinal, elected_at: self.now });
        }
    }

    /// Updates readiness, labels and annotations, as the wrappers and sidecars would.
    fn update_pod_statuses(&mut self) {
        let now = self.now;
        let has_leader = self.leader.is_some();
        let has_ever_had_leader = self.pods.values().any(|pod| pod.has_seen_leader);
        for ordinal in self.pods.keys().copied().collect::<Vec<_>>() {
            let is_up = self.is_up(ordinal);
            // A pod gets the label `dkron-ha.io/leader` one tick after it has won the Raft election.
            let has_leader_label =
                self.leader.is_some_and(|leader| leader.ordinal == ordinal && leader.elected_at < now);
            // With `OrderedReady`, a wrapper reports ready without a leader while a pod with a higher ordinal is
            // missing, because Kubernetes would otherwise not create that pod.
            let blocks_creation =
                self.is_ordered && (ordinal..self.replicas).any(|later| !self.pods.contains_key(&later));
            let is_dkron_ready = is_up && (has_leader || !has_ever_had_leader || blocks_creation);

            let pod = self.pods.get_mut(&ordinal).expect("the pod exists");
            let is_ready = is_dkron_ready && now >= pod.other_container_down_until;
            let has_seen_leader = pod.has_seen_leader || (is_up && has_leader);
            if is_ready != pod.is_ready {
                pod.readiness_changed_at = now;
            }
            if is_ready != pod.is_ready
                || has_leader_label != pod.has_leader_label
                || has_seen_leader != pod.has_seen_leader
            {
                pod.resource_version += 1;
            }
            pod.is_ready = is_ready;
            pod.has_leader_label = has_leader_label;
            pod.has_seen_leader = has_seen_leader;
            if is_ready {
                self.being_replaced.remove(&ordinal);
            }
        }
    }

    fn terminate(&mut self, ordinal: u32) {
        let gone_at = self.now + self.random.i64(2..22);
        if let Some(pod) = self.pods.get_mut(&ordinal)
            && pod.gone_at.is_none()
        {
            pod.gone_at = Some(gone_at);
            pod.resource_version += 1;
        }
    }

    /// Causes one random user action or failure.
    fn disturb(&mut self) {
        let ordinal = self.random.u32(..5);
        match self.random.u8(..9) {
            // A user applies a working template.
            0 | 1 => self.revision += 1,
            // A user applies a broken template.
            2 => {
                self.revision += 1;
                self.broken_revisions.insert(self.revision);
            }
            // A user scales the StatefulSet.
            3 => self.replicas = ordinal + 1,
            // A user deletes a pod.
            4 => self.terminate(ordinal),
            // Leadership moves.
            5 => self.leader = self.up_ordinals().first().map(|&ordinal| Leader { ordinal, elected_at: self.now }),
            // Another container of a pod crashes.
            6 => {
                let recovers_at = self.now + self.random.i64(0..900);
                self.pods.entry(ordinal).and_modify(|pod| pod.other_container_down_until = recovers_at);
            }
            // dkron crashes.
            _ => {
                let recovers_at = self.now + self.random.i64(2..402);
                self.pods.entry(ordinal).and_modify(|pod| pod.up_at = recovers_at);
            }
        }
    }

    /// Runs the real rollout logic on the Kubernetes objects that describe the simulated cluster.
    fn rollout_state(&self) -> RolloutState {
        let policy = if self.is_ordered { "OrderedReady" } else { "Parallel" };
        let set = json!({
            "metadata": { "name": "dkron", "uid": "u-1", "generation": self.revision },
            "spec": { "replicas": self.replicas, "podManagementPolicy": policy, "selector": {}, "template": {} },
            "status": {
                "replicas": 0,
                "observedGeneration": self.observed_revision,
                "updateRevision": self.observed_revision.to_string(),
            },
        });
        let pods: Vec<Pod> = self.pods.iter().map(|(ordinal, pod)| from_json(pod.to_json(*ordinal))).collect();
        evaluate(&from_json(set), &pods, timestamp(self.now)).expect("a rollout state")
    }

    /// Asserts the invariants that must hold whenever the controller decides to delete a pod.
    fn assert_safe(&self, replacement: &Replacement) {
        let ordinal = ordinal_of(replacement);
        let target = &self.pods[&ordinal];
        let others = || self.pods.iter().filter(|(other, _)| **other != ordinal);
        assert!(
            others().all(|(other, pod)| *other >= self.replicas || pod.gone_at.is_none()),
            "another server is terminating"
        );

        // Deleting the pod must not destroy a quorum. This is not checked while no pod is ready, or if the leader was
        // elected in this very tick, because the controller cannot see the quorum then.
        let up = self.up_ordinals().len();
        let is_election_visible = self.leader.is_none_or(|leader| leader.elected_at < self.now);
        let is_quorum_visible = is_election_visible && self.pods.values().any(|pod| pod.is_ready);
        if self.is_up(ordinal) && is_quorum_visible && up >= self.quorum() {
            let must_remain = if self.replicas == 1 { 0 } else { self.quorum() };
            assert!(up > must_remain, "only {up} of {} servers are up: {:?}", self.replicas, self.rollout_state());
        }

        // The rollout may make only one server unavailable at a time. Deleting an unready server is exempt from this
        // check, because that server is unavailable already.
        if target.is_ready {
            assert!(
                self.being_replaced.iter().all(|other| *other >= self.replicas),
                "another server is still being replaced"
            );
            assert!((0..self.replicas).all(|other| self.pods.contains_key(&other)), "another pod is missing");
        }

        // The leader must be replaced last, unless it was elected too recently to have the label `dkron-ha.io/leader`,
        // or has been unready for `STUCK_TIMEOUT`.
        let is_stuck = !target.is_ready && self.now - target.readiness_changed_at >= STUCK_TIMEOUT.as_secs();
        let is_established_leader = self
            .leader
            .is_some_and(|leader| leader.ordinal == ordinal && self.now - leader.elected_at > 2 * TICK_SECONDS);
        if is_established_leader && !is_stuck {
            let is_done = |pod: &SimulatedPod| pod.revision == self.observed_revision && pod.is_ready;
            assert!(others().all(|(_, pod)| is_done(pod)), "the leader was replaced before a follower");
        }
    }

    /// Deletes a pod as the API server would: only if the UID and `resourceVersion` still match.
    fn delete(&mut self, replacement: &Replacement) {
        let ordinal = ordinal_of(replacement);
        let is_unchanged = self.pods.get(&ordinal).is_some_and(|pod| {
            pod.uid.to_string() == replacement.uid && pod.resource_version.to_string() == replacement.resource_version
        });
        if is_unchanged {
            if self.is_up(ordinal) {
                self.being_replaced.insert(ordinal);
            }
            self.failovers += usize::from(self.leader.is_some_and(|leader| leader.ordinal == ordinal));
            self.terminate(ordinal);
        }
    }

    /// Runs one reconcile. Its deletion may be delayed, or lost because the controller is killed.
    fn reconcile(&mut self) -> Step {
        let step = self.rollout_state().step;
        if let Step::Replace(replacement) = &step {
            self.assert_safe(replacement);
            let is_delayed = self.one_in(3);
            if is_delayed {
                self.tick();
            }
            let is_killed = self.one_in(4);
            if !is_killed {
                self.delete(replacement);
            }
        }
        step
    }

    /// Reconciles without disturbances until the rollout is done.
    fn run_until_done(&mut self) {
        let deadline = self.now + 3600;
        while self.reconcile() != Step::Done {
            self.tick();
            assert!(self.now < deadline, "the rollout did not finish within an hour: {:?}", self.rollout_state());
        }
    }
}

impl SimulatedPod {
    fn to_json(&self, ordinal: u32) -> Value {
        let ready = if self.is_ready { "True" } else { "False" };
        let changed_at = timestamp(self.readiness_changed_at).to_string();
        let changes = json!({
            "metadata": {
                "uid": self.uid.to_string(), "resourceVersion": self.resource_version.to_string(),
                "deletionTimestamp": self.gone_at.map(|gone_at| timestamp(gone_at).to_string()),
                "labels": { (label::LEADER): self.has_leader_label.to_string() },
                "annotations": { (annotation::FORMED): self.has_seen_leader.to_string() },
            },
            "status": { "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": changed_at }] },
        });
        let mut pod = server(ordinal, &self.revision.to_string());
        json_patch::merge(&mut pod, &changes);
        pod
    }
}

fn ordinal_of(replacement: &Replacement) -> u32 {
    replacement.pod.strip_prefix("dkron-").and_then(|ordinal| ordinal.parse().ok()).expect("a name like dkron-0")
}

#[test]
#[ignore = "slow"]
fn slow_an_undisturbed_rollout_causes_one_failover_even_if_the_controller_is_killed() {
    for seed in 0..10 {
        for replicas in 1..=5 {
            let mut simulation = Simulation::bootstrapped(seed, replicas);
            simulation.revision += 1;
            simulation.tick();
            simulation.run_until_done();
            assert_eq!(simulation.failovers, 1, "seed {seed} with {replicas} servers");
        }
    }
}

/// The safety assertions of this test are in [`Simulation::assert_safe`], which checks every pod deletion.
#[test]
#[ignore = "slow"]
fn slow_a_disturbed_rollout_never_breaks_quorum_and_eventually_finishes() {
    for seed in 0..60 {
        let replicas = u32::try_from(1 + seed % 5).expect("a small number");
        let mut simulation =
            if seed % 3 == 0 { Simulation::new(seed, replicas) } else { Simulation::bootstrapped(seed, replicas) };
        for _ in 0..300 {
            if simulation.one_in(12) {
                simulation.disturb();
            }
            // Advance the simulation before reconciling, because the controller cannot know of a crash until the pod's
            // status shows it.
            simulation.tick();
            if simulation.one_in(2) {
                simulation.reconcile();
            }
        }
        if simulation.broken_revisions.contains(&simulation.revision) {
            simulation.revision += 1;
            simulation.tick();
        }
        simulation.run_until_done();
    }
}
