//! The address on which dkron is told to listen for gossip.

use std::net::{IpAddr, SocketAddr};

use super::effective::address_port;
use super::said::Said;
use crate::common::dkron_args::{Word, flag};
use crate::common::names::port;

/// The address for `--bind-addr`. `None` if the user chose a specific address, if that setting cannot be read, or if the pod's IP
/// address is unknown.
///
/// By default dkron looks for a private IP address, and fails if the pod has none. If it binds to all addresses instead, the leader
/// does not recognise itself and answers 500 to `/v1/leader`.
pub fn bind_addr(said: &Said<'_>, pod_ip: Option<IpAddr>) -> Option<SocketAddr> {
    let port = match said.value(flag::BIND_ADDR) {
        Word::Absent => port::DKRON_SERF,
        Word::Is(said) => port_of_all_addresses(said)?,
        Word::Unreadable => return None,
    };
    pod_ip.map(|ip| SocketAddr::new(ip, port))
}

/// The port of an address that stands for all addresses; `None` for any other.
fn port_of_all_addresses(said: &str) -> Option<u16> {
    let ip = match address_port(said) {
        Some(_) => said.rsplit_once(':')?.0.trim_matches(['[', ']']),
        None => said,
    };
    let all = ip.is_empty() || ip.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    all.then(|| address_port(said).unwrap_or(port::DKRON_SERF))
}
