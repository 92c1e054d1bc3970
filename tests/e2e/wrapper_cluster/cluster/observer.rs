//! Polls every running server continuously, to record which one is the leader.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use test_support::http;

use super::log::{Clock, Log};
use super::timeline::{LeadershipSummary, Timeline};

const POLL_INTERVAL: Duration = Duration::from_millis(30);

/// The timeout for asking a server whether it is the leader. On an idle machine, dkron responds in less than a
/// millisecond.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Default)]
struct Observations {
    timeline: Timeline,
    /// The pods that claimed leadership at their latest poll, with their addresses. The key identifies one creation of
    /// a pod, such as `dkron-0.2` for the second creation of `dkron-0`.
    leaders: BTreeMap<String, IpAddr>,
}

/// Records which server is the leader, with one polling thread for each running server pod.
pub struct Observer {
    clock: Clock,
    log: Log,
    observations: Arc<Mutex<Observations>>,
    pollers: Mutex<BTreeMap<String, Poller>>,
}

struct Poller {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Observer {
    pub fn new(clock: Clock, log: Log) -> Self {
        Self { clock, log, observations: Arc::default(), pollers: Mutex::default() }
    }

    pub fn start_polling(&self, instance: &str, address: IpAddr) {
        let stop = Arc::new(AtomicBool::new(false));
        let should_stop = Arc::clone(&stop);
        let observations = Arc::clone(&self.observations);
        let clock = self.clock;
        let log = self.log.clone();
        let name = instance.to_owned();
        let thread = thread::spawn(move || {
            let mut was_leader = false;
            while !should_stop.load(Ordering::Relaxed) {
                let polled_at = clock.now();
                let is_leader_now = is_leader(address);
                if is_leader_now != was_leader {
                    log.line(format_args!(
                        "{name} {}",
                        if is_leader_now { "is the leader" } else { "is no longer the leader" }
                    ));
                }
                {
                    let mut observations = lock(&observations);
                    if is_leader_now {
                        observations.timeline.record_leader(&name, polled_at, was_leader);
                        observations.leaders.insert(name.clone(), address);
                    } else {
                        observations.leaders.remove(&name);
                    }
                }
                was_leader = is_leader_now;
                thread::sleep(POLL_INTERVAL.saturating_sub(clock.now().saturating_sub(polled_at)));
            }
            lock(&observations).leaders.remove(&name);
        });
        lock(&self.pollers).insert(instance.to_owned(), Poller { stop, thread });
    }

    pub fn stop_polling(&self, instance: &str) {
        let poller = lock(&self.pollers).remove(instance);
        if let Some(poller) = poller {
            poller.stop.store(true, Ordering::Relaxed);
            let _ = poller.thread.join();
        }
    }

    /// The name and address of the pod that was the leader at the latest poll. The name includes how many times the pod
    /// has been created, as in `dkron-0.2`.
    pub fn leader(&self) -> Option<(String, IpAddr)> {
        lock(&self.observations).leaders.iter().next().map(|(instance, address)| (instance.clone(), *address))
    }

    /// Summarizes leadership between `from` and now.
    pub fn leadership_since(&self, from: Duration) -> LeadershipSummary {
        lock(&self.observations).timeline.summarize(from, self.clock.now())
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

fn is_leader(address: IpAddr) -> bool {
    http::get((address, super::HTTP_PORT), "/v1/isleader", REQUEST_TIMEOUT).is_ok_and(|answer| answer.status == 200)
}
