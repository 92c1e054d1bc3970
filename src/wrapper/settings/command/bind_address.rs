//! Chooses the address on which dkron listens for Serf gossip.

use std::net::{IpAddr, SocketAddr};

use super::sources::SettingSources;
use crate::common::dkron_args::{FlagValue, flag};
use crate::common::names::port;

/// Returns the address that the wrapper passes as `--bind-addr`: the pod's IP address with the Serf port. Returns
/// `None` if the user chose a specific bind address, if the user's `bind-addr` setting cannot be read, or if the pod's
/// IP address is unknown.
///
/// The pod's IP address is passed because both alternatives can fail. By default dkron looks for a private IP address,
/// and fails if the pod has none. If dkron binds to all addresses instead, the leader does not recognise itself and
/// responds to `/v1/leader` with HTTP 500.
pub fn bind_addr(sources: &SettingSources<'_>, pod_ip: Option<IpAddr>) -> Option<SocketAddr> {
    let port = match sources.value(flag::BIND_ADDR) {
        FlagValue::Absent => port::DKRON_SERF,
        FlagValue::Known(address) => wildcard_port(address)?,
        FlagValue::Unknown => return None,
    };
    pod_ip.map(|ip| SocketAddr::new(ip, port))
}

/// The port of a wildcard address such as `0.0.0.0:9000`, `:9000` or `::`. Returns `None` for a specific address.
pub fn wildcard_port(address: &str) -> Option<u16> {
    let port = parse_port(address);
    let host = match port {
        Some(_) => address.rsplit_once(':')?.0.trim_matches(['[', ']']),
        None => address,
    };
    let is_wildcard = host.is_empty() || host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    is_wildcard.then_some(port.unwrap_or(port::DKRON_SERF))
}

/// Parses the non-zero port at the end of an address. The host may be a template, as in `{{ GetPrivateIP }}:8946`.
pub fn parse_port(address: &str) -> Option<u16> {
    // The last group of an IPv6 address without brackets must not be mistaken for a port.
    if address.parse::<IpAddr>().is_ok() {
        return None;
    }
    let (_, port) = address.rsplit_once(':')?;
    port.parse().ok().filter(|port| *port > 0)
}
