//! Switches the webhook from its built-in CA to cert-manager and back, with the commands from docs/certificates.md.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::port::ADMIN;
use dkron_ha::pki::ServingCert;
use serde_json::Value;
use test_support::report::Row;
use test_support::wait::wait_until;
use test_support::{http, markdown};

use crate::admission_probe::{self, AdmissionProbe};
use crate::cert_manager::{CertManager, InjectorMode, decode_base64, read_secret};
use crate::cluster::{Cluster, is_terminating};
use crate::report::RowExt as _;
use crate::{images, shell};

use super::seconds;

const CERTIFICATES_PAGE: &str = include_str!("../../../../docs/certificates.md");

/// The image name in the commands of docs/certificates.md.
const DOCUMENTED_IMAGE: &str = "registry.example/dkron-ha:0.10.0";

/// The name of both the Certificate and the Secret of the CA that cert-manager manages.
const CA_NAME: &str = "dkron-ha-cert-manager-ca";

/// The Secret with the webhook's serving certificate.
const SERVING_SECRET: &str = "dkron-ha-tls";

/// How long to wait for the webhook to serve a new certificate. A kubelet only updates a mounted Secret when it next
/// syncs the pod, which it does every 60 to 90 seconds.
const SECRET_PROPAGATION_TIMEOUT: Duration = seconds(150);

/// Switches the webhook to cert-manager, replaces cert-manager's CA, and renews the CA certificate and the serving
/// certificate. No admission request may fail during these steps. Then switches back to the built-in CA, during which
/// requests may fail for at most 10 s.
pub fn cert_manager_and_back(cluster: &Cluster) -> Result<()> {
    cluster.tag_image(images::DKRON_HA, DOCUMENTED_IMAGE)?;
    let namespace = admission_probe::create_namespace(cluster)?;
    let probe = AdmissionProbe::start(cluster, &namespace)?;
    let mut cert_manager = CertManager::install(cluster)?;
    let times = switch_and_rotate(cluster, &mut cert_manager);
    let stats = probe.finish();

    // Switch back to the built-in CA before returning any error from the steps above, because later scenarios need the
    // original installation.
    let probe = AdmissionProbe::start(cluster, &namespace);
    let switched_back = run_documented_commands(cluster, "from-cert-manager");
    let switch_back_stats = probe.and_then(AdmissionProbe::finish);
    let uninstalled = cert_manager.uninstall();
    cluster.switch_image(images::DKRON_HA)?;
    let times = times?;
    let stats = stats?;
    let switch_back_stats = switch_back_stats?;
    switched_back.and(uninstalled)?;

    let failure = format!("admission requests failed for {:?}: {}", stats.rejection_period, stats.last_rejection);
    Row::new(
        cluster,
        "switch to cert-manager, replace the CA, renew the CA and the certificate, and switch back",
        "no admission request fails, except for <= 10 s during the switch back",
    )
    .measure_time("first certificate served after", times.first_certificate)
    .measure_time("renewed certificate served after", times.renewed_certificate)
    .measure("requests rejected", &stats)
    .measure("during the switch back", &switch_back_stats)
    .check(stats.rejected == 0, &failure)
    .at_most(switch_back_stats.rejection_period, seconds(10), "the outage during the switch back")
    .finish()
}

/// How long it took until both webhook replicas served a new certificate, after the switch to cert-manager and after a
/// renewal.
struct ServingTimes {
    first_certificate: Duration,
    renewed_certificate: Duration,
}

fn switch_and_rotate(cluster: &Cluster, cert_manager: &mut CertManager<'_>) -> Result<ServingTimes> {
    let started_at = Instant::now();
    run_documented_commands(cluster, "to-cert-manager")?;
    wait_until_served(cluster).context("switching to cert-manager")?;
    let first_certificate = started_at.elapsed();

    let read_ca = || read_secret(cluster, SERVING_SECRET, "ca.crt");
    let old_ca = read_ca()?;
    run_documented_commands(cluster, "new-ca-key")?;
    wait_until_served(cluster).context("replacing the CA")?;
    ensure!(read_ca()? != old_ca, "the CA was not replaced");
    ensure!(ca_bundles(cluster)? == BTreeSet::from([read_ca()?]), "a caBundle does not consist of only the new CA");

    // Simulate the worst case of an automatic renewal: the CA and the serving certificate are due at the same time, and
    // cert-manager's CA injector drops the old CA certificate from `caBundle` at once.
    cert_manager.restart(InjectorMode::Replace)?;
    cert_manager.renew(CA_NAME, CA_NAME)?;
    let started_at = Instant::now();
    cert_manager.renew(INSTALLATION, SERVING_SECRET)?;
    wait_until_served(cluster).context("renewing the certificates")?;
    Ok(ServingTimes { first_certificate, renewed_certificate: started_at.elapsed() })
}

/// Runs the commands in the code block after `<!-- test: MARKER -->` in docs/certificates.md, where `MARKER` is the
/// value of `marker`.
fn run_documented_commands(cluster: &Cluster, marker: &str) -> Result<()> {
    markdown::commands(CERTIFICATES_PAGE, marker)?
        .iter()
        .try_for_each(|command| shell::run(cluster, cluster.kubectl(), command).map(drop))
}

/// Waits until both webhook replicas serve the certificate that is now in the Secret `dkron-ha-tls`, according to the
/// expiry time in their metrics.
fn wait_until_served(cluster: &Cluster) -> Result<()> {
    let read = |key| read_secret(cluster, SERVING_SECRET, key);
    let certificate = ServingCert::from_pem(&read("tls.crt")?, &read("tls.key")?)?;
    let expected = format!("dkron_ha_certificate_expiry_seconds {}", certificate.validity().not_after);
    wait_until("both replicas to serve the certificate in the Secret", SECRET_PROPAGATION_TIMEOUT, || {
        let pods = cluster.kubectl().list_json("pods", INSTALLATION)?;
        let scrapes: Vec<_> = pods.iter().filter(|pod| !is_terminating(pod)).filter_map(scrape_metrics).collect();
        Ok((scrapes.len() == 2 && scrapes.iter().all(|metrics| metrics.contains(&expected))).then_some(()))
    })
}

/// Returns the distinct `caBundle` values of all webhooks in the webhook configuration.
fn ca_bundles(cluster: &Cluster) -> Result<BTreeSet<Vec<u8>>> {
    let configuration = cluster.kubectl().get_json("mutatingwebhookconfiguration", "", INSTALLATION)?;
    let webhooks = configuration["webhooks"].as_array().into_iter().flatten();
    webhooks.map(|webhook| decode_base64(&webhook["clientConfig"]["caBundle"])).collect()
}

fn scrape_metrics(pod: &Value) -> Option<String> {
    let address = pod["status"]["podIP"].as_str()?.parse::<IpAddr>().ok()?;
    let response = http::get((address, ADMIN), "/metrics", seconds(1)).ok()?;
    Some(response.body)
}
