//! The flags and the watch loop of `dkron-ha status`.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::Args;

use crate::cli::exit::Exit;
use crate::cli::kubernetes::ClusterFlags;
use crate::cli::progress::with_progress;
use crate::cli::status::fetch::fetch_clusters;

const WATCH_INTERVAL: Duration = Duration::from_secs(2);
const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[J";

/// Show the leader, quorum and servers of a dkron cluster
///
/// Queries each server through the Kubernetes API server's pod proxy, and shows what any of them is waiting for. The
/// exit code is 1 unless every cluster shown has exactly one leader.
#[derive(Debug, Args)]
pub struct Status {
    /// Name of the StatefulSet, or the cluster name of bare pods [default: all clusters in the namespace]
    set: Option<String>,
    /// Refresh every two seconds until interrupted
    #[arg(short, long)]
    watch: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Status {
    pub fn run(self) -> anyhow::Result<Exit> {
        self.cluster.with_client(async |client| {
            let poll = async || {
                let clusters = with_progress("Querying servers", fetch_clusters(&client, self.set.as_deref())).await?;
                let all_have_leader = clusters.iter().all(|cluster| cluster.leader().is_some());
                let exit = if all_have_leader { Exit::Success } else { Exit::Failure };
                let output = clusters.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n");
                anyhow::Ok((output, exit))
            };
            let (mut output, exit) = poll().await?;
            if !self.watch {
                write!(io::stdout(), "{output}")?;
                return Ok(exit);
            }
            let clear = if io::stdout().is_terminal() { CLEAR_SCREEN } else { "" };
            loop {
                writeln!(io::stdout(), "{clear}{output}")?;
                tokio::time::sleep(WATCH_INTERVAL).await;
                // Show errors and keep polling, because an outage is exactly when users watch.
                output = poll().await.map_or_else(|error| format!("{error:#}\n"), |(output, _)| output);
            }
        })
    }
}
