//! Changes to the Raft configuration, made by the leader's reconcile loop or by `dkron raft remove-peer`.

use crate::coverage::Counter;
use crate::names::{Ip, Slot, ordinal_of, set_of, slot_of};
use crate::world::World;

use super::Voters;
use super::serf::SerfStatus;

/// Why `dkron raft remove-peer` failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RemovePeerError {
    /// No Raft server answers at the address.
    Unreachable,
    /// The server at the address is not the leader.
    NotLeader,
    /// The ID is not in the Raft configuration.
    NotFound,
    /// The change could not be committed.
    NotCommitted,
}

/// A server that lags by more than this many entries does not learn that it was removed from the configuration.
const MAX_LAG_TO_LEARN_OF_REMOVAL: u32 = 3;

impl World {
    /// Adds alive Serf members to the Raft configuration, and removes those that have left. Stops at the first change
    /// that cannot be committed.
    pub fn reconcile_voters(&mut self, leader: Slot) {
        let Some(members) = self.dkron[leader].as_ref().map(|process| process.serf.members) else { return };
        for (ordinal, entry) in members.iter().enumerate() {
            let voters = self.volumes[leader].log.voters;
            if ordinal == ordinal_of(leader) || !self.is_leader(leader) {
                continue;
            }
            let is_up_to_date = voters.contains(ordinal) && voters.ips[ordinal] == entry.ip;
            let committed = match entry.status {
                SerfStatus::Alive if entry.has_tags && !is_up_to_date => self.add_voter(leader, ordinal, entry.ip),
                SerfStatus::Left if voters.contains(ordinal) => {
                    self.coverage.count(Counter::VoterRemoved);
                    self.trace(|| format!("leader {leader} removes voter {ordinal}"));
                    self.change_voters(leader, voters.without(ordinal))
                }
                _ => continue,
            };
            if !committed {
                return;
            }
        }
    }

    /// Adds a voter or updates its address, and returns whether all the necessary changes were committed.
    fn add_voter(&mut self, leader: Slot, ordinal: usize, ip: Ip) -> bool {
        // If a voter's address has changed, dkron 3 first removes the voter, and then adds it again with the new
        // address.
        let voters = self.volumes[leader].log.voters;
        if self.params.dkron_3 && voters.contains(ordinal) && !self.change_voters(leader, voters.without(ordinal)) {
            return false;
        }
        // If another follower has the same address in the Raft configuration, remove that follower before adding the
        // voter.
        let voters = self.volumes[leader].log.voters;
        let has_same_ip = |other: &usize| *other != ordinal && *other != ordinal_of(leader) && voters.ips[*other] == ip;
        if let Some(other) = voters.ordinals().find(has_same_ip)
            && !self.change_voters(leader, voters.without(other))
        {
            return false;
        }
        let voters = self.volumes[leader].log.voters;
        self.coverage.count(Counter::VoterAdded);
        self.trace(|| format!("leader {leader} adds voter {ordinal}"));
        self.change_voters(leader, voters.with(ordinal, ip))
    }

    /// Appends a configuration to the leader's log, and returns whether it was committed.
    fn change_voters(&mut self, leader: Slot, voters: Voters) -> bool {
        // Raft does not start a configuration change until the previous one is committed.
        let log = self.volumes[leader].log;
        let has_pending_change = self.clusters[log.cluster as usize - 1].committed_voters != log.voters;
        if has_pending_change && self.replicate(leader) < log.voters.quorum() {
            return false;
        }
        let log = &mut self.volumes[leader].log;
        let previous = std::mem::replace(&mut log.voters, voters);
        log.index += 1;
        log.configured_by = log.last_entry();
        let committed = self.replicate(leader) >= voters.quorum();
        // The leader makes one attempt to send the change to a removed server. That usually works if the server is
        // reachable and nearly up to date.
        for removed in previous.ordinals().filter(|ordinal| !voters.contains(*ordinal)) {
            let leader_index = self.volumes[leader].log.index;
            let is_caught_up = |peer: Slot| self.volumes[peer].log.index + MAX_LAG_TO_LEARN_OF_REMOVAL >= leader_index;
            if self.dial(leader, removed, &previous).is_some_and(is_caught_up) && !self.random.one_in(20) {
                self.replicate_to(leader, removed, &previous);
            }
            if let Some(process) = self.dkron[leader].as_mut() {
                process.lost_address.take_if(|lost| ordinal_of(lost.slot) == removed);
            }
        }
        committed
    }

    /// Runs `dkron raft remove-peer` in the pod `caller`, asking the server at `leader_ip` to remove `ordinal`.
    pub fn remove_peer(&mut self, caller: Slot, leader_ip: Ip, ordinal: usize) -> Result<(), RemovePeerError> {
        let leader = self.reachable_slot_at(caller, leader_ip).ok_or(RemovePeerError::Unreachable)?;
        if !self.is_raft_running(leader) {
            return Err(RemovePeerError::Unreachable);
        }
        if !self.is_leader(leader) {
            return Err(RemovePeerError::NotLeader);
        }
        let voters = self.volumes[leader].log.voters;
        if !voters.contains(ordinal) {
            return Err(RemovePeerError::NotFound);
        }
        let remaining = voters.without(ordinal);
        if remaining.count() == 0 {
            return Err(RemovePeerError::NotCommitted);
        }
        let removed = slot_of(set_of(leader), ordinal);
        if self.is_desired(removed) && caller != removed {
            self.coverage.count(Counter::DesiredServerRemoved);
        }
        self.coverage.count(Counter::RemovePeer);
        self.trace(|| format!("server {caller} asks leader {leader} to remove voter {ordinal}"));
        if ordinal == ordinal_of(leader) {
            // A leader that removes itself shuts its Raft down. The change only takes effect if the other voters are a
            // majority without the leader.
            if voters.count() > 2 {
                self.change_voters(leader, remaining);
            }
            self.stop_raft(leader);
            return Ok(());
        }
        if self.change_voters(leader, remaining) { Ok(()) } else { Err(RemovePeerError::NotCommitted) }
    }
}
