//! Finds the flags of `dkron agent` in an argument list, with their values and positions.

use std::ffi::{OsStr, OsString};
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

/// The dkron flags that dkron-ha reads or sets. dkron also reads them from environment variables: see [`env_var_name`].
pub mod flag {
    /// The address that Serf listens on. It also determines the address for gRPC and Raft.
    pub const BIND_ADDR: &str = "bind-addr";
    /// The number of servers that must have joined before the first election.
    pub const BOOTSTRAP_EXPECT: &str = "bootstrap-expect";
    /// Makes an empty server bootstrap alone. It has no flag, and its variable only overrides a value in the file.
    pub const BOOTSTRAP: &str = "bootstrap";
    /// Keeps the Raft state in memory, and bootstraps at every start. It is set like [`BOOTSTRAP`].
    pub const DEV_MODE: &str = "devmode";
    /// Peers that dkron tries to join once.
    pub const JOIN: &str = "join";
    /// Peers that dkron keeps trying to join until one responds.
    pub const RETRY_JOIN: &str = "retry-join";
    /// The time between two join attempts.
    pub const RETRY_INTERVAL: &str = "retry-interval";
    /// The maximum number of join attempts. dkron hangs once they are used up.
    pub const RETRY_MAX: &str = "retry-max";
    /// Runs dkron as a server, which has Raft state and can become the leader.
    pub const SERVER: &str = "server";
    /// The Serf address that is advertised to other members.
    pub const ADVERTISE_ADDR: &str = "advertise-addr";
    /// The gRPC and Raft port that is advertised to other members.
    pub const ADVERTISE_RPC_PORT: &str = "advertise-rpc-port";
    /// The path of the configuration file. This is the only flag that has no environment variable.
    pub const CONFIG: &str = "config";
    /// The directory for the Raft state.
    pub const DATA_DIR: &str = "data-dir";
    /// The key with which gossip is encrypted.
    pub const ENCRYPT: &str = "encrypt";
    /// The address of the HTTP API.
    pub const HTTP_ADDR: &str = "http-addr";
    /// The Serf member name, which is also the Raft server ID.
    pub const NODE_NAME: &str = "node-name";
    /// Members only form a cluster with, and only receive runs from, servers of the same region.
    pub const REGION: &str = "region";
    /// The port for gRPC and Raft.
    pub const RPC_PORT: &str = "rpc-port";
    /// A `key=value` tag by which jobs select members. The configuration file has a map named `tags` instead.
    pub const TAG: &str = "tag";
    /// The username that the HTTP API of Dkron Pro requires.
    pub const USERNAME: &str = "username";
    /// The password that the HTTP API of Dkron Pro requires.
    pub const PASSWORD: &str = "password";
    /// The least severe level that dkron logs.
    pub const LOG_LEVEL: &str = "log-level";
    /// How often the leader tries again to send a run to its node.
    pub const RUN_MAX_RETRIES: &str = "agent-run-max-retries";
    /// The pause before the first of those retries. It doubles with each further one.
    pub const RUN_RETRY_INITIAL_INTERVAL: &str = "agent-run-retry-initial-interval";
    /// The longest of those pauses.
    pub const RUN_RETRY_MAX_INTERVAL: &str = "agent-run-retry-max-interval";
}

/// The dkron subcommand that runs both servers and agents.
pub const AGENT_SUBCOMMAND: &str = "agent";

/// The file name of the dkron binary in the official images.
pub const DKRON_BINARY: &str = "dkron";

/// Programs whose arguments are a script and its parameters, rather than dkron's flags.
const SHELLS: [&str; 8] = ["sh", "bash", "ash", "dash", "ksh", "zsh", "fish", "busybox"];

/// Arguments after this one are not flags.
const END_OF_FLAGS: &str = "--";

/// The flags of `dkron agent` that take a value, in v3.1 to v4.1 and Dkron Pro. Without `=`, they consume the next
/// argument.
///
/// All other flags, including unknown ones, are treated as boolean flags that consume nothing.
static FLAGS_WITH_VALUE: LazyLock<Vec<&str>> = LazyLock::new(|| {
    "advertise-addr advertise-rpc-port agent-run-max-retries agent-run-retry-initial-interval \
     agent-run-retry-max-interval bind-addr bootstrap-expect cert-file client-crl-file config cronitor-endpoint \
     data-dir datacenter dog-statsd-addr dog-statsd-tags encrypt federation-mode http-addr join key-file log-level \
     mail-from mail-host mail-password mail-payload mail-port mail-subject-prefix mail-username node-name \
     otel-endpoint password pre-webhook-endpoint pre-webhook-headers pre-webhook-payload profile raft-duration \
     raft-multiplier region retry-interval retry-join retry-max rpc-port serf-reconnect-timeout statsd-addr tag \
     trusted-ca-file username webhook-endpoint webhook-headers webhook-payload"
        .split(' ')
        .collect()
});

/// The prefix of all variables that dkron reads. The `DKRON_HA_` variables have it too.
pub const ENV_VAR_PREFIX: &str = "DKRON_";

/// The environment variable from which dkron reads a flag, such as `DKRON_RETRY_JOIN` for `retry-join`.
pub fn env_var_name(flag_name: &str) -> String {
    env_var_bytes(flag_name).map(char::from).collect()
}

/// Whether `env_var` equals `env_var_name(flag_name)`. Does not allocate.
pub fn is_env_var_for(flag_name: &str, env_var: &str) -> bool {
    env_var.len() == ENV_VAR_PREFIX.len() + flag_name.len() && env_var.bytes().eq(env_var_bytes(flag_name))
}

fn env_var_bytes(flag_name: &str) -> impl Iterator<Item = u8> {
    let suffix = flag_name.bytes().map(|byte| if byte == b'-' { b'_' } else { byte.to_ascii_uppercase() });
    ENV_VAR_PREFIX.bytes().chain(suffix)
}

/// Parses a boolean like Go's `strconv.ParseBool`, which dkron uses for flags and environment variables.
pub fn parse_go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Whether a `host:port` to listen on can only be reached from within the pod.
pub fn is_loopback_address(address: &str) -> bool {
    address.starts_with("localhost:") || address.parse::<std::net::SocketAddr>().is_ok_and(|at| at.ip().is_loopback())
}

/// The value of a dkron setting, as far as it can be determined before dkron runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FlagValue<'a> {
    /// The setting is not configured.
    Absent,
    Known(&'a str),
    /// The value cannot be determined, for example because it depends on a shell variable.
    Unknown,
}

/// A placeholder for a part of an argument whose value only the shell knows, such as an unknown variable. It is a NUL
/// byte, because no real argument can contain one.
pub const UNRESOLVED: &str = "\0";

/// One occurrence of a flag.
#[derive(Debug)]
struct ParsedFlag {
    name: String,
    value: Option<String>,
    /// The indices of the one or two arguments that make up the flag.
    indices: Range<usize>,
}

/// The flags of one `dkron agent` command.
#[derive(Debug)]
pub struct Arguments {
    flags: Vec<ParsedFlag>,
    end_of_flags: usize,
}

impl Arguments {
    /// Parses the flags around the `agent` subcommand, which is `argv[agent_index]`.
    ///
    /// dkron also accepts flags before the subcommand, as in `dkron --config FILE agent`. Those are included unless
    /// they could belong to another program that starts dkron, such as `tini`.
    pub fn parse(argv: &[OsString], agent_index: usize) -> Self {
        let mut flags = Vec::new();
        let mut index = first_flag_index(argv, agent_index);
        while let Some(arg) = argv.get(index) {
            if index >= agent_index && arg == END_OF_FLAGS {
                break;
            }
            match strip_dashes(arg) {
                Some(flag) if index != agent_index => {
                    let parsed = parse_flag(flag, index, argv.get(index + 1).map(OsString::as_os_str));
                    index = parsed.indices.end;
                    flags.push(parsed);
                }
                _ => index += 1,
            }
        }
        Self { flags, end_of_flags: index.min(argv.len()) }
    }

    /// The value of a flag. If the flag is repeated, the last occurrence wins.
    pub fn value(&self, name: &str) -> FlagValue<'_> {
        let Some(flag) = self.last_occurrence(name) else { return FlagValue::Absent };
        match flag.value.as_deref() {
            Some(value) if !value.contains(UNRESOLVED) => FlagValue::Known(value),
            _ => FlagValue::Unknown,
        }
    }

    /// All values of a repeatable flag, except those that cannot be determined.
    pub fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let occurrences = self.flags.iter().filter(move |flag| flag.name == name);
        occurrences.filter_map(|flag| flag.value.as_deref()).filter(|value| !value.contains(UNRESOLVED))
    }

    /// The value of a boolean flag, as text for `parse_go_bool`. A flag without a value is `true`.
    pub fn bool_value(&self, name: &str) -> FlagValue<'_> {
        match self.last_occurrence(name) {
            Some(ParsedFlag { value: None, .. }) => FlagValue::Known("true"),
            _ => self.value(name),
        }
    }

    /// The indices of all arguments that belong to one of the flags `names`, including their values.
    pub fn indices_of<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = usize> + 'a {
        self.flags.iter().filter(|flag| names.contains(&flag.name.as_str())).flat_map(|flag| flag.indices.clone())
    }

    /// The index at which more flags can be inserted: that of the `--` separator, or else the end of the list.
    pub fn end_of_flags(&self) -> usize {
        self.end_of_flags
    }

    fn last_occurrence(&self, name: &str) -> Option<&ParsedFlag> {
        self.flags.iter().rev().find(|flag| flag.name == name)
    }
}

/// Walks backwards from the `agent` subcommand over dkron's flags, and returns the index of the first one. Returns
/// `agent_index` if there are none. Index 0 is the program, so it is never part of a flag.
fn first_flag_index(argv: &[OsString], agent_index: usize) -> usize {
    let flag_at = |index: usize| strip_dashes(&argv[index]);
    let mut first = agent_index;
    loop {
        if first >= 2 && flag_at(first - 1).is_some_and(|flag| flag.contains('=')) {
            // The preceding argument is a flag of the form `--name=value`.
            first -= 1;
        } else if first >= 3 && flag_at(first - 2).is_some_and(takes_value) && !is_dkron(&argv[first - 1]) {
            // The two preceding arguments are a flag of the form `--name value`. If the value is the dkron binary, the
            // flag is not dkron's: it belongs to the program that starts dkron.
            first -= 2;
        } else {
            return first;
        }
    }
}

/// The part of an argument after `--`, or `None` if the argument does not start with `--` or is not UTF-8.
fn strip_dashes(arg: &OsStr) -> Option<&str> {
    arg.to_str()?.strip_prefix("--")
}

fn takes_value(flag_name: &str) -> bool {
    FLAGS_WITH_VALUE.contains(&flag_name)
}

/// Splits a flag of `dkron agent`, given without its leading `--`.
///
/// Returns the name, the value after `=` if there is one, and the number of arguments that the flag occupies. That
/// number is 2 for a flag that takes a value and has no `=`: it consumes the next argument, even if that looks like a
/// flag.
pub fn split_flag(flag: &str) -> (&str, Option<&str>, usize) {
    match flag.split_once('=') {
        Some((name, value)) => (name, Some(value), 1),
        None => (flag, None, if takes_value(flag) { 2 } else { 1 }),
    }
}

/// Whether an argument is the name or path of a dkron binary, such as `dkron` or `/opt/dkron-pro`.
pub fn is_dkron(arg: &OsStr) -> bool {
    let file_name = Path::new(arg).file_name().and_then(OsStr::to_str);
    file_name.is_some_and(|name| name == DKRON_BINARY || name.starts_with("dkron-"))
}

/// Whether an argument is the name or path of a shell.
pub fn is_shell(arg: &OsStr) -> bool {
    Path::new(arg).file_name().is_some_and(|name| SHELLS.iter().any(|shell| name == *shell))
}

/// Parses the flag at `index`, given without its leading `--`.
fn parse_flag(flag: &str, index: usize, next_arg: Option<&OsStr>) -> ParsedFlag {
    let (name, inline_value, arg_count) = split_flag(flag);
    let value_arg = next_arg.filter(|_| arg_count == 2);
    let value = inline_value.or(value_arg.and_then(OsStr::to_str)).map(str::to_owned);
    let end = if value_arg.is_some() { index + 2 } else { index + 1 };
    ParsedFlag { name: name.to_owned(), value, indices: index..end }
}

#[cfg(test)]
mod tests {
    use std::os::unix::ffi::OsStringExt;

    use super::*;

    fn split(line: &str) -> Vec<OsString> {
        line.split_whitespace().map(OsString::from).collect()
    }

    /// Removes the flags `names`, and inserts `--x=1` at the end of the flags.
    fn rewrite(argv: &[OsString], agent_index: usize, names: &[&str]) -> Vec<OsString> {
        let arguments = Arguments::parse(argv, agent_index);
        let removed: Vec<_> = arguments.indices_of(names).collect();
        let mut rewritten = Vec::new();
        for index in 0..=argv.len() {
            if index == arguments.end_of_flags() {
                rewritten.push("--x=1".into());
            }
            rewritten.extend(argv.get(index).filter(|_| !removed.contains(&index)).cloned());
        }
        rewritten
    }

    #[test]
    fn locates_flags_in_every_syntax_and_leaves_other_arguments() {
        let names = [flag::JOIN, flag::RETRY_JOIN, flag::BOOTSTRAP_EXPECT];
        // Each case is a command, and the same command with the flags in `names` removed and `--x=1` inserted.
        let cases = [
            ("d agent --server", "d agent --server --x=1"),
            ("d agent --server --bootstrap-expect=2 --ui", "d agent --server --ui --x=1"),
            ("d agent --bootstrap-expect 2 --server", "d agent --server --x=1"),
            ("d agent --join a --retry-join b --retry-join=c,d --join=e", "d agent --x=1"),
            ("d agent --bootstrap-expect", "d agent --x=1"),
            ("d agent --bootstrap-expect= --join=", "d agent --x=1"),
            // An argument that looks like a flag can be the value of another flag.
            ("d agent --node-name --join --tag --retry-join", "d agent --node-name --join --tag --retry-join --x=1"),
            // A boolean flag does not consume the next argument.
            ("d agent --server --join a", "d agent --server --x=1"),
            // An unknown flag does not consume the next argument.
            ("d agent --new-switch --join a --new-flag b", "d agent --new-switch --new-flag b --x=1"),
            // A flag only matches if its name is exactly the same and it starts with two dashes.
            ("d agent --joined=a --bootstrap-expected 3", "d agent --joined=a --bootstrap-expected 3 --x=1"),
            ("d agent -join a", "d agent -join a --x=1"),
            // `--` ends the flags, unless it is the value of the preceding flag.
            ("d agent --server -- --join a", "d agent --server --x=1 -- --join a"),
            ("d agent --node-name -- --join a", "d agent --node-name -- --x=1"),
            // Flags before the subcommand are found too, unless they could belong to another program.
            ("d --join a agent --join b", "d agent --x=1"),
            ("d --server=true --join=a --region r agent", "d --server=true --region r agent --x=1"),
            ("tini --join -- d --join a agent", "tini --join -- d agent --x=1"),
            ("other --join dkron agent", "other --join dkron agent --x=1"),
            ("--join=a d --ui --join=a agent", "--join=a d --ui agent --x=1"),
        ];
        for (line, expected) in cases {
            let argv = split(line);
            let agent_index =
                argv.iter().position(|arg| arg == AGENT_SUBCOMMAND).expect("the command has an agent subcommand");
            assert_eq!(rewrite(&argv, agent_index, &names), split(expected), "{line}");
        }
    }

    #[test]
    fn handles_arguments_that_are_not_utf8() {
        let not_utf8 = OsString::from_vec(vec![b'-', b'-', 0xff]);
        let argv = vec!["d".into(), "agent".into(), not_utf8.clone(), "--join".into(), not_utf8.clone()];
        let indices: Vec<_> = Arguments::parse(&argv, 1).indices_of(&[flag::JOIN]).collect();
        assert_eq!(indices, [3, 4]);
    }

    #[test]
    fn uses_the_last_value_of_a_repeated_flag() {
        let argv = split("d agent --bind-addr a --server=false --bind-addr=b --server");
        let arguments = Arguments::parse(&argv, 1);
        assert_eq!(arguments.value(flag::BIND_ADDR), FlagValue::Known("b"));
        assert_eq!(arguments.bool_value(flag::SERVER), FlagValue::Known("true"));
        assert_eq!(arguments.bool_value("ui"), FlagValue::Absent);
        assert_eq!(arguments.value(flag::JOIN), FlagValue::Absent);
    }

    #[test]
    fn parses_boolean_flags_like_dkron() {
        let cases = [
            ("--server", true),
            ("--server=true", true),
            ("--server=1", true),
            ("--server=false", false),
            ("--server=0", false),
            ("--server=yes", false),
            // The argument after a boolean flag is not its value.
            ("--server false", true),
            ("--server --server=f", false),
        ];
        for (flags, expected) in cases {
            let argv = split(&format!("d agent {flags}"));
            let arguments = Arguments::parse(&argv, 1);
            let FlagValue::Known(value) = arguments.bool_value(flag::SERVER) else {
                panic!("no value found in {flags}")
            };
            assert_eq!(parse_go_bool(value) == Some(true), expected, "{flags}");
        }
    }

    #[test]
    fn derives_the_environment_variable_of_a_flag() {
        assert_eq!(env_var_name(flag::RETRY_JOIN), crate::common::names::env::DKRON_RETRY_JOIN);
        assert_eq!(env_var_name(flag::BOOTSTRAP_EXPECT), "DKRON_BOOTSTRAP_EXPECT");
    }
}
