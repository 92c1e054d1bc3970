//! Decides which connections stay open on a port that answers probes.
//!
//! A new connection is never refused, because it may be a probe. If all slots are taken, the client address with the
//! most connections loses its oldest one. A client that leaks connections thus only displaces its own.

use std::net::IpAddr;
use std::time::Duration;

/// The wrapper buffers up to 4 KiB for each connection, and all of them together must fit into its memory limit.
pub const MAX_CONNECTIONS: usize = 32;

/// How long a client has to send its one request and to read the response.
pub const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

/// The open connections of one port, oldest first.
#[derive(Debug)]
pub struct ConnectionSlots<C> {
    slots: Vec<Slot<C>>,
}

#[derive(Debug)]
struct Slot<C> {
    client: IpAddr,
    connection: C,
}

impl<C> Default for ConnectionSlots<C> {
    fn default() -> Self {
        Self { slots: Vec::new() }
    }
}

impl<C> ConnectionSlots<C> {
    /// Adds a connection, and returns the one that must be closed to make room for it.
    #[must_use]
    pub fn insert(&mut self, client: IpAddr, connection: C) -> Option<C> {
        self.slots.push(Slot { client, connection });
        if self.slots.len() <= MAX_CONNECTIONS {
            return None;
        }
        // `max_by_key` returns the last of equal elements, which in reverse order is the oldest.
        let displaced = (0..self.slots.len()).rev().max_by_key(|index| self.client_connections(*index))?;
        Some(self.slots.remove(displaced).connection)
    }

    /// Chooses which of the waiting connections to serve: the oldest one of the client with the fewest connections.
    pub fn next_in_turn(&mut self, is_waiting: impl Fn(&C) -> bool) -> Option<&mut C> {
        let waiting = (0..self.slots.len()).filter(|index| is_waiting(&self.slots[*index].connection));
        let next = waiting.min_by_key(|index| self.client_connections(*index))?;
        Some(&mut self.slots[next].connection)
    }

    pub fn retain(&mut self, mut is_open: impl FnMut(&mut C) -> bool) {
        self.slots.retain_mut(|slot| is_open(&mut slot.connection));
    }

    pub fn connections(&self) -> impl Iterator<Item = &C> {
        self.slots.iter().map(|slot| &slot.connection)
    }

    /// Counts the connections of the client that has the slot at `index`.
    fn client_connections(&self, index: usize) -> usize {
        self.slots.iter().filter(|slot| slot.client == self.slots[index].client).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects the clients in this order, and numbers their connections from 0.
    fn connect(slots: &mut ConnectionSlots<usize>, clients: impl IntoIterator<Item = u8>) -> Vec<usize> {
        let connections = clients.into_iter().enumerate();
        connections.filter_map(|(number, client)| slots.insert([10, 0, 0, client].into(), number)).collect()
    }

    #[test]
    fn the_client_with_the_most_connections_loses_its_oldest() {
        let clients = [1, 1].into_iter().chain([2; MAX_CONNECTIONS]).chain([3]);
        assert_eq!(connect(&mut ConnectionSlots::default(), clients), [2, 3, 4]);
    }

    #[test]
    fn among_equal_clients_the_oldest_connection_is_closed() {
        assert_eq!(connect(&mut ConnectionSlots::default(), (0..).take(MAX_CONNECTIONS + 2)), [0, 1]);
    }

    #[test]
    fn the_client_with_the_fewest_connections_is_served_first() {
        let mut slots = ConnectionSlots::default();
        connect(&mut slots, [1, 1, 1, 2, 2, 3]);
        assert_eq!(slots.next_in_turn(|number| *number != 5), Some(&mut 3));
    }
}
