//! The README's quick start, line by line as it is written there.

use anyhow::{Context, Result};

use crate::console;
use crate::figures::Row;
use crate::images;
use crate::installed::{BILLING, Cluster};
use crate::kubernetes::wait::wait_until;
use crate::markdown;
use crate::servers::Servers;

use super::seconds;

const README: &str = include_str!("../../../../README.md");

/// Where the README has the image.
const IMAGE: &str = "registry.example/dkron-ha:0.1.0";

/// Follows the quick start, and calls `body` with its servers and the output of its last command.
pub fn with_servers<T>(cluster: &Cluster, body: impl FnOnce(&Servers<'_>, String) -> Result<T>) -> Result<T> {
    cluster.tag(images::DKRON_HA, IMAGE)?;
    cluster.will_be_made(BILLING);
    let servers = Servers::of(cluster, BILLING)?;
    let outcome = follow(cluster).and_then(|shown| {
        servers.until_whole(3, seconds(5))?;
        body(&servers, shown)
    });
    // Later scenarios expect the usual image.
    cluster.install_instead(images::DKRON_HA)?;
    outcome
}

pub fn as_written(cluster: &Cluster) -> Result<()> {
    let (shown, took) = with_servers(cluster, |servers, shown| Ok((shown, servers.applied.elapsed())))?;
    let must = "its last command shows three servers, one of them the leader; <= 120 s";
    Row::new(cluster, "the README's quick start, as it is written", must)
        .took("all of it", took)
        .at_most(took, seconds(120), "the quick start")
        .claim(
            shown.lines().filter(|line| line.starts_with("dkron-")).count() == 3,
            &format!("not three servers:\n{shown}"),
        )
        .finish()
}

/// Types every command, and gives what the last one printed. That is typed again until it shows the leader.
fn follow(cluster: &Cluster) -> Result<String> {
    let mut commands = markdown::commands(README, "quick-start")?;
    let last = commands.pop().context("no commands")?;
    for command in commands {
        console::type_in(cluster, cluster.kubectl(), &command)?;
    }
    let mut shown = String::new();
    let leads = wait_until("the leader to be shown", seconds(5), || {
        shown = console::type_in(cluster, cluster.kubectl(), &last)
            .map_or_else(|error| error.to_string(), |shown| shown.stdout);
        Ok((shown.lines().filter(|line| line.contains("  leader  ")).count() == 1).then_some(()))
    });
    leads.with_context(|| format!("shown at the end:\n{shown}"))?;
    Ok(shown)
}
