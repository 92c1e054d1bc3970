//! Finds dkron in the container's command, and determines how the wrapper can change its flags.
//!
//! The command may run dkron directly, from an inline shell script, or in a way that the wrapper cannot inspect.

use std::ffi::{OsStr, OsString};
use std::path::Path;

use crate::common::dkron_args::{
    AGENT_SUBCOMMAND, Arguments, Environment, FlagValue, is_dkron, is_shell, tokenize_script,
};
use crate::common::names::MAX_ARG_BYTES;

/// Programs that execute the command in their arguments, whatever it is.
const LAUNCHERS: [&str; 10] =
    ["tini", "tini-static", "dumb-init", "catatonit", "gosu", "su-exec", "setpriv", "env", "nice", "vault-env"];

/// The container's command, with the dkron flags that were found in it.
#[derive(Debug)]
pub struct DkronCommand<'a> {
    argv: &'a [OsString],
    method: OverrideMethod,
    flags: Arguments,
    /// The index of the `agent` subcommand, if it is an argument of the command itself.
    agent_index: Option<usize>,
}

/// How the wrapper can override dkron's flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OverrideMethod {
    /// The wrapper edits the command's arguments. This works if they are passed to dkron directly, or through a program
    /// such as `tini`.
    Arguments,
    /// The wrapper rewrites the command's `sh -c` script so that it starts the shim in place of dkron.
    InlineScript {
        /// The index of the argument that contains the script.
        script_index: usize,
        /// The byte offset in the script at which the name of the dkron binary starts.
        dkron_offset: usize,
    },
    /// The command does not show dkron's flags, as with a script file. Unless it reaches the shim through `PATH`, the
    /// wrapper can only set environment variables.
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
            return Self { argv, method: OverrideMethod::Arguments, flags, agent_index: Some(agent_index) };
        }
        let inline_script = shell_index.and_then(|index| Self::parse_inline_script(argv, index, environment));
        inline_script.unwrap_or_else(|| Self {
            argv,
            method: OverrideMethod::EnvironmentOnly,
            flags: Arguments::parse(&[], 0),
            agent_index: None,
        })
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
                agent_index: None,
            })
        });
        let first = candidates.next()?;
        candidates.next().is_none().then_some(first)
    }

    /// The unmodified command.
    pub fn argv(&self) -> &'a [OsString] {
        self.argv
    }

    pub fn override_method(&self) -> OverrideMethod {
        self.method
    }

    /// Whether the program is dkron itself, and starts a server or an agent.
    pub fn is_dkron_agent(&self) -> bool {
        let asks_for_help = self.argv.iter().any(|arg| arg == "--help" || arg == "-h");
        self.agent_index.is_some() && is_dkron(&self.argv[0]) && !asks_for_help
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

    /// Returns the command with `<wrapper_path> dkron`, which runs the shim, inserted in front of dkron. This reaches a
    /// dkron that is started by its path, which the shim on `PATH` cannot.
    ///
    /// Returns `None` if the command does not show where to insert it, or if `PATH` is enough.
    pub fn insert_shim(&self, wrapper_path: &str) -> Option<Vec<OsString>> {
        let mut argv = self.argv.to_vec();
        if let OverrideMethod::InlineScript { script_index, dkron_offset } = self.method {
            let (before, after) = argv[script_index].to_str()?.split_at(dkron_offset);
            argv[script_index] = format!("{before}'{wrapper_path}' dkron {after}").into();
            return Some(argv);
        }
        // Only a known launcher may come before dkron. A script could depend on the position of its arguments.
        let is_launcher =
            Path::new(&argv[0]).file_name().is_some_and(|name| LAUNCHERS.iter().any(|known| name == *known));
        let is_path = |arg: &OsStr| arg.as_encoded_bytes().contains(&b'/') && !arg.as_encoded_bytes().contains(&b'=');
        let index = (1..self.agent_index?).find(|index| is_path(&argv[*index]))?;
        // The first path must be dkron's executable, and not a configuration file with a similar name.
        if !is_launcher || !is_dkron(&argv[index]) || argv[index - 1] == "--config" {
            return None;
        }
        argv.splice(index..index, [wrapper_path.into(), "dkron".into()]);
        Some(argv)
    }
}

/// Whether a shell argument is `-c`, or a group of short options that ends in it, such as `-ec`.
fn is_script_option(arg: &OsStr) -> bool {
    arg.to_str().is_some_and(|arg| arg.starts_with('-') && !arg.starts_with("--") && arg.ends_with('c'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::common::dkron_args::flag;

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
    fn inserts_the_shim_where_another_program_starts_dkron_by_its_path() {
        let cases: [(&[&str], Option<&str>); 6] = [
            (&["/entrypoint.sh", "/opt/dkron", "agent"], None),
            (&["tini", "--", "/entrypoint.sh", "/opt/dkron", "agent"], None),
            (&["tini", "--", "/opt/dkron-pro", "agent"], Some("tini -- /p dkron /opt/dkron-pro agent")),
            (&["gosu", "dkron", "./dkron", "agent"], Some("gosu dkron /p dkron ./dkron agent")),
            (&["gosu", "dkron", "dkron", "agent"], None),
            (&["env", "dkron", "--config", "/etc/dkron", "agent"], None),
        ];
        for (args, expected) in cases {
            let expected = expected.map(|line| line.split(' ').map(OsString::from).collect());
            assert_eq!(parse(&to_argv(args)).insert_shim("/p"), expected, "{args:?}");
        }
    }

    #[test]
    fn reads_only_the_flags_that_are_certain_to_be_dkrons() {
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
            (&["sh", "-c", "su -c 'dkron agent --server --join=a' dkron"], FlagValue::Absent, false),
        ];
        for (args, server, has_join_flag) in cases {
            let argv = to_argv(args);
            let command = parse(&argv);
            assert_eq!(command.bool_value(flag::SERVER), server, "{args:?}");
            let joins = [flag::JOIN, flag::RETRY_JOIN].map(|name| command.value(name));
            assert_eq!(joins != [FlagValue::Absent; 2], has_join_flag, "{args:?}");
        }
    }

    #[test]
    fn replaces_direct_flags_and_inserts_the_shim_into_an_inline_script() {
        let remove = [flag::JOIN];
        let append = ["--join=b".to_owned()];

        let direct = to_argv(&["dkron", "agent", "--join", "a", "--ui"]);
        let expected = to_argv(&["dkron", "agent", "--ui", "--join=b"]);
        assert_eq!(parse(&direct).replace_flags(&remove, &append), Some(expected));
        assert_eq!(parse(&direct).insert_shim("/p"), None);

        let script = to_argv(&["sh", "-c", "cd /x; exec gosu a \"./dkron\" agent $JOIN", "x"]);
        let expected = to_argv(&["sh", "-c", "cd /x; exec gosu a '/p' dkron \"./dkron\" agent $JOIN", "x"]);
        assert_eq!(parse(&script).insert_shim("/p"), Some(expected));
        assert_eq!(parse(&script).replace_flags(&remove, &append), None);

        let opaque = to_argv(&["/start.sh", "--join", "a"]);
        assert_eq!(parse(&opaque).replace_flags(&remove, &append), None);
        assert_eq!(parse(&opaque).insert_shim("/p"), None);
    }
}
