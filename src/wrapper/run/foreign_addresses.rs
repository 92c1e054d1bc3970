//! Looks for another cluster's servers at the stored Raft addresses, before dkron starts.

use crate::wrapper::disk::DataDir;
use crate::wrapper::log::warn;
use crate::wrapper::polling::Poller;
use crate::wrapper::state_machine::{Reason, StateMachine};

/// Replaces the addresses if there is such a server. If that fails, returns why dkron must not start.
pub fn replace(data_dir: &DataDir, machine: &StateMachine, poller: &Poller) -> Result<(), Reason> {
    let polls =
        poller.poll_addresses(machine.unverified_addresses(|| data_dir.raft_configuration().unwrap_or_default()));
    // An operator's own `peers.json` replaces the addresses anyway.
    let Some(foreign) = polls.iter().find(|poll| machine.is_foreign(poll)).filter(|_| !data_dir.has_peers_json())
    else {
        return Ok(());
    };
    warn(format_args!(
        "the stored Raft address {} belongs to another cluster; replacing the addresses, and keeping the members",
        foreign.ip
    ));
    let edited = data_dir.edit_raft_configuration(&|stored| machine.with_own_addresses(stored));
    edited.map_err(|error| Reason::AddressTaken { ip: foreign.ip, error: error.to_string().into() })
}
