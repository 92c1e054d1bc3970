//! Who is who in the cluster: certificates, the key of service accounts, and a kubeconfig for each component.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use rcgen::KeyPair;

use crate::kubernetes::authority::{Authority, PairFiles};
use crate::kubernetes::kubectl::kubeconfig;
use crate::network::{API_SERVICE, CONTROL_PLANE};

/// Components with a kubeconfig: file, user, group.
const USERS: [(&str, &str, &[&str]); 5] = [
    ("admin", "admin", &["system:masters"]),
    ("controller-manager", "system:kube-controller-manager", &[]),
    ("scheduler", "system:kube-scheduler", &[]),
    ("proxy", "system:kube-proxy", &[]),
    // Which rights it needs is not what is tried here.
    ("coredns", "coredns", &["system:masters"]),
];

/// Files, and who signs more of them.
pub struct Credentials {
    directory: PathBuf,
    issuer: Authority,
    pub authority: PathBuf,
    pub api_server: PairFiles,
    /// The API server as a client of kubelets.
    pub kubelet_client: PairFiles,
    pub account_key: PathBuf,
    pub account_public_key: PathBuf,
}

impl Credentials {
    pub fn write(directory: &Path) -> Result<Self> {
        let issuer = Authority::new("the cluster tier")?;
        let authority = directory.join("ca.crt");
        fs::write(&authority, issuer.certificate()).context("writing the authority")?;
        let own = CONTROL_PLANE.to_string();
        let names = ["kubernetes.default.svc", "kubernetes.default.svc.cluster.local", &own, API_SERVICE, "127.0.0.1"];
        let accounts = KeyPair::generate()?;
        let (account_key, account_public_key) = (directory.join("accounts.key"), directory.join("accounts.pub"));
        fs::write(&account_key, accounts.serialize_pem()).context("writing the key of service accounts")?;
        fs::write(&account_public_key, accounts.public_key_pem()).context("writing the key of service accounts")?;
        let credentials = Self {
            directory: directory.to_owned(),
            api_server: issuer.server("kube-apiserver", &names)?.write(directory, "api-server")?,
            kubelet_client: issuer.client("kube-apiserver", &["system:masters"])?.write(directory, "kubelet-client")?,
            issuer,
            authority,
            account_key,
            account_public_key,
        };
        for (file, user, groups) in USERS {
            credentials.user(file, user, groups, directory)?;
        }
        Ok(credentials)
    }

    /// The kubeconfig of a component of the control plane.
    pub fn kubeconfig(&self, component: &str) -> PathBuf {
        self.directory.join(format!("{component}.kubeconfig"))
    }

    /// Writes the kubeconfig of one more user.
    pub fn user(&self, file: &str, user: &str, groups: &[&str], directory: &Path) -> Result<PathBuf> {
        let pair = self.issuer.client(user, groups)?.write(directory, file)?;
        let path = directory.join(format!("{file}.kubeconfig"));
        let text = kubeconfig(&format!("https://{CONTROL_PLANE}:6443"), &self.authority, user, &pair);
        fs::write(&path, text).context("writing a kubeconfig")?;
        Ok(path)
    }

    /// Writes the certificate of one more server.
    pub fn server(&self, name: &str, reached_as: &[&str], directory: &Path) -> Result<PairFiles> {
        self.issuer.server(name, reached_as)?.write(directory, &format!("{name}-server"))
    }
}
