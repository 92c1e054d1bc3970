//! Certificates of cert-manager instead of the webhook's own, and back, by the commands of docs/certificates.md.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use dkron_ha::common::names::object::INSTALLATION;
use dkron_ha::common::names::port::ADMIN;
use dkron_ha::pki::Pair;
use serde_json::Value;

use crate::cert_manager::{CertManager, Injector, content, decoded};
use crate::console;
use crate::figures::Row;
use crate::images;
use crate::installed::Cluster;
use crate::kubernetes::wait::wait_until;
use crate::markdown;
use crate::pod_client;
use crate::reviews::{self, Reviews};

use super::seconds;

const PAGE: &str = include_str!("../../../../docs/certificates.md");

/// Where that page has the image.
const IMAGE: &str = "registry.example/dkron-ha:0.1.0";

/// What cert-manager keeps: the authority, and the webhook's certificate.
const AUTHORITY: &str = "dkron-ha-cert-manager-ca";
const SERVED: &str = "dkron-ha-tls";

/// Kubelets show pods a changed Secret when they next look after the pod: each minute or so, and a half more.
const SHOWN_WITHIN: u64 = 150;

/// Issued, replaced by another authority, and renewed with the authority, while somebody asks for reviews.
pub fn of_cert_manager(cluster: &Cluster) -> Result<()> {
    cluster.tag(images::DKRON_HA, IMAGE)?;
    let place = reviews::place(cluster)?;
    let asking = Reviews::begin(cluster, &place)?;
    let mut manager = CertManager::install(cluster)?;
    let outcome = tried(cluster, &mut manager);
    let answers = asking.answers();
    // For whoever comes next, whatever became of it.
    let asking = Reviews::begin(cluster, &place);
    let back = type_all(cluster, "from-cert-manager");
    let on_the_way_back = asking.and_then(Reviews::answers);
    let gone = manager.uninstall();
    cluster.install_instead(images::DKRON_HA)?;
    let (issued, renewed) = outcome?;
    let (answers, on_the_way_back) = (answers?, on_the_way_back?);
    back.and(gone)?;
    Row::new(
        cluster,
        "cert-manager instead of its own certificates; another authority; authority and certificate renewed; and back",
        "no review refused; on the way back <= 10 s",
    )
    .took("both replicas serve its certificate", issued)
    .took("the renewed one", renewed)
    .shows("reviews refused", &answers)
    .shows("on the way back", &on_the_way_back)
    .claim(answers.refused == 0, &format!("for {:?} reviews were refused: {}", answers.refused_for, answers.reason))
    .at_most(on_the_way_back.refused_for, seconds(10), "the way back")
    .finish()
}

/// How long it took until the first certificate was served, and the last one.
fn tried(cluster: &Cluster, manager: &mut CertManager<'_>) -> Result<(Duration, Duration)> {
    let begun = Instant::now();
    type_all(cluster, "to-cert-manager")?;
    until_served(cluster).context("the first certificate")?;
    let issued = begun.elapsed();

    let old = content(cluster, SERVED, "ca.crt")?;
    type_all(cluster, "new-ca-key")?;
    until_served(cluster).context("the certificate of another authority")?;
    ensure!(content(cluster, SERVED, "ca.crt")? != old, "the authority is the old one");
    ensure!(trusted(cluster)? == BTreeSet::from([content(cluster, SERVED, "ca.crt")?]), "others are trusted too");

    // What happens by itself, at the worst moment: both are due, and `caBundle` forgets the old authority at once.
    manager.restart(Injector::Replaces)?;
    manager.renew(AUTHORITY, AUTHORITY)?;
    let begun = Instant::now();
    manager.renew(INSTALLATION, SERVED)?;
    until_served(cluster).context("the renewed certificate")?;
    Ok((issued, begun.elapsed()))
}

/// Types every command of the marked block.
fn type_all(cluster: &Cluster, marker: &str) -> Result<()> {
    markdown::commands(PAGE, marker)?
        .iter()
        .try_for_each(|command| console::type_in(cluster, cluster.kubectl(), command).map(drop))
}

/// Waits until each replica serves what the Secret holds.
fn until_served(cluster: &Cluster) -> Result<()> {
    let pair = Pair::from_pem(&content(cluster, SERVED, "tls.crt")?, &content(cluster, SERVED, "tls.key")?)?;
    let expected = format!("dkron_ha_certificate_expiry_seconds {}", pair.validity().not_after);
    wait_until("all replicas to serve the certificate of the Secret", seconds(SHOWN_WITHIN), || {
        let pods = cluster.kubectl().list_json("pods", INSTALLATION)?;
        let staying = pods.iter().filter(|pod| pod["metadata"]["deletionTimestamp"].is_null());
        let told: Vec<_> = staying.filter_map(metrics).collect();
        Ok((told.len() == 2 && told.iter().all(|metrics| metrics.contains(&expected))).then_some(()))
    })
}

/// What `caBundle` holds, in whichever webhook of the registration.
fn trusted(cluster: &Cluster) -> Result<BTreeSet<Vec<u8>>> {
    let registration = cluster.kubectl().get_json("mutatingwebhookconfiguration", "", INSTALLATION)?;
    let webhooks = registration["webhooks"].as_array().into_iter().flatten();
    webhooks.map(|webhook| decoded(&webhook["clientConfig"]["caBundle"])).collect()
}

fn metrics(pod: &Value) -> Option<String> {
    let address = pod["status"]["podIP"].as_str()?.parse().ok()?;
    let answer = pod_client::get((address, ADMIN), "/metrics", seconds(1)).ok()?;
    String::from_utf8(answer.body).ok()
}
