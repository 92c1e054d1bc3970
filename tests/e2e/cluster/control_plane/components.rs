//! Builds the command-line flags of the control plane's components.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use test_support::kubernetes::ca::CertFiles;

use crate::network::{CONTROL_PLANE_IP, POD_CIDR, SERVICE_CIDR};

use super::credentials::Credentials;

const ETCD_URL: &str = "http://127.0.0.1:2379";

pub fn etcd(state_dir: &Path) -> Vec<String> {
    vec![
        flag("data-dir", state_dir.join("etcd").display()),
        flag("listen-client-urls", ETCD_URL),
        flag("advertise-client-urls", ETCD_URL),
        flag("listen-peer-urls", "http://127.0.0.1:0"), // A single etcd member has no peers.
        "--unsafe-no-fsync".to_owned(),                 // The data is discarded after the run.
        flag("log-level", "warn"),
    ]
}

pub fn api_server(credentials: &Credentials) -> Vec<String> {
    let mut flags = vec![
        flag("etcd-servers", ETCD_URL),
        flag("bind-address", "0.0.0.0"),
        flag("advertise-address", CONTROL_PLANE_IP),
        flag("secure-port", 6443),
        flag("service-cluster-ip-range", SERVICE_CIDR),
        flag("authorization-mode", "Node,RBAC"),
        flag("enable-admission-plugins", "NodeRestriction"),
        flag("allow-privileged", true),
        flag("client-ca-file", credentials.ca_file.display()),
        flag("kubelet-certificate-authority", credentials.ca_file.display()),
        flag("kubelet-preferred-address-types", "InternalIP"),
        flag("service-account-issuer", "https://kubernetes.default.svc.cluster.local"),
        flag("service-account-key-file", credentials.service_account_public_key.display()),
        flag("service-account-signing-key-file", credentials.service_account_key.display()),
        flag("profiling", false),
    ];
    flags.extend(cert_flags("tls-cert-file", "tls-private-key-file", &credentials.api_server));
    flags.extend(cert_flags("kubelet-client-certificate", "kubelet-client-key", &credentials.kubelet_client));
    flags
}

pub fn controller_manager(state_dir: &Path, credentials: &Credentials) -> Vec<String> {
    vec![
        flag("kubeconfig", credentials.kubeconfig("controller-manager").display()),
        flag("secure-port", 0), // Disables the HTTPS server.
        flag("leader-elect", false),
        flag("use-service-account-credentials", true),
        flag("root-ca-file", credentials.ca_file.display()),
        flag("service-account-private-key-file", credentials.service_account_key.display()),
        flag("cluster-cidr", POD_CIDR),
        flag("allocate-node-cidrs", false),
        flag("service-cluster-ip-range", SERVICE_CIDR),
        flag("flex-volume-plugin-dir", state_dir.join("volume-plugins").display()),
        flag("profiling", false),
    ]
}

pub fn scheduler(credentials: &Credentials) -> Vec<String> {
    vec![
        flag("kubeconfig", credentials.kubeconfig("scheduler").display()),
        flag("secure-port", 0),
        flag("leader-elect", false),
        flag("profiling", false),
    ]
}

/// Writes the Corefile, and returns the `CoreDNS` flags that refer to it.
pub fn coredns(state_dir: &Path, credentials: &Credentials) -> Result<Vec<String>> {
    let path = state_dir.join("Corefile");
    fs::write(&path, corefile(credentials)).context("writing the Corefile")?;
    // CoreDNS's flags start with a single dash.
    Ok(vec!["-conf".to_owned(), path.display().to_string()])
}

fn corefile(credentials: &Credentials) -> String {
    format!(
        ".:53 {{
  bind {CONTROL_PLANE_IP}
  errors
  health 127.0.0.1:8085
  ready 127.0.0.1:8181
  kubernetes cluster.local in-addr.arpa ip6.arpa {{
    kubeconfig {}
    pods insecure
    ttl 5
  }}
  loadbalance
}}
",
        credentials.kubeconfig("coredns").display()
    )
}

fn cert_flags(certificate_flag: &str, key_flag: &str, files: &CertFiles) -> [String; 2] {
    [flag(certificate_flag, files.certificate.display()), flag(key_flag, files.key.display())]
}

fn flag(name: &str, value: impl std::fmt::Display) -> String {
    format!("--{name}={value}")
}
