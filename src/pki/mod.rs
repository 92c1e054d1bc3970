//! Certificates: made, read, judged, and served.
//!
//! | file | what it is |
//! | --- | --- |
//! | [`issue`] | an authority and the leaves it signs |
//! | [`restore`] | an authority read back from where it was kept |
//! | [`pair`] | a chain and its key, checked; what the server presents |
//! | [`validity`] | from when to when, and what that means now |
//! | [`files`] | `--cert-dir`: `tls.crt`, `tls.key`, `ca.crt`, read again when they change |
//! | [`source`] | where the certificate comes from |
//! | [`served`] | the pair that new connections get |
//! | [`bundle`] | certificates that a client trusts, judged as the API server does |
//! | [`development`] | certificates for a person's own machine |
//!
//! The clock is always a value that the caller passes in. The authority that is kept in a Secret is [`ca`]'s.

pub mod bundle;
pub mod ca;
pub mod development;
mod encoding;
pub mod files;
pub mod issue;
pub mod pair;
pub mod restore;
pub mod served;
pub mod source;
pub mod validity;

use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;

pub use bundle::Bundle;
pub use files::CertDir;
pub use issue::{Authority, IssueError, Leaf};
pub use pair::{Pair, PairError};
pub use served::Served;
pub use source::Source;
pub use validity::{Jitter, Standing, Validity, unix_seconds};

/// The one provider of cryptography, always passed on explicitly: nothing here depends on a process-wide choice.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(rustls::crypto::ring::default_provider()));
    Arc::clone(&PROVIDER)
}

/// Makes that provider the process's own, for the one library that asks there (kube's client). Once is enough; later calls
/// change nothing.
pub fn install_provider() {
    _ = rustls::crypto::ring::default_provider().install_default();
}

/// Names under which the API server and people inside the cluster reach a Service. The first is the one that the API
/// server verifies for a webhook registered by `clientConfig.service`.
pub fn service_names(service: &str, namespace: &str) -> Vec<String> {
    vec![
        format!("{service}.{namespace}.svc"),
        format!("{service}.{namespace}.svc.cluster.local"),
        format!("{service}.{namespace}"),
        service.to_owned(),
    ]
}
