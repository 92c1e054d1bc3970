//! Corrects outdated addresses before dkron starts: in the stored Raft configuration, and in the peers' Serf.
//!
//! A pod gets a new IP address when it is replaced, and its old one may go to a server of another cluster. The state
//! machine decides which addresses can be trusted. This module edits the files and sends the messages.

use std::net::IpAddr;

use crate::common::protocol::state::RaftServer;
use crate::wrapper::disk::DataDir;
use crate::wrapper::dkron::gossip::Gossip;
use crate::wrapper::log::{info, warn};
use crate::wrapper::polling::Poller;
use crate::wrapper::server::{Reason, StateMachine};
use crate::wrapper::settings::command::EffectiveConfig;

/// Replaces the untrusted addresses in the Raft configuration on disk, and returns what there is to report.
///
/// If the files cannot be edited, it asks what runs at those addresses now. If another server has taken one, the result
/// is [`Reason::AddressTaken`], and dkron must not start.
pub fn replace(data_dir: &DataDir, machine: &StateMachine, poller: &Poller) -> Option<Reason> {
    // An operator's own `peers.json` replaces the addresses anyway.
    if !machine.must_check_addresses() || data_dir.has_peers_json() {
        return None;
    }
    let error = match data_dir.edit_raft_configuration(&|stored| machine.with_trusted_addresses(stored)) {
        Ok(has_changed) => return has_changed.then_some(Reason::AddressesReplaced),
        Err(error) => error.to_string().into(),
    };
    let members = machine.untrusted_members(data_dir.raft_configuration().ok());
    let polls = poller.poll_addresses(members.iter().filter_map(RaftServer::dialable_ip));
    let taken = polls.iter().find(|poll| members.iter().any(|member| machine.is_address_taken(member, poll)));
    match taken {
        Some(poll) => Some(Reason::AddressTaken { ip: poll.ip, error }),
        None if members.is_empty() => None,
        None => Some(Reason::AddressesKept(error)),
    }
}

/// Carries out `Action::ReleaseName`: tells each peer's Serf that `node` has left `previous_ip`, so that it accepts the
/// same name at a new address. After a failure, that peer's Serf releases the name by itself.
pub fn release_name(dkron: &EffectiveConfig, node: &str, previous_ip: IpAddr, peers: &[IpAddr]) {
    info(format_args!("telling the other servers that this server is no longer at {previous_ip}"));
    let gossip = Gossip::new(dkron.gossip_key.as_deref());
    for peer in peers {
        if let Err(error) = gossip.release_name(node, previous_ip, (*peer, dkron.serf_port).into()) {
            warn(format_args!("telling {peer} failed: {error}"));
        }
    }
}
