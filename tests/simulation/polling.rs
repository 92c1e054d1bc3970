//! Simulates how a wrapper polls its peers and its local dkron.
//!
//! The parameter `periodic` is true for a poll that a repeating timer started, and false for an immediate poll that the
//! wrapper requested.

use std::net::IpAddr;

use dkron_ha::common::protocol::state::{Name, PROTOCOL_VERSION, Phase};
use dkron_ha::wrapper::server::{AddressPoll, Input};

use crate::coverage::Counter;
use crate::driver::{Wrapper, node_clock};
use crate::kubernetes::PodKind;
use crate::names::{Ip, Slot, bit, ip_addr, ordinal_of, pod_ip, set_of, slot_of};
use crate::world::World;

/// How many milliseconds a wrapper waits for an address that does not respond.
const POLL_TIMEOUT: u64 = 800;

impl World {
    /// Starts a poll of every peer that is not already being polled.
    pub fn poll_peers(&mut self, slot: Slot, wrapper_id: u32, periodic: bool) {
        let now = self.now;
        let is_due = |wrapper: &&mut Wrapper| wrapper.id == wrapper_id && (!periodic || wrapper.peer_timer.is_due(now));
        let Some(wrapper) = self.wrappers[slot].as_mut().filter(is_due) else { return };
        wrapper.peer_timer.reset(now);
        for (peer, known_ip) in wrapper.machine.peers() {
            let Some(ordinal) = self.names.find_ordinal(&peer.pod) else { continue };
            let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
            if wrapper.polls_in_flight & bit(ordinal) == 0 {
                wrapper.polls_in_flight |= bit(ordinal);
                self.poll_peer(slot, ordinal, peer.pod, known_ip);
            } else if !periodic {
                wrapper.polls_to_repeat |= bit(ordinal);
            }
        }
        self.schedule_polls(slot);
    }

    /// Marks the poll of `pod` as finished, and starts another if one was requested in the meantime.
    pub fn finish_peer_poll(&mut self, slot: Slot, pod: &Name) {
        let Some(ordinal) = self.names.find_ordinal(pod) else { return };
        let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
        wrapper.polls_in_flight &= !bit(ordinal);
        if wrapper.polls_to_repeat & bit(ordinal) == 0 {
            return;
        }
        wrapper.polls_to_repeat &= !bit(ordinal);
        wrapper.polls_in_flight |= bit(ordinal);
        let peer = wrapper.machine.peers().into_iter().find(|(peer, _)| peer.pod == *pod);
        self.poll_peer(slot, ordinal, pod.clone(), peer.and_then(|(_, known_ip)| known_ip));
    }

    /// Polls a peer at its known address. If the peer does not answer there, also tries the address from DNS.
    fn poll_peer(&mut self, slot: Slot, ordinal: usize, pod: Name, known_ip: Option<IpAddr>) {
        let known_ip = known_ip.and_then(pod_ip);
        let mut timeout_count = 0;
        let mut results: Vec<AddressPoll> =
            known_ip.into_iter().map(|ip| self.poll_address(slot, ip, &mut timeout_count)).collect();
        let reached_peer = |result: &AddressPoll| match &result.wrapper {
            Some(state) => state.pod == pod,
            None => result.dkron.is_some(),
        };
        let mut dns_delay = 0;
        if !results.iter().any(reached_peer) {
            dns_delay = self.params.dns_delay;
            let dns_ip = self.resolve_peer(set_of(slot), ordinal).filter(|ip| Some(*ip) != known_ip);
            results.extend(dns_ip.map(|ip| self.poll_address(slot, ip, &mut timeout_count)));
        }
        let latency = self.random.between(2, 25) + timeout_count * POLL_TIMEOUT + dns_delay;
        let results = if results.is_empty() { Err(self.names.error.clone()) } else { Ok(results) };
        let started_at = node_clock(slot, self.now).at;
        self.send_input(slot, latency, Input::PeerPolled { pod, started_at, results });
    }

    fn resolve_peer(&mut self, set: usize, ordinal: usize) -> Option<Ip> {
        let slot = slot_of(set, ordinal);
        if slot < self.pods.len() { self.resolve(slot) } else { None }
    }

    /// Polls the wrapper at `ip` on behalf of the pod `from`. Also queries the dkron at `ip` if no wrapper answers
    /// there, or if the one that answers has an incompatible protocol version. Adds one to `timeout_count` if
    /// the poll gets no response.
    fn poll_address(&mut self, from: Slot, ip: Ip, timeout_count: &mut u64) -> AddressPoll {
        let result = |wrapper, dkron| AddressPoll { ip: ip_addr(ip), wrapper, dkron };
        let Some(target) = self.reachable_slot_at(from, ip) else {
            *timeout_count += 1;
            return result(None, None);
        };
        let is_same_set = set_of(target) == set_of(from);
        if !is_same_set {
            self.coverage.count(Counter::PolledOtherSet);
        }
        match &self.wrappers[target] {
            _ if self.network.is_wrapper_port_blocked(from, target) => *timeout_count += 1,
            Some(wrapper) => {
                let mut state = wrapper.machine.state(node_clock(target, self.now));
                // `PodKind::OtherProtocol` pods run the current wrapper code, so their incompatible protocol version
                // has to be faked. Change the version in the response only if exactly one of the polling and the polled
                // pod is of that kind, so that two such pods still understand each other.
                let uses_other_protocol = |slot: Slot| self.is_pod_kind(slot, PodKind::OtherProtocol);
                state.protocol += u32::from(uses_other_protocol(target) != uses_other_protocol(from));
                let is_incompatible = state.protocol != PROTOCOL_VERSION;
                // Tell the polled wrapper which peer polled it. That only matters to a wrapper that is waiting to start
                // dkron.
                if state.phase == Phase::Waiting && is_same_set {
                    self.send_input(target, 1, Input::PolledBy(self.names.nodes[ordinal_of(from)].clone()));
                }
                let dkron_view = self.query_dkron(target).filter(|_| is_incompatible);
                return result(Some(state), dkron_view);
            }
            None => {}
        }
        result(None, self.query_dkron(target))
    }

    /// Polls the local dkron, and passes the result to the state machine without delay.
    pub fn poll_local(&mut self, slot: Slot, wrapper_id: u32, periodic: bool) {
        let now = self.now;
        let is_due =
            |wrapper: &&mut Wrapper| wrapper.id == wrapper_id && (!periodic || wrapper.local_timer.is_due(now));
        let Some(wrapper) = self.wrappers[slot].as_mut().filter(is_due) else { return };
        if !periodic {
            wrapper.local_poll_pending = false;
        }
        wrapper.local_timer.reset(now);
        let view = self.query_dkron(slot);
        self.step_wrapper(slot, Input::LocalPolled(view));
    }
}
