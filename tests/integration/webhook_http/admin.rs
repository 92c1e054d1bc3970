//! Tests the probes and metrics on the admin port, and the server's startup.

use std::time::{Duration, SystemTime};

use dkron_ha::pki::{CertSource, CertificateAuthority};
use dkron_ha::webhook::server::ServeError;
use test_support::leaky_client::assert_slow_request_outlasts_leaks;
use tokio::task::spawn_blocking;

use crate::support::raw::{self, RawResponse};
use crate::support::reviewer::MockReviewer;
use crate::support::server::{HOST, TestServer, config_with_certificates, test_config};

const DAY_SECONDS: u64 = 24 * 60 * 60;

#[tokio::test]
async fn metrics_report_requests_and_the_certificate_expiry() {
    let server = TestServer::start().await;
    let mut client = server.connect().await;
    for body in ["a", "b", "reject", "malformed"] {
        client.mutate(body).await;
    }
    let RawResponse { status, text } = raw::get(server.admin_address, "/metrics").await.unwrap();
    assert_eq!(status, 200);
    assert!(text.contains("content-type: application/openmetrics-text; version=1.0.0; charset=utf-8\r\n"), "{text}");
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let expiry = text.lines().find_map(|line| line.strip_prefix("dkron_ha_certificate_expiry_seconds ")).unwrap();
    let in_ten_years = now + 3_649 * DAY_SECONDS..=now + 3_650 * DAY_SECONDS;
    assert!(in_ten_years.contains(&expiry.parse().unwrap()), "{expiry}");
    for expected in [
        "dkron_ha_admission_requests_total{kind=\"Pod\",operation=\"CREATE\",outcome=\"unchanged\",code=\"\"} 2",
        "dkron_ha_admission_requests_total{kind=\"Pod\",operation=\"CREATE\",outcome=\"rejected\",code=\"DKHA-001\"} 1",
        "dkron_ha_admission_duration_seconds_count 3",
        "dkron_ha_admission_in_flight 0",
        "dkron_ha_http_responses_total{status=\"400\"} 1",
        "dkron_ha_connections 1",
        "# EOF",
    ] {
        assert!(text.lines().any(|line| line == expected), "{expected:?} is missing from\n{text}");
    }
}

#[tokio::test]
async fn the_admin_port_serves_probes_but_not_admission_requests() {
    let server = TestServer::start().await;
    assert_eq!(raw::get(server.admin_address, "/healthz").await.unwrap().status, 200);
    assert_eq!(raw::get(server.admin_address, "/readyz").await.unwrap().status, 200);
    assert_eq!(raw::get(server.admin_address, "/mutate").await.unwrap().status, 404);
}

#[tokio::test]
async fn probes_are_answered_beside_leaked_connections() {
    let server = TestServer::start().await;
    let address = server.admin_address;
    spawn_blocking(move || assert_slow_request_outlasts_leaks(address, "/healthz")).await.unwrap();
}

#[tokio::test]
async fn an_expired_certificate_fails_readiness_but_not_liveness() {
    let long_ago = SystemTime::now() - Duration::from_secs(100 * DAY_SECONDS);
    let ca = CertificateAuthority::create("test CA", long_ago, Duration::from_secs(60)).unwrap();
    let leaf = ca.sign_leaf(&[HOST.to_owned()], long_ago, Duration::from_secs(60)).unwrap();
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("tls.crt"), leaf.certificate_pem).unwrap();
    std::fs::write(dir.path().join("tls.key"), leaf.key_pem).unwrap();
    let config = config_with_certificates(CertSource::from_directory(dir.path()).unwrap());
    let server = TestServer::start_from_config(config, ca.certificate_pem().to_owned()).await;
    let readiness = raw::get(server.admin_address, "/readyz").await.unwrap();
    assert_eq!(readiness.status, 503);
    assert!(readiness.text.contains("expired"), "{}", readiness.text);
    assert_eq!(raw::get(server.admin_address, "/healthz").await.unwrap().status, 200);
}

#[tokio::test]
async fn startup_errors_name_the_address_or_the_missing_file() {
    let server = TestServer::start().await;
    let (mut config, _) = test_config();
    config.webhook_addr = server.address;
    let Err(error) = config.bind(MockReviewer::new()).await else {
        panic!("the server started on a port that is in use");
    };
    assert!(matches!(&error, ServeError::Listen { purpose: "webhook", .. }), "{error}");
    assert!(error.to_string().contains(&server.address.to_string()), "{error}");

    let message = CertSource::from_directory("/nowhere/at/all").err().unwrap().to_string();
    assert!(message.contains("/nowhere/at/all/tls.crt") && message.contains("kubernetes.io/tls"), "{message}");
}

#[tokio::test]
async fn the_ipv6_wildcard_address_also_accepts_ipv4() {
    let (mut config, _) = test_config();
    config.webhook_addr = "[::]:0".parse().unwrap();
    let server = config.bind(MockReviewer::new()).await.unwrap();
    let port = server.local_addr().unwrap().port();
    tokio::net::TcpStream::connect(("127.0.0.1", port)).await.unwrap();
}
