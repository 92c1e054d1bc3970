//! The `--certificates` and `--cert-dir` flags of `dkron-ha serve`, which select its serving certificate.

use std::path::PathBuf;

use anyhow::bail;
use clap::{Args, ValueEnum};

use super::flags::SERVER_HEADING;

#[derive(Debug, Args)]
pub struct CertificateFlags {
    /// Source of the serving certificate [default: files if --cert-dir is set, self inside a cluster, otherwise
    /// ephemeral]
    #[arg(long, env = "DKRON_HA_CERTIFICATES", value_name = "SOURCE", help_heading = SERVER_HEADING)]
    certificates: Option<CertificateMode>,
    /// Directory that contains tls.crt and tls.key; they are reloaded when they change
    #[arg(long, env = "DKRON_HA_CERT_DIR", value_name = "DIR", help_heading = SERVER_HEADING)]
    cert_dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum CertificateMode {
    /// Use the built-in CA, which is stored in a Secret and added to the webhook configuration's caBundle
    #[value(name = "self")]
    BuiltInCa,
    /// Use the files in --cert-dir, provided by you or by cert-manager
    Files,
    /// Use a temporary CA that is lost when the process exits; for testing
    Ephemeral,
}

/// The certificate source after defaults have been applied.
#[derive(Debug, PartialEq, Eq)]
pub enum CertificateChoice {
    BuiltInCa,
    /// Use the certificate and key files in this directory.
    Files(PathBuf),
    /// A CA that only exists in this process's memory.
    Ephemeral,
}

impl CertificateFlags {
    /// Whether the user explicitly asked for the built-in CA, which needs a Kubernetes cluster to store its Secret.
    pub fn requires_cluster(&self) -> bool {
        self.certificates == Some(CertificateMode::BuiltInCa)
    }

    /// Combines the two flags and applies the defaults.
    ///
    /// # Errors
    /// Fails if the flags contradict each other.
    pub fn resolve(&self, in_cluster: bool) -> anyhow::Result<CertificateChoice> {
        Ok(match (self.certificates, self.cert_dir.clone()) {
            (None | Some(CertificateMode::Files), Some(directory)) => CertificateChoice::Files(directory),
            (Some(CertificateMode::Files), None) => bail!("--certificates=files requires --cert-dir"),
            (Some(CertificateMode::BuiltInCa), None) => CertificateChoice::BuiltInCa,
            (None, None) if in_cluster => CertificateChoice::BuiltInCa,
            (None | Some(CertificateMode::Ephemeral), None) => CertificateChoice::Ephemeral,
            (Some(CertificateMode::BuiltInCa | CertificateMode::Ephemeral), Some(_)) => {
                bail!("--cert-dir can only be used with --certificates=files; remove one of the two flags")
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applies_defaults_and_rejects_contradicting_flags() {
        use CertificateMode::{BuiltInCa, Ephemeral, Files};
        let resolve = |certificates, dir: Option<&str>, in_cluster| {
            let flags = CertificateFlags { certificates, cert_dir: dir.map(PathBuf::from) };
            flags.resolve(in_cluster).map_err(|error| error.to_string())
        };
        let files = || Ok(CertificateChoice::Files("/certs".into()));
        assert_eq!(resolve(None, None, true), Ok(CertificateChoice::BuiltInCa));
        assert_eq!(resolve(None, None, false), Ok(CertificateChoice::Ephemeral));
        assert_eq!(resolve(None, Some("/certs"), true), files());
        assert_eq!(resolve(Some(Files), Some("/certs"), false), files());
        assert_eq!(resolve(Some(BuiltInCa), None, false), Ok(CertificateChoice::BuiltInCa));
        assert_eq!(resolve(Some(Ephemeral), None, true), Ok(CertificateChoice::Ephemeral));
        assert!(resolve(Some(Files), None, true).is_err());
        assert!(resolve(Some(BuiltInCa), Some("/certs"), true).is_err());
        assert!(resolve(Some(Ephemeral), Some("/certs"), true).is_err());
    }
}
