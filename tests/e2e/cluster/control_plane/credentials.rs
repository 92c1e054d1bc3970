//! Creates the cluster's credentials: a CA, certificates, the key for ServiceAccount tokens, and kubeconfigs.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::KeyPair;
use test_support::kubernetes::ca::{CertFiles, TestCa};
use test_support::kubernetes::kubectl::kubeconfig;

use crate::network::{API_SERVICE_IP, CONTROL_PLANE_IP};

/// A client of the API server that gets its own kubeconfig.
struct Client {
    /// The component's name, which is used in the names of its certificate and kubeconfig files.
    component: &'static str,
    user: &'static str,
    groups: &'static [&'static str],
}

const CLIENTS: [Client; 5] = [
    Client { component: "admin", user: "admin", groups: &["system:masters"] },
    Client { component: "controller-manager", user: "system:kube-controller-manager", groups: &[] },
    Client { component: "scheduler", user: "system:kube-scheduler", groups: &[] },
    Client { component: "proxy", user: "system:kube-proxy", groups: &[] },
    // CoreDNS gets full access to the API server, because its permissions are not under test.
    Client { component: "coredns", user: "coredns", groups: &["system:masters"] },
];

/// The paths of the credential files, and the CA that issues further certificates.
pub struct Credentials {
    directory: PathBuf,
    ca: TestCa,
    pub ca_file: PathBuf,
    pub api_server: CertFiles,
    /// The client certificate with which the API server calls kubelets.
    pub kubelet_client: CertFiles,
    pub service_account_key: PathBuf,
    pub service_account_public_key: PathBuf,
}

impl Credentials {
    pub fn write(directory: &Path) -> Result<Self> {
        let ca = TestCa::new("cluster suite CA")?;
        let ca_file = directory.join("ca.crt");
        fs::write(&ca_file, ca.certificate()).context("writing the CA certificate")?;
        let address = CONTROL_PLANE_IP.to_string();
        let hosts =
            ["kubernetes.default.svc", "kubernetes.default.svc.cluster.local", &address, API_SERVICE_IP, "127.0.0.1"];
        let token_key = KeyPair::generate()?;
        let service_account_key = directory.join("accounts.key");
        let service_account_public_key = directory.join("accounts.pub");
        fs::write(&service_account_key, token_key.serialize_pem()).context("writing the ServiceAccount private key")?;
        fs::write(&service_account_public_key, token_key.public_key_pem())
            .context("writing the ServiceAccount public key")?;
        let credentials = Self {
            directory: directory.to_owned(),
            api_server: ca.server("kube-apiserver", &hosts)?.write(directory, "api-server")?,
            kubelet_client: ca.client("kube-apiserver", &["system:masters"])?.write(directory, "kubelet-client")?,
            ca,
            ca_file,
            service_account_key,
            service_account_public_key,
        };
        for Client { component, user, groups } in CLIENTS {
            credentials.write_kubeconfig(component, user, groups, directory)?;
        }
        Ok(credentials)
    }

    /// Returns the path of the kubeconfig for one of the components in [`CLIENTS`].
    pub fn kubeconfig(&self, component: &str) -> PathBuf {
        self.directory.join(format!("{component}.kubeconfig"))
    }

    /// Issues a client certificate for `user`, writes a kubeconfig that uses it, and returns the kubeconfig's path.
    pub fn write_kubeconfig(&self, component: &str, user: &str, groups: &[&str], directory: &Path) -> Result<PathBuf> {
        let cert_files = self.ca.client(user, groups)?.write(directory, component)?;
        let path = directory.join(format!("{component}.kubeconfig"));
        let contents = kubeconfig(&format!("https://{CONTROL_PLANE_IP}:6443"), &self.ca_file, user, &cert_files);
        fs::write(&path, contents).context("writing a kubeconfig")?;
        Ok(path)
    }

    /// Issues and writes a server certificate that is valid for `hosts`.
    pub fn write_server_cert(&self, name: &str, hosts: &[&str], directory: &Path) -> Result<CertFiles> {
        self.ca.server(name, hosts)?.write(directory, &format!("{name}-server"))
    }
}
