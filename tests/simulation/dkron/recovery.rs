//! A model of the two ways to replace a Raft configuration while dkron is not running.

use dkron_ha::common::protocol::state::RaftServer;

use crate::bugs::Bug;
use crate::coverage::Counter;
use crate::names::{Slot, pod_ip, rpc_addr};
use crate::world::World;

use super::Voters;

impl World {
    /// Changes the stored configuration as the wrapper does before it starts dkron. In this model, an edit never fails.
    pub fn prepare_configuration(&mut self, slot: Slot) {
        let stored = self.stored_configuration(slot);
        let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
        let servers = wrapper.machine.new_configuration(&stored);
        if let Some(servers) = servers.filter(|_| self.params.bug != Bug::TrustsStoredAddresses) {
            self.replace_configuration(slot, &servers);
        }
    }

    fn stored_configuration(&self, slot: Slot) -> Vec<RaftServer> {
        let voters = self.volumes[slot].log.voters;
        let describe = |ordinal: usize| RaftServer {
            id: self.names.nodes[ordinal].clone(),
            address: rpc_addr(voters.ips[ordinal]).to_string().into(),
            voter: true,
        };
        voters.ordinals().map(describe).collect()
    }

    /// The wrapper edits the entry that holds the configuration. A deliberate bug writes `peers.json`, with which
    /// `raft.RecoverCluster` also turns the whole log into a snapshot, whether its end is committed or not.
    fn replace_configuration(&mut self, slot: Slot, servers: &[RaftServer]) {
        if self.volumes[slot].log.is_empty() || servers.is_empty() {
            return;
        }
        let mut voters = Voters::default();
        for server in servers {
            if let Some(ordinal) = self.names.find_ordinal(&server.id) {
                // No pod has the address 0.
                voters = voters.with(ordinal, server.dialable_ip().and_then(pod_ip).unwrap_or(0));
            }
        }
        self.coverage.count(Counter::ConfigurationReplaced);
        let volume = &mut self.volumes[slot];
        volume.log.voters = voters;
        if self.params.bug == Bug::WritesPeersJson {
            volume.log.configured_by = volume.log.last_entry();
            volume.snapshot = Some(volume.log.last_entry());
        }
    }
}
