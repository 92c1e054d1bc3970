//! The address on which dkron is told to listen for gossip.

use std::net::{IpAddr, SocketAddr};

use super::effective::address_port;
use super::said::Said;
use crate::common::dkron_args::{Word, flag};
use crate::common::names::port;

/// The address to bind to, or `None` where the user's own stands (or nobody knows one).
///
/// Left to itself dkron looks for a "private" address and fails where pods have others; bound to all addresses, the leader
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
