//! Builds the Kubernetes objects that `dkron-ha manifests` prints. Does no I/O, and its output is deterministic.
//!
//! The objects come from the YAML files in `deploy/`, which are compiled in. `docs/permissions.md` explains why
//! each permission is needed.

mod accounts;
mod arguments;
mod deploy;
mod network_policies;

use crate::common::config::settings::Settings;

pub use accounts::{jobs_secret, namespace_objects, role_binding, service_account, token_secret};
pub use deploy::installation_objects;
pub use network_policies::{AllowedTraffic, ApiServers, network_policies};

/// Common API server ports: behind a load balancer (443), kubeadm and most distributions (6443), minikube (8443) and
/// `MicroK8s` (16443).
pub const API_SERVER_PORTS: [u16; 4] = [443, 6443, 8443, 16443];

/// The Secret with the serving certificate (`tls.crt`), its key (`tls.key`) and, for reference only, its CA (`ca.crt`).
pub const TLS_SECRET: &str = "dkron-ha-tls";

/// Where [`TLS_SECRET`] is mounted in the webhook's container. Passed to `serve --cert-dir`.
pub const CERT_DIR: &str = "/certs";

/// The default number of webhook replicas. With two, one keeps serving while the other is replaced.
pub const DEFAULT_REPLICAS: u32 = 2;

/// The options of an installation.
#[derive(Clone, Debug)]
pub struct InstallOptions {
    /// The webhook's settings, which determine the installation's namespace, its ports and the flags of
    /// `dkron-ha serve`.
    pub settings: Settings,
    pub certificates: Certificates,
    pub guard: GuardAction,
    /// Whether the controller runs and gets its permissions. Without the controller, users must apply the output of
    /// `dkron-ha manifests --for-namespace` to each namespace that runs dkron.
    pub controller: bool,
    /// The number of webhook replicas. A single replica gets no PodDisruptionBudget, which would block node drains.
    pub replicas: u32,
    /// The priority class of the webhook's pods, such as `system-cluster-critical`.
    pub priority_class: Option<String>,
    /// The Secrets with which the webhook's pods pull their image. They do not apply to dkron pods.
    pub image_pull_secrets: Vec<String>,
    /// The API server ports that the webhook's `NetworkPolicy` allows egress to. `None` omits the policy.
    pub network_policy: Option<Vec<u16>>,
}

impl Default for InstallOptions {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            certificates: Certificates::default(),
            guard: GuardAction::default(),
            controller: true,
            replicas: DEFAULT_REPLICAS,
            priority_class: None,
            image_pull_secrets: Vec::new(),
            network_policy: Some(API_SERVER_PORTS.to_vec()),
        }
    }
}

/// Where the webhook's serving certificate comes from.
///
/// The webhook configuration only gets a `caBundle` if the CA certificate is known when the manifests are generated.
/// Otherwise the field is omitted, so that applying the manifests again keeps the value that the webhook or another
/// tool has written.
#[derive(Clone, Debug, Default)]
pub enum Certificates {
    /// The webhook's built-in CA issues the serving certificate. No Secret is mounted.
    #[default]
    BuiltInCa,
    /// The serving certificate is read from [`TLS_SECRET`], mounted at [`CERT_DIR`]. With `None`, the user has to
    /// provide that Secret.
    Files(Option<PemFiles>),
    /// cert-manager writes the serving certificate to [`TLS_SECRET`], and its CA injector sets `caBundle`.
    CertManager,
}

impl Certificates {
    fn mounts_tls_secret(&self) -> bool {
        !matches!(self, Self::BuiltInCa)
    }
}

/// A PEM-encoded serving certificate for `<service>.<namespace>.svc`, with its key and CA.
#[derive(Clone, Debug)]
pub struct PemFiles {
    /// The CA certificate that the API server should trust.
    pub ca: String,
    /// The serving certificate, followed by any intermediate certificates.
    pub chain: String,
    pub key: String,
}

/// What the guard admission policy does with a dkron server pod that would start without its wrapper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum GuardAction {
    /// Reject the pod. Jobs may be missed until injection is repaired, but none runs twice
    #[default]
    Deny,
    /// Admit the pod, with a warning and an audit log entry
    Warn,
    /// Do not install the guard policy
    Off,
}
