//! Simulates the Service proxy of one node.
//!
//! Like kube-proxy, it chooses an endpoint only when a connection is opened, so an open connection survives the removal
//! of its endpoint. Changes to the endpoints take effect in order, each after a random lag.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

struct EndpointUpdate {
    effective_at: Instant,
    endpoints: Vec<SocketAddr>,
}

/// The range of the random time that a change takes to reach a proxy.
#[derive(Clone, Copy, Debug)]
pub struct Lag {
    pub min: Duration,
    pub max: Duration,
}

pub struct Proxy {
    lag: Lag,
    /// All past and pending updates, oldest first.
    updates: Mutex<Vec<EndpointUpdate>>,
}

impl Proxy {
    /// Creates a proxy that uses `endpoints` at once.
    pub fn new(lag: Lag, endpoints: &[SocketAddr]) -> Self {
        let initial = EndpointUpdate { effective_at: Instant::now(), endpoints: endpoints.to_vec() };
        Self { lag, updates: Mutex::new(vec![initial]) }
    }

    /// Schedules a change of the endpoints, and returns the lag after which it takes effect.
    pub fn update_endpoints(&self, endpoints: &[SocketAddr]) -> Duration {
        let now = Instant::now();
        let mut updates = self.lock_updates();
        let earliest = updates.last().map_or(now, |previous| previous.effective_at);
        let effective_at =
            earliest.max(now + self.lag.min + self.lag.max.saturating_sub(self.lag.min).mul_f64(fastrand::f64()));
        updates.push(EndpointUpdate { effective_at, endpoints: endpoints.to_vec() });
        effective_at.saturating_duration_since(now)
    }

    /// Chooses a random endpoint for a new connection.
    pub fn choose_endpoint(&self) -> Option<SocketAddr> {
        let now = Instant::now();
        let updates = self.lock_updates();
        let endpoints = &updates.iter().rev().find(|update| update.effective_at <= now)?.endpoints;
        fastrand::choice(endpoints.iter()).copied()
    }

    /// Returns the time from which no new connection goes to `endpoint`, or `None` if no update removes it.
    pub fn removal_time(&self, endpoint: SocketAddr) -> Option<Instant> {
        let updates = self.lock_updates();
        let last_with_endpoint = updates.iter().rposition(|update| update.endpoints.contains(&endpoint))?;
        updates.get(last_with_endpoint + 1).map(|update| update.effective_at)
    }

    fn lock_updates(&self) -> MutexGuard<'_, Vec<EndpointUpdate>> {
        self.updates.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
