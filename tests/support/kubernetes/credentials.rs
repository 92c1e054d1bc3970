//! Creates the credentials of a control plane: a CA, certificates, the key for ServiceAccount tokens, and kubeconfigs.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::KeyPair;

use super::ca::{CertFiles, TestCa};
use super::kubectl::kubeconfig;

/// The paths of the credential files, and the CA that issues further certificates.
pub struct Credentials {
    directory: PathBuf,
    ca: TestCa,
    pub ca_file: PathBuf,
    pub(super) api_server_address: SocketAddr,
    pub(super) api_server_cert: CertFiles,
    pub(super) service_account_key: PathBuf,
    pub(super) service_account_public_key: PathBuf,
}

impl Credentials {
    /// Writes what every control plane needs, including the kubeconfigs `admin` and `controller-manager`. The API
    /// server's certificate is valid for its address and for `other_hosts`.
    pub fn write(directory: &Path, api_server_address: SocketAddr, other_hosts: &[&str]) -> Result<Self> {
        let write_file = |name: &str, contents: String| {
            let path = directory.join(name);
            fs::write(&path, contents).with_context(|| format!("writing {name}")).map(|()| path)
        };
        let ca = TestCa::new("test control plane")?;
        let token_key = KeyPair::generate()?;
        let ip = api_server_address.ip().to_string();
        let hosts = [&[ip.as_str()], other_hosts].concat();
        let credentials = Self {
            directory: directory.to_owned(),
            ca_file: write_file("ca.crt", ca.certificate())?,
            api_server_address,
            api_server_cert: ca.server("kube-apiserver", &hosts)?.write(directory, "api-server")?,
            service_account_key: write_file("accounts.key", token_key.serialize_pem())?,
            service_account_public_key: write_file("accounts.pub", token_key.public_key_pem())?,
            ca,
        };
        credentials.write_kubeconfig("admin", "admin", &["system:masters"], directory)?;
        credentials.write_kubeconfig("controller-manager", "system:kube-controller-manager", &[], directory)?;
        Ok(credentials)
    }

    /// Returns the path of a kubeconfig that was written to the directory of these credentials.
    pub fn kubeconfig(&self, component: &str) -> PathBuf {
        self.directory.join(format!("{component}.kubeconfig"))
    }

    /// Issues a client certificate for `user`, writes a kubeconfig that uses it, and returns the kubeconfig's path.
    pub fn write_kubeconfig(&self, component: &str, user: &str, groups: &[&str], directory: &Path) -> Result<PathBuf> {
        let cert_files = self.write_client_cert(component, user, groups, directory)?;
        let path = directory.join(format!("{component}.kubeconfig"));
        let contents = kubeconfig(&format!("https://{}", self.api_server_address), &self.ca_file, user, &cert_files);
        fs::write(&path, contents).with_context(|| format!("writing the kubeconfig of {component}"))?;
        Ok(path)
    }

    pub fn write_client_cert(&self, name: &str, user: &str, groups: &[&str], directory: &Path) -> Result<CertFiles> {
        self.ca.client(user, groups)?.write(directory, name)
    }

    pub fn write_server_cert(&self, name: &str, hosts: &[&str], directory: &Path) -> Result<CertFiles> {
        self.ca.server(name, hosts)?.write(directory, &format!("{name}-server"))
    }
}
