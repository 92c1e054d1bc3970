//! Polls dkron's servers continuously, to record which one is the leader.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::timeline::{LeadershipSummary, Timeline};
use crate::http::{self, Response};
use crate::pod_client::DKRON_HTTP;

const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// The timeout for asking a server whether it is the leader. On an idle machine, dkron responds in less than a
/// millisecond.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub struct Leader {
    pub instance: String,
    pub address: IpAddr,
}

#[derive(Default)]
struct Observations {
    timeline: Timeline,
    /// The leaders that answered the latest polls, by the name of their poller.
    leaders: BTreeMap<String, Leader>,
}

/// Records which server is the leader. Each address has its own polling thread, so that timeouts on a dead address do
/// not look like a period without a leader.
pub struct Observer {
    origin: Instant,
    log: Arc<dyn Fn(String) + Send + Sync>,
    observations: Arc<Mutex<Observations>>,
    pollers: Mutex<BTreeMap<String, Poller>>,
}

struct Poller {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Observer {
    /// All times count from `origin`. `log` gets a line whenever a server gains or loses leadership.
    pub fn new(origin: Instant, log: impl Fn(String) + Send + Sync + 'static) -> Self {
        Self { origin, log: Arc::new(log), observations: Arc::default(), pollers: Mutex::default() }
    }

    /// Polls one server, unless that is already done. `instance` must not name any other server.
    pub fn start_polling(&self, instance: &str, address: IpAddr) {
        let name = instance.to_owned();
        self.spawn_poller(instance, (address, DKRON_HTTP).into(), move |_| name.clone());
    }

    /// Polls a Service. Each request can reach another server, so the leader's name must come from the same response
    /// as its claim to be the leader.
    pub fn start_polling_service(&self, address: SocketAddr) {
        self.spawn_poller(&address.to_string(), address, |response| response.header("X-Whom").to_owned());
    }

    /// `identify` names the leader that has sent a response.
    fn spawn_poller(&self, name: &str, address: SocketAddr, identify: impl Fn(Response) -> String + Send + 'static) {
        let mut pollers = lock(&self.pollers);
        if pollers.contains_key(name) {
            return;
        }
        let stop = Arc::new(AtomicBool::new(false));
        let should_stop = Arc::clone(&stop);
        let observations = Arc::clone(&self.observations);
        let origin = self.origin;
        let log = Arc::clone(&self.log);
        let poller = name.to_owned();
        let thread = thread::spawn(move || {
            let mut previous: Option<String> = None;
            while !should_stop.load(Ordering::Relaxed) {
                let polled_at = origin.elapsed();
                let current = leaders_response(address).map(&identify);
                let is_unchanged = current == previous;
                if let Some(instance) = previous.as_ref().filter(|_| !is_unchanged) {
                    log(format!("{instance} is no longer the leader"));
                }
                if let Some(instance) = &current {
                    if !is_unchanged {
                        log(format!("{instance} is the leader"));
                    }
                    let mut observations = lock(&observations);
                    observations.timeline.record_leader(instance, polled_at, is_unchanged);
                    let leader = Leader { instance: instance.clone(), address: address.ip() };
                    observations.leaders.insert(poller.clone(), leader);
                } else {
                    lock(&observations).leaders.remove(&poller);
                }
                previous = current;
                thread::sleep((polled_at + POLL_INTERVAL).saturating_sub(origin.elapsed()));
            }
            lock(&observations).leaders.remove(&poller);
        });
        pollers.insert(name.to_owned(), Poller { stop, thread });
    }

    pub fn stop_polling(&self, instance: &str) {
        let poller = lock(&self.pollers).remove(instance);
        if let Some(poller) = poller {
            poller.stop.store(true, Ordering::Relaxed);
            let _ = poller.thread.join();
        }
    }

    /// The server that was the leader at the latest poll.
    pub fn leader(&self) -> Option<Leader> {
        lock(&self.observations).leaders.values().next().cloned()
    }

    /// Summarizes leadership between `from` and now.
    pub fn leadership_since(&self, from: Duration) -> LeadershipSummary {
        lock(&self.observations).timeline.summarize(from, self.origin.elapsed())
    }

    /// The earliest time at or after `from` at which there was a leader.
    pub fn first_leader_after(&self, from: Duration) -> Option<Duration> {
        lock(&self.observations).timeline.first_leader_after(from)
    }

    /// Formats the leadership history for debugging, with one line for each period in which a server was the leader.
    pub fn format_tenures(&self) -> String {
        let observations = lock(&self.observations);
        let lines = observations.timeline.tenures().iter().map(|tenure| {
            format!("{:9.3} {:9.3} {}\n", tenure.first.as_secs_f64(), tenure.last.as_secs_f64(), tenure.instance)
        });
        lines.collect()
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        let pollers = std::mem::take(&mut *lock(&self.pollers));
        for poller in pollers.values() {
            poller.stop.store(true, Ordering::Relaxed);
        }
        for poller in pollers.into_values() {
            let _ = poller.thread.join();
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Asks a server whether it is the leader, and returns the response if it is.
fn leaders_response(address: SocketAddr) -> Option<Response> {
    http::get(address, "/v1/isleader", REQUEST_TIMEOUT).ok().filter(|response| response.status == 200)
}
