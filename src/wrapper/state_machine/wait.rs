//! What a server remembers while it waits to start dkron.

use crate::common::moment::{Moment, Since};

/// A wait for the start of dkron.
#[derive(Debug, Default)]
pub struct Wait {
    /// Since when: the first fact begins a life.
    pub since: Option<Moment>,
    /// Not before, since dkron has died.
    pub pause: Option<Moment>,
    /// Everybody is seen empty.
    pub empty: Since,
    /// Another server is about to start first.
    pub turn: Since,
    /// Those who hold the cluster elect nobody.
    pub unled: Since,
    /// Others have a configuration without this server.
    pub out: Since,
    /// When the removal of the own old entry was asked for.
    pub removal: Option<Moment>,
    /// How that has ended: done or not.
    pub removed: Option<bool>,
}

impl Wait {
    /// One that begins.
    pub fn new(since: Option<Moment>) -> Self {
        Self { since, ..Self::default() }
    }
}
