//! The flags and output of `dkron-ha check`.

use std::io::Write as _;

use clap::Args;
use serde_json::json;

use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::commands::check::{Grade, fetch, summary};
use crate::cli::exit::Exit;
use crate::cli::terminal::output::{OutputFormat, stdout};
use crate::cli::terminal::progress::with_progress;

/// Check the dkron-ha installation for problems, and suggest fixes
///
/// Checks the installation and every opted-in namespace, or only the namespace given with --namespace. Nothing in the
/// cluster is changed: objects are only created as dry runs. With more than ten namespaces, the text output
/// summarises their results.
///
/// The exit code is 0 if all checks pass, 1 if any fails, and 3 if none fails but some could not be run. Warnings
/// do not affect it.
#[derive(Debug, Args)]
pub struct Check {
    /// Run pre-installation checks instead: whether dkron-ha can be installed in the namespace dkron-ha, or in the one
    /// given with --namespace
    #[arg(long)]
    pre: bool,
    /// Also check the settings that the production guide asks for
    #[arg(long, conflicts_with = "pre")]
    production: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    output: OutputFormat,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Check {
    pub fn run(self) -> anyhow::Result<Exit> {
        let namespace = self.cluster.namespace.as_deref();
        let results = self.cluster.with_client(async |client| {
            Ok(with_progress("Running checks", fetch::run_checks(&client, self.pre, self.production, namespace))
                .await?)
        })?;
        let overall = results.iter().map(|result| result.outcome).max().unwrap_or(Grade::Ok);
        match self.output {
            OutputFormat::Json => writeln!(stdout(), "{:#}", json!({"outcome": overall, "checks": results}))?,
            OutputFormat::Text => write!(stdout(), "{}", summary::format_results(&results))?,
        }
        Ok(match overall {
            Grade::Ok => Exit::Success,
            Grade::Unknown => Exit::Inconclusive,
            Grade::Failed => Exit::Failure,
        })
    }
}
