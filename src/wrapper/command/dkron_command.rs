//! Finds dkron in the container's command, and determines how the wrapper can change its flags.
//!
//! The command may run dkron directly, from an inline shell script, or in a way that the wrapper cannot inspect.

use std::ffi::{OsStr, OsString};

use crate::common::dkron_args::{
    AGENT_SUBCOMMAND, Arguments, Environment, FlagValue, Token, flag, is_dkron, is_shell, tokenize_script,
};
use crate::common::names::MAX_ARG_BYTES;

/// The container's command, with the dkron flags that were found in it.
#[derive(Debug)]
pub struct DkronCommand<'a> {
    argv: &'a [OsString],
    method: OverrideMethod,
    flags: Arguments,
    dkron_arg: Option<OsString>,
}

/// How the wrapper can override dkron's flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverrideMethod {
    /// The wrapper edits the command's arguments. This works if they are passed to dkron directly, or through a program
    /// such as `tini`.
    Arguments,
    /// The wrapper rewrites the command's `sh -c` script so that it starts a second wrapper process in place of dkron.
    /// That process receives dkron's arguments after the shell has expanded them, and edits them.
    InlineScript {
        /// The index of the argument that contains the script.
        script_index: usize,
        /// The byte offset in the script at which the name of the dkron binary starts.
        dkron_offset: usize,
    },
    /// The wrapper cannot change dkron's flags and can only set environment variables, because the command is a script
    /// file or cannot be understood.
    EnvironmentOnly,
}

impl<'a> DkronCommand<'a> {
    /// Parses a command. `argv` starts with the program.
    pub fn parse(argv: &'a [OsString], environment: &Environment) -> Self {
        let agent_index = argv.iter().skip(1).position(|arg| arg == AGENT_SUBCOMMAND).map(|position| position + 1);
        let shell_index = argv.iter().position(|arg| is_shell(arg));
        // Treat the arguments as dkron's own only if `agent` comes before any shell in the command. After a shell,
        // `agent` is a parameter of the script, which may not pass it on to dkron.
        if let Some(agent_index) = agent_index
            && shell_index.is_none_or(|shell_index| agent_index < shell_index)
        {
            let flags = Arguments::parse(argv, agent_index);
            return Self { argv, method: OverrideMethod::Arguments, flags, dkron_arg: find_dkron(argv) };
        }
        shell_index
            .and_then(|shell_index| Self::parse_inline_script(argv, shell_index, environment))
            .unwrap_or_else(|| Self::parse_opaque(argv, environment))
    }

    /// Parses `sh -c SCRIPT`. Returns `None` unless the script has exactly one `dkron … agent` command.
    fn parse_inline_script(argv: &'a [OsString], shell_index: usize, environment: &Environment) -> Option<Self> {
        let script_index = shell_index + argv[shell_index..].iter().position(|arg| is_script_option(arg))? + 1;
        let script = argv.get(script_index)?.to_str()?;
        // Give up on a script that is too long, or that may contain a here-document (`<<`), which the shell tokenizer
        // does not understand.
        if script.len() > MAX_ARG_BYTES || script.contains("<<") {
            return None;
        }
        let mut candidates = tokenize_script(script, environment).filter_map(|tokens| {
            let args: Vec<OsString> = tokens.iter().map(|token| OsString::from(&token.value)).collect();
            let agent_index = args.iter().position(|arg| arg == AGENT_SUBCOMMAND)?;
            let dkron_index = args[..agent_index].iter().rposition(|arg| is_dkron(arg))?;
            Some(Self {
                argv,
                method: OverrideMethod::InlineScript { script_index, dkron_offset: tokens[dkron_index].offset },
                flags: Arguments::parse(&args, agent_index),
                dkron_arg: args.get(dkron_index).cloned(),
            })
        });
        let first = candidates.next()?;
        candidates.next().is_none().then_some(first)
    }

    /// Handles a command in which dkron cannot be located. Anything that looks like a flag, in an argument or inside an
    /// inline script, is assumed to be passed to dkron.
    fn parse_opaque(argv: &'a [OsString], environment: &Environment) -> Self {
        let split_at_whitespace = |token: Token| token.value.split_whitespace().map(OsString::from).collect::<Vec<_>>();
        let args: Vec<OsString> = argv
            .iter()
            .filter_map(|arg| arg.to_str())
            .filter(|arg| arg.len() <= MAX_ARG_BYTES)
            .flat_map(|arg| tokenize_script(arg, environment))
            .flatten()
            .flat_map(split_at_whitespace)
            .filter(|arg| arg != "--")
            .collect();
        // The position of the `agent` subcommand is unknown, so parse every flag that follows the program name.
        Self {
            argv,
            method: OverrideMethod::EnvironmentOnly,
            flags: Arguments::parse(&args, 0),
            dkron_arg: find_dkron(argv),
        }
    }

    /// The unmodified command.
    pub fn argv(&self) -> &'a [OsString] {
        self.argv
    }

    pub fn override_method(&self) -> OverrideMethod {
        self.method
    }

    /// The name or path of the dkron binary, if the command mentions it.
    pub fn dkron_binary(&self) -> Option<&OsStr> {
        self.dkron_arg.as_deref()
    }

    /// The value of a flag on the command line.
    pub fn value(&self, name: &str) -> FlagValue<'_> {
        self.flags.value(name)
    }

    /// The value of a boolean flag on the command line. A flag without a value is `true`.
    pub fn bool_value(&self, name: &str) -> FlagValue<'_> {
        self.flags.bool_value(name)
    }

    /// All values of a repeatable flag on the command line, except those that cannot be determined.
    pub fn values(&self, name: &str) -> Vec<String> {
        self.flags.values(name).map(str::to_owned).collect()
    }

    /// Whether the command line has `--join` or `--retry-join`.
    pub fn has_join_flag(&self) -> bool {
        [flag::JOIN, flag::RETRY_JOIN].iter().any(|name| self.value(name) != FlagValue::Absent)
    }

    /// Returns the command without the flags named in `remove`, and with the arguments `append` after the last flag.
    ///
    /// Returns `None` if dkron's flags are not direct arguments of the command.
    pub fn replace_flags(&self, remove: &[&str], append: &[String]) -> Option<Vec<OsString>> {
        if self.method != OverrideMethod::Arguments {
            return None;
        }
        let removed: Vec<usize> = self.flags.indices_of(remove).collect();
        let kept = |start: usize, end: usize| {
            (start..end).filter(|index| !removed.contains(index)).map(|index| self.argv[index].clone())
        };
        let end_of_flags = self.flags.end_of_flags();
        let mut argv: Vec<OsString> = kept(0, end_of_flags).collect();
        argv.extend(append.iter().map(OsString::from));
        argv.extend(kept(end_of_flags, self.argv.len()));
        Some(argv)
    }

    /// Returns the command with `'<wrapper_path>' dkron` inserted in front of the dkron command of its inline script.
    /// The shell then runs the wrapper's `dkron` subcommand, with the original dkron command as its arguments.
    ///
    /// Returns `None` if dkron is not started by an inline script.
    pub fn insert_wrapper(&self, wrapper_path: &str) -> Option<Vec<OsString>> {
        let OverrideMethod::InlineScript { script_index, dkron_offset } = self.method else { return None };
        let mut argv = self.argv.to_vec();
        let (before, after) = argv[script_index].to_str()?.split_at(dkron_offset);
        argv[script_index] = format!("{before}'{wrapper_path}' dkron {after}").into();
        Some(argv)
    }
}

fn find_dkron(argv: &[OsString]) -> Option<OsString> {
    argv.iter().find(|arg| is_dkron(arg)).cloned()
}

/// Whether a shell argument is `-c`, or a group of short options that ends in it, such as `-ec`.
fn is_script_option(arg: &OsStr) -> bool {
    arg.to_str().is_some_and(|arg| arg.starts_with('-') && !arg.starts_with("--") && arg.ends_with('c'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn to_argv(args: &[&str]) -> Vec<OsString> {
        args.iter().map(OsString::from).collect()
    }

    fn parse(argv: &[OsString]) -> DkronCommand<'_> {
        DkronCommand::parse(argv, &Environment::default())
    }

    #[test]
    fn distinguishes_direct_commands_inline_scripts_and_opaque_commands() {
        let direct: [&[&str]; 7] = [
            &["dkron", "agent"],
            &["/usr/local/bin/dkron", "agent", "--server"],
            &["./dkron", "--config", "/c.yml", "agent"],
            &["tini", "--", "dkron", "agent", "--server"],
            &["/opt/dkron-pro", "agent", "--node-name", "sh"],
            &["gosu", "dkron", "dkron", "agent"],
            &["/opt/bash/dkron", "agent"],
        ];
        for args in direct {
            assert_eq!(parse(&to_argv(args)).override_method(), OverrideMethod::Arguments, "{args:?}");
        }
        let inline_scripts: [&[&str]; 5] = [
            &["/bin/sh", "-c", "dkron agent --server"],
            &["bash", "-ec", "exec dkron agent"],
            &["tini", "--", "sh", "-c", "dkron agent"],
            &["busybox", "sh", "-c", "dkron agent"],
            &["bash", "--login", "-o", "pipefail", "-c", "dkron agent", "agent"],
        ];
        for args in inline_scripts {
            assert!(matches!(parse(&to_argv(args)).override_method(), OverrideMethod::InlineScript { .. }), "{args:?}");
        }
        let opaque: [&[&str]; 7] = [
            &["sh", "/start.sh", "agent", "--server"],
            &["sh", "-c", "exec dkron \"$@\"", "sh", "agent"],
            &["sh", "-c"],
            &["sh"],
            &["/startup.sh"],
            &["agent"],
            &["dkron", "version"],
        ];
        for args in opaque {
            assert_eq!(parse(&to_argv(args)).override_method(), OverrideMethod::EnvironmentOnly, "{args:?}");
        }
    }

    #[test]
    fn finds_the_dkron_binary_in_every_kind_of_command() {
        let cases: [(&[&str], Option<&str>); 5] = [
            (&["tini", "--", "/opt/dkron-pro", "agent"], Some("/opt/dkron-pro")),
            (&["sh", "-c", "cd /x; exec /odd/place/dkron agent --server"], Some("/odd/place/dkron")),
            (&["sh", "-c", "exec gosu dkron './dkron' agent"], Some("./dkron")),
            (&["sh", "/start.sh", "/opt/dkron"], Some("/opt/dkron")),
            (&["/start.sh", "agent"], None),
        ];
        for (args, expected) in cases {
            assert_eq!(parse(&to_argv(args)).dkron_binary(), expected.map(OsStr::new), "{args:?}");
        }
    }

    #[test]
    fn reads_the_flags_in_every_kind_of_command() {
        // Each case is (the command, the expected value of `--server`, whether `--join` or `--retry-join` is found).
        let cases: [(&[&str], FlagValue<'_>, bool); 10] = [
            (&["dkron", "agent"], FlagValue::Absent, false),
            (&["dkron", "agent", "--server", "--retry-join", "a"], FlagValue::Known("true"), true),
            (&["dkron", "agent", "--server=false", "--join=a"], FlagValue::Known("false"), true),
            (&["dkron", "agent", "--node-name", "--server"], FlagValue::Absent, false),
            (&["sh", "-c", "sleep 5;\ndkron agent --server --log-level=debug;"], FlagValue::Known("true"), false),
            (&["sh", "-c", "exec dkron agent '--server=0' \"--retry-join=$PEERS\""], FlagValue::Known("0"), true),
            (&["sh", "-c", "exec dkron agent --server=$SERVES"], FlagValue::Unknown, false),
            (&["sh", "-c", "(dkron agent --servers)"], FlagValue::Absent, false),
            (&["sh", "-c", "dkron agent --server=true|tee log"], FlagValue::Known("true"), false),
            (&["sh", "-c", "su -c 'dkron agent --server --join=a' dkron"], FlagValue::Known("true"), true),
        ];
        for (args, server, has_join_flag) in cases {
            let argv = to_argv(args);
            let command = parse(&argv);
            assert_eq!(command.bool_value(flag::SERVER), server, "{args:?}");
            assert_eq!(command.has_join_flag(), has_join_flag, "{args:?}");
        }
    }

    #[test]
    fn replaces_direct_flags_and_inserts_the_wrapper_into_an_inline_script() {
        let remove = [flag::JOIN];
        let append = ["--join=b".to_owned()];

        let direct = to_argv(&["dkron", "agent", "--join", "a", "--ui"]);
        let expected = to_argv(&["dkron", "agent", "--ui", "--join=b"]);
        assert_eq!(parse(&direct).replace_flags(&remove, &append), Some(expected));
        assert_eq!(parse(&direct).insert_wrapper("/p"), None);

        let script = to_argv(&["sh", "-c", "cd /x; exec gosu a \"./dkron\" agent $JOIN", "x"]);
        let expected = to_argv(&["sh", "-c", "cd /x; exec gosu a '/p' dkron \"./dkron\" agent $JOIN", "x"]);
        assert_eq!(parse(&script).insert_wrapper("/p"), Some(expected));
        assert_eq!(parse(&script).replace_flags(&remove, &append), None);

        let opaque = to_argv(&["/start.sh", "--join", "a"]);
        assert_eq!(parse(&opaque).replace_flags(&remove, &append), None);
        assert_eq!(parse(&opaque).insert_wrapper("/p"), None);
    }
}
