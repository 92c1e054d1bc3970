//! A model of the two ways to replace a Raft configuration while dkron is not running.

use dkron_ha::common::protocol::state::RaftServer;

use crate::bugs::Bug;
use crate::coverage::Counter;
use crate::kubernetes::PodKind;
use crate::names::{Slot, pod_ip, rpc_addr};
use crate::world::World;

use super::Voters;

impl World {
    /// Changes the stored configuration as the wrapper does before it starts dkron. In this model, an edit never fails.
    pub fn prepare_configuration(&mut self, slot: Slot) {
        let stored = self.stored_configuration(slot);
        let Some(wrapper) = self.wrappers[slot].as_mut() else { return };
        let servers = wrapper.machine.take_new_configuration(&stored);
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

    /// The current wrapper edits the entry that holds the configuration. Earlier ones wrote `peers.json`, with which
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
        let is_first_release = self.is_pod_kind(slot, PodKind::FirstRelease);
        let volume = &mut self.volumes[slot];
        volume.log.voters = voters;
        if is_first_release || self.params.bug == Bug::WritesPeersJson {
            volume.log.configured_by = volume.log.last_entry();
            // The first release is known to make its own server diverge, which no later wrapper can prevent.
            volume.snapshot = (!is_first_release).then(|| volume.log.last_entry());
        }
    }
}
