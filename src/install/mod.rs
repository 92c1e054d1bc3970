//! What `dkron-ha manifests` prints: every object of an installation, as values in the order in which they are to be applied.
//!
//! Pure: the operator's choices in, objects out, the same ones each time. They are those of `deploy/`, where each is told about.
//! `docs/install.md` says what each object is for, `SECURITY.md` why each right is given.

mod accounts;
mod arguments;
mod deploy;
mod namespace_network;

use crate::common::config::settings::Settings;

pub use accounts::{accounts, binding, for_namespace, jobs_secret};
pub use arguments::arguments;
pub use deploy::installation;
pub use namespace_network::{Allowed, ApiServers, policies as policies_for_namespace};

/// Where API servers listen: behind a load balancer, as kubeadm and most others have it, minikube, `MicroK8s`.
pub const API_SERVER_PORTS: [u16; 4] = [443, 6443, 8443, 16443];

/// Secret that holds the serving certificate (`tls.crt`), its key (`tls.key`) and, for people, its authority (`ca.crt`).
pub const TLS_SECRET: &str = "dkron-ha-tls";

/// Where [`TLS_SECRET`] is mounted in the webhook's container; what `serve --cert-dir` is given.
pub const CERT_DIR: &str = "/certs";

/// Replicas where nobody says how many: one is replaced while the other answers.
pub const REPLICAS: u32 = 2;

/// What is to be installed.
#[derive(Clone, Debug)]
pub struct Install {
    /// What the operator chose; becomes the flags of `serve`, the names and the ports.
    pub settings: Settings,
    /// Where the webhook's certificate comes from.
    pub certificates: Certificates,
    /// What becomes of servers that nobody injects.
    pub guard: Guard,
    /// Whether the controller acts, and has the rights for it. Without it people make what dkron pods need: [`for_namespace`].
    pub controller: bool,
    /// Replicas of the webhook. A single one has no disruption budget: it would hold up every drain of its node.
    pub replicas: u32,
    /// Priority class of its pods, such as `system-cluster-critical`.
    pub priority_class: Option<String>,
    /// Ports at which its pods may reach API servers; `None` leaves the `NetworkPolicy` out.
    pub network_policy: Option<Vec<u16>>,
}

impl Default for Install {
    fn default() -> Self {
        Self {
            settings: Settings::default(),
            certificates: Certificates::default(),
            guard: Guard::default(),
            controller: true,
            replicas: REPLICAS,
            priority_class: None,
            network_policy: Some(API_SERVER_PORTS.to_vec()),
        }
    }
}

/// Where the webhook's certificate comes from. `caBundle` is left out of the registration unless it is known here, so that a
/// later apply keeps the one that the webhook, or something else, has put there.
#[derive(Clone, Debug, Default)]
pub enum Certificates {
    /// From an authority that the webhook keeps by itself: no files.
    #[default]
    Own,
    /// From [`TLS_SECRET`], mounted at [`CERT_DIR`]. Without texts that Secret is somebody else's, such as cert-manager's.
    Files(Option<Pem>),
    /// The same Secret, filled by cert-manager, whose injector writes `caBundle` too.
    CertManager,
}

impl Certificates {
    /// Whether [`TLS_SECRET`] is mounted.
    fn are_mounted(&self) -> bool {
        !matches!(self, Self::Own)
    }
}

/// PEM texts of a certificate for `<service>.<namespace>.svc`.
#[derive(Clone, Debug)]
pub struct Pem {
    /// Authority that the API server is to trust.
    pub authority: String,
    /// Certificate, and any between it and the authority.
    pub chain: String,
    /// Private key.
    pub key: String,
}

/// What becomes of a server that would start without its wrapper.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Guard {
    /// It is refused: what it was to do is left undone until somebody has looked, and nothing is done twice
    #[default]
    Deny,
    /// It is let in, with a warning and an entry of the audit
    Warn,
    /// Nobody looks
    Off,
}
