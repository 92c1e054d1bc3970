//! The responses of dkron's HTTP API and of `dkron raft list-peers`.

use dkron_ha::common::protocol::state::{Leader, MemberStatus, RaftServer, SerfMember};
use dkron_ha::wrapper::server::{DkronView, RaftConfiguration};

use crate::names::{Slot, ip_addr, ordinal_of, set_of, slot_of};
use crate::world::World;

use super::serf::SerfStatus;
use super::{Stage, Voters};

impl World {
    /// Returns what a wrapper reads from the HTTP API of the dkron in the pod `slot`, or `None` if the API does not
    /// answer.
    pub fn query_dkron(&self, slot: Slot) -> Option<DkronView> {
        let process = self.dkron[slot].as_ref().filter(|process| process.stage >= Stage::Serving)?;
        let members = process.serf.members.iter().enumerate().filter_map(|(ordinal, entry)| {
            let status = match entry.status {
                SerfStatus::Unknown => return None,
                SerfStatus::Alive if entry.seems_leaving => MemberStatus::Leaving,
                SerfStatus::Alive => MemberStatus::Alive,
                SerfStatus::Leaving => MemberStatus::Leaving,
                SerfStatus::Left => MemberStatus::Left,
                SerfStatus::Failed => MemberStatus::Failed,
            };
            Some(SerfMember::new(self.names.nodes[ordinal].clone(), ip_addr(entry.ip), status))
        });
        Some(DkronView {
            leader: self.reported_leader(slot),
            is_leader: process.raft.is_leader,
            members: members.collect(),
            ..DkronView::default()
        })
    }

    /// Returns the leader that the dkron in the pod `slot` reports. dkron only reports Raft's leader if its Serf has an
    /// alive or leaving member with the leader's address.
    pub fn reported_leader(&self, slot: Slot) -> Option<Leader> {
        let process = self.dkron[slot].as_ref().filter(|process| process.stage >= Stage::Serving)?;
        let leader = process.raft.leader.filter(|_| process.raft.running)?;
        let ordinal = ordinal_of(leader);
        let entry = &process.serf.members[ordinal];
        let ip = self.dkron[leader].as_ref()?.ip;
        let is_known_to_serf =
            matches!(entry.status, SerfStatus::Alive | SerfStatus::Leaving) && entry.has_tags && entry.ip == ip;
        is_known_to_serf.then(|| Leader {
            name: self.names.nodes[ordinal].clone(),
            rpc_addr: self.names.rpc_addrs[usize::from(ip)].clone(),
        })
    }

    /// Returns the result of running `dkron raft list-peers` against the pod `slot`.
    pub fn list_peers(&self, slot: Slot) -> Option<RaftConfiguration> {
        let process = self.dkron[slot].as_ref().filter(|process| process.raft.running)?;
        let voters = self.volumes[slot].log.voters;
        // `dkron raft list-peers` identifies the leader by its address. If the leader's address differs from the one in
        // the Raft configuration, no server is shown as the leader.
        let is_at_configured_ip = |leader: &Slot| {
            let ordinal = ordinal_of(*leader);
            let current_ip = self.dkron[*leader].as_ref().map(|process| process.ip);
            voters.contains(ordinal) && current_ip == Some(voters.ips[ordinal])
        };
        let leader = process.raft.leader.filter(is_at_configured_ip);
        let leader = leader.map(|leader| self.names.nodes[ordinal_of(leader)].clone());
        Some(RaftConfiguration { servers: self.to_raft_servers(&voters), leader })
    }

    /// Converts the model's Raft configuration to the wrapper's format.
    pub fn to_raft_servers(&self, voters: &Voters) -> Vec<RaftServer> {
        let to_server = |ordinal: usize| RaftServer {
            id: self.names.nodes[ordinal].clone(),
            address: self.names.rpc_addrs[usize::from(voters.ips[ordinal])].clone(),
            voter: true,
        };
        voters.ordinals().map(to_server).collect()
    }

    /// Whether the dkron in the pod `slot` reports a leader, and is in that leader's Raft configuration.
    pub fn is_active_voter(&self, slot: Slot) -> bool {
        self.reported_leader(slot).is_some_and(|reported| {
            let leader_ordinal = self.names.find_ordinal(&reported.name).unwrap_or_default();
            let leader = slot_of(set_of(slot), leader_ordinal);
            self.volumes[leader].log.voters.contains(ordinal_of(slot))
        })
    }
}
