//! Looks for another cluster's servers at the stored Raft addresses, before dkron starts.

use std::io;

use crate::wrapper::disk::DataDir;
use crate::wrapper::log::warn;
use crate::wrapper::polling::Poller;
use crate::wrapper::state_machine::StateMachine;

/// Writes `raft/peers.json` if there is such a server, and returns whether it has.
pub fn replace(data_dir: &DataDir, machine: &StateMachine, poller: &Poller) -> io::Result<bool> {
    // The Raft log can be large, so it is only read if the marker file does not suffice.
    let known = machine.known_members();
    let stored = known.is_empty().then(|| data_dir.raft_configuration()).flatten();
    let polls = poller.poll_addresses(machine.unverified_addresses(stored.as_deref().unwrap_or(known)));
    // An operator's own `peers.json` replaces the addresses anyway.
    let Some(foreign) = polls.iter().find(|poll| machine.is_foreign(poll)).filter(|_| !data_dir.has_peers_json())
    else {
        return Ok(false);
    };
    warn(format_args!(
        "the stored Raft address {} belongs to another cluster; replacing the addresses, and keeping the members",
        foreign.ip
    ));
    let stored = stored.or_else(|| data_dir.raft_configuration());
    data_dir.write_peers_json(&machine.with_own_addresses(stored.as_deref().unwrap_or(known))).map(|()| true)
}
