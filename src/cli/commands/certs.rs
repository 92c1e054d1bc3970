//! `dkron-ha certs`: generates certificates for development.

use std::io::Write as _;
use std::path::PathBuf;
use std::time::SystemTime;

use clap::Args;

use crate::cli::exit::Exit;
use crate::cli::terminal::output::stdout;
use crate::pki::development;

/// Generate TLS certificates for development
///
/// Writes ca.crt, tls.crt and tls.key to a directory. The CA's private key is discarded.
#[derive(Debug, Args)]
pub struct Certs {
    /// Directory to write the files to; created if it does not exist
    directory: PathBuf,
    /// Host name or IP address to issue the certificate for; can be repeated [default: localhost and its addresses]
    #[arg(long = "host", value_name = "NAME")]
    hosts: Vec<String>,
}

impl Certs {
    pub fn run(self) -> anyhow::Result<Exit> {
        let files = development::write(&self.directory, &self.hosts, SystemTime::now())?;
        let mut out = stdout();
        for file in [&files.ca, &files.chain, &files.key] {
            writeln!(out, "{}", file.display())?;
        }
        Ok(Exit::Success)
    }
}
