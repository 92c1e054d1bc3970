//! The flags that etcd, kube-apiserver and kube-controller-manager have in every suite. Each suite adds its own.

use std::fmt::Display;
use std::path::Path;

use super::credentials::Credentials;

pub fn flag(name: &str, value: impl Display) -> String {
    format!("--{name}={value}")
}

fn etcd_url(port: u16) -> String {
    format!("http://127.0.0.1:{port}")
}

pub fn etcd(state_dir: &Path, port: u16) -> Vec<String> {
    vec![
        flag("data-dir", state_dir.join("etcd").display()),
        flag("listen-client-urls", etcd_url(port)),
        flag("advertise-client-urls", etcd_url(port)),
        flag("listen-peer-urls", etcd_url(0)), // A single member has no peers.
        flag("unsafe-no-fsync", true),         // The data is discarded after the run.
        flag("log-level", "warn"),
    ]
}

pub fn api_server(credentials: &Credentials, etcd_port: u16) -> Vec<String> {
    vec![
        flag("etcd-servers", etcd_url(etcd_port)),
        flag("advertise-address", credentials.api_server_address.ip()),
        flag("secure-port", credentials.api_server_address.port()),
        flag("allow-privileged", true),
        flag("client-ca-file", credentials.ca_file.display()),
        flag("tls-cert-file", credentials.api_server_cert.certificate.display()),
        flag("tls-private-key-file", credentials.api_server_cert.key.display()),
        flag("service-account-issuer", "https://kubernetes.default.svc.cluster.local"),
        flag("service-account-key-file", credentials.service_account_public_key.display()),
        flag("service-account-signing-key-file", credentials.service_account_key.display()),
        flag("profiling", false),
    ]
}

pub fn controller_manager(state_dir: &Path, credentials: &Credentials) -> Vec<String> {
    vec![
        flag("kubeconfig", credentials.kubeconfig("controller-manager").display()),
        flag("secure-port", 0), // Disables the HTTPS server.
        flag("leader-elect", false),
        // Give each controller its own ServiceAccount, as in a real cluster.
        flag("use-service-account-credentials", true),
        flag("root-ca-file", credentials.ca_file.display()),
        flag("service-account-private-key-file", credentials.service_account_key.display()),
        flag("flex-volume-plugin-dir", state_dir.join("volume-plugins").display()),
        flag("profiling", false),
    ]
}
