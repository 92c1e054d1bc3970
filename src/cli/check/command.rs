//! `dkron-ha check`: whether all is well, and how to mend what is not.

use std::io::{self, Write as _};

use clap::{Args, ValueEnum};
use serde_json::json;

use crate::cli::check::Outcome;
use crate::cli::check::fetch;
use crate::cli::exit::Done;
use crate::cli::kubernetes::ClusterFlags;
use crate::cli::progress::showing;

/// Checks the installation and the namespaces that are opted in, or the one of --namespace. Nothing is changed: what is tried is a dry
/// run. Exit code 0: all is well; 1: something is not; 3: nothing was found, but not all could be asked.
#[derive(Debug, Args)]
pub struct Check {
    /// Before the installation: whether it would work here, in the namespace dkron-ha or that of --namespace
    #[arg(long)]
    pre: bool,
    /// For people, or for programs
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    output: Format,
    #[command(flatten)]
    cluster: ClusterFlags,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    Text,
    Json,
}

impl Check {
    /// Runs the command.
    pub fn run(self) -> anyhow::Result<Done> {
        let namespace = self.cluster.namespace.as_deref();
        let lines = self
            .cluster
            .run(async |client| Ok(showing("checking", fetch::all(&client, self.pre, namespace)).await?))?;
        let worst = lines.iter().map(|line| line.outcome).max().unwrap_or(Outcome::Ok);
        match self.output {
            Format::Json => writeln!(io::stdout(), "{:#}", json!({"outcome": worst, "checks": lines}))?,
            Format::Text => lines.iter().try_for_each(|line| write!(io::stdout(), "{line}"))?,
        }
        Ok(match worst {
            Outcome::Ok => Done::Well,
            Outcome::Unknown => Done::Unsure,
            Outcome::Failed => Done::Refused,
        })
    }
}
