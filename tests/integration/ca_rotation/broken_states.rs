//! Broken states, such as a damaged CA Secret or `caBundle`, that the webhook's replicas find at startup or that occur
//! while they run. The replicas must repair each one without manual help, so that all of them become ready and their
//! certificates verify against the `caBundle`.

use std::time::Duration;

use dkron_ha::pki::CertificateAuthority;
use dkron_ha::pki::ca::ca_set::{CURRENT_CERTIFICATE, CURRENT_KEY, PREVIOUS_CERTIFICATES, SecretData};
use dkron_ha::pki::ca::webhook_config::{Webhook, WebhookConfig};
use dkron_ha::pki::issue::LEAF_LIFETIME;

use crate::api_server::{HOST, MockApiServer};
use crate::cluster::{Cluster, create_ca, create_named_ca};
use crate::replica::wall_clock;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// The time that the replicas get to repair any one broken state. It starts once the API server accepts requests again.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(90);

/// Puts a cluster into a broken state.
type Damage = fn(&mut Cluster);

/// Sets these keys of the Secret, and creates the Secret if it is missing.
fn write_secret(cluster: &mut Cluster, entries: &[(&str, &str)]) {
    let data: SecretData = entries.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec())).collect();
    cluster.edit(|api| api.edit_secret(|secret| secret.data.extend(data)));
}

fn write_ca(cluster: &mut Cluster, ca: &CertificateAuthority) {
    write_secret(
        cluster,
        &[(CURRENT_CERTIFICATE, ca.certificate_pem()), (CURRENT_KEY, &ca.key_pem()), (PREVIOUS_CERTIFICATES, "")],
    );
}

fn write_ca_bundles(cluster: &mut Cluster, text: &str) {
    cluster.edit(|api| api.edit_ca_bundles(|_, ca_bundle| *ca_bundle = text.into()));
}

/// Deletes the CA Secret while replica 0's clock is wrong by `skew_seconds` and replica 1 cannot reach the API server.
/// Replica 0 therefore creates the new CA, using its wrong clock.
fn rotate_with_skewed_clock(cluster: &mut Cluster, skew_seconds: i64) {
    cluster.replicas[0].skew_seconds = skew_seconds;
    cluster.replicas[1].is_partitioned = true;
    cluster.delete_secret();
    cluster.run_for(Duration::from_secs(70));
    cluster.replicas[1].is_partitioned = false;
}

/// Broken states that exist before any webhook replica starts, each with its name and the function that sets it up.
/// That function starts the replicas itself if the setup needs a replica to wait for something.
const AT_STARTUP: &[(&str, Damage)] = &[
    ("no Secret and no caBundle yet", |_| ()),
    ("empty Secret", |cluster| write_secret(cluster, &[])),
    ("Secret with unrelated data", |cluster| write_secret(cluster, &[("password", "x")])),
    ("Secret with garbage", |cluster| {
        write_secret(
            cluster,
            &[(CURRENT_CERTIFICATE, "garbage"), (CURRENT_KEY, "garbage"), (PREVIOUS_CERTIFICATES, "garbage")],
        );
    }),
    ("certificate without a key", |cluster| {
        write_secret(cluster, &[(CURRENT_CERTIFICATE, create_ca(0).certificate_pem())]);
    }),
    ("key without a certificate", |cluster| write_secret(cluster, &[(CURRENT_KEY, &create_ca(0).key_pem())])),
    ("key of another certificate", |cluster| {
        write_secret(
            cluster,
            &[(CURRENT_CERTIFICATE, create_ca(0).certificate_pem()), (CURRENT_KEY, &create_ca(0).key_pem())],
        );
    }),
    ("truncated certificate", |cluster| {
        let ca = create_ca(0);
        write_secret(
            cluster,
            &[
                (CURRENT_CERTIFICATE, &ca.certificate_pem()[..ca.certificate_pem().len() / 2]),
                (CURRENT_KEY, &ca.key_pem()),
            ],
        );
    }),
    ("leaf certificate instead of a CA", |cluster| {
        let now = wall_clock(Duration::ZERO, 0);
        let leaf =
            create_ca(0).sign_leaf(&[HOST.into()], now, LEAF_LIFETIME).expect("failed to sign a leaf certificate");
        write_secret(cluster, &[(CURRENT_CERTIFICATE, &leaf.certificate_pem), (CURRENT_KEY, &leaf.key_pem)]);
    }),
    ("expired CA", |cluster| write_ca(cluster, &create_ca(-400))),
    ("CA that is not valid yet", |cluster| write_ca(cluster, &create_ca(400))),
    ("CA with three days left", |cluster| write_ca(cluster, &create_ca(-362))),
    ("CA that is due for renewal", |cluster| write_ca(cluster, &create_ca(-250))),
    ("garbage in the previous CAs", |cluster| {
        write_ca(cluster, &create_ca(0));
        write_secret(
            cluster,
            &[(PREVIOUS_CERTIFICATES, "-----BEGIN CERTIFICATE-----\ngarbage\n-----END CERTIFICATE-----\n")],
        );
    }),
    ("Secret whose type rejects updates", |cluster| {
        write_secret(cluster, &[("tls.crt", "x")]);
        cluster.api.has_typed_secret = true;
    }),
    ("immutable Secret with garbage", |cluster| {
        write_secret(cluster, &[(CURRENT_KEY, "garbage")]);
        cluster.edit(|api| api.edit_secret(|secret| secret.immutable = true));
    }),
    ("caBundle with garbage", |cluster| write_ca_bundles(cluster, "garbage")),
    ("caBundle of an unrelated CA", |cluster| {
        write_ca_bundles(cluster, create_named_ca("unrelated CA", 0).certificate_pem());
    }),
    ("caBundle of a CA whose Secret is gone", |cluster| write_ca_bundles(cluster, create_ca(0).certificate_pem())),
    ("webhook configuration created late", |cluster| {
        cluster.start_replicas(2);
        cluster.api.webhook_config = None;
        cluster.run_for(Duration::from_secs(20));
        cluster.edit(MockApiServer::install_webhook_config);
    }),
    ("webhooks added late to an empty webhook configuration", |cluster| {
        cluster.start_replicas(2);
        let complete = cluster.api.webhook_config.clone();
        cluster.api.webhook_config =
            Some(WebhookConfig { resource_version: cluster.api.next_version(), webhooks: Vec::new() });
        cluster.run_for(Duration::from_secs(20));
        cluster.edit(|api| {
            api.webhook_config =
                complete.map(|config| WebhookConfig { resource_version: api.next_version(), ..config });
        });
    }),
];

/// Broken states that occur in a previously healthy cluster while its two replicas are running.
const WHILE_RUNNING: &[(&str, Damage)] = &[
    ("Secret deleted", Cluster::delete_secret),
    ("Secret deleted repeatedly", |cluster| {
        for _ in 0..10 {
            cluster.delete_secret();
            cluster.run_for(Duration::from_secs(2));
        }
    }),
    ("key in the Secret overwritten", |cluster| write_secret(cluster, &[(CURRENT_KEY, "garbage")])),
    ("CA in the Secret replaced", |cluster| write_ca(cluster, &create_ca(0))),
    ("previous CA removed while its certificates are still served", |cluster| {
        cluster.delete_secret();
        cluster.run_for(Duration::from_secs(5));
        write_secret(cluster, &[(PREVIOUS_CERTIFICATES, "")]);
    }),
    ("caBundle emptied", |cluster| write_ca_bundles(cluster, "")),
    ("caBundle emptied repeatedly", |cluster| {
        for _ in 0..10 {
            write_ca_bundles(cluster, "");
            cluster.run_for(Duration::from_secs(1));
        }
    }),
    ("caBundle emptied in the first of two webhooks", |cluster| {
        cluster.edit(|api| {
            api.edit_ca_bundles(|index, ca_bundle| {
                if index == 0 {
                    ca_bundle.clear();
                }
            });
        });
    }),
    ("only the previous CA left in the caBundle", |cluster| {
        let old_bundle = String::from_utf8(cluster.api.ca_bundle()).expect("the caBundle is not UTF-8");
        cluster.delete_secret();
        cluster.run_for(Duration::from_secs(60));
        write_ca_bundles(cluster, &old_bundle);
    }),
    ("webhook configuration deleted and installed again", |cluster| {
        cluster.edit(|api| api.webhook_config = None);
        cluster.run_for(Duration::from_secs(7));
        cluster.edit(MockApiServer::install_webhook_config);
    }),
    ("webhook with another host added", |cluster| {
        cluster.edit(|api| {
            let version = api.next_version();
            let config = api.webhook_config.as_mut().expect("the webhook configuration is missing");
            config.resource_version = version;
            config.webhooks.push(Webhook { name: "more".into(), host: "192.0.2.7".into(), ca_bundle: Vec::new() });
        });
    }),
    ("two more replicas start right after the Secret is deleted", |cluster| {
        cluster.delete_secret();
        cluster.start_replicas(2);
    }),
    ("CA created by a replica whose clock is an hour ahead", |cluster| rotate_with_skewed_clock(cluster, 3_600)),
    ("CA created by a replica whose clock is an hour behind", |cluster| rotate_with_skewed_clock(cluster, -3_600)),
    ("API server down for an hour, and the Secret gone afterwards", |cluster| {
        cluster.edit(|api| api.is_down = true);
        cluster.run_for(Duration::from_secs(3_600));
        cluster.edit(|api| {
            api.is_down = false;
            api.secret = None;
        });
    }),
    ("API server read-only for an hour", |cluster| {
        cluster.api.is_read_only = true;
        write_ca_bundles(cluster, "");
        cluster.run_for(Duration::from_secs(3_600));
        cluster.api.is_read_only = false;
    }),
    ("API server down until the leaf certificates have expired", |cluster| {
        cluster.edit(|api| api.is_down = true);
        cluster.run_for(Duration::from_secs(5));
        cluster.now += 8 * DAY;
        cluster.skip_to_next_renewal(Duration::ZERO);
        cluster.edit(|api| api.is_down = false);
    }),
    ("cluster suspended until the leaf certificates have expired", |cluster| {
        cluster.now += 8 * DAY;
        cluster.skip_to_next_renewal(Duration::ZERO);
    }),
    ("cluster suspended until the CA has expired", |cluster| {
        cluster.now += 400 * DAY;
        cluster.skip_to_next_renewal(Duration::ZERO);
    }),
];

#[test]
#[ignore = "slow"]
fn slow_repairs_every_broken_state_without_manual_help() {
    let new_cluster = || Cluster::new(MockApiServer::freshly_installed(), 1, 7);
    let mut slowest = Duration::ZERO;
    for (name, damage) in AT_STARTUP {
        let mut cluster = new_cluster();
        damage(&mut cluster);
        if cluster.replicas.is_empty() {
            cluster.start_replicas(2);
        }
        slowest = slowest.max(assert_repaired(&mut cluster, &format!("at startup: {name}")));
    }
    for (name, damage) in WHILE_RUNNING {
        let mut cluster = new_cluster();
        cluster.start_replicas(2);
        cluster.run_until_healthy(REPAIR_TIMEOUT).expect("the cluster did not become healthy at startup");
        cluster.run_for(Duration::from_secs(60));
        damage(&mut cluster);
        slowest = slowest.max(assert_repaired(&mut cluster, &format!("while running: {name}")));
    }
    let state_count = AT_STARTUP.len() + WHILE_RUNNING.len();
    println!("repaired {state_count} broken states, the slowest in {:.1} s", slowest.as_secs_f64());
    assert!(state_count >= 20);
}

/// Asserts that the cluster becomes healthy, stays healthy, and that its replicas stop writing to the API server.
/// Returns how long the repair took.
fn assert_repaired(cluster: &mut Cluster, name: &str) -> Duration {
    let repair_time = cluster
        .run_until_healthy(REPAIR_TIMEOUT)
        .unwrap_or_else(|| panic!("{name}: not repaired within {REPAIR_TIMEOUT:?}: {}", cluster.api.describe()));
    // A repair can start a CA rotation. Let the rotation finish before checking that the replicas have stopped writing
    // to the API server.
    cluster.run_for(Duration::from_secs(200));
    let versions = cluster.resource_versions();
    cluster.run_for(Duration::from_secs(300));
    assert!(cluster.is_healthy(), "{name}: unhealthy again after the repair: {}", cluster.api.describe());
    assert_eq!(
        cluster.resource_versions(),
        versions,
        "{name}: the replicas keep writing the Secret or the webhook configuration"
    );
    println!("{:>6.1} s  {name}", repair_time.as_secs_f64());
    repair_time
}
