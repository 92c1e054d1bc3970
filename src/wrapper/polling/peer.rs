//! Polls one other server. The peer's wrapper is queried first, and its dkron only if the wrapper does not return a
//! state with the current protocol version.

use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use super::{Ports, dns};
use crate::common::clock;
use crate::common::protocol::state::{Name, PROTOCOL_VERSION, WrapperState};
use crate::wrapper::dkron::api;
use crate::wrapper::dkron::http::{self, ApiProxy, Endpoint};
use crate::wrapper::server::{AddressPoll, Input, PeerName};

/// The timeout for all requests to one address. An unreachable address fails sooner: its two connection attempts take
/// less than a second together.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(2);

/// The most addresses of a peer's DNS name that are polled. This covers the pod's old and new address, each in IPv4 and
/// IPv6.
const MAX_ADDRESSES: usize = 4;

/// Polls `peer` at the `pod_ip` that Kubernetes reported. If the peer is not found there, also polls the addresses of
/// its DNS name. `state_path` is the path and query to request from its wrapper. `proxy` is set if dkron's API needs
/// TLS or credentials.
pub fn poll(
    peer: &PeerName,
    pod_ip: Option<IpAddr>,
    ports: Ports,
    state_path: &str,
    proxy: Option<&ApiProxy>,
) -> Input {
    let pod = Name::clone(&peer.pod);
    let started = clock::now().at;
    let mut observations = Vec::new();
    if let Some(ip) = pod_ip {
        observations.push(poll_address(ip, ports, state_path, proxy));
    }
    if !observations.iter().any(|observation| is_expected_peer(observation, &pod)) {
        match dns::resolve(&peer.host) {
            Ok(addresses) => {
                for ip in addresses.into_iter().filter(|ip| Some(*ip) != pod_ip).take(MAX_ADDRESSES) {
                    observations.push(poll_address(ip, ports, state_path, proxy));
                }
            }
            Err(error) if observations.is_empty() => {
                return Input::PeerPolled { pod, started_at: started, results: Err(error) };
            }
            Err(_) => {}
        }
    }
    Input::PeerPolled { pod, started_at: started, results: Ok(observations) }
}

/// Whether the response came from the wrapper of `pod`, or from a dkron without a responding wrapper.
fn is_expected_peer(observation: &AddressPoll, pod: &Name) -> bool {
    match &observation.wrapper {
        Some(state) => state.pod == *pod,
        None => observation.dkron.is_some(),
    }
}

pub fn poll_address(ip: IpAddr, ports: Ports, state_path: &str, proxy: Option<&ApiProxy>) -> AddressPoll {
    let deadline = Instant::now() + ADDRESS_TIMEOUT;
    let wrapper = fetch_state(SocketAddr::new(ip, ports.wrapper), state_path, deadline);
    let dkron = if wrapper.as_ref().is_some_and(|state| state.protocol == PROTOCOL_VERSION) {
        None
    } else {
        let proxied = proxy.map(|proxy| Endpoint::ApiProxy(ApiProxy { peer: Some(ip), ..proxy.clone() }));
        let endpoint = proxied.unwrap_or_else(|| SocketAddr::new(ip, ports.dkron).into());
        api::fetch_view(&endpoint, None, deadline, &mut drop).ok()
    };
    AddressPoll { ip, wrapper, dkron }
}

/// Fetches a wrapper's state, without checking its protocol version or which pod it describes.
fn fetch_state(wrapper: SocketAddr, state_path: &str, deadline: Instant) -> Option<WrapperState> {
    let response = http::request(wrapper, http::Method::Get, state_path, deadline).ok()?;
    if response.status == 200 { serde_json::from_slice(&response.body).ok() } else { None }
}
