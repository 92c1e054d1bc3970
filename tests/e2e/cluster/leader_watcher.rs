//! Polls dkron for its leader in the background, to measure the outages that a client of dkron's API would notice.

use std::net::IpAddr;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use dkron_ha::common::names::port::DKRON_HTTP;
use k8s_openapi::jiff::Timestamp;
use test_support::leadership::Observer;

use crate::servers::Servers;

/// How often the watcher looks for new addresses to poll.
const DISCOVERY_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Debug)]
pub struct LeaderStats {
    /// The longest time between two consecutive responses from a leader.
    pub longest_gap: Duration,
    /// When that time began, which helps to find it in the logs.
    pub longest_gap_start: Timestamp,
    changes: usize,
}

impl LeaderStats {
    pub fn leader_changes(&self) -> usize {
        self.changes
    }
}

pub struct LeaderWatcher {
    observer: Arc<Observer>,
    started_at: Timestamp,
}

impl LeaderWatcher {
    /// Starts polling through the Service that routes to the dkron leader. The dkron cluster must have a leader.
    pub fn via_service(servers: &Servers<'_>) -> Result<Self> {
        let service = servers.leader_service()?;
        let watcher = Self::new();
        watcher.observer.start_polling_service((service, DKRON_HTTP).into());
        Ok(watcher)
    }

    /// Starts polling each pod directly. Use this if the Service that routes to the leader is unsuitable: servers
    /// without dkron-ha have no such Service, and while a node is down it may not reach the leader.
    pub fn via_pods(servers: &Servers<'_>) -> Self {
        let watcher = Self::new();
        let observer = Arc::downgrade(&watcher.observer);
        let kubectl = servers.kubectl.clone();
        let namespace = servers.namespace.clone();
        thread::spawn(move || {
            loop {
                // Ignore a failure to list the pods, because the next iteration lists them again.
                let pods = kubectl.list_json("pods", &namespace).unwrap_or_default();
                let Some(observer) = observer.upgrade() else { return };
                for address in pods.iter().filter_map(|pod| pod["status"]["podIP"].as_str()?.parse::<IpAddr>().ok()) {
                    observer.start_polling(&address.to_string(), address);
                }
                drop(observer);
                thread::sleep(DISCOVERY_INTERVAL);
            }
        });
        watcher
    }

    fn new() -> Self {
        Self { observer: Arc::new(Observer::new(Instant::now(), drop)), started_at: Timestamp::now() }
    }

    /// Stops polling, and returns the results. The times before the first and after the last response from a leader
    /// also count as periods without a leader.
    pub fn finish(self) -> Result<LeaderStats> {
        let first_response = self.observer.first_leader_after(Duration::ZERO).context("no leader ever responded")?;
        let leadership = self.observer.leadership_since(Duration::ZERO);
        let gap_start =
            if first_response > leadership.longest_gap() { Duration::ZERO } else { leadership.longest_gap_start };
        Ok(LeaderStats {
            longest_gap: leadership.longest_gap().max(first_response),
            longest_gap_start: self.started_at + gap_start,
            changes: leadership.changes,
        })
    }
}
