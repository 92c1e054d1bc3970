//! Checks that the leader label is corrected when a leader dies before its own sidecar can update the label.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use test_support::report::{Row, Times};

use crate::cluster::Cluster;
use crate::report::RowExt as _;
use crate::server_set::{ServerSet, expected_labels};

const LABEL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the simulated election lasts, which is about as long as one takes with real dkron.
const ELECTION_DURATION: Duration = Duration::from_secs(2);

/// The leader's node is lost, so its Pod object remains with the leader label set to `true`. The new leader's sidecar
/// must set that label to `false` within 5 s of the election.
pub fn clears_the_stale_label_of_a_killed_leader(cluster: &Cluster) -> Result<()> {
    let mut servers = ServerSet::start(cluster, "stale")?;
    let mut delays = Times::default();
    for (old_leader, new_leader) in [(0, 1), (1, 2), (2, 0)] {
        servers.set_leader(Some(old_leader));
        servers.wait_for_leader_label(Some(old_leader), LABEL_TIMEOUT)?;
        // Dropping the sidecar kills it without a graceful shutdown.
        servers.members[old_leader].sidecar = None;
        servers.set_leader(None);
        thread::sleep(ELECTION_DURATION);
        ensure!(
            servers.labels.current() == expected_labels(Some(old_leader)),
            "the labels changed before the election ended"
        );

        let elected_at = Instant::now();
        servers.set_leader(Some(new_leader));
        let cleared_at = servers.wait_for_leader_label(Some(new_leader), LABEL_TIMEOUT)?;
        delays.push(cleared_at.saturating_duration_since(elected_at));
        servers.start_sidecar(old_leader)?;
    }
    Row::new("the leader is killed, and its Pod object remains", "its label is cleared <= 5 s after the election")
        .measure("cleared after", &delays)
        .at_most(delays.longest(), Duration::from_secs(5), "clearing the stale label")
        .finish()
}
