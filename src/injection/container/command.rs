//! Finds dkron and its flags in a container's command line, including inside a shell script.
//!
//! [`classify`] is the entry point. It finds the same `dkron agent` and the same flag in each of these:
//!
//! - `agent --server`, as the `args` of a dkron image
//! - `tini -- dkron agent --server`
//! - `sh -c "sleep 5; exec dkron agent --server"`

use std::borrow::Cow;
use std::ffi::OsStr;

use crate::common::dkron_args::{self, Environment, Token, UNRESOLVED, is_dkron, is_shell, parse_go_bool, split_flag};
use crate::common::names::MAX_ARG_BYTES;
use crate::injection::json::add_steps;

/// Shell commands whose arguments can mention a program without running it.
const NON_EXECUTING_COMMANDS: [&str; 16] = [
    "echo", "printf", "pgrep", "pkill", "killall", "grep", "which", "type", "test", "[", "ls", "cat", "cp", "mv", "ln",
    "cd",
];

/// A path that contains one of these is dkron's configuration file, or its directory.
const CONFIG_NAMES: [&str; 5] = ["dkron.yml", "dkron.yaml", "dkron.json", "dkron.toml", "/etc/dkron"];

/// What a command line runs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Invocation {
    /// `dkron agent`, with these flags.
    Agent(Flags),
    /// The arguments start with a flag instead of a subcommand. They may still be flags of `dkron agent`, because they
    /// are appended to the image's entry point, which may end in `agent`.
    FlagsOnly(Flags),
    /// dkron with a subcommand other than `agent`, or without one.
    OtherSubcommand,
    /// The command line does not visibly run dkron.
    Unknown,
}

impl Invocation {
    /// Returns the flags for `dkron agent`, or `None` if the command line does not visibly run it.
    pub fn flags(&self) -> Option<&Flags> {
        match self {
            Self::Agent(flags) | Self::FlagsOnly(flags) => Some(flags),
            Self::OtherSubcommand | Self::Unknown => None,
        }
    }
}

/// The long flags of a dkron command line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// The name and value of each flag, in order.
    entries: Vec<(String, Option<String>)>,
    is_incomplete: bool,
}

impl Flags {
    pub const EMPTY: Self = Self { entries: Vec::new(), is_incomplete: false };

    /// Returns the value of the last occurrence of a flag. A flag without a value gives `Some("")`.
    pub fn get(&self, name: &str) -> Option<&str> {
        let last = self.entries.iter().rev().find(|(flag, _)| flag == name);
        last.map(|(_, value)| value.as_deref().unwrap_or(""))
    }

    /// Returns all values of a flag that can be repeated.
    pub fn get_all<'f>(&'f self, name: &'f str) -> impl Iterator<Item = &'f str> {
        self.entries.iter().filter(move |(flag, _)| flag == name).filter_map(|(_, value)| value.as_deref())
    }

    /// Returns a boolean flag, parsed as Go does. A flag without a value is true, and a missing or invalid flag gives
    /// `None`.
    pub fn get_bool(&self, name: &str) -> Option<bool> {
        match self.get(name)? {
            "" => Some(true),
            value => parse_go_bool(value),
        }
    }

    /// Whether dkron may get settings at run time beyond the flags that were parsed from the manifest. That is the case
    /// if a variable appears where a flag could be, or if a script has several `dkron agent` commands or may change
    /// dkron's variables or configuration file.
    pub fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    fn parse(args: &[Cow<'_, str>]) -> Self {
        let mut flags = Self::default();
        let mut args = args.iter();
        while let Some(arg) = args.next() {
            let Some(flag) = arg.strip_prefix("--") else {
                flags.is_incomplete |= arg.starts_with('$');
                continue;
            };
            let (name, inline_value, arg_count) = split_flag(flag);
            let next_arg = if arg_count == 2 { args.next().map(|arg| &**arg) } else { None };
            flags.entries.push((name.to_owned(), inline_value.or(next_arg).map(str::to_owned)));
        }
        flags
    }
}

/// Determines what a container runs. `args` is its `command` followed by its `args`.
///
/// Without a `command`, the arguments follow the image's entry point. The entry point is assumed to be dkron if
/// `has_dkron_image` is true.
pub fn classify(args: &[Cow<'_, str>], has_command: bool, has_dkron_image: bool) -> Invocation {
    let entry_point_is_dkron = !has_command && has_dkron_image && args.first().is_none_or(|arg| !is_dkron_path(arg));
    if entry_point_is_dkron {
        return match classify_dkron_args(args) {
            Invocation::OtherSubcommand if args.first().is_some_and(|arg| arg.starts_with("--")) => {
                Invocation::FlagsOnly(Flags::parse(args))
            }
            invocation => invocation,
        };
    }
    match find_shell_script(args) {
        Some(script) => classify_script(script),
        None => prefer_agent(dkron_calls(args).map(|call| call.classify())),
    }
}

/// Whether the container runs nothing but dkron.
pub fn is_only_dkron(command: &[Cow<'_, str>]) -> bool {
    command.first().is_none_or(|program| is_dkron_path(program))
}

/// If the command line runs a shell, returns its script: the first argument that contains whitespace.
fn find_shell_script<'s>(args: &'s [Cow<'_, str>]) -> Option<&'s str> {
    let script = args.iter().find(|arg| arg.contains(char::is_whitespace))?;
    (script.len() <= MAX_ARG_BYTES && args.iter().any(|arg| is_shell(OsStr::new(&**arg)))).then_some(script)
}

/// One occurrence of the dkron binary in a command line.
struct DkronCall<'s, 'a> {
    subcommand: Option<&'s str>,
    /// All arguments after the binary.
    args: &'s [Cow<'a, str>],
}

impl DkronCall<'_, '_> {
    fn classify(&self) -> Invocation {
        if self.subcommand == Some("agent") {
            Invocation::Agent(Flags::parse(self.args))
        } else {
            Invocation::OtherSubcommand
        }
    }
}

/// Returns every occurrence of the dkron binary in a command line.
fn dkron_calls<'s, 'a>(args: &'s [Cow<'a, str>]) -> impl Iterator<Item = DkronCall<'s, 'a>> {
    // `next_positional[i]` is the first argument from index `i` on that is neither a flag nor a flag's value. One
    // backward pass fills it, because a forward search from each occurrence of dkron could take quadratic time.
    let mut next_positional = vec![None; args.len() + 2];
    for (index, arg) in args.iter().enumerate().rev() {
        next_positional[index] = match flag_arg_count(arg) {
            Some(count) => next_positional[index + count],
            None => Some(arg.as_ref()),
        };
    }
    let indexes = (0..args.len()).filter(|index| is_dkron_binary_at(args, *index));
    indexes.map(move |index| DkronCall { subcommand: next_positional[index + 1], args: &args[index + 1..] })
}

/// Whether `args[index]` is the dkron binary, and not the value of a flag.
fn is_dkron_binary_at(args: &[Cow<'_, str>], index: usize) -> bool {
    add_steps(1);
    let previous = index.checked_sub(1).map(|index| args[index].as_ref());
    // An argument after a long flag without `=` is that flag's value, as in `--data-dir /var/lib/dkron`. After any
    // other argument, `dkron` is the binary, as in `tini -- dkron` and `gosu nobody dkron`.
    let is_flag_value = previous.is_some_and(|arg| arg.starts_with("--") && arg != "--" && !arg.contains('='));
    is_dkron_path(&args[index]) && !is_flag_value
}

fn is_dkron_path(arg: &str) -> bool {
    !arg.starts_with('-') && is_dkron(OsStr::new(arg))
}

/// Classifies a shell script by its first `dkron agent` command.
///
/// The flags are marked as incomplete if the script has several such commands, or may change dkron's settings.
fn classify_script(script: &str) -> Invocation {
    let mut result = Invocation::Unknown;
    let mut agent_count = 0_u32;
    let mut may_change_settings = false;
    for args in script_commands(script) {
        may_change_settings |= may_change_dkron_settings(&args);
        if let Some(invocation) = classify_simple_command(&args) {
            if matches!(invocation, Invocation::Agent(_)) {
                agent_count += 1;
            }
            result = prefer_agent([result, invocation].into_iter());
        }
    }
    if let Invocation::Agent(flags) = &mut result {
        flags.is_incomplete |= agent_count > 1 || may_change_settings;
    }
    result
}

/// Whether one command of a script sets a variable of dkron, mentions its configuration file, or runs code that the
/// manifest does not show.
fn may_change_dkron_settings(args: &[Cow<'_, str>]) -> bool {
    let mentions_setting = |arg: &str| arg.starts_with("DKRON_") || CONFIG_NAMES.iter().any(|name| arg.contains(name));
    args.first().is_some_and(|program| matches!(program.as_ref(), "." | "source" | "eval"))
        || args.iter().any(|arg| mentions_setting(arg))
}

/// Classifies one command of a script. Returns `None` unless it runs dkron, directly or through another program.
fn classify_simple_command(args: &[Cow<'_, str>]) -> Option<Invocation> {
    let program = args.iter().find(|arg| !matches!(arg.as_ref(), "then" | "do" | "else" | "!" | "if" | "while"))?;
    if NON_EXECUTING_COMMANDS.contains(&program.rsplit('/').next().unwrap_or_default()) {
        return None;
    }
    dkron_calls(args).next().map(|call| call.classify())
}

/// Returns the first `Agent`, or else the first invocation that is not `Unknown`.
fn prefer_agent(invocations: impl Iterator<Item = Invocation>) -> Invocation {
    let mut fallback = Invocation::Unknown;
    for invocation in invocations {
        match invocation {
            Invocation::Agent(_) => return invocation,
            _ if fallback == Invocation::Unknown => fallback = invocation,
            _ => {}
        }
    }
    fallback
}

/// Classifies the arguments that follow the dkron binary.
///
/// The subcommand is the first argument that is not part of a flag. It need not be the first argument overall, because
/// in dkron 3 and earlier `--config` comes before the subcommand.
fn classify_dkron_args(args: &[Cow<'_, str>]) -> Invocation {
    let mut index = 0;
    while let Some(count) = args.get(index).and_then(|arg| flag_arg_count(arg)) {
        index += count;
    }
    DkronCall { subcommand: args.get(index).map(AsRef::as_ref), args }.classify()
}

/// Returns how many arguments a flag occupies together with its value, or `None` if `arg` is not a long flag.
fn flag_arg_count(arg: &str) -> Option<usize> {
    add_steps(1);
    let (_, _, count) = split_flag(arg.strip_prefix("--")?);
    Some(count)
}

/// Returns the command line with `flag` before `subcommand`, wherever it or its shell script runs `dkron <subcommand>`.
pub fn add_flag_to_subcommand(args: &[Cow<'_, str>], subcommand: &str, flag: &str) -> Vec<String> {
    let mut result: Vec<_> = args.iter().map(ToString::to_string).collect();
    let script = find_shell_script(args);
    if let Some(script) = result.iter_mut().find(|arg| Some(arg.as_str()) == script) {
        // Insert from the end, so that the remaining offsets stay valid.
        for offset in subcommand_offsets(script, subcommand).into_iter().rev() {
            script.insert_str(offset, &format!("{flag} "));
        }
    } else if let Some(index) = subcommand_index(args, subcommand) {
        result.insert(index, flag.into());
    }
    result
}

/// Returns the byte offset of `subcommand` in each command of `script` that runs `dkron <subcommand>`.
fn subcommand_offsets(script: &str, subcommand: &str) -> Vec<usize> {
    let offset_in_command = |tokens: Vec<Token>| {
        let words: Vec<_> = tokens.iter().map(|token| Cow::Borrowed(&*token.value)).collect();
        let index = subcommand_index(&words, subcommand)?;
        Some(tokens[index].offset)
    };
    dkron_args::tokenize_script(script, Environment::EMPTY).filter_map(offset_in_command).collect()
}

/// Returns the index of `subcommand` in the first `dkron <subcommand>` among `words`.
fn subcommand_index(words: &[Cow<'_, str>], subcommand: &str) -> Option<usize> {
    let call = dkron_calls(words).find(|call| call.subcommand == Some(subcommand))?;
    let first_arg_index = words.len() - call.args.len();
    Some(first_arg_index + call.args.iter().position(|word| word == subcommand)?)
}

/// Splits a shell script into commands and their arguments, with the same parser as the wrapper. Any part of an
/// argument that the shell only expands at run time, such as a variable, is replaced with `$`.
fn script_commands(script: &str) -> impl Iterator<Item = Vec<Cow<'_, str>>> {
    let to_argument = |token: Token| Cow::Owned(token.value.replace(UNRESOLVED, "$"));
    dkron_args::tokenize_script(script, Environment::EMPTY)
        .map(move |tokens| tokens.into_iter().map(to_argument).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Classifies the command line of a container that has a dkron image.
    fn parse(command: &[&str], args: &[&str]) -> Invocation {
        let command_line: Vec<_> = command.iter().chain(args).map(|arg| Cow::Owned((*arg).to_owned())).collect();
        classify(&command_line, !command.is_empty(), true)
    }

    fn agent_flags(command: &[&str], args: &[&str]) -> Flags {
        match parse(command, args) {
            Invocation::Agent(flags) => flags,
            other => panic!("expected dkron agent, got {other:?}"),
        }
    }

    #[test]
    fn finds_dkron_agent_in_commands_args_and_scripts() {
        let forms: [(&[&str], &[&str]); 12] = [
            (&[], &["agent", "--server"]),
            (&[], &["dkron", "agent", "--server"]),
            (&["dkron"], &["agent", "--server"]),
            (&["./dkron", "agent", "--server"], &[]),
            (&["/usr/local/bin/dkron"], &["--config", "/etc/x.yml", "agent", "--server"]),
            (&["tini", "--", "/opt/local/dkron/dkron", "agent"], &["--server"]),
            (&["/bin/sh", "-c"], &["sleep 5; /opt/local/dkron/dkron agent --server;"]),
            (&["/bin/sh", "-c", "exec dkron agent --server --node-name \"$HOSTNAME\""], &[]),
            (&["bash", "-ec"], &["if true; then\n  ./dkron \\\n agent --server\nfi"]),
            (&["sh", "-c"], &["(echo dkron; dkron agent --server) | tee log"]),
            (&["/vault/env", "dkron"], &["agent", "--server"]),
            (&["env", "A=b", "dkron", "agent", "--server=1"], &[]),
        ];
        for (command, args) in forms {
            assert_eq!(agent_flags(command, args).get_bool("server"), Some(true), "{command:?} {args:?}");
        }
    }

    #[test]
    fn distinguishes_other_subcommands_from_other_programs() {
        assert_eq!(parse(&["dkron"], &["raft", "list-peers"]), Invocation::OtherSubcommand);
        assert_eq!(parse(&["dkron", "--help"], &[]), Invocation::OtherSubcommand);
        assert_eq!(parse(&[], &["version"]), Invocation::OtherSubcommand);
        assert_eq!(parse(&[], &[]), Invocation::OtherSubcommand);
        assert_eq!(parse(&["sh", "-c"], &["dkron leave; echo agent"]), Invocation::OtherSubcommand);
        assert_eq!(parse(&["sh", "-c"], &["echo dkron agent; pgrep -f dkron agent; sleep 1"]), Invocation::Unknown);
        assert_eq!(parse(&["sh", "-c"], &["# dkron agent\nsleep 1"]), Invocation::Unknown);
        assert_eq!(parse(&["/tmp/startup.sh"], &[]), Invocation::Unknown);
        assert_eq!(parse(&["nginx"], &["-g", "dkron agents welcome"]), Invocation::Unknown);
        assert!(matches!(parse(&[], &["--server", "--node-name=a"]), Invocation::FlagsOnly(_)));
        assert_eq!(classify(&["agent".into()], false, false), Invocation::Unknown);
    }

    #[test]
    fn does_not_mistake_a_flag_value_for_the_dkron_binary() {
        let forms: [&[&str]; 4] = [
            &["agent", "--server", "--data-dir=/var/lib/dkron"],
            &["agent", "--server", "--data-dir", "/data/dkron", "--tag", "role", "agent"],
            &["agent", "--tag=team=ops/dkron", "--server"],
            &["--config=/etc/dkron", "agent", "--server"],
        ];
        for args in forms {
            assert_eq!(agent_flags(&[], args).get_bool("server"), Some(true), "{args:?}");
            assert_eq!(agent_flags(&["dkron"], args).get_bool("server"), Some(true), "{args:?}");
        }
    }

    #[test]
    fn marks_flags_as_incomplete_if_some_may_be_hidden() {
        let incomplete: [(&[&str], &[&str]); 6] = [
            (&[], &["agent", "$(ROLE_FLAG)"]),
            (&["sh", "-c"], &[". /vault/env && exec dkron agent"]),
            (&["sh", "-c"], &["cat >config/dkron.yml <<END\nserver: true\nEND\nexec dkron agent"]),
            (&["sh", "-c"], &["exec dkron agent $DKRON_OPTS"]),
            (&["sh", "-c"], &["export DKRON_SERVER=true; exec dkron agent"]),
            (&["sh", "-c"], &["if x; then dkron agent --server; else dkron agent; fi"]),
        ];
        for (command, args) in incomplete {
            assert!(agent_flags(command, args).is_incomplete(), "{args:?}");
        }
        let complete = agent_flags(&["sh", "-c"], &["echo Starting dkron agent; exec dkron agent --join=$PEERS"]);
        assert!(!complete.is_incomplete());
    }

    #[test]
    fn parses_flag_values_with_and_without_an_equals_sign() {
        let flags = agent_flags(
            &["dkron"],
            &["agent", "--server=false", "--data-dir", "/d", "--join=a", "--join", "b", "--ui", "--http-addr=:9"],
        );
        assert_eq!(flags.get_bool("server"), Some(false));
        assert_eq!(flags.get("data-dir"), Some("/d"));
        assert_eq!(flags.get("join"), Some("b"));
        assert_eq!(flags.get_bool("ui"), Some(true));
        assert_eq!(flags.get("http-addr"), Some(":9"));
        assert_eq!(flags.get("node-name"), None);
    }

    #[test]
    fn a_flag_that_needs_a_value_consumes_the_next_argument_like_dkron() {
        let flags = agent_flags(&["dkron"], &["agent", "--data-dir", "--server"]);
        assert_eq!((flags.get("data-dir"), flags.get_bool("server")), (Some("--server"), None));
    }
}
