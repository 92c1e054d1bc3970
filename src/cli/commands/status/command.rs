//! The flags and the watch loop of `dkron-ha status`.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::Args;

use crate::cli::cluster::kubeconfig::ClusterFlags;
use crate::cli::cluster::observe_health::SETTLE_TIME;
use crate::cli::commands::status::fetch::{fetch_all_clusters, fetch_clusters};
use crate::cli::commands::status::{StatusReport, json, overview};
use crate::cli::exit::{Exit, describe_error};
use crate::cli::terminal::output::{OutputFormat, is_closed, stderr, stdout};
use crate::cli::terminal::progress::with_progress;

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[J";

/// Show whether a dkron cluster's jobs are running, and its leader, quorum and servers
///
/// Queries each server through the Kubernetes API server's pod proxy, and shows each problem with its cause and fix.
/// Also lists the pods that must be restarted to get the wrapper that the webhook injects now. The exit code is 1
/// unless every cluster shown has exactly one leader. `dkron-ha check` also fails for any other error.
#[derive(Debug, Args)]
#[command(after_long_help = include_str!("../../../../docs/help/status.txt"))]
pub struct Status {
    /// Name of the StatefulSet, or the cluster name of bare pods [default: all clusters in the namespace]
    set: Option<String>,
    /// Show one row for each cluster of all namespaces, and then only the problems
    #[arg(short = 'A', long, conflicts_with = "set")]
    all_namespaces: bool,
    /// Refresh every two seconds until interrupted
    #[arg(short, long)]
    watch: bool,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", default_value = "text")]
    output: OutputFormat,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Status {
    pub fn run(self) -> anyhow::Result<Exit> {
        self.cluster.with_client(async |client| {
            let fetch = async || {
                if self.all_namespaces {
                    fetch_all_clusters(&client).await
                } else {
                    fetch_clusters(&client, self.set.as_deref()).await
                }
            };
            let (mut output, exit) = self.poll(&fetch).await?;
            if !self.watch {
                stdout().write_all(output.as_bytes())?;
                return Ok(exit);
            }
            let is_text = self.output == OutputFormat::Text;
            let clear = if is_text && io::stdout().is_terminal() { CLEAR_SCREEN } else { "" };
            loop {
                match writeln!(io::stdout(), "{clear}{output}") {
                    Err(error) if is_closed(&error) => return Ok(Exit::Success),
                    written => written?,
                }
                tokio::time::sleep(WATCH_INTERVAL).await;
                // Show errors and keep polling, because an outage is exactly when users watch.
                output = match self.poll(&fetch).await {
                    Ok((output, _)) => output,
                    Err(error) if is_text => describe_error(&error) + "\n",
                    Err(error) => {
                        writeln!(stderr(), "{}", describe_error(&error))?;
                        String::new()
                    }
                };
            }
        })
    }

    /// Queries the clusters, and returns the output and the exit code.
    async fn poll(&self, fetch: &impl AsyncFn() -> anyhow::Result<StatusReport>) -> anyhow::Result<(String, Exit)> {
        let mut report = with_progress("Querying servers", fetch()).await?;
        // `--watch` needs no second look, because it refreshes anyway.
        if !self.watch && report.clusters.iter().any(|cluster| cluster.observed.may_be_changing()) {
            tokio::time::sleep(SETTLE_TIME).await;
            report = with_progress("Querying servers", fetch()).await?;
        }
        for restarts in &mut report.restarts {
            restarts.add_kubectl_flags(&self.cluster.for_kubectl());
        }
        let all_have_leader = report.clusters.iter().all(|cluster| cluster.leader().is_some());
        let exit = if all_have_leader { Exit::Success } else { Exit::Failure };
        let output = match self.output {
            OutputFormat::Text if self.all_namespaces => overview::format(&report),
            OutputFormat::Text => report.to_string(),
            OutputFormat::Json => serde_json::to_string_pretty(&json::Output::new(&report))? + "\n",
        };
        Ok((output, exit))
    }
}
