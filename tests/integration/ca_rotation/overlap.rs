//! During a rotation, the old and the new CA must both be trusted. Each test covers one rule that this depends on.

use std::sync::Arc;
use std::time::Duration;

use dkron_ha::pki::Jitter;
use dkron_ha::pki::ca::ca_set::{CaSet, MAX_PREVIOUS_CAS};
use dkron_ha::pki::ca::rotation::CA_COMMON_NAME;
use dkron_ha::pki::ca::step::{ObservedState, SecretState, Step, StoredSecret};
use dkron_ha::pki::ca::{Rotation, WebhookConfigState};

use crate::api_server::{MockApiServer, NAMESPACE, SERVICE};
use crate::cluster::{Cluster, create_ca, create_named_ca};
use crate::replica::{read_clocks, wall_clock};

const MINUTE: Duration = Duration::from_secs(60);

/// Starts a healthy cluster whose `caBundle` already holds as many previous CAs as it can keep.
fn start_with_full_bundle(replicas: usize) -> Cluster {
    let mut cluster = Cluster::new(MockApiServer::freshly_installed(), 3, 1);
    cluster.store_aged_ca(1, MAX_PREVIOUS_CAS);
    cluster.start_replicas(replicas);
    cluster.run_until_healthy(MINUTE).expect("the cluster did not become healthy at startup");
    cluster
}

fn force_rotation(cluster: &mut Cluster) {
    cluster.log("the Secret is deleted");
    cluster.delete_secret();
}

#[test]
fn a_replica_that_missed_a_ca_keeps_it_in_the_bundle() {
    let mut cluster = start_with_full_bundle(2);
    cluster.replicas[0].is_partitioned = true;
    force_rotation(&mut cluster);
    cluster.run_for(4 * MINUTE);
    assert_eq!(cluster.counts.reissued_leaves, 1, "{}", cluster.event_log());
    // Replica 0 was partitioned from the API server and missed the first CA rotation. Reconnect it and partition
    // replica 1, so that only replica 0 can recreate the Secret when it is deleted again.
    cluster.replicas[0].is_partitioned = false;
    cluster.replicas[1].is_partitioned = true;
    force_rotation(&mut cluster);
    cluster.run_for(4 * MINUTE);
    assert_eq!(cluster.counts.forced_cas, 2, "{}", cluster.event_log());
    assert!(cluster.trust_losses.is_empty(), "{:#?}\n{}", cluster.trust_losses, cluster.event_log());
    assert!(cluster.failed_handshakes.is_empty(), "{:#?}\n{}", cluster.failed_handshakes, cluster.event_log());
}

/// Starts two replicas that find a built-in CA in the `caBundle`, and only another CA, named `name`, in the Secret.
/// Returns the CAs in the Secret once the replicas have settled.
fn start_with_displaced_ca(name: &str) -> CaSet {
    let published = create_ca(0);
    let stored = CaSet::new(Arc::new(create_named_ca(name, 0)), []);
    let mut cluster = Cluster::new(MockApiServer::freshly_installed(), 1, 1);
    cluster.edit(|api| api.edit_ca_bundles(|_, ca_bundle| *ca_bundle = published.certificate_pem().into()));
    cluster.edit(|api| api.edit_secret(|secret| stored.write_to(&mut secret.data)));
    cluster.start_replicas(2);
    cluster.run_for(4 * MINUTE);
    assert!(cluster.is_healthy() && cluster.failed_handshakes.is_empty(), "{}", cluster.event_log());
    let settled = cluster.api.stored_cas().expect("the Secret has no CA");
    assert_eq!(settled.current().certificate(), stored.current().certificate());
    settled
}

#[test]
fn a_new_replica_keeps_a_published_ca_that_another_built_in_ca_has_displaced() {
    assert_eq!(start_with_displaced_ca(CA_COMMON_NAME).previous().len(), 1);
}

#[test]
fn a_new_replica_adds_no_ca_to_the_users_own() {
    assert_eq!(start_with_displaced_ca("the user's CA").previous().len(), 0);
}

#[test]
fn a_wall_clock_jump_does_not_promote_the_next_ca_early() {
    let mut cluster = start_with_full_bundle(2);
    force_rotation(&mut cluster);
    while !cluster.api.has_published_next_ca() {
        cluster.run_for(Duration::from_millis(100));
    }
    cluster.run_for(Duration::from_secs(5));
    cluster.replicas.iter_mut().for_each(|replica| replica.skew_seconds += 3_600);
    // Touch the webhook configuration, so that every replica reconciles.
    cluster.edit(|api| api.edit_ca_bundles(|_, _| ()));
    cluster.run_for(Duration::from_secs(15));
    let is_promoted = |cluster: &Cluster| cluster.api.stored_cas().is_some_and(|cas| cas.next().is_none());
    assert!(!is_promoted(&cluster), "the next CA was promoted within 20 s, not after 30 s\n{}", cluster.event_log());
    cluster.run_for(2 * MINUTE);
    assert!(is_promoted(&cluster), "the next CA was not promoted\n{}", cluster.event_log());
}

#[test]
fn does_not_write_the_secret_before_reading_the_webhook_configuration() {
    for secret in [SecretState::Absent, SecretState::Present(StoredSecret::default())] {
        let now = Duration::ZERO;
        let mut rotation = Rotation::new(SERVICE, NAMESPACE, wall_clock(now, 0), Jitter::NONE)
            .expect("failed to generate the initial certificate");
        let mut choose_step = |config| {
            let observed = ObservedState { webhook_config: config, secret: secret.clone() };
            rotation.next_step(&observed, read_clocks(now, 0)).expect("the rotation failed to choose a step")
        };
        let unread = WebhookConfigState::Unread("the API server is down".into());
        assert!(matches!(choose_step(unread), Step::Wait(_)));
        let installed = MockApiServer::freshly_installed().read_webhook_config();
        assert!(matches!(choose_step(installed), Step::CreateSecret { .. } | Step::ReplaceSecret { .. }));
    }
}
