//! The client for the HTTP API of the dkron in this pod. That dkron listens on all addresses, unless the user bound it
//! to the pod IP.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::api::{self, Leadership};
use super::http::{self, ApiProxy, Endpoint, Method};
use crate::common::mutex::lock;
use crate::common::protocol::state::{Name, SerfMember};
use crate::wrapper::model::RequestResult;
use crate::wrapper::server::DkronView;

/// The timeout for opening a connection within the pod.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct LocalDkron {
    /// The TCP addresses at which dkron's API may listen. Never empty.
    direct_addresses: Vec<SocketAddr>,
    /// The index of the address that last gave a valid response. It is tried first.
    preferred: AtomicUsize,
    /// If this is set, all requests except liveness probes go through it.
    api_proxy: Option<ApiProxy>,
    /// dkron's node name, if it is known.
    node: Option<Name>,
    /// What the last poll found, if its two answers agree: the leader has this node's name if and only if dkron said
    /// that it is the leader.
    leadership: Mutex<Option<Leadership>>,
}

impl LocalDkron {
    /// Creates a client for the API at `port`, on loopback or on `pod_ip`. If the sidecar's `api_proxy` is
    /// given, all requests except liveness probes go through it instead.
    pub fn new(port: u16, pod_ip: Option<IpAddr>, api_proxy: Option<ApiProxy>) -> Self {
        let ips = [Some(IpAddr::from(Ipv4Addr::LOCALHOST)), pod_ip];
        let direct_addresses = ips.into_iter().flatten().map(|ip| SocketAddr::new(ip, port)).collect();
        Self { direct_addresses, preferred: AtomicUsize::new(0), api_proxy, node: None, leadership: Mutex::default() }
    }

    /// Sets dkron's node name, with which polls need fewer requests.
    #[must_use]
    pub fn with_node(self, node: Name) -> Self {
        Self { node: Some(node), ..self }
    }

    /// Fetches dkron's view of the cluster. Returns `None` if no endpoint gives a valid response.
    ///
    /// `on_member` is called for every Serf member. It may see a member twice if one endpoint fails midway and the next
    /// one is tried.
    pub fn fetch_view(&self, timeout: Duration, on_member: &mut dyn FnMut(SerfMember)) -> Option<DkronView> {
        let deadline = Instant::now() + timeout;
        let preferred = self.preferred.load(Ordering::Relaxed);
        let endpoints = if self.api_proxy.is_some() { 1 } else { self.direct_addresses.len() };
        for index in (preferred..endpoints).chain(0..preferred) {
            // Each poll opens one connection. Keeping it for the next poll would hide a dkron that accepts no new ones.
            let endpoint = self.endpoint(index);
            let known = lock(&self.leadership).take();
            if let Ok(view) = api::fetch_view(&endpoint, known, deadline, on_member) {
                self.preferred.store(index, Ordering::Relaxed);
                *lock(&self.leadership) = self.consistent_leadership(&view);
                return Some(DkronView { unhealthy: api::is_unhealthy(&endpoint, deadline), ..view });
            }
        }
        None
    }

    /// Returns what `view` says about the leader, if that agrees with what it says about this node's role.
    fn consistent_leadership(&self, view: &DkronView) -> Option<Leadership> {
        let leader = view.leader.as_ref()?;
        let names_this_node = leader.name == *self.node.as_ref()?;
        (names_this_node == view.is_leader).then(|| Leadership { leader: leader.clone(), is_leader: view.is_leader })
    }

    pub fn api_proxy(&self) -> Option<&ApiProxy> {
        self.api_proxy.as_ref()
    }

    /// Whether dkron's HTTP port accepts connections.
    pub fn is_listening(&self) -> bool {
        self.direct_addresses.iter().copied().any(accepts_connections)
    }

    /// Whether dkron's port is open but does not respond to a request.
    ///
    /// The probe bypasses the sidecar, which may be down. Any response shows that dkron is alive, including a TLS error
    /// or a demand for credentials.
    pub fn probe_times_out(&self, timeout: Duration) -> bool {
        let deadline = Instant::now() + timeout;
        for address in &self.direct_addresses {
            match http::request(*address, Method::Get, "/v1/leader", deadline) {
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                Err(error) => return error.kind() == ErrorKind::TimedOut,
                Ok(_) => return false,
            }
        }
        false
    }

    /// Makes dkron leave the cluster. The process keeps running afterwards.
    ///
    /// # Errors
    /// The request failed. dkron may have left nevertheless.
    pub fn leave(&self, timeout: Duration) -> RequestResult<()> {
        stringify_error(api::leave(&self.preferred_endpoint(), Instant::now() + timeout))
    }

    /// Where dkron's API last answered.
    pub fn preferred_endpoint(&self) -> Endpoint {
        self.endpoint(self.preferred.load(Ordering::Relaxed))
    }

    fn endpoint(&self, index: usize) -> Endpoint {
        self.api_proxy.clone().map_or_else(|| self.direct_addresses[index].into(), Endpoint::ApiProxy)
    }
}

/// Whether a port in this pod is open.
pub fn accepts_connections(address: SocketAddr) -> bool {
    TcpStream::connect_timeout(&address, CONNECT_TIMEOUT).is_ok()
}

/// Turns the error of a request into a message for the state machine.
///
/// # Errors
/// The text of the error in `result`.
pub fn stringify_error<T>(result: io::Result<T>) -> RequestResult<T> {
    result.map_err(|error| Name::from(error.to_string()))
}
