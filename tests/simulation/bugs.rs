//! Deliberate bugs in the wrapper, which `bug_detection` uses to test the simulation itself.
//!
//! The state machine is not modified. Instead, an [`Interceptor`] sits between it and its I/O, and corrupts its inputs
//! or actions so that one safety rule has no effect.

use dkron_ha::common::protocol::state::{DiskState, MemberStatus, Name, PROTOCOL_VERSION, Phase, WrapperState};
use dkron_ha::wrapper::model::ProcessChange;
use dkron_ha::wrapper::server::{Action, AddressPoll, Input, LocalServer};

use crate::names::{Slot, ip_addr, ordinal_of, rpc_addr, set_of};
use crate::world::{Event, World};

/// Defines [`Bug`] and the description of each bug.
macro_rules! bugs {
    ($($name:ident = $description:literal,)*) => {
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub enum Bug {
            #[default]
            None,
            $(#[doc = $description] $name,)*
        }

        impl Bug {
            /// Every bug except `None`.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            pub fn description(self) -> &'static str {
                match self {
                    Self::None => "no bug",
                    $(Self::$name => $description,)*
                }
            }
        }
    };
}

bugs! {
    IgnoresAllDisks = "bootstraps whenever the peers are up and there is no leader, even if disks have Raft state",
    IgnoresOwnDisk = "does not notice the Raft state on its own disk",
    BootstrapsOnTimeout = "assumes that a peer is empty if it is still unreachable after 60 s",
    AssumesMissingPeerIsEmpty = "assumes that an unreachable peer is empty",
    AssumesOtherProtocolIsEmpty = "assumes that a peer with another protocol version is empty",
    SkipsIdentityCheck = "accepts any wrapper at a peer's address as that peer",
    LeavesWithoutRemovePeer = "leaves without remove-peer, even in a cluster of two",
    NeverDelaysShutdown = "leaves immediately on SIGTERM, even if that breaks the quorum",
    LeaderRemovesItself = "steps down as leader by removing itself, instead of transferring leadership",
    IgnoresStalledBootstrap = "does not notice a stalled bootstrap",
    IgnoresNameConflict = "does not notice that dkron has lost a Serf name conflict",
    RemovesRunningPeer = "removes running peers from the Raft configuration",
    WritesPeersJson = "replaces a Raft configuration through peers.json",
    TrustsStoredAddresses = "starts dkron with the stored addresses, whichever server has them now",
}

/// Applies a [`Bug`] to one wrapper.
#[derive(Debug)]
pub struct Interceptor {
    bug: Bug,
    wrapper_started_at: u64,
    /// [`Bug::NeverDelaysShutdown`] has taken over the shutdown, and the state machine gets no more inputs.
    controls_shutdown: bool,
}

impl Interceptor {
    pub fn new(bug: Bug, wrapper_started_at: u64) -> Self {
        Self { bug, wrapper_started_at, controls_shutdown: false }
    }

    /// If the bug is one that ignores disks, hides the Raft state and the wrapper's own file `dkron-ha.json`, so that
    /// the starting wrapper believes its disk to be empty.
    pub fn corrupt_settings(&self, local: &mut LocalServer) {
        if matches!(self.bug, Bug::IgnoresOwnDisk | Bug::IgnoresAllDisks) {
            local.disk = DiskState::Empty;
            local.marker = None;
        }
    }

    /// Applies the deliberate bug to an input of the wrapper's state machine. Returns whether the input should still be
    /// passed to the state machine.
    pub fn intercept_input(&mut self, world: &mut World, slot: Slot, input: &mut Input) -> bool {
        if self.bug == Bug::None {
            return true;
        }
        if self.bug == Bug::NeverDelaysShutdown {
            return self.shut_down_immediately(world, slot, input);
        }
        match input {
            Input::PeerPolled { pod, results, .. } => self.corrupt_peer_poll(world, slot, pod, results),
            // The wrapper recognises a stalled bootstrap by an empty Raft configuration. Replace that result with an
            // error, so that the wrapper never notices the stall.
            Input::RaftListed(_, outcome)
                if self.bug == Bug::IgnoresStalledBootstrap
                    && outcome.as_ref().is_ok_and(|configuration| configuration.servers.is_empty()) =>
            {
                *outcome = Err("failed".into());
            }
            _ => {}
        }
        true
    }

    fn corrupt_peer_poll(&self, world: &World, slot: Slot, pod: &Name, results: &mut Result<Vec<AddressPoll>, Name>) {
        let wrapper_answered = results.iter().flatten().any(|result| result.wrapper.is_some());
        let fakes_missing_peers = match self.bug {
            Bug::BootstrapsOnTimeout => world.now > self.wrapper_started_at + 60_000,
            Bug::AssumesMissingPeerIsEmpty => true,
            _ => false,
        };
        let initial_size = world.sets[set_of(slot)].initial_size;
        let is_initial_peer = world.names.find_ordinal(pod).is_some_and(|ordinal| ordinal < initial_size);
        if fakes_missing_peers && !wrapper_answered && is_initial_peer {
            let wrapper = Some(fake_empty_peer(world, slot, pod));
            *results = Ok(vec![AddressPoll { ip: ip_addr(0), wrapper, dkron: None }]);
        }
        for result in results.iter_mut().flatten() {
            let Some(state) = &mut result.wrapper else { continue };
            match self.bug {
                Bug::IgnoresAllDisks => hide_raft_state(state),
                Bug::AssumesOtherProtocolIsEmpty if state.protocol != PROTOCOL_VERSION => {
                    state.protocol = PROTOCOL_VERSION;
                    hide_raft_state(state);
                }
                Bug::SkipsIdentityCheck => {
                    state.namespace = world.names.namespaces[set_of(slot)].clone();
                    state.set_uid = None;
                }
                // Hide a Serf name conflict from the wrapper, by making every peer appear to list this server as alive
                // at its current address.
                Bug::IgnoresNameConflict if world.dkron[slot].is_some() => {
                    let own_name = &world.names.nodes[ordinal_of(slot)];
                    for member in state.members.iter_mut().filter(|member| member.name == *own_name) {
                        member.status = MemberStatus::Alive;
                        member.ip = world.pods[slot].as_ref().map_or(member.ip, |pod| ip_addr(pod.ip));
                    }
                }
                _ => {}
            }
        }
    }

    /// Replaces the graceful shutdown with three steps: leave, send SIGTERM to dkron, and exit. Returns whether the
    /// state machine should still get `input`.
    fn shut_down_immediately(&mut self, world: &mut World, slot: Slot, input: &Input) -> bool {
        let action = match input {
            Input::Stop => {
                self.controls_shutdown = true;
                if world.dkron[slot].is_some() { Action::Leave } else { Action::Exit(143) }
            }
            Input::Left(_) if self.controls_shutdown => Action::Terminate,
            Input::Dkron(ProcessChange::Exited(code)) if self.controls_shutdown => Action::Exit(*code),
            _ => return !self.controls_shutdown,
        };
        enqueue_action(world, slot, action);
        false
    }

    /// Applies the deliberate bug to the actions that the wrapper's state machine has returned.
    pub fn intercept_actions(&mut self, world: &mut World, slot: Slot, mut actions: Vec<Action>) -> Vec<Action> {
        let own_name = world.names.nodes[ordinal_of(slot)].clone();
        let is_stopping =
            world.dkron[slot].is_some() && world.pods[slot].as_ref().is_some_and(|pod| pod.kill_deadline.is_some());
        for action in &mut actions {
            match (self.bug, &*action) {
                (Bug::LeavesWithoutRemovePeer, Action::RemovePeer { id, .. }) if *id == own_name && is_stopping => {
                    // Keep the stopping server from removing itself from the Raft configuration: replace its
                    // `RemovePeer` action with `LinkConfig`, which the simulation ignores, and falsely report that the
                    // removal succeeded.
                    *action = Action::LinkConfig;
                    world.enqueue(5, Event::FakeRemoval { slot: slot as u8 });
                }
                (Bug::LeaderRemovesItself, Action::TransferLeadership(_)) => {
                    if let Some(ip) = world.pods[slot].as_ref().map(|pod| pod.ip) {
                        *action = Action::RemovePeer { leader: rpc_addr(ip), id: own_name.clone() };
                    }
                }
                // On about one in seven requests to list the Raft configuration, also remove a running peer from that
                // configuration.
                (Bug::RemovesRunningPeer, Action::ListRaft(address)) if world.now.is_multiple_of(7) => {
                    let is_running_peer = |peer: &Slot| *peer != slot && world.dkron[*peer].is_some();
                    if let Some(peer) = World::slots(set_of(slot)).find(is_running_peer) {
                        let id = world.names.nodes[ordinal_of(peer)].clone();
                        enqueue_action(world, slot, Action::RemovePeer { leader: *address, id });
                    }
                }
                _ => {}
            }
        }
        actions
    }
}

fn enqueue_action(world: &mut World, slot: Slot, action: Action) {
    // The event carries no wrapper ID. The wrapper is taken out of `world.wrappers` while it handles an input, so its
    // ID can only be looked up later, when the event is due.
    world.enqueue(2, Event::ForceAction { slot: slot as u8, action: Box::new(action) });
}

fn hide_raft_state(state: &mut WrapperState) {
    state.disk = DiskState::Empty;
    state.raft = None;
    state.owner = None;
    state.formed = false;
}

/// Returns the state of a peer that has an empty disk and is waiting for the bootstrap.
fn fake_empty_peer(world: &World, slot: Slot, pod: &Name) -> WrapperState {
    WrapperState {
        advertised: None,
        can_dispatch: None,
        protocol: PROTOCOL_VERSION,
        version: "0".into(),
        namespace: world.names.namespaces[set_of(slot)].clone(),
        cluster: world.names.cluster.clone(),
        set_uid: None,
        pod: pod.clone(),
        node: pod.clone(),
        ip: None,
        ports: None,
        phase: Phase::Waiting,
        disk: DiskState::Empty,
        owner: None,
        formed: false,
        expecting: false,
        required_replicas: None,
        reason: None,
        up: false,
        leader: None,
        leads: false,
        voter_for: None,
        log_applied: None,
        raft: None,
        members: Vec::new(),
    }
}
