//! The own dkron: it listens on all addresses, or on the pod's alone where the user said so.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant, SystemTime};

use super::api;
use super::http::{self, At, Method};
use crate::common::protocol::state::{Member, Name};
use crate::wrapper::state_machine::{DkronView, Outcome, Runs, Told};

/// Where the own dkron may listen.
#[derive(Debug)]
pub struct OwnDkron {
    addresses: Vec<At>,
    /// Which of them answered last.
    last: AtomicUsize,
    /// dkron's own TCP addresses, even if other requests go through the sidecar.
    direct: Vec<SocketAddr>,
}

impl OwnDkron {
    /// A dkron whose HTTP API listens at `port`, here or at `pod_ip`; or is asked through a `door` alone.
    pub fn new(port: u16, pod_ip: Option<IpAddr>, door: Option<&Path>) -> Self {
        let hosts = [Some(IpAddr::from(Ipv4Addr::LOCALHOST)), pod_ip];
        let direct: Vec<_> = hosts.into_iter().flatten().map(|ip| SocketAddr::new(ip, port)).collect();
        let by_network = direct.iter().copied().map(At::from).collect();
        let addresses = door.map_or(by_network, |door| vec![At::Door(door.to_owned())]);
        Self { addresses, last: AtomicUsize::new(0), direct }
    }

    /// What it shows; `None` where it does not answer, or not as dkron does. `everybody` gets each member that its serf knows, more
    /// than once perhaps where it does not answer to the end.
    pub fn view(&self, within: Duration, everybody: &mut dyn FnMut(Member)) -> Option<DkronView> {
        let end = Instant::now() + within;
        let last = self.last.load(Ordering::Relaxed);
        let order = (last..self.addresses.len()).chain(0..last);
        for number in order {
            let address = &self.addresses[number];
            if let Told::Answer(view) = api::view(address, end, everybody) {
                self.last.store(number, Ordering::Relaxed);
                return Some(DkronView { unhealthy: api::is_unhealthy(address, end), ..view });
            }
        }
        None
    }

    /// Counts the runs that execute on `node`, and those that were dispatched until `led_until`.
    ///
    /// # Errors
    /// Why `/v1/busy` could not be read.
    pub fn busy(&self, node: &str, led_until: SystemTime, within: Duration) -> Outcome<Runs> {
        words(api::busy(self.at(), node, led_until, Instant::now() + within))
    }

    /// Whether dkron's port is open but does not respond to a request.
    ///
    /// The probe bypasses the sidecar, which may be down. Any response shows that dkron is alive, including a TLS error or
    /// a demand for credentials.
    pub fn probe_times_out(&self, within: Duration) -> bool {
        let end = Instant::now() + within;
        let error =
            |address: &SocketAddr| http::ask(*address, Method::Get, "/v1/leader", end).err().map(|error| error.kind());
        let open_port = self.direct.iter().map(error).find(|error| *error != Some(ErrorKind::ConnectionRefused));
        open_port == Some(Some(ErrorKind::TimedOut))
    }

    /// Makes it leave the cluster. It runs on afterwards.
    ///
    /// # Errors
    /// Why it did not, as far as is known: it may leave all the same.
    pub fn leave(&self, within: Duration) -> Outcome<()> {
        words(api::leave(self.at(), Instant::now() + within))
    }

    /// Where it answered last.
    fn at(&self) -> &At {
        &self.addresses[self.last.load(Ordering::Relaxed)]
    }
}

fn words<T>(outcome: io::Result<T>) -> Outcome<T> {
    outcome.map_err(|error| Name::from(error.to_string()))
}
