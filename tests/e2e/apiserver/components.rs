//! The ports and command lines of etcd, kube-apiserver and kube-controller-manager. They listen only on
//! loopback, and keep their data in a temporary directory.

use std::net::{Ipv4Addr, TcpListener};
use std::path::Path;

use anyhow::Result;
use test_support::kubernetes::credentials::Credentials;
use test_support::kubernetes::flags::{self, flag};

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
    /// Runs all the default controllers, as a real cluster does. Each dkron cluster of a run keeps two cluster IPs.
    pub const FULL: Self =
        Self { service_prefix_length: 22, controllers: "*", audit_policy: AuditPolicy::ServiceAccounts };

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

pub fn api_server_flags(directory: &Path, credentials: &Credentials, etcd_port: u16, profile: Profile) -> Vec<String> {
    let mut flags = flags::api_server(credentials, etcd_port);
    flags.extend([
        flag("bind-address", LOOPBACK),
        // Do not maintain Endpoints for the `kubernetes` Service, because Endpoints cannot contain a loopback address.
        flag("endpoint-reconciler-type", "none"),
        flag("service-cluster-ip-range", format!("{SERVICE_NETWORK}/{}", profile.service_prefix_length)),
        // Make the API server call a webhook at the endpoints of its Service, because nothing routes cluster IPs in
        // this test cluster. If the Service has no endpoints, the call fails.
        flag("enable-aggregator-routing", true),
        flag("authorization-mode", "RBAC"),
        flag("cert-dir", directory.display()),
    ]);
    flags.extend(AuditLog::arguments(directory));
    flags
}

pub fn controller_manager_flags(directory: &Path, credentials: &Credentials, profile: Profile) -> Vec<String> {
    let mut flags = flags::controller_manager(directory, credentials);
    flags.extend([
        flag("controllers", profile.controllers),
        // Raise kube-controller-manager's limit on API requests. With the default of 20 requests per second, the
        // controllers take several seconds to start.
        flag("kube-api-qps", 1000),
        flag("kube-api-burst", 1000),
    ]);
    flags
}
