//! The client for the HTTP API of the dkron in this pod. That dkron listens on all addresses, unless the user bound it
//! to the pod IP.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use super::api;
use super::http::{self, ApiProxy, Endpoint, Method};
use crate::common::protocol::state::{Name, SerfMember};
use crate::wrapper::state_machine::{DkronView, Outcome, Reply, RunCounts};

/// The timeout for opening a connection within the pod.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub struct LocalDkron {
    /// The endpoints at which dkron's API may be reachable. Never empty.
    endpoints: Vec<Endpoint>,
    /// The index in `endpoints` of the endpoint that last gave a valid response. It is tried first.
    preferred: AtomicUsize,
    /// The TCP addresses of dkron's API. Liveness probes always use them, even if other requests go through the
    /// sidecar's API proxy.
    direct_addresses: Vec<SocketAddr>,
}

impl LocalDkron {
    /// Creates a client for the API at `port`, on loopback or on `pod_ip`. If the sidecar's `api_proxy` is
    /// given, all requests except liveness probes go through it instead.
    pub fn new(port: u16, pod_ip: Option<IpAddr>, api_proxy: Option<ApiProxy>) -> Self {
        let ips = [Some(IpAddr::from(Ipv4Addr::LOCALHOST)), pod_ip];
        let direct_addresses: Vec<_> = ips.into_iter().flatten().map(|ip| SocketAddr::new(ip, port)).collect();
        let endpoints = match api_proxy {
            Some(proxy) => vec![Endpoint::ApiProxy(proxy)],
            None => direct_addresses.iter().copied().map(Endpoint::from).collect(),
        };
        Self { endpoints, preferred: AtomicUsize::new(0), direct_addresses }
    }

    /// Fetches dkron's view of the cluster. Returns `None` if no endpoint gives a valid response.
    ///
    /// `on_member` is called for every Serf member. It may see a member twice if one endpoint fails midway and the next
    /// one is tried.
    pub fn fetch_view(&self, timeout: Duration, on_member: &mut dyn FnMut(SerfMember)) -> Option<DkronView> {
        let deadline = Instant::now() + timeout;
        let preferred = self.preferred.load(Ordering::Relaxed);
        for index in (preferred..self.endpoints.len()).chain(0..preferred) {
            let endpoint = &self.endpoints[index];
            if let Reply::Answer(view) = api::fetch_view(endpoint, deadline, on_member) {
                self.preferred.store(index, Ordering::Relaxed);
                return Some(DkronView { unhealthy: api::is_unhealthy(endpoint, deadline), ..view });
            }
        }
        None
    }

    /// Counts the job runs in progress that execute on `node` and, separately, those on any node that were dispatched
    /// no later than `led_until`, the last time at which `node` was the leader.
    ///
    /// # Errors
    /// `/v1/busy` could not be read.
    pub fn count_runs(&self, node: &str, led_until: SystemTime, timeout: Duration) -> Outcome<RunCounts> {
        stringify_error(api::count_runs(self.preferred_endpoint(), node, led_until, Instant::now() + timeout))
    }

    pub fn api_proxy(&self) -> Option<&ApiProxy> {
        if let Endpoint::ApiProxy(proxy) = self.preferred_endpoint() { Some(proxy) } else { None }
    }

    /// Whether dkron's HTTP port accepts connections.
    pub fn is_listening(&self) -> bool {
        self.direct_addresses.iter().any(|address| TcpStream::connect_timeout(address, CONNECT_TIMEOUT).is_ok())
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
    pub fn leave(&self, timeout: Duration) -> Outcome<()> {
        stringify_error(api::leave(self.preferred_endpoint(), Instant::now() + timeout))
    }

    fn preferred_endpoint(&self) -> &Endpoint {
        &self.endpoints[self.preferred.load(Ordering::Relaxed)]
    }
}

fn stringify_error<T>(result: io::Result<T>) -> Outcome<T> {
    result.map_err(|error| Name::from(error.to_string()))
}
