//! Somebody who asks for the leader all the time, as users of dkron's API do.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, anyhow};
use dkron_ha::common::names::port::DKRON_HTTP;

use crate::pod_client;
use crate::servers::Servers;

const PAUSE: Duration = Duration::from_millis(25);

/// A person gives up later; what takes longer counts as no answer.
const PATIENCE: Duration = Duration::from_millis(500);

/// What was seen.
#[derive(Clone, Debug, Default)]
pub struct Seen {
    /// Requests.
    pub asked: u32,
    /// From an answer of a leader to the next one, the longest.
    pub longest_gap: Duration,
    /// When that began.
    since: Option<SystemTime>,
    /// Answers of a server that does not lead.
    pub of_followers: u32,
    /// Names of the leaders, one after the other.
    pub leaders: Vec<String>,
}

impl Seen {
    /// How often another server led than before.
    pub fn changes(&self) -> usize {
        self.leaders.len().saturating_sub(1)
    }

    /// The moment to look for in the logs.
    pub fn gap_began(&self) -> String {
        let since = self.since.and_then(|since| since.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        let second = since.as_secs() % 86400;
        format!("{:02}:{:02}:{:02}.{:03}", second / 3600, second / 60 % 60, second % 60, since.subsec_millis())
    }

    /// One that has just ended.
    fn gap(&mut self, length: Duration) {
        if length > self.longest_gap {
            (self.longest_gap, self.since) = (length, SystemTime::now().checked_sub(length));
        }
    }
}

/// Asks until it is told to stop.
pub struct Watcher {
    stop: Arc<AtomicBool>,
    /// What it saw, and when the last answer of a leader came.
    thread: JoinHandle<(Seen, Instant)>,
}

impl Watcher {
    /// Begins; somebody leads.
    pub fn of(servers: &Servers<'_>) -> Result<Self> {
        let service = servers.leader_service()?;
        Ok(Self::begin(move || Ok(vec![service])))
    }

    /// The same, asking each pod: plain servers have no Service that leads to the leader, and some nodes no way to it.
    pub fn of_pods(servers: &Servers<'_>) -> Self {
        let (kubectl, namespace) = (servers.kubectl.clone(), servers.namespace.clone());
        Self::begin(move || {
            let pods = kubectl.list_json("pods", &namespace)?;
            Ok(pods.iter().filter_map(|pod| pod["status"]["podIP"].as_str()?.parse().ok()).collect())
        })
    }

    fn begin(addresses: impl Fn() -> Result<Vec<Ipv4Addr>> + Send + 'static) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&stop);
        Self { stop, thread: thread::spawn(move || watch(&told, addresses)) }
    }

    /// Ends, and tells what it saw.
    pub fn seen(self) -> Result<Seen> {
        self.stop.store(true, Ordering::Relaxed);
        let stopped = Instant::now();
        let (mut seen, last) = self.thread.join().map_err(|_| anyhow!("the watcher panicked"))?;
        seen.gap(stopped.saturating_duration_since(last));
        Ok(seen)
    }
}

/// Asks each address by itself: one that is gone must not make a gap of the others' answers.
fn watch(stop: &AtomicBool, addresses: impl Fn() -> Result<Vec<Ipv4Addr>>) -> (Seen, Instant) {
    let shared = Mutex::new((Seen::default(), Instant::now()));
    let mut known = BTreeSet::new();
    thread::scope(|scope| {
        while !stop.load(Ordering::Relaxed) {
            // Whoever cannot be asked for more is asked again.
            for address in addresses().unwrap_or_default() {
                if known.insert(address) {
                    let shared = &shared;
                    scope.spawn(move || {
                        while !stop.load(Ordering::Relaxed) {
                            ask(address, shared);
                            thread::sleep(PAUSE);
                        }
                    });
                }
            }
            thread::sleep(PATIENCE);
        }
    });
    shared.into_inner().unwrap_or_else(PoisonError::into_inner)
}

fn ask(address: Ipv4Addr, shared: &Mutex<(Seen, Instant)>) {
    let answer = pod_client::get((address, DKRON_HTTP), "/v1/isleader", PATIENCE).map(|answer| answer.status);
    let leader = matches!(answer, Ok(200)).then(|| pod_client::leader(address, PATIENCE)).flatten();
    let (seen, last) = &mut *shared.lock().unwrap_or_else(PoisonError::into_inner);
    seen.asked += 1;
    match answer {
        Ok(200) => {
            seen.gap(last.elapsed());
            *last = Instant::now();
            seen.leaders.extend(leader.filter(|leader| seen.leaders.last() != Some(leader)));
        }
        Ok(404) => seen.of_followers += 1,
        _ => {}
    }
}
