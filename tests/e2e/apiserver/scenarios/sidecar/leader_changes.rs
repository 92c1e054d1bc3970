//! Measures how quickly the leader label follows Raft leadership.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use test_support::report::{Row, Times};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::server_set::{SERVER_COUNT, ServerSet, expected_labels};

const LEADER_CHANGES: usize = 100;

/// The longest time for which the pods' leader labels may be wrong after a leader change.
const UPDATE_LIMIT: Duration = Duration::from_millis(1500);

/// How long to wait for the leader labels to be correct. Much longer than [`UPDATE_LIMIT`], so that a slow update is
/// still measured.
const LABEL_TIMEOUT: Duration = Duration::from_secs(20);

/// After each leader change, all leader labels are correct within 1.5 s. Two pods are never both labelled as the leader
/// for longer than that.
pub fn label_follows_100_leader_changes(cluster: &Cluster) -> Result<()> {
    let servers = ServerSet::start(cluster, "leader-changes")?;
    servers.set_leader(Some(0));
    servers.wait_for_leader_label(Some(0), LABEL_TIMEOUT)?;
    let mut delays = Times::default();
    for change in 1..=LEADER_CHANGES {
        let context = || format!("leader change {change}");
        let leader = (change + change / 7) % SERVER_COUNT;
        if servers.labels.current() == expected_labels(Some(leader)) {
            // The server chosen as the next leader is the leader already. Simulate an election that it wins again, by
            // first having no leader.
            servers.set_leader(None);
            servers.wait_for_leader_label(None, LABEL_TIMEOUT).with_context(context)?;
        }
        // The sidecar polls dkron every 500 ms. Vary the delay, so that the leader changes fall at different points
        // between two polls.
        thread::sleep(Duration::from_millis((change as u64 * 37) % 500));
        let changed_at = Instant::now();
        servers.set_leader(Some(leader));
        let labelled_at = servers.wait_for_leader_label(Some(leader), LABEL_TIMEOUT).with_context(context)?;
        delays.push(labelled_at.saturating_duration_since(changed_at));
    }
    let overlap = servers.labels.longest_leader_overlap();
    Row::new("the leader changes 100 times", "labels are correct in <= 1.5 s; two are never `true` for longer")
        .measure("correct after", &delays)
        .measure("longest time with two `true` labels", format!("{:.2} s", overlap.as_secs_f64()))
        .at_most(delays.longest(), UPDATE_LIMIT, "updating the labels")
        .at_most(overlap, UPDATE_LIMIT, "removing a second leader label")
        .finish()
}
