//! Parses the wrapper's command line. With four subcommands and two flags, it needs no argument parsing library.
//! Does no I/O.

use std::ffi::OsString;
use std::iter::once;
use std::path::{Path, PathBuf};

use crate::common::dkron_args::DKRON_BINARY;
use crate::common::names::join_probe;
use crate::common::protocol::stop_runs;

pub const HELP: &str = "\
PID 1 of the dkron container: starts, watches and stops dkron.

Usage:
  dkron-ha-init install DEST                  copy this program to the file DEST
  dkron-ha-init run -- COMMAND [ARGS...]      run and supervise COMMAND
  dkron-ha-init run --find-dkron -- ARGS...   find dkron in the image and run it with ARGS
  dkron-ha-init dkron PATH ARGS...            internal: exec dkron from a command that `run` rewrote
  dkron-ha-init stop-runs                     internal: end the runs that `dkron-ha jobs stop` names
  dkron-ha-init --version --after-join        internal: a probe that waits for a new agent to join
  dkron-ha-init --help | --version

See docs/scripts.md for how it treats a start script.
";

#[derive(Debug, PartialEq, Eq)]
pub enum Invocation {
    /// Copy the wrapper to this path.
    Install(PathBuf),
    /// Run and supervise a command.
    Run {
        /// If true, `args` holds only dkron's arguments, and the wrapper has to locate the dkron executable.
        find_dkron: bool,
        /// Everything after `--`. Never empty.
        args: Vec<OsString>,
    },
    /// Replace this process with dkron, given its path and arguments.
    ExecDkron(Vec<OsString>),
    /// End the runs that the request on standard input names.
    StopRuns,
    Help,
    Version,
    /// Print the version once this container's agent has joined its cluster, or the wait for that is over.
    VersionAfterJoin,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}; see dkron-ha-init --help")]
pub struct UsageError(&'static str);

impl Invocation {
    /// Parses a whole command line. Under the name `dkron`, this program is the shim, and all arguments are dkron's.
    pub fn parse_with_program(argv: impl IntoIterator<Item = OsString>) -> Result<Self, UsageError> {
        let mut argv = argv.into_iter();
        let program = argv.next().unwrap_or_default();
        if Path::new(&program).file_name().is_some_and(|name| name == DKRON_BINARY) {
            return Ok(Self::ExecDkron(once(DKRON_BINARY.into()).chain(argv).collect()));
        }
        Self::parse(argv)
    }

    /// Parses the arguments that follow the program name.
    fn parse(arguments: impl IntoIterator<Item = OsString>) -> Result<Self, UsageError> {
        let mut arguments = arguments.into_iter();
        let subcommand = arguments.next();
        match subcommand.as_ref().and_then(|arg| arg.to_str()) {
            Some("install") => parse_install(arguments),
            Some("run") => parse_run(arguments),
            Some("dkron") => {
                let args: Vec<_> = arguments.collect();
                if args.is_empty() {
                    Err(UsageError("`dkron` needs the path of the dkron executable"))
                } else {
                    Ok(Self::ExecDkron(args))
                }
            }
            Some(stop_runs::SUBCOMMAND) => Ok(Self::StopRuns),
            Some("--help" | "-h" | "help") => Ok(Self::Help),
            Some("--version") if arguments.next().is_some_and(|arg| arg == join_probe::ARGS[1]) => {
                Ok(Self::VersionAfterJoin)
            }
            Some("--version" | "-V") => Ok(Self::Version),
            Some(_) => Err(UsageError("unknown subcommand")),
            None => Err(UsageError("missing subcommand")),
        }
    }
}

fn parse_install(mut arguments: impl Iterator<Item = OsString>) -> Result<Invocation, UsageError> {
    match (arguments.next(), arguments.next()) {
        (Some(destination), None) if !destination.is_empty() => Ok(Invocation::Install(destination.into())),
        _ => Err(UsageError("`install` takes exactly one destination path")),
    }
}

fn parse_run(mut arguments: impl Iterator<Item = OsString>) -> Result<Invocation, UsageError> {
    let mut find_dkron = false;
    loop {
        match arguments.next().as_ref().and_then(|arg| arg.to_str()) {
            Some("--find-dkron") => find_dkron = true,
            Some("--") => break,
            Some(_) => return Err(UsageError("`run` accepts only --find-dkron before `--` and the command")),
            None => return Err(UsageError("`run` needs `--` followed by a command")),
        }
    }
    let args: Vec<_> = arguments.collect();
    if args.first().is_none_or(|arg| arg.is_empty()) {
        return Err(UsageError("missing command after `--`"));
    }
    Ok(Invocation::Run { find_dkron, args })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Invocation, UsageError> {
        Invocation::parse(args.iter().map(OsString::from))
    }

    #[test]
    fn parses_every_form_in_the_help() {
        assert_eq!(parse(&["install", "/a/b"]), Ok(Invocation::Install("/a/b".into())));
        let args = || vec!["dkron".into(), "--".into(), "--find-dkron".into()];
        let run = |find_dkron| Ok(Invocation::Run { find_dkron, args: args() });
        assert_eq!(parse(&["run", "--", "dkron", "--", "--find-dkron"]), run(false));
        assert_eq!(parse(&["run", "--find-dkron", "--", "dkron", "--", "--find-dkron"]), run(true));
        assert_eq!(parse(&["dkron", "/d", "agent"]), Ok(Invocation::ExecDkron(vec!["/d".into(), "agent".into()])));
        assert_eq!(parse(&["stop-runs"]), Ok(Invocation::StopRuns));
        assert_eq!(parse(&["--help"]), Ok(Invocation::Help));
        assert_eq!(parse(&["--version"]), Ok(Invocation::Version));
        assert_eq!(parse(&join_probe::ARGS), Ok(Invocation::VersionAfterJoin));
    }

    #[test]
    fn rejects_invalid_command_lines() {
        let invalid: [&[&str]; 11] = [
            &[],
            &["dkron"],
            &[""],
            &["start"],
            &["install"],
            &["install", ""],
            &["install", "a", "b"],
            &["run"],
            &["run", "dkron"],
            &["run", "--"],
            &["run", "--find", "--", "agent"],
        ];
        for args in invalid {
            assert!(parse(args).is_err(), "{args:?}");
        }
    }
}
