//! A cluster of simulated dkron servers without wrappers or a StatefulSet controller, which a test drives directly.

use crate::bugs::Bug;
use crate::dkron::{Flags, JoinTarget, Stage};
use crate::kubernetes::{PodKind, StatefulSet};
use crate::names::{Ip, MAIN_SET, Slot, ordinal_of};
use crate::schedule::{Profile, Schedule};
use crate::world::World;

pub struct PlainCluster {
    pub world: World,
    size: usize,
    schedule: Schedule,
}

impl PlainCluster {
    /// Creates `size` pods without starting dkron. The default settings, which `configure` can change, are dkron 4 with
    /// a 2 s reconcile interval, persistent disks, and a network without caching or address reuse.
    pub fn new(seed: u64, size: usize, configure: impl Fn(&mut Schedule)) -> Self {
        let mut schedule = Schedule::new(seed, Profile::Ordinary, Bug::None);
        schedule.operations.clear();
        let params = &mut schedule.params;
        params.dkron_3 = false;
        params.reconcile_interval = 2_000;
        params.black_hole = false;
        params.runs_jobs = false;
        params.ephemeral = false;
        params.reuse_ips = false;
        params.dns_positive_ttl = 0;
        params.dns_negative_ttl = 0;
        configure(&mut schedule);
        let sets = [StatefulSet::new(size, 0, false, 0), StatefulSet::new(0, 0, false, 0)];
        let mut world = World::new(seed, schedule.params.clone(), sets, 0);
        world.start(false);
        // Marking the StatefulSet as orphaned keeps its controller from creating or deleting pods.
        world.sets[MAIN_SET].orphaned = true;
        let mut cluster = Self { world, size, schedule };
        (0..size).for_each(|slot| cluster.add_pod(slot));
        cluster
    }

    /// Creates a cluster in which every server is a voter.
    pub fn bootstrapped(seed: u64, size: usize, configure: impl Fn(&mut Schedule)) -> Self {
        let mut cluster = Self::new(seed, size, configure);
        cluster.start_in_order();
        cluster.wait_for(120_000, Self::is_formed).expect("the cluster forms");
        cluster.advance(3_000);
        cluster
    }

    /// Adds a pod with a new IP address, which DNS returns immediately.
    pub fn add_pod(&mut self, slot: Slot) {
        let uid = self.world.new_uid();
        self.world.add_idle_pod(slot, uid);
        let now = self.world.now;
        if let Some(pod) = self.world.pods[slot].as_mut() {
            pod.kind = PodKind::Uninjected;
            pod.dns_published_at = now;
        }
    }

    pub fn remove_pod(&mut self, slot: Slot) {
        if let Some(uid) = self.world.pods[slot].as_ref().map(|pod| pod.uid) {
            self.world.remove_pod(slot, uid);
        }
    }

    /// Replaces a pod with one that has the same disk and a new IP address.
    pub fn replace_pod(&mut self, slot: Slot) {
        self.remove_pod(slot);
        self.add_pod(slot);
    }

    pub fn pod_ip(&self, slot: Slot) -> Ip {
        self.world.pods[slot].as_ref().expect("the pod exists").ip
    }

    /// Starts dkron with `--retry-join` for every other server, and also for itself if `joins_itself` is set.
    pub fn start(&mut self, slot: Slot, bootstrap_expect: u32, joins_itself: bool) {
        let targets = (0..self.size).filter(|target| *target != slot || joins_itself);
        let join = targets.map(JoinTarget::Host).collect();
        self.world.start_dkron(slot, Flags { join, bootstrap_expect, join_once: false });
    }

    /// Starts each server once the previous one is serving.
    pub fn start_in_order(&mut self) {
        for slot in 0..self.size {
            self.start(slot, self.size as u32, slot == 0);
            self.wait_for(30_000, |cluster| cluster.is_serving(slot)).expect("dkron starts serving");
        }
    }

    /// Runs the simulation for `duration`.
    pub fn advance(&mut self, duration: u64) {
        let end = self.world.now + duration;
        self.world.run_until(end, &self.schedule);
    }

    /// Runs the simulation until `condition` holds. Returns how long that took, or `None` after `timeout`.
    pub fn wait_for(&mut self, timeout: u64, condition: impl Fn(&Self) -> bool) -> Option<u64> {
        let started_at = self.world.now;
        while self.world.now < started_at + timeout {
            if condition(self) {
                return Some(self.world.now - started_at);
            }
            self.advance(20);
        }
        None
    }

    /// Whether dkron's HTTP API answers.
    pub fn is_serving(&self, slot: Slot) -> bool {
        self.world.dkron[slot].as_ref().is_some_and(|process| process.stage >= Stage::Serving)
    }

    /// Returns the first server that believes that it is the leader.
    pub fn leader(&self) -> Option<Slot> {
        self.world.leader(MAIN_SET)
    }

    pub fn has_leader(&self) -> bool {
        self.leader().is_some()
    }

    /// Returns the first server that is not the leader.
    pub fn follower(&self) -> Slot {
        (0..self.size).find(|slot| Some(*slot) != self.leader()).expect("the cluster has a follower")
    }

    /// Whether there is a leader and every server is a voter.
    pub fn is_formed(&self) -> bool {
        self.has_leader() && (0..self.size).all(|slot| self.is_voter(slot))
    }

    /// Whether a server knows its leader, and is in the leader's Raft configuration with its current address.
    pub fn is_voter(&self, slot: Slot) -> bool {
        let voters = self.leader().map(|leader| self.world.volumes[leader].log.voters);
        let ip = self.world.pods[slot].as_ref().map(|pod| pod.ip);
        let ordinal = ordinal_of(slot);
        let is_configured = voters.is_some_and(|voters| voters.contains(ordinal) && Some(voters.ips[ordinal]) == ip);
        is_configured && self.world.is_active_voter(slot)
    }

    /// Whether dkron is still running after its Serf lost a name conflict and shut down.
    pub fn is_zombie(&self, slot: Slot) -> bool {
        self.world.dkron[slot].as_ref().is_some_and(|process| process.serf.is_zombie)
    }
}
