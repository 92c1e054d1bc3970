//! A model of the pod network: IP address allocation, partitions, and DNS with stale caches.

use std::collections::VecDeque;

use crate::names::{ADDRESS_COUNT, Ip, Mask, SLOT_COUNT, Slot, bit};
use crate::world::World;

const UNASSIGNED: u8 = u8::MAX;

#[derive(Debug)]
pub struct Network {
    /// For each IP address, the `Slot` of the pod that has it, or [`UNASSIGNED`].
    owners: [u8; ADDRESS_COUNT],
    free: VecDeque<Ip>,
    ever_used: [bool; ADDRESS_COUNT],
    /// Whether a new pod gets the most recently released address. Otherwise that address is the last to be reused.
    reuse_ips: bool,
    /// For each pod, the pods that it cannot reach.
    pub unreachable: [Mask; SLOT_COUNT],
    /// The pods whose wrappers can neither send requests to other wrappers nor receive any. dkron's own ports are not
    /// affected.
    pub wrapper_port_blocked: Mask,
    pub dns_down_until: u64,
    dns_cache: [DnsCacheEntry; SLOT_COUNT],
}

#[derive(Clone, Copy, Debug, Default)]
struct DnsCacheEntry {
    expires_at: u64,
    /// The cached address, or `None` if DNS has cached that the name does not exist.
    ip: Option<Ip>,
}

impl Network {
    pub fn new(reuse_ips: bool) -> Self {
        Self {
            owners: [UNASSIGNED; ADDRESS_COUNT],
            free: (1..ADDRESS_COUNT as Ip).collect(),
            ever_used: [false; ADDRESS_COUNT],
            reuse_ips,
            unreachable: [0; SLOT_COUNT],
            wrapper_port_blocked: 0,
            dns_down_until: 0,
            dns_cache: [DnsCacheEntry::default(); SLOT_COUNT],
        }
    }

    /// Assigns a free address to the pod `slot`. Returns the address, and whether another pod had it before.
    pub fn allocate(&mut self, slot: Slot) -> (Ip, bool) {
        let next = if self.reuse_ips { self.free.pop_back() } else { self.free.pop_front() };
        let ip = next.expect("the pod network has more addresses than there are pods");
        self.owners[usize::from(ip)] = slot as u8;
        (ip, std::mem::replace(&mut self.ever_used[usize::from(ip)], true))
    }

    pub fn release(&mut self, ip: Ip) {
        self.owners[usize::from(ip)] = UNASSIGNED;
        self.free.push_back(ip);
    }

    /// Returns the pod that has the address `ip`.
    pub fn owner(&self, ip: Ip) -> Option<Slot> {
        let owner = *self.owners.get(usize::from(ip))?;
        (owner != UNASSIGNED).then_some(usize::from(owner))
    }

    /// Whether requests between the wrappers of the pods `from` and `to` are dropped.
    pub fn is_wrapper_port_blocked(&self, from: Slot, to: Slot) -> bool {
        self.wrapper_port_blocked & (bit(from) | bit(to)) != 0
    }

    /// Whether packets get through in both directions.
    pub fn can_reach(&self, from: Slot, to: Slot) -> bool {
        self.unreachable[from] & bit(to) == 0 && self.unreachable[to] & bit(from) == 0
    }

    /// Cuts the `isolated` pods off from all other pods, in addition to any existing partition.
    pub fn partition(&mut self, isolated: Mask) {
        let others = !isolated & (bit(SLOT_COUNT) - 1);
        for slot in 0..SLOT_COUNT {
            self.unreachable[slot] |= if isolated & bit(slot) == 0 { isolated } else { others };
        }
    }

    /// Ends all partitions, port blocks and DNS outages.
    pub fn heal(&mut self) {
        self.unreachable = [0; SLOT_COUNT];
        self.wrapper_port_blocked = 0;
        self.dns_down_until = 0;
    }
}

impl World {
    /// Looks up the DNS name of the pod `slot`. The answer may come from the cache, and so may be stale.
    pub fn resolve(&mut self, slot: Slot) -> Option<Ip> {
        if self.now < self.network.dns_down_until {
            return None;
        }
        let cached = self.network.dns_cache[slot];
        if self.now < cached.expires_at {
            return cached.ip;
        }
        let published = self.pods[slot].as_ref().filter(|pod| pod.dns_published_at <= self.now);
        let ip = published.map(|pod| pod.ip);
        let ttl = if ip.is_some() { self.params.dns_positive_ttl } else { self.params.dns_negative_ttl };
        self.network.dns_cache[slot] = DnsCacheEntry { expires_at: self.now + self.random.between(0, ttl), ip };
        ip
    }
}
