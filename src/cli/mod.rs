//! The `dkron-ha` command line: parses flags into settings, runs the commands and prints their output.
//!
//! clap turns the doc comments on commands, flags and flag values into `--help` text.

mod certificate_flags;
mod cluster;
pub mod commands;
mod exit;
mod flags;
mod input;
mod log;
pub mod offline;
mod terminal;

use std::ffi::OsString;
use std::fmt::Write as _;
use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use commands::{certs, check, demo, explain, inject, jobs, manifests, opt_in_out, serve, sidecar, status, uninject};
use exit::Exit;
use terminal::output::stdout;

const POD_COMMANDS: [&str; 2] = ["serve", "label"];

/// dkron-ha turns plain dkron manifests into a highly available cluster on Kubernetes
#[derive(Debug, Parser)]
#[command(name = "dkron-ha", version, max_term_width = 100, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

// Do not put a doc comment on a `Command` variant that wraps a struct. clap takes the subcommand's `--help` text from
// the struct's doc comment, and a doc comment on the variant would replace it.
#[derive(Debug, Subcommand)]
enum Command {
    Demo(demo::Demo),
    Inject(inject::Inject),
    Manifests(manifests::Manifests),
    Check(check::command::Check),
    Status(status::command::Status),
    Explain(explain::Explain),
    /// Inject a running dkron cluster, one pod at a time
    ///
    /// Prints its plan and asks first. It saves the jobs, labels the namespace, and replaces the followers, the leader and the agents, each at a quiet moment. It changes no manifest, and is safe to interrupt and repeat.
    #[command(after_long_help = include_str!("../../docs/help/opt-in.txt"))]
    OptIn(opt_in_out::OptInOut),
    /// Turn an injected cluster back into plain dkron, one pod at a time
    ///
    /// The reverse of opt-in. It refuses if the plain manifests could not form a cluster again.
    #[command(after_long_help = include_str!("../../docs/help/opt-in.txt"))]
    OptOut(opt_in_out::OptInOut),
    Uninject(uninject::Uninject),
    Jobs(jobs::Jobs),
    Serve(serve::Serve),
    Label(sidecar::Label),
    Certs(certs::Certs),
    /// Print a shell completion script
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
}

/// Returns the definition of all commands and flags. Shell completions are generated from it.
pub fn command() -> clap::Command {
    Cli::command()
}

/// clap has only one heading for all subcommands, so the second group is a text of its own.
fn with_grouped_help(command: clap::Command) -> clap::Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let width = command.get_subcommands().map(|it| it.get_name().len()).max().unwrap_or(0);
    let mut in_pods = format!("{header}Commands that pods run:{header:#}");
    for subcommand in POD_COMMANDS.iter().filter_map(|name| command.find_subcommand(name)) {
        let (name, about) = (subcommand.get_name(), subcommand.get_about().cloned().unwrap_or_default());
        _ = write!(in_pods, "\n  {literal}{name:width$}{literal:#}  {about}");
    }
    let hide = |command: clap::Command, name| command.mut_subcommand(name, |subcommand| subcommand.hide(true));
    POD_COMMANDS.into_iter().fold(command, hide).after_help(in_pods)
}

/// Parses the command line and runs the command.
pub fn main() -> ExitCode {
    // Detect whether this program runs as a kubectl plugin, so that usage messages show the right command. kubectl runs
    // the executable `kubectl-dkron_ha` for both `kubectl dkron-ha` and `kubectl dkron_ha`.
    let is_plugin = std::env::args_os().next().is_some_and(|program| Path::new(&program).ends_with("kubectl-dkron_ha"));
    let name = if is_plugin { "kubectl dkron-ha" } else { "dkron-ha" };
    let matches =
        with_grouped_help(command()).bin_name(name).get_matches_from(move_command_first(std::env::args_os().collect()));
    let cli = Cli::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    let result = match cli.command {
        Command::Demo(command) => command.run(),
        Command::Inject(command) => command.run(),
        Command::Manifests(command) => command.run(),
        Command::Check(command) => command.run(),
        Command::Status(command) => command.run(),
        Command::Explain(command) => command.run(),
        Command::OptIn(command) => command.run(opt_in_out::Goal::OptIn),
        Command::OptOut(command) => command.run(opt_in_out::Goal::OptOut),
        Command::Uninject(command) => command.run(),
        Command::Completion { shell } => print_completion(shell),
        Command::Jobs(command) => command.run(),
        Command::Serve(command) => command.run(),
        Command::Label(command) => command.run(),
        Command::Certs(command) => command.run(),
    };
    exit::report(result)
}

/// Lets the flags that select a cluster and a namespace precede the command, as kubectl does. They cannot be global flags
/// for clap, because their meaning and their default differ between commands.
fn move_command_first(mut args: Vec<OsString>) -> Vec<OsString> {
    let mut position = 1;
    while let Some(arg) = args.get(position).and_then(|arg| arg.to_str()) {
        let flags = ["-n", "--namespace", "--context", "--kubeconfig"];
        if flags.contains(&arg) {
            position += 2;
        } else if flags.iter().any(|flag| arg.starts_with(flag)) {
            position += 1;
        } else {
            args[1..=position].rotate_right(1);
            break;
        }
    }
    args
}

fn print_completion(shell: clap_complete::Shell) -> anyhow::Result<Exit> {
    // Generate into a buffer, because `clap_complete` panics if it writes to a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "dkron-ha", &mut script);
    // The bash script from `clap_complete` spells `dkron-ha` as both `dkron__subcmd__ha` and `dkron__ha` in its
    // identifiers, and the mismatch breaks the completion of flags. Use the second spelling everywhere.
    let script = String::from_utf8(script)?.replace("dkron__subcmd__ha", "dkron__ha");
    stdout().write_all(script.as_bytes())?;
    Ok(Exit::Success)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_definitions_pass_claps_consistency_checks() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_help_lists_what_pods_run_apart_from_what_people_type() {
        let help = with_grouped_help(command()).render_help().to_string();
        let (typed, in_pods) = help.split_once("Commands that pods run:").unwrap();
        assert!(
            typed.contains("\n  jobs ") && !typed.contains("\n  serve ") && !typed.contains("\n  label "),
            "{help}"
        );
        assert!(in_pods.contains("\n  serve ") && in_pods.contains("\n  label "), "{help}");
    }

    #[test]
    fn the_namespace_and_the_context_may_precede_the_command() {
        let reorder = |line: &str| move_command_first(line.split(' ').map(Into::into).collect()).join(" ".as_ref());
        assert_eq!(reorder("dkron-ha -n status --context=a jobs list"), "dkron-ha jobs -n status --context=a list");
        assert_eq!(reorder("dkron-ha -nbilling status"), "dkron-ha status -nbilling");
        for line in ["dkron-ha", "dkron-ha -n", "dkron-ha --help", "dkron-ha status -n a"] {
            assert_eq!(reorder(line), line);
        }
    }
}
