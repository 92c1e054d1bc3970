//! Asks the servers once, before dkron starts, what their cluster is like.

use std::net::{IpAddr, Ipv4Addr, UdpSocket};

use super::{Ports, dns, peer};
use crate::common::names::path;
use crate::common::protocol::state::{MemberStatus, Name};
use crate::wrapper::dkron::http::ApiProxy;
use crate::wrapper::server::{AddressPoll, Input, PeerName};

/// An address that is reserved for documentation, and that the default route therefore covers.
const UNUSED_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);

/// What one server has said.
#[derive(Debug)]
pub struct Answer {
    /// The server is managed by a wrapper, and has known a leader.
    pub is_formed: bool,
    /// An address on which the server, or another server of its cluster, gossips.
    pub gossip_ip: Option<IpAddr>,
}

/// Polls `server` at `pod_ip` and at its DNS name. `is_own_cluster` is given the namespace and cluster of a wrapper.
pub fn ask(
    server: &PeerName,
    pod_ip: Option<IpAddr>,
    ports: Ports,
    proxy: Option<&ApiProxy>,
    is_own_cluster: impl Fn(&str, &str) -> bool,
) -> Option<Answer> {
    let Input::PeerPolled { results, .. } = peer::poll(server, pod_ip, ports, path::STATE, proxy) else { return None };
    results.ok()?.into_iter().find_map(|AddressPoll { wrapper, dkron, .. }| match (wrapper, dkron) {
        (Some(state), _) => is_own_cluster(&state.namespace, &state.cluster)
            .then_some(Answer { is_formed: state.formed, gossip_ip: state.ip }),
        (_, Some(dkron)) => {
            let alive = dkron.members.iter().find(|member| member.status == MemberStatus::Alive);
            Some(Answer { is_formed: false, gossip_ip: alive.map(|member| member.ip) })
        }
        _ => None,
    })
}

pub fn resolves_to(host: &Name, ip: IpAddr) -> bool {
    dns::resolve(host).is_ok_and(|addresses| addresses.contains(&ip))
}

/// Returns the pod's IPv4 address. A link-local address, which some IPv6 clusters add for egress, does not count.
pub fn own_ipv4_address() -> Option<IpAddr> {
    // Connecting a UDP socket sends nothing. It only makes the kernel choose the source address.
    let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    socket.connect((UNUSED_ADDRESS, 9)).ok()?;
    let ip = socket.local_addr().ok()?.ip();
    matches!(ip, IpAddr::V4(ip) if !ip.is_link_local()).then_some(ip)
}
