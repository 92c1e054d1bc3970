//! What runs in a wrapper: the present procedure, or that of the first release.

use std::net::IpAddr;

use dkron_ha::common::moment::{Moment, Now};
use dkron_ha::common::protocol::state::State;
use dkron_ha::wrapper::state_machine::{Action, Health, Input, Me, Pace, PeerName, Procedure};

#[cfg(feature = "released")]
use crate::released::Released;

/// A procedure.
#[derive(Debug)]
pub enum Program {
    /// The present one.
    Present(Box<Procedure>),
    /// That of the first release.
    #[cfg(feature = "released")]
    Released(Box<Released>),
}

macro_rules! each {
    ($program:expr, $procedure:ident => $call:expr) => {
        match $program {
            Program::Present($procedure) => $call,
            #[cfg(feature = "released")]
            Program::Released($procedure) => $call,
        }
    };
}

impl Program {
    /// One that begins; of the first release where that is wanted and there.
    pub fn new(me: Me, released: bool) -> Self {
        #[cfg(feature = "released")]
        if released {
            return Self::Released(Box::new(Released::new(me)));
        }
        let _ = released;
        Self::Present(Box::new(Procedure::new(me)))
    }

    pub fn step(&mut self, now: Now, input: Input) -> Vec<Action> {
        each!(self, procedure => procedure.step(now, input))
    }

    pub fn next(&self, now: Now) -> Moment {
        each!(self, procedure => procedure.next(now))
    }

    pub fn pace(&self) -> Pace {
        each!(self, procedure => procedure.pace())
    }

    pub fn peers(&self) -> Vec<(PeerName, Option<IpAddr>)> {
        each!(self, procedure => procedure.peers())
    }

    pub fn state(&self, now: Now) -> State {
        each!(self, procedure => procedure.state(now))
    }

    pub fn health(&self) -> Health {
        each!(self, procedure => procedure.health())
    }
}
