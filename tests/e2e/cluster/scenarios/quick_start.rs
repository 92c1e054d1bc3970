//! Runs the commands of the README's quick start exactly as they are written.

use anyhow::{Context, Result};
use test_support::markdown;
use test_support::report::Row;
use test_support::wait::wait_until;

use crate::cluster::{Cluster, EXAMPLE_NAMESPACE};
use crate::report::RowExt as _;
use crate::servers::Servers;
use crate::shell;

use super::seconds;

const README: &str = include_str!("../../../../README.md");

/// Runs the README's quick start, and calls `body` with the dkron servers that it created and the output of its last
/// command, `dkron-ha status`.
pub fn with_servers<T>(cluster: &Cluster, body: impl FnOnce(&Servers<'_>, String) -> Result<T>) -> Result<T> {
    cluster.track_namespace(EXAMPLE_NAMESPACE);
    let servers = Servers::in_namespace(cluster, EXAMPLE_NAMESPACE)?;
    let status = run_commands(cluster)?;
    servers.wait_until_healthy(3, seconds(5))?;
    body(&servers, status)
}

/// The quick start must take at most 120 s, and its last command must show three servers with one leader.
pub fn works_as_written(cluster: &Cluster) -> Result<()> {
    let (status, elapsed) = with_servers(cluster, |servers, status| Ok((status, servers.applied_at.elapsed())))?;
    let server_count = status.lines().filter(|line| line.starts_with("dkron-")).count();
    Row::new(cluster, "the README's quick start", "the last command shows three servers and one leader; <= 120 s")
        .measure_time("all commands", elapsed)
        .at_most(elapsed, seconds(120), "the quick start")
        .check(server_count == 3, &format!("the status does not show three servers:\n{status}"))
        .finish()
}

/// Runs all commands of the README's quick start, and returns the output of the last one. That is `dkron-ha status`,
/// which is repeated until it shows a leader.
fn run_commands(cluster: &Cluster) -> Result<String> {
    let mut commands = markdown::commands(README, "quick-start")?;
    let status_command = commands.pop().context("the quick start has no commands")?;
    for command in commands {
        shell::run(cluster, cluster.kubectl(), &command)?;
    }
    let mut status = String::new();
    let result = wait_until("the status to show a leader", seconds(5), || {
        status = shell::run(cluster, cluster.kubectl(), &status_command)
            .map_or_else(|error| error.to_string(), |output| output.stdout);
        Ok((status.lines().filter(|line| line.contains("  leader  ")).count() == 1).then_some(()))
    });
    result.with_context(|| format!("the last output was:\n{status}"))?;
    Ok(status)
}
