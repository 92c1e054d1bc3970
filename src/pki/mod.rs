//! The webhook's TLS certificates: issuing, loading, verifying and serving them.
//!
//! | module | contents |
//! | --- | --- |
//! | [`issue`] | creates a CA, and signs leaf certificates with it |
//! | `load` | loads a CA from PEM |
//! | [`serving_cert`] | a validated certificate chain with its private key |
//! | [`validity`] | a certificate's validity period, and when to renew it |
//! | [`files`] | loads and reloads `tls.crt`, `tls.key` and `ca.crt` from `--cert-dir` |
//! | [`source`] | where the webhook gets its certificate |
//! | [`resolver`] | hands the current certificate to new TLS connections |
//! | [`bundle`] | verifies a certificate against a `caBundle`, as the API server does |
//! | [`development`] | writes certificates for local development |
//! | [`ca`] | the built-in CA, which is stored in a Secret and rotated automatically |
//!
//! Functions that depend on the time take it as an argument. Only the reconcile loop in [`ca`] reads the clock.

pub mod bundle;
pub mod ca;
pub mod development;
mod encoding;
pub mod files;
pub mod issue;
pub mod load;
pub mod resolver;
pub mod serving_cert;
pub mod source;
#[cfg(test)]
pub(crate) mod test_data;
pub mod validity;

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

pub use bundle::Bundle;
pub use files::CertDir;
pub use issue::{CertificateAuthority, IssueError, Leaf};
pub use resolver::CertResolver;
pub use serving_cert::{ServingCert, ServingCertError};
pub use source::CertSource;
pub use validity::{Jitter, Validity, ValidityStatus, unix_seconds};

/// Returns the crypto provider. Callers pass it to rustls explicitly, so they do not depend on the process default.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    Arc::clone(&PROVIDER)
}

/// Installs `ring` as the process's default crypto provider, which the kube client uses. Later calls have no effect.
pub fn install_provider() {
    _ = rustls::crypto::ring::default_provider().install_default();
}

/// Returns the DNS names of a Service inside the cluster. The first is the name that the API server verifies when it
/// calls a webhook through `clientConfig.service`.
pub fn service_names(service: &str, namespace: &str) -> Vec<String> {
    vec![
        format!("{service}.{namespace}.svc"),
        format!("{service}.{namespace}.svc.cluster.local"),
        format!("{service}.{namespace}"),
        service.to_owned(),
    ]
}
