//! Builds the command-line flags of the control plane's components.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result};
use test_support::kubernetes::flags::{self, flag};

use crate::network::{CONTROL_PLANE_IP, POD_CIDR, SERVICE_CIDR};

use super::credentials::Credentials;

const ETCD_PORT: u16 = 2379;

pub fn etcd(state_dir: &Path) -> Vec<String> {
    flags::etcd(state_dir, ETCD_PORT)
}

/// Writes the certificate with which the API server calls kubelets, and returns the API server's flags.
pub fn api_server(state_dir: &Path, credentials: &Credentials) -> Result<Vec<String>> {
    let client = credentials.write_client_cert("kubelet-client", "kube-apiserver", &["system:masters"], state_dir)?;
    let mut flags = flags::api_server(credentials, ETCD_PORT);
    flags.extend([
        flag("bind-address", "0.0.0.0"),
        flag("service-cluster-ip-range", SERVICE_CIDR),
        flag("authorization-mode", "Node,RBAC"),
        flag("enable-admission-plugins", "NodeRestriction"),
        flag("kubelet-certificate-authority", credentials.ca_file.display()),
        flag("kubelet-client-certificate", client.certificate.display()),
        flag("kubelet-client-key", client.key.display()),
        flag("kubelet-preferred-address-types", "InternalIP"),
    ]);
    Ok(flags)
}

pub fn controller_manager(state_dir: &Path, credentials: &Credentials) -> Vec<String> {
    let mut flags = flags::controller_manager(state_dir, credentials);
    flags.extend([
        flag("cluster-cidr", POD_CIDR),
        flag("allocate-node-cidrs", false),
        flag("service-cluster-ip-range", SERVICE_CIDR),
    ]);
    flags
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
