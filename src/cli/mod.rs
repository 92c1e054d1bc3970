//! Command lines: flags become settings here, and nowhere else. What is printed is printed here.

mod api_client;
mod certificates;
mod certs;
pub mod check;
pub mod demo;
mod diff;
mod exit;
mod explain;
mod flags;
mod inject;
mod jobs;
mod kubernetes;
mod label;
mod log;
pub mod log_targets;
mod manifests;
pub mod offline;
mod progress;
mod serve;
mod status;
mod text_wrap;
mod uninject;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;

/// Plain dkron manifests become a highly available cluster.
#[derive(Debug, Parser)]
#[command(name = "dkron-ha", version, max_term_width = 100, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show on this machine, without a cluster, what the webhook does
    Demo(demo::Demo),
    /// Inject manifests from files, as the webhook would
    Inject(inject::Inject),
    /// Print everything that installs dkron-ha in a cluster
    Manifests(manifests::Manifests),
    /// Check a cluster before or after the installation, and say how to mend it
    Check(check::command::Check),
    /// Show who leads, who votes, and who waits for whom
    Status(status::command::Status),
    /// Say what a code such as DKHA-301 means
    Explain(explain::Explain),
    /// Undo an injection, in files or of a StatefulSet
    Uninject(uninject::Uninject),
    /// Export a cluster's jobs, or restore them
    Jobs(jobs::Jobs),
    /// Serve the admission webhook
    Serve(serve::Serve),
    /// Keep the leader label of this pod (the sidecar's command)
    Label(label::Label),
    /// Make certificates for development
    Certs(certs::Certs),
    /// Print completions for a shell
    Completion { shell: clap_complete::Shell },
}

/// All commands and flags; completions and the reference are made of it.
pub fn command() -> clap::Command {
    Cli::command()
}

/// Reads the command line and runs it.
pub fn main() -> ExitCode {
    // kubectl finds `kubectl dkron-ha` and `kubectl dkron_ha` under this name.
    let is_plugin = std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("kubectl-dkron_ha"));
    let matches = command().bin_name(if is_plugin { "kubectl dkron-ha" } else { "dkron-ha" }).get_matches();
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let done = match cli.command {
        Command::Demo(command) => command.run(),
        Command::Inject(command) => command.run(),
        Command::Manifests(command) => command.run(),
        Command::Check(command) => command.run(),
        Command::Status(command) => command.run(),
        Command::Explain(command) => command.run(),
        Command::Uninject(command) => command.run(),
        Command::Completion { shell } => completion(shell),
        Command::Jobs(command) => command.run(),
        Command::Serve(command) => command.run(),
        Command::Label(command) => command.run(),
        Command::Certs(command) => command.run(),
    };
    exit::code(done)
}

/// Into memory first: the generator panics where a reader has gone.
fn completion(shell: clap_complete::Shell) -> anyhow::Result<exit::Done> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "dkron-ha", &mut script);
    // For bash it spells the dash of the program's name in two ways, so that no command would find its flags.
    io::stdout().write_all(String::from_utf8(script)?.replace("dkron__subcmd__ha", "dkron__ha").as_bytes())?;
    Ok(exit::Done::Well)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }
}
