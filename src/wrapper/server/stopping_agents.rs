//! The agents that have left Serf, and are still finishing their runs.
//!
//! Such an agent's list of servers no longer changes. If the server that dispatched a run is gone, the agent can only
//! deliver the result to a server that it knew when it left. A rollout gives every server a new address, so the last of
//! the known ones has to stay until the agent has exited.
//!
//! Serf says nothing about a member that has left. An agent counts as running while its gRPC port is open.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::input::DkronView;
use super::times;
use crate::common::moment::Moment;
use crate::common::protocol::state::Name;

/// Each probe takes a thread, and that of a pod which is gone takes its whole timeout.
const MAX_PROBES_IN_FLIGHT: usize = 8;

/// Both maps have the agents by their gRPC address.
#[derive(Debug, Default)]
pub struct StoppingAgents {
    /// The agents that were alive at `polled_at`.
    live: BTreeMap<SocketAddr, Name>,
    polled_at: Moment,
    stopping: BTreeMap<SocketAddr, StoppingAgent>,
}

#[derive(Debug)]
pub struct StoppingAgent {
    pub name: Name,
    /// When the agent was last seen as a member.
    pub alive_at: Moment,
    probe: Probe,
}

#[derive(Clone, Copy, Debug)]
enum Probe {
    DueAt(Moment),
    SentAt(Moment),
}

impl StoppingAgents {
    /// Records the members of the local dkron's Serf.
    pub fn observe(&mut self, dkron: &DkronView, now: Moment) {
        let mut was_alive = std::mem::take(&mut self.live);
        // A failed agent is not stopping, but the port of a frozen one is still open.
        was_alive.retain(|_, name| !dkron.failed_agents.contains(name));
        for (address, name) in was_alive {
            self.stopping.insert(address, StoppingAgent { name, alive_at: self.polled_at, probe: Probe::DueAt(now) });
        }
        for node in &dkron.live_nodes {
            // The agent is still a member, or has joined again, or its address now belongs to another pod.
            self.stopping.remove(&node.rpc_address);
            if !node.is_server {
                self.live.insert(node.rpc_address, node.name.clone());
            }
        }
        self.polled_at = now;
    }

    /// Returns the addresses to probe now.
    ///
    /// An agent is probed from the moment it leaves, and not only once this server stops. By then its address could
    /// belong to the dkron of another cluster.
    pub fn begin_probes(&mut self, now: Moment) -> Vec<SocketAddr> {
        let mut in_flight = 0;
        let mut due = Vec::new();
        for (address, agent) in &mut self.stopping {
            match agent.probe {
                Probe::SentAt(at) if now.since(at) < times::REQUEST_TIMEOUT => in_flight += 1,
                Probe::SentAt(at) | Probe::DueAt(at) if at <= now => due.push((at, *address, agent)),
                Probe::SentAt(_) | Probe::DueAt(_) => {}
            }
        }
        due.sort_by_key(|(at, ..)| *at);
        due.truncate(MAX_PROBES_IN_FLIGHT.saturating_sub(in_flight));
        let mut addresses = Vec::new();
        for (_, address, agent) in due {
            agent.probe = Probe::SentAt(now);
            addresses.push(address);
        }
        addresses
    }

    /// Records the response to `Action::ProbeAgent`.
    pub fn record_probe(&mut self, address: SocketAddr, is_listening: bool, now: Moment) {
        if !is_listening {
            self.stopping.remove(&address);
        } else if let Some(agent) = self.stopping.get_mut(&address) {
            agent.probe = Probe::DueAt(now + times::SLOW_POLL_INTERVAL);
        }
    }

    pub fn all(&self) -> impl Iterator<Item = &StoppingAgent> {
        self.stopping.values()
    }
}
