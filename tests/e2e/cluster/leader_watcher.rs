//! Polls dkron for its leader in the background, to measure the outages that a client of dkron's API would notice.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, anyhow};
use dkron_ha::common::names::port::DKRON_HTTP;
use test_support::{http, pod_client};

use crate::servers::Servers;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// The timeout for each request to dkron. A slower response counts as no response.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// How often the watcher looks for new addresses to poll.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Debug, Default)]
pub struct LeaderStats {
    pub requests: u32,
    /// The longest time between two consecutive responses from a leader.
    pub longest_gap: Duration,
    longest_gap_started_at: Option<SystemTime>,
    /// How many requests were answered by a server that was not the leader.
    pub follower_responses: u32,
    /// The names of the successive leaders.
    pub leaders: Vec<String>,
}

impl LeaderStats {
    pub fn leader_changes(&self) -> usize {
        self.leaders.len().saturating_sub(1)
    }

    /// Formats the start of the longest gap between responses from a leader as a UTC time of day, so that it can be
    /// found in the logs.
    pub fn format_gap_start(&self) -> String {
        let time =
            self.longest_gap_started_at.and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        let second = time.as_secs() % 86400;
        format!("{:02}:{:02}:{:02}.{:03}", second / 3600, second / 60 % 60, second % 60, time.subsec_millis())
    }

    /// Records a period without a response from a leader. The period has just ended, and lasted for `length`.
    fn record_gap(&mut self, length: Duration) {
        if length > self.longest_gap {
            self.longest_gap = length;
            self.longest_gap_started_at = SystemTime::now().checked_sub(length);
        }
    }
}

/// The state that the polling threads share.
struct PollState {
    stats: LeaderStats,
    last_leader_response: Instant,
}

pub struct LeaderWatcher {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<PollState>,
}

impl LeaderWatcher {
    /// Starts polling through the Service that routes to the dkron leader. The dkron cluster must have a leader.
    pub fn via_service(servers: &Servers<'_>) -> Result<Self> {
        let service = servers.leader_service()?;
        Ok(Self::start(move || Ok(vec![service])))
    }

    /// Starts polling each pod directly. Use this if the Service that routes to the leader is unsuitable: servers
    /// without dkron-ha have no such Service, and while a node is down it may not reach the leader.
    pub fn via_pods(servers: &Servers<'_>) -> Self {
        let kubectl = servers.kubectl.clone();
        let namespace = servers.namespace.clone();
        Self::start(move || {
            let pods = kubectl.list_json("pods", &namespace)?;
            Ok(pods.iter().filter_map(|pod| pod["status"]["podIP"].as_str()?.parse().ok()).collect())
        })
    }

    fn start(list_addresses: impl Fn() -> Result<Vec<Ipv4Addr>> + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let thread_stop = Arc::clone(&stop);
        Self { stop, thread: thread::spawn(move || poll_until_stopped(&thread_stop, list_addresses)) }
    }

    /// Stops polling, and returns the results. The time since the last response from a leader also counts as a period
    /// without a leader.
    pub fn finish(self) -> Result<LeaderStats> {
        self.stop.store(true, Ordering::Relaxed);
        let stopped_at = Instant::now();
        let PollState { mut stats, last_leader_response } =
            self.thread.join().map_err(|_| anyhow!("the leader watcher panicked"))?;
        stats.record_gap(stopped_at.saturating_duration_since(last_leader_response));
        Ok(stats)
    }
}

/// Polls each address from its own thread, so that timeouts on a dead address do not look like a period without a
/// leader.
fn poll_until_stopped(stop: &AtomicBool, list_addresses: impl Fn() -> Result<Vec<Ipv4Addr>>) -> PollState {
    let state = Mutex::new(PollState { stats: LeaderStats::default(), last_leader_response: Instant::now() });
    let mut polled_addresses = BTreeSet::new();
    thread::scope(|scope| {
        while !stop.load(Ordering::Relaxed) {
            // Ignore a failure to list the addresses to poll, because the next iteration lists them again.
            for address in list_addresses().unwrap_or_default() {
                if polled_addresses.insert(address) {
                    let state = &state;
                    scope.spawn(move || {
                        while !stop.load(Ordering::Relaxed) {
                            poll_once(address, state);
                            thread::sleep(POLL_INTERVAL);
                        }
                    });
                }
            }
            thread::sleep(DISCOVERY_INTERVAL);
        }
    });
    state.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn poll_once(address: Ipv4Addr, state: &Mutex<PollState>) {
    let status = http::get((address, DKRON_HTTP), "/v1/isleader", REQUEST_TIMEOUT).map(|response| response.status);
    let leader = matches!(status, Ok(200)).then(|| pod_client::leader(address, REQUEST_TIMEOUT)).flatten();
    let PollState { stats, last_leader_response } = &mut *state.lock().unwrap_or_else(PoisonError::into_inner);
    stats.requests += 1;
    match status {
        Ok(200) => {
            stats.record_gap(last_leader_response.elapsed());
            *last_leader_response = Instant::now();
            let new_leader = leader.filter(|leader| stats.leaders.last() != Some(leader));
            stats.leaders.extend(new_leader);
        }
        Ok(404) => stats.follower_responses += 1,
        _ => {}
    }
}
