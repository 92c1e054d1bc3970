//! Creates the cluster's credentials, with a kubeconfig for each component of the control plane.

use std::path::Path;

use anyhow::Result;
pub use test_support::kubernetes::credentials::Credentials;

use crate::network::{API_SERVICE_IP, CONTROL_PLANE_IP};

pub fn write(directory: &Path) -> Result<Credentials> {
    let hosts = ["kubernetes.default.svc", "kubernetes.default.svc.cluster.local", API_SERVICE_IP, "127.0.0.1"];
    let credentials = Credentials::write(directory, (CONTROL_PLANE_IP, 6443).into(), &hosts)?;
    credentials.write_kubeconfig("scheduler", "system:kube-scheduler", &[], directory)?;
    credentials.write_kubeconfig("proxy", "system:kube-proxy", &[], directory)?;
    // CoreDNS gets full access to the API server, because its permissions are not under test.
    credentials.write_kubeconfig("coredns", "coredns", &["system:masters"], directory)?;
    Ok(credentials)
}
