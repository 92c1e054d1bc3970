//! What the edges see when they look: at the peers, address by address, and at the own dkron.

use std::net::IpAddr;

use dkron_ha::common::protocol::state::{Name, PROTOCOL, Phase};
use dkron_ha::wrapper::state_machine::{Input, Look, Told};

use crate::coverage::Seen;
use crate::driver::{Wrapper, clock};
use crate::kubernetes::Kind;
use crate::names::{Ip, Slot, address, bit, number, place_of, set_of, slot_of};
use crate::world::World;

/// After this time an address that is silent is given up, milliseconds.
const SILENCE: u64 = 800;

impl World {
    /// Looks at all peers: `again` at the wrapper's pace, or because it asked for that.
    pub fn look_at_peers(&mut self, slot: Slot, life: u32, again: bool) {
        let at = self.now;
        let due = |wrapper: &&mut Wrapper| wrapper.life == life && (!again || wrapper.peers_at.1 <= at);
        let Some(wrapper) = self.wrappers[slot].as_mut().filter(due) else { return };
        wrapper.peers_at = (at, u64::MAX);
        let peers = wrapper.procedure.peers();
        for (peer, known) in peers {
            let Some(place) = self.names.place(&peer.pod) else { continue };
            let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
            if wrapper.looking & bit(place) == 0 {
                wrapper.looking |= bit(place);
                self.look_at_peer(slot, place, peer.pod, known);
            } else if !again {
                wrapper.look_again |= bit(place);
            }
        }
        self.keep_pace(slot);
    }

    /// A look is over; one that was asked for meanwhile begins.
    pub fn look_ends(&mut self, slot: Slot, pod: &Name) {
        let Some(place) = self.names.place(pod) else { return };
        let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
        wrapper.looking &= !bit(place);
        if wrapper.look_again & bit(place) == 0 {
            return;
        }
        wrapper.look_again &= !bit(place);
        wrapper.looking |= bit(place);
        let known = wrapper.procedure.peers().into_iter().find(|(peer, _)| peer.pod == *pod);
        self.look_at_peer(slot, place, pod.clone(), known.and_then(|(_, known)| known));
    }

    fn look_at_peer(&mut self, slot: Slot, place: usize, pod: Name, known: Option<IpAddr>) {
        let known = known.and_then(number);
        let mut looks: Vec<Look> = known.into_iter().map(|ip| self.look(slot, ip, false)).collect();
        let is_it = |look: &Look| match &look.wrapper {
            Told::Answer(state) => state.pod == pod,
            _ => matches!(look.dkron, Told::Answer(_)),
        };
        if !looks.iter().any(is_it) {
            let named = self.named(set_of(slot), place).filter(|named| Some(*named) != known);
            looks.extend(named.map(|ip| self.look(slot, ip, true)));
        }
        let is_silent = |look: &&Look| {
            let answers = matches!(look.wrapper, Told::Answer(_));
            !answers && (look.dkron == Told::Silence || look.wrapper == Told::Silence)
        };
        let silent = looks.iter().filter(is_silent).count() as u64;
        let time = self.random.between(2, 25) + silent * SILENCE;
        let looks = if looks.is_empty() { Err(self.names.failed.clone()) } else { Ok(looks) };
        let asked = clock(slot, self.now).at;
        self.wrapper_hears(slot, time, Input::Looked { pod, asked, looks });
    }

    fn named(&mut self, set: usize, place: usize) -> Option<Ip> {
        let slot = slot_of(set, place);
        if slot < self.pods.len() { self.resolve(slot) } else { None }
    }

    fn look(&mut self, from: Slot, ip: Ip, by_name: bool) -> Look {
        let at: IpAddr = address(ip);
        let silent = Look { ip: at, by_name, wrapper: Told::Silence, dkron: Told::Silence };
        let Some(there) = self.slot_at(ip).filter(|there| self.reaches(from, *there)) else { return silent };
        if set_of(there) != set_of(from) {
            self.seen.count(Seen::Stranger);
        }
        let foreign = |at: Slot| self.pods[at].as_ref().is_some_and(|pod| pod.kind == Kind::Foreign);
        let wrapper = match &self.wrappers[there] {
            _ if self.network.are_mute(from, there) => Told::Silence,
            Some(wrapper) => {
                let mut state = wrapper.procedure.state(clock(there, self.now));
                // Two of the same kind understand each other.
                state.protocol += u32::from(foreign(there) != foreign(from));
                let foreign = state.protocol != PROTOCOL;
                // Whoever runs learns nothing by it.
                let is_released = self.pods[from].as_ref().is_some_and(|pod| pod.kind == Kind::Released);
                if state.phase == Phase::Waiting && set_of(there) == set_of(from) && !is_released {
                    self.wrapper_hears(there, 1, Input::SeenBy(self.names.nodes[place_of(from)].clone()));
                }
                let dkron = self.view_of(there).filter(|_| foreign).map_or(Told::Silence, Told::Answer);
                return Look { ip: at, by_name, wrapper: Told::Answer(state), dkron };
            }
            None => Told::Nobody,
        };
        let dkron = self.view_of(there).map_or(Told::Nobody, Told::Answer);
        Look { ip: at, by_name, wrapper, dkron }
    }

    /// Looks at the own dkron: `again` at the wrapper's pace, or because it asked for that.
    pub fn look_at_own(&mut self, slot: Slot, life: u32, again: bool) {
        let at = self.now;
        let due = |wrapper: &&mut Wrapper| wrapper.life == life && (!again || wrapper.own_at.1 <= at);
        let Some(wrapper) = self.wrappers[slot].as_mut().filter(due) else { return };
        wrapper.own_asked &= again;
        wrapper.own_at = (at, u64::MAX);
        let view = self.view_of(slot);
        self.feed(slot, Input::Own(view));
    }
}
