//! `dkron-ha status`: who leads, who votes, who waits for whom.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use clap::Args;

use crate::cli::exit::Done;
use crate::cli::kubernetes::ClusterFlags;
use crate::cli::progress::showing;
use crate::cli::status::fetch::read;

/// Between two tables of `--watch`.
const PAUSE: Duration = Duration::from_secs(2);

/// Shows the servers of a cluster, asked through the API server's proxy. The exit code is 1 unless exactly one of them leads.
#[derive(Debug, Args)]
pub struct Status {
    /// The StatefulSet, or the name that bare pods share [default: all of the namespace]
    set: Option<String>,
    /// Draw it anew every two seconds, until Ctrl-C
    #[arg(short, long)]
    watch: bool,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Status {
    /// Runs the command.
    pub fn run(self) -> anyhow::Result<Done> {
        self.cluster.run(async |client| {
            let look = async || {
                let all = showing("asking the servers", read(&client, self.set.as_deref())).await?;
                let done = if all.iter().all(|status| status.leader().is_some()) { Done::Well } else { Done::Refused };
                anyhow::Ok((all.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"), done))
            };
            let (mut tables, done) = look().await?;
            if !self.watch {
                return Ok(write!(io::stdout(), "{tables}").map(|()| done)?);
            }
            let clear = if io::stdout().is_terminal() { "\u{1b}[H\u{1b}[J" } else { "" };
            loop {
                writeln!(io::stdout(), "{clear}{tables}")?;
                tokio::time::sleep(PAUSE).await;
                // An outage is what people watch for.
                tables = look().await.map_or_else(|error| format!("{error:#}\n"), |(tables, _)| tables);
            }
        })
    }
}
