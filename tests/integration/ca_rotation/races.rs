//! Replicas start at the same time, with random API latency, while the Secret is deleted or corrupted. No replica may
//! publish a `caBundle` that stops trusting another replica's certificate, and all must end up with the same CA.

use std::time::{Duration, Instant};

use dkron_ha::pki::ca::ca_set::CURRENT_KEY;
use test_support::cases;

use crate::api_server::MockApiServer;
use crate::cluster::{Cluster, Timing};

/// The time allowed for recovery after the last fault. It covers slow requests, and the replicas' backoff after
/// repeated repairs.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(400);

#[test]
#[ignore = "slow"]
fn slow_racing_replicas_never_break_each_others_certificates() {
    let started = Instant::now();
    let seeds = cases::seeds(30);
    let schedules = seeds.end - seeds.start;
    let mut handshakes = 0;
    let mut ca_rotations = 0;
    let mut slowest_recovery = Duration::ZERO;
    for seed in seeds {
        let cluster = run_schedule(seed, &mut slowest_recovery);
        handshakes += cluster.counts.handshakes;
        ca_rotations += cluster.counts.ca_rotations();
    }
    println!(
        "ran {schedules} race schedules in {:.0} s: {ca_rotations} CA rotations, {handshakes} handshakes, \
         slowest recovery {:.0} s",
        started.elapsed().as_secs_f64(),
        slowest_recovery.as_secs_f64()
    );
}

/// In these schedules the Secret is lost during the first installation, and a replica that has not seen the first
/// `caBundle` creates another CA.
#[test]
fn a_second_first_ca_does_not_replace_the_published_one() {
    for seed in [88, 574, 680, 819, 901, 948] {
        run_schedule(seed, &mut Duration::default());
    }
}

/// Runs and checks the random sequence of faults that `seed` determines.
fn run_schedule(seed: u64, slowest_recovery: &mut Duration) -> Cluster {
    let mut cluster = Cluster::new(MockApiServer::freshly_installed(), 2, seed);
    cluster.timing = Timing {
        max_api_latency: Duration::from_millis(cluster.random.u64(1..=8_000)),
        max_propagation_delay: Duration::from_secs(10),
        mean_call_interval: Duration::from_secs(10),
    };
    for _ in 0..cluster.random.u64(2..=4) {
        cluster.start_replicas(1);
    }
    cluster.skew_clocks(3_600);
    for _ in 0..cluster.random.u64(0..=4) {
        let delay_millis = cluster.random.u64(0..=90_000);
        cluster.run_for(Duration::from_millis(delay_millis));
        inject_random_fault(&mut cluster);
    }
    cluster.edit(|api| api.is_down = false);
    let recovery_time = cluster
        .run_until_healthy(RECOVERY_TIMEOUT)
        .unwrap_or_else(|| panic!("seed {seed}: the cluster is unhealthy: {}", cluster.api.describe()));
    *slowest_recovery = recovery_time.max(*slowest_recovery);
    let event_log = cluster.event_log();
    assert!(cluster.trust_losses.is_empty(), "seed {seed}: {:#?}\n{event_log}", cluster.trust_losses);
    assert!(cluster.failed_handshakes.is_empty(), "seed {seed}: {:#?}\n{event_log}", cluster.failed_handshakes);
    cluster
}

fn inject_random_fault(cluster: &mut Cluster) {
    let victim = cluster.random.usize(..cluster.replicas.len());
    match cluster.random.u64(..5) {
        0 => {
            cluster.log("the Secret is deleted");
            cluster.delete_secret();
        }
        1 => {
            cluster.log("the CA's key is overwritten");
            cluster
                .edit(|api| api.edit_secret(|secret| _ = secret.data.insert(CURRENT_KEY.into(), b"garbage".to_vec())));
        }
        2 => {
            cluster.log(&format!("replica {victim} restarts"));
            cluster.restart_replica(victim);
        }
        3 => {
            cluster.log("the API server goes down or comes back");
            cluster.edit(|api| api.is_down = !api.is_down);
        }
        _ => {
            cluster.log("another replica starts");
            cluster.start_replicas(1);
        }
    }
}
