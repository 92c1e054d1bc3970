//! The ports, credentials and command lines of etcd, kube-apiserver and kube-controller-manager. They listen only on
//! loopback, and keep their data in a temporary directory.

use std::fs;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::KeyPair;
use test_support::kubernetes::ca::{CertAndKey, CertFiles, TestCa};
use test_support::kubernetes::kubectl::kubeconfig;

use crate::audit::{AuditLog, AuditPolicy};

const LOOPBACK: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// The start of the range of cluster IPs for Services. These addresses only appear in objects; nothing routes them.
const SERVICE_NETWORK: &str = "10.96.0.0";

/// The settings in which the suite's control planes differ.
#[derive(Clone, Copy)]
pub struct Profile {
    /// Sets the size of the range of cluster IPs.
    pub service_prefix_length: u32,
    /// The value of kube-controller-manager's flag `--controllers`.
    pub controllers: &'static str,
    pub audit_policy: AuditPolicy,
}

impl Profile {
    /// Runs all the default controllers, as a real cluster does.
    pub const FULL: Self =
        Self { service_prefix_length: 24, controllers: "*", audit_policy: AuditPolicy::ServiceAccounts };

    /// Uses as little CPU time as possible. Its only controller creates the `default` ServiceAccount of a namespace.
    pub fn minimal(service_prefix_length: u32) -> Self {
        Self { service_prefix_length, controllers: "serviceaccount-controller", audit_policy: AuditPolicy::Reconciles }
    }
}

/// Ports that were free when they were chosen. Another process may take one before it is used, so callers must retry.
pub struct Ports {
    pub etcd: u16,
    pub api_server: u16,
}

impl Ports {
    pub fn choose() -> Result<Self> {
        // Keep both listeners open at once, so that the operating system assigns them different ports.
        let etcd = TcpListener::bind((LOOPBACK, 0))?;
        let api_server = TcpListener::bind((LOOPBACK, 0))?;
        Ok(Self { etcd: etcd.local_addr()?.port(), api_server: api_server.local_addr()?.port() })
    }
}

/// The certificates, keys and kubeconfigs that a control plane needs on disk before it starts.
pub struct Files {
    directory: PathBuf,
    ca_file: PathBuf,
    api_server: CertFiles,
    account_key: PathBuf,
    account_public_key: PathBuf,
    /// The path of a kubeconfig that authenticates as a member of `system:masters`.
    pub admin_kubeconfig: PathBuf,
    controller_manager_kubeconfig: PathBuf,
}

impl Files {
    pub fn write(directory: &Path, ports: &Ports) -> Result<Self> {
        let test_ca = TestCa::new("control plane of the apiserver suite")?;
        let ca_file = directory.join("ca.crt");
        fs::write(&ca_file, test_ca.certificate()).context("writing the CA certificate")?;
        let api_server =
            test_ca.server("kube-apiserver", &["127.0.0.1", "localhost"])?.write(directory, "api-server")?;

        let signing_key = KeyPair::generate()?;
        let account_key = directory.join("accounts.key");
        let account_public_key = directory.join("accounts.pub");
        fs::write(&account_key, signing_key.serialize_pem()).context("writing the ServiceAccount signing key")?;
        fs::write(&account_public_key, signing_key.public_key_pem())
            .context("writing the ServiceAccount public key")?;

        let server = format!("https://{LOOPBACK}:{}", ports.api_server);
        let write_kubeconfig = |user: &str, client_cert: CertAndKey| {
            let path = directory.join(format!("{user}.kubeconfig"));
            fs::write(&path, kubeconfig(&server, &ca_file, user, &client_cert.write(directory, user)?))
                .with_context(|| format!("writing the kubeconfig of {user}"))?;
            anyhow::Ok(path)
        };
        let admin_kubeconfig = write_kubeconfig("admin", test_ca.client("admin", &["system:masters"])?)?;
        let controller_manager_kubeconfig =
            write_kubeconfig("controller-manager", test_ca.client("system:kube-controller-manager", &[])?)?;
        Ok(Self {
            directory: directory.to_owned(),
            ca_file,
            api_server,
            account_key,
            account_public_key,
            admin_kubeconfig,
            controller_manager_kubeconfig,
        })
    }
}

pub fn etcd_arguments(ports: &Ports, files: &Files) -> Vec<String> {
    let client = format!("http://{LOOPBACK}:{}", ports.etcd);
    let peer = format!("http://{LOOPBACK}:0"); // any port will do, because a single member has no peers
    vec![
        format!("--data-dir={}", files.directory.join("etcd").display()),
        format!("--listen-client-urls={client}"),
        format!("--advertise-client-urls={client}"),
        format!("--listen-peer-urls={peer}"),
        "--unsafe-no-fsync".to_owned(), // the data is discarded after the run
        "--log-level=warn".to_owned(),
    ]
}

pub fn api_server_arguments(ports: &Ports, files: &Files, profile: Profile) -> Vec<String> {
    let mut arguments = vec![
        format!("--etcd-servers=http://{LOOPBACK}:{}", ports.etcd),
        format!("--bind-address={LOOPBACK}"),
        format!("--advertise-address={LOOPBACK}"),
        format!("--secure-port={}", ports.api_server),
        // Do not maintain Endpoints for the `kubernetes` Service, because Endpoints cannot contain a loopback address.
        "--endpoint-reconciler-type=none".to_owned(),
        format!("--service-cluster-ip-range={SERVICE_NETWORK}/{}", profile.service_prefix_length),
        // Make the API server call a webhook at the endpoints of its Service, because nothing routes cluster IPs in
        // this test cluster. If the Service has no endpoints, the call fails.
        "--enable-aggregator-routing=true".to_owned(),
        "--authorization-mode=RBAC".to_owned(),
        "--allow-privileged=true".to_owned(),
        format!("--cert-dir={}", files.directory.display()),
        format!("--client-ca-file={}", files.ca_file.display()),
        format!("--tls-cert-file={}", files.api_server.certificate.display()),
        format!("--tls-private-key-file={}", files.api_server.key.display()),
        "--service-account-issuer=https://kubernetes.default.svc.cluster.local".to_owned(),
        format!("--service-account-key-file={}", files.account_public_key.display()),
        format!("--service-account-signing-key-file={}", files.account_key.display()),
        "--profiling=false".to_owned(),
    ];
    arguments.extend(AuditLog::arguments(&files.directory));
    arguments
}

pub fn controller_manager_arguments(files: &Files, profile: Profile) -> Vec<String> {
    vec![
        format!("--kubeconfig={}", files.controller_manager_kubeconfig.display()),
        "--secure-port=0".to_owned(), // disables the HTTPS server
        "--leader-elect=false".to_owned(),
        format!("--controllers={}", profile.controllers),
        // Raise kube-controller-manager's limit on API requests. With the default of 20 requests per second, the
        // controllers take several seconds to start.
        "--kube-api-qps=1000".to_owned(),
        "--kube-api-burst=1000".to_owned(),
        // Give each controller its own ServiceAccount, as in a real cluster.
        "--use-service-account-credentials=true".to_owned(),
        format!("--root-ca-file={}", files.ca_file.display()),
        format!("--service-account-private-key-file={}", files.account_key.display()),
        format!("--flex-volume-plugin-dir={}", files.directory.join("volume-plugins").display()),
        "--profiling=false".to_owned(),
    ]
}
