//! PEM encoding of certificates.

use pem::{EncodeConfig, LineEnding, Pem};
use rustls::pki_types::CertificateDer;

/// One certificate as PEM.
pub(super) fn to_pem(certificate: &CertificateDer<'_>) -> String {
    let lines = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new("CERTIFICATE", certificate.to_vec()), lines)
}
