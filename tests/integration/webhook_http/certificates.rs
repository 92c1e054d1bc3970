//! Tests that the running server reloads its certificate files.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::time::{Duration, SystemTime};

use dkron_ha::pki::{CertSource, CertificateAuthority, Leaf};

use crate::support::client::{connect_tls, tls_config};
use crate::support::server::{HOST, TestServer, config_with_certificates};

const LIFETIME: Duration = Duration::from_secs(24 * 60 * 60);

const ONE_SUCCESSFUL_RELOAD: &str = "dkron_ha_certificate_reloads_total{result=\"swapped\"} 1";
const ONE_FAILED_RELOAD: &str = "dkron_ha_certificate_reloads_total{result=\"kept\"} 1";
const NO_FAILED_RELOAD: &str = "dkron_ha_certificate_reloads_total{result=\"kept\"} 0";

fn create_ca() -> CertificateAuthority {
    CertificateAuthority::create("test CA", SystemTime::now(), LIFETIME).unwrap()
}

fn issue_leaf(ca: &CertificateAuthority) -> Leaf {
    ca.sign_leaf(&[HOST.to_owned()], SystemTime::now(), LIFETIME).unwrap()
}

fn write_new_certificate(dir: &Path, ca: &CertificateAuthority) {
    let leaf = issue_leaf(ca);
    fs::write(dir.join("tls.crt"), &leaf.certificate_pem).unwrap();
    fs::write(dir.join("tls.key"), &leaf.key_pem).unwrap();
}

async fn start_server(dir: &Path, ca: &CertificateAuthority) -> TestServer {
    let config = config_with_certificates(CertSource::from_directory(dir).unwrap());
    TestServer::start_from_config(config, ca.certificate_pem().to_owned()).await
}

#[tokio::test]
async fn new_connections_get_the_new_certificate_and_open_connections_keep_working() {
    let ca = create_ca();
    let dir = tempfile::tempdir().unwrap();
    write_new_certificate(dir.path(), &ca);
    let server = start_server(dir.path(), &ca).await;
    let mut old_client = server.connect().await;
    assert_eq!(old_client.mutate("a").await.status, 200);

    write_new_certificate(dir.path(), &ca);
    server.wait_for_metric(ONE_SUCCESSFUL_RELOAD).await;
    let mut new_client = server.connect().await;
    assert_ne!(old_client.server_certificate, new_client.server_certificate);
    assert_eq!(new_client.mutate("b").await.status, 200);
    assert_eq!(old_client.mutate("c").await.status, 200, "the reload broke an open connection");
}

/// The kubelet updates a mounted Secret atomically: each file is a link into `..data`, and `..data` is a link that the
/// kubelet replaces.
#[tokio::test]
async fn reloads_a_mounted_secret() {
    let ca = create_ca();
    let dir = tempfile::tempdir().unwrap();
    let mount_version = |name: &str| {
        let version_dir = dir.path().join(name);
        fs::create_dir(&version_dir).unwrap();
        write_new_certificate(&version_dir, &ca);
        symlink(name, dir.path().join("..data_tmp")).unwrap();
        fs::rename(dir.path().join("..data_tmp"), dir.path().join("..data")).unwrap();
    };
    mount_version("..1");
    for file in ["tls.crt", "tls.key"] {
        symlink(Path::new("..data").join(file), dir.path().join(file)).unwrap();
    }
    let server = start_server(dir.path(), &ca).await;
    let old_certificate = server.connect().await.server_certificate;
    mount_version("..2");
    fs::remove_dir_all(dir.path().join("..1")).unwrap();
    server.wait_for_metric(ONE_SUCCESSFUL_RELOAD).await;
    assert_ne!(server.connect().await.server_certificate, old_certificate);
    assert!(server.has_metric(NO_FAILED_RELOAD), "a reload failed although the update was atomic");
}

#[tokio::test]
async fn ignores_a_new_certificate_until_its_key_is_written() {
    let ca = create_ca();
    let dir = tempfile::tempdir().unwrap();
    write_new_certificate(dir.path(), &ca);
    let server = start_server(dir.path(), &ca).await;
    let old_certificate = server.connect().await.server_certificate;

    let new_leaf = issue_leaf(&ca);
    fs::write(dir.path().join("tls.crt"), &new_leaf.certificate_pem).unwrap();
    server.wait_for_metric(ONE_FAILED_RELOAD).await;
    assert_eq!(server.connect().await.server_certificate, old_certificate);
    // The failed reload must be counted once, and not again at every poll of the certificate files.
    tokio::time::sleep(Duration::from_millis(200)).await;
    assert!(server.has_metric(ONE_FAILED_RELOAD));

    fs::write(dir.path().join("tls.key"), &new_leaf.key_pem).unwrap();
    server.wait_for_metric(ONE_SUCCESSFUL_RELOAD).await;
    assert_ne!(server.connect().await.server_certificate, old_certificate);
}

#[tokio::test]
async fn keeps_serving_when_the_key_file_is_deleted() {
    let ca = create_ca();
    let dir = tempfile::tempdir().unwrap();
    write_new_certificate(dir.path(), &ca);
    let server = start_server(dir.path(), &ca).await;
    fs::remove_file(dir.path().join("tls.key")).unwrap();
    server.wait_for_metric(ONE_FAILED_RELOAD).await;
    assert_eq!(server.connect().await.mutate("a").await.status, 200);
}

#[tokio::test]
async fn reloads_a_certificate_from_a_different_ca() {
    let old_ca = create_ca();
    let new_ca = create_ca();
    let dir = tempfile::tempdir().unwrap();
    write_new_certificate(dir.path(), &old_ca);
    let server = start_server(dir.path(), &old_ca).await;
    write_new_certificate(dir.path(), &new_ca);
    server.wait_for_metric(ONE_SUCCESSFUL_RELOAD).await;
    assert!(connect_tls(server.address, tls_config(old_ca.certificate_pem()), HOST).await.is_err());
    assert!(connect_tls(server.address, tls_config(new_ca.certificate_pem()), HOST).await.is_ok());
}
