//! Serf's periodic work: gossip, probes, declaring suspect members dead, and reconnecting to failed members.

use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::table::{Liveness, MemberRecord, MergeOutcome};
use super::{DatagramKind, Serf};
use crate::sync::lock;

const TICK_INTERVAL: Duration = Duration::from_millis(50);
pub(super) const GOSSIP_INTERVAL: Duration = Duration::from_millis(200);

/// The number of random members that receive each round of gossip.
const GOSSIP_FANOUT: usize = 3;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a member stays suspect before it is declared dead. memberlist uses four probe intervals for clusters of up
/// to ten members.
const SUSPICION_TIMEOUT: Duration = Duration::from_secs(4);

/// How often Serf tries to reach failed members at their last known address.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(30);

impl Serf {
    /// Runs Serf's periodic work until Serf shuts down: gossips, declares suspect members dead, removes expired
    /// members, reconnects to failed ones, and delivers the buffered member events.
    pub(super) fn run_timer_loop(self: &Arc<Self>) {
        let mut last_gossip = Instant::now();
        let mut last_reconnect = Instant::now();
        while !self.is_shut_down() {
            thread::sleep(TICK_INTERVAL);
            let now = Instant::now();
            if now.duration_since(last_gossip) >= GOSSIP_INTERVAL {
                last_gossip = now;
                self.gossip(GOSSIP_FANOUT);
            }
            let expired_suspects = lock(&self.table).expired_suspects(SUSPICION_TIMEOUT, now);
            for name in expired_suspects {
                let outcome = lock(&self.table).downgrade(&name, Liveness::Dead, now);
                self.handle_outcome(outcome);
            }
            let reap_events = lock(&self.table).reap(self.reconnect_timeout, now);
            self.handle_outcome(MergeOutcome::from_events(reap_events));
            if now.duration_since(last_reconnect) >= RECONNECT_INTERVAL {
                last_reconnect = now;
                self.reconnect_to_failed_members();
            }
            let batches = lock(&self.coalescer).take_due(now);
            for batch in batches {
                let _ = self.events.send(batch);
            }
        }
    }

    /// Sends this node's list of Serf members to at most `max_peers` random live members.
    fn gossip(&self, max_peers: usize) {
        let mut peers = lock(&self.table).live_peers();
        fastrand::shuffle(&mut peers);
        for peer in peers.iter().take(max_peers) {
            self.send_datagram(peer.address(), DatagramKind::Gossip);
        }
    }

    pub(super) fn gossip_to_all(&self) {
        self.gossip(usize::MAX);
    }

    fn reconnect_to_failed_members(self: &Arc<Self>) {
        let records = lock(&self.table).all_records();
        for record in records.into_iter().filter(|record| record.liveness == Liveness::Dead) {
            let serf = Arc::clone(self);
            thread::spawn(move || serf.sync_with(record.address()));
        }
    }

    /// Probes the live members in random order, one per [`PROBE_INTERVAL`], until Serf shuts down. A member that does
    /// not answer becomes suspect.
    pub(super) fn run_probe_loop(self: &Arc<Self>) {
        let mut peers_to_probe: Vec<MemberRecord> = Vec::new();
        while !self.is_shut_down() {
            let started_at = Instant::now();
            if peers_to_probe.is_empty() {
                peers_to_probe = lock(&self.table).live_peers();
                fastrand::shuffle(&mut peers_to_probe);
            }
            if let Some(peer) = peers_to_probe.pop() {
                let probe_id = fastrand::u64(..);
                self.send_datagram(peer.address(), DatagramKind::Ping { target: peer.name.clone(), probe_id });
                thread::sleep(PROBE_TIMEOUT);
                let is_acked = lock(&self.acked_probes).remove(&probe_id);
                if !is_acked && !self.retry_probe(&peer, probe_id, started_at) {
                    let outcome = lock(&self.table).downgrade(&peer.name, Liveness::Suspect, Instant::now());
                    self.handle_outcome(outcome);
                    self.gossip_to_all();
                }
            }
            thread::sleep(PROBE_INTERVAL.saturating_sub(started_at.elapsed()));
        }
    }

    /// Pings `peer` again, and returns whether it answered before the probe interval ended.
    ///
    /// This takes the place of memberlist's indirect probes, which also give a member until the end of the interval.
    fn retry_probe(&self, peer: &MemberRecord, probe_id: u64, started_at: Instant) -> bool {
        self.send_datagram(peer.address(), DatagramKind::Ping { target: peer.name.clone(), probe_id });
        thread::sleep(PROBE_INTERVAL.saturating_sub(started_at.elapsed()));
        lock(&self.acked_probes).remove(&probe_id)
    }
}
