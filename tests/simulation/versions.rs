//! A common interface to the current state machine and to that of dkron-ha's previous release.

use std::net::IpAddr;

use dkron_ha::common::moment::{Moment, Now};
use dkron_ha::common::protocol::state::{RaftServer, WrapperState};
use dkron_ha::wrapper::model::Health;
use dkron_ha::wrapper::server::{Action, Input, LocalServer, PeerName, PollIntervals, StateMachine};

#[cfg(feature = "released")]
use crate::released::Released;

#[derive(Debug)]
pub enum VersionedStateMachine {
    Current(Box<StateMachine>),
    /// The state machine of dkron-ha's previous release.
    #[cfg(feature = "released")]
    Released(Box<Released>),
}

/// Evaluates `$call` with `$machine` bound to the state machine of either version.
macro_rules! dispatch {
    ($versioned:expr, $machine:ident => $call:expr) => {
        match $versioned {
            VersionedStateMachine::Current($machine) => $call,
            #[cfg(feature = "released")]
            VersionedStateMachine::Released($machine) => $call,
        }
    };
}

impl VersionedStateMachine {
    /// Creates the current state machine, or that of dkron-ha's previous release if `use_previous_release` is set. Without
    /// the Cargo feature `released`, it always creates the current one.
    pub fn new(local: LocalServer, use_previous_release: bool) -> Self {
        #[cfg(feature = "released")]
        if use_previous_release {
            return Self::Released(Box::new(Released::new(local)));
        }
        let _ = use_previous_release;
        Self::Current(Box::new(StateMachine::new(local)))
    }

    /// The Raft configuration that replaces the `stored` one in the start that the last step has requested.
    pub fn new_configuration(&self, stored: &[RaftServer]) -> Option<Vec<RaftServer>> {
        dispatch!(self, machine => machine.must_check_addresses().then(|| machine.with_trusted_addresses(stored)))
    }

    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        dispatch!(self, machine => machine.step(now, input))
    }

    pub fn next_tick(&self, now: Now) -> Moment {
        dispatch!(self, machine => machine.next_tick(now))
    }

    pub fn poll_intervals(&self) -> PollIntervals {
        dispatch!(self, machine => machine.poll_intervals())
    }

    /// Returns the peers to poll, each with its IP address if the state machine knows one.
    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        dispatch!(self, machine => machine.peers())
    }

    pub fn state(&self, now: Now) -> WrapperState {
        dispatch!(self, machine => machine.state(now))
    }

    pub fn health(&self) -> Health {
        dispatch!(self, machine => machine.health())
    }
}
