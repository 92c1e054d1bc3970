//! No handshake may fail while leaf certificates and CAs are rotated, although API servers use old and new bundles at
//! the same time, and clocks are skewed by up to an hour.
//!
//! The test simulates one installation of the webhook after another, each with its own random seed. Each installation
//! starts with a CA that is old enough to become due for renewal after a few renewals of leaf certificates. That way
//! some CAs are rotated because of their age, while others are rotated because the test deletes the Secret.
//!
//! Each round of the simulation triggers one rotation. The Secret is deleted at most once per round, and a network
//! partition lasts for one round. A partitioned replica thus never misses more CAs than the bundle keeps
//! ([`MAX_PREVIOUS_CAS`]).

use std::time::{Duration, Instant};

use dkron_ha::pki::ca::ca_set::MAX_PREVIOUS_CAS;
use test_support::cases;

use crate::api_server::MockApiServer;
use crate::cluster::{Cluster, Timing};
use crate::counts::Counts;

const HOUR_SECONDS: u64 = 3_600;

/// The time in which a cluster settles after any disturbance. It covers several reconciles and the propagation delay of
/// a new `caBundle`.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(150);

const ROUNDS_PER_INSTALLATION: usize = 12;

/// How often each disturbance, such as a network partition or a deletion of the Secret, has occurred in all simulated
/// installations together.
#[derive(Default)]
struct Disturbances {
    deletions: usize,
    restarts: usize,
    partitions: usize,
    /// The number of simulated installations whose `caBundle` started with the maximum number of previous CAs.
    full_bundles: usize,
}

#[test]
#[ignore = "slow"]
fn slow_no_handshake_fails_while_leaf_certificates_and_cas_are_rotated() {
    let target_leaves = cases::count(40).try_into().expect("a small number");
    let started = Instant::now();
    let mut total = Counts::default();
    let mut disturbances = Disturbances::default();
    let mut simulated_time = Duration::ZERO;
    let first_seed = cases::seed().unwrap_or(0);
    let mut seed = first_seed;
    while !total.has_reached(target_leaves) {
        let cluster = simulate_installation(seed, &mut disturbances);
        total += cluster.counts;
        simulated_time += cluster.now;
        seed += 1;
    }
    let Counts { renewed_leaves, reissued_leaves, renewed_cas, forced_cas, handshakes } = total;
    let Disturbances { deletions, restarts, partitions, full_bundles } = disturbances;
    let installations = seed - first_seed;
    let years = simulated_time.as_secs_f64() / 86_400.0 / 365.0;
    println!(
        "simulated {years:.0} years in {installations} installations with 3 replicas and 3 API servers, in {:.0} s\n\
         leaf certificates: {renewed_leaves} renewed, {reissued_leaves} reissued by a new CA\n\
         CAs: {renewed_cas} renewed, {forced_cas} replaced after {deletions} deletions of the Secret\n\
         disturbances: {full_bundles} starts with a full bundle, {restarts} restarts, {partitions} partitions, \
         clock skew of up to an hour\n\
         handshakes: {handshakes}, of which 0 failed",
        started.elapsed().as_secs_f64()
    );
}

/// Simulates and checks one installation. The seed determines all of its disturbances.
fn simulate_installation(seed: u64, disturbances: &mut Disturbances) -> Cluster {
    let mut cluster = Cluster::new(MockApiServer::freshly_installed(), 3, seed);
    let ca_age_days = cluster.random.u64(212..=230);
    let has_full_bundle = cluster.random.u8(..2) == 0;
    disturbances.full_bundles += usize::from(has_full_bundle);
    cluster.store_aged_ca(ca_age_days, if has_full_bundle { MAX_PREVIOUS_CAS } else { 0 });
    cluster.start_replicas(3);
    cluster.skew_clocks(HOUR_SECONDS);
    cluster.run_until_healthy(SETTLE_TIMEOUT).expect("the cluster did not become healthy at startup");
    for _ in 0..ROUNDS_PER_INSTALLATION {
        run_round(&mut cluster, disturbances);
        let is_healthy = cluster.run_until_healthy(SETTLE_TIMEOUT).is_some();
        let Cluster { api, failed_handshakes, trust_losses, .. } = &cluster;
        assert!(is_healthy, "seed {seed}: the cluster is unhealthy: {}\n{}", api.describe(), cluster.event_log());
        assert!(failed_handshakes.is_empty(), "seed {seed}: {failed_handshakes:#?}\n{}", cluster.event_log());
        assert!(trust_losses.is_empty(), "seed {seed}: {trust_losses:#?}\n{}", cluster.event_log());
    }
    cluster
}

/// Triggers a rotation, and adds random faults to it.
fn run_round(cluster: &mut Cluster, disturbances: &mut Disturbances) {
    // Make the API servers slow in one of four rounds. Even then, they see a new `caBundle` well before a replica
    // serves a certificate that needs it.
    cluster.timing = if cluster.random.u8(..4) == 0 {
        Timing {
            max_api_latency: Duration::from_secs(6),
            max_propagation_delay: Duration::from_secs(20),
            ..Timing::default()
        }
    } else {
        Timing::default()
    };
    cluster.skew_clocks(HOUR_SECONDS);
    let victim = cluster.random.usize(..3);
    if cluster.random.u8(..6) == 0 {
        cluster.replicas[victim].is_partitioned = true;
        disturbances.partitions += 1;
        cluster.log(&format!("replica {victim} is partitioned from the API server"));
    }
    if cluster.random.u8(..9) == 0 {
        cluster.delete_secret();
        disturbances.deletions += 1;
        cluster.log("the Secret is deleted");
        if cluster.random.u8(..3) == 0 {
            let delay_seconds = cluster.random.u64(0..=60);
            cluster.run_for(Duration::from_secs(delay_seconds));
            cluster.skew_clocks(HOUR_SECONDS);
        }
    } else {
        // Jump to a time up to 12 hours before the next certificate renewal is due. Jitter spreads the replicas'
        // renewals over these hours, so some replicas renew in this round and others later.
        let lead_seconds = cluster.random.u64(0..=12 * HOUR_SECONDS);
        cluster.skip_to_next_renewal(Duration::from_secs(lead_seconds));
        cluster.log("time jumps ahead to the next renewal");
    }
    if cluster.random.u8(..4) == 0 {
        let delay_seconds = cluster.random.u64(1..=60);
        cluster.run_for(Duration::from_secs(delay_seconds));
        cluster.restart_replica(victim);
        disturbances.restarts += 1;
        cluster.log(&format!("replica {victim} restarts"));
    }
    cluster.run_for(SETTLE_TIMEOUT);
    if std::mem::take(&mut cluster.replicas[victim].is_partitioned) {
        cluster.replicas[victim].notify_config_changed(cluster.now);
        cluster.log(&format!("replica {victim} can reach the API server again"));
    }
}
