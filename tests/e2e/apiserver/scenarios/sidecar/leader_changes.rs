//! Measures how quickly the leader label follows Raft leadership.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::cluster::Cluster;
use crate::figures::{Row, Times};
use crate::servers::{COUNT, Servers, expected};

const LEADER_CHANGES: usize = 100;

/// The requirement: how long the labels may be wrong after a leader change.
const UPDATE_LIMIT: Duration = Duration::from_millis(1500);

/// Much longer than [`UPDATE_LIMIT`], so that a slow update is still measured.
const LABEL_TIMEOUT: Duration = Duration::from_secs(20);

/// After each leader change, all labels are correct within 1.5 s. Two pods are never labelled as the leader for longer.
pub fn label_follows_100_leader_changes(cluster: &Cluster) -> Result<()> {
    let servers = Servers::start(cluster, "leader-changes")?;
    servers.lead(Some(0));
    servers.until_labelled(Some(0), LABEL_TIMEOUT)?;
    let mut delays = Times::default();
    for change in 1..=LEADER_CHANGES {
        let context = || format!("leader change {change}");
        let leader = (change + change / 7) % COUNT;
        if servers.labels.now() == expected(Some(leader)) {
            // This server is the leader already, so simulate an election that it wins again.
            servers.lead(None);
            servers.until_labelled(None, LABEL_TIMEOUT).with_context(context)?;
        }
        // Spread the changes over the 500 ms between two of the sidecar's polls of dkron.
        thread::sleep(Duration::from_millis((change as u64 * 37) % 500));
        let changed_at = Instant::now();
        servers.lead(Some(leader));
        let labelled_at = servers.until_labelled(Some(leader), LABEL_TIMEOUT).with_context(context)?;
        delays.push(labelled_at.saturating_duration_since(changed_at));
    }
    let overlap = servers.labels.longest_doubt();
    Row::new("the leader changes 100 times", "labels are correct in <= 1.5 s; two are never `true` for longer")
        .shows("correct after", &delays)
        .shows("longest time with two `true` labels", format!("{:.2} s", overlap.as_secs_f64()))
        .at_most(delays.longest(), UPDATE_LIMIT, "updating the labels")
        .at_most(overlap, UPDATE_LIMIT, "removing a second leader label")
        .finish()
}
