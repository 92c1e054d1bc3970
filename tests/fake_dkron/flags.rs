//! Parses flags with the same rules and error messages as dkron's command line library.

use std::collections::BTreeMap;

/// The type of a flag's value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FlagKind {
    /// Written as `--flag` or `--flag=true`. The next argument is never taken as the value.
    Bool,
    Int,
    Text,
    /// The flag may be repeated, and each value is a line of CSV.
    List,
}

pub struct Flag {
    pub name: &'static str,
    pub kind: FlagKind,
    pub default: &'static str,
}

impl Flag {
    pub const fn new(name: &'static str, kind: FlagKind, default: &'static str) -> Self {
        Self { name, kind, default }
    }
}

/// Every flag of `dkron agent`.
pub const AGENT_FLAGS: [Flag; 47] = [
    Flag::new("advertise-addr", FlagKind::Text, ""),
    Flag::new("advertise-rpc-port", FlagKind::Int, "0"),
    Flag::new("agent-run-max-retries", FlagKind::Int, "3"),
    Flag::new("agent-run-retry-initial-interval", FlagKind::Text, "1s"),
    Flag::new("agent-run-retry-max-interval", FlagKind::Text, "30s"),
    Flag::new("bind-addr", FlagKind::Text, "{{ GetPrivateIP }}:8946"),
    Flag::new("bootstrap-expect", FlagKind::Int, "0"),
    Flag::new("config", FlagKind::Text, ""),
    Flag::new("cronitor-endpoint", FlagKind::Text, ""),
    Flag::new("data-dir", FlagKind::Text, "dkron.data"),
    Flag::new("datacenter", FlagKind::Text, "dc1"),
    Flag::new("disable-usage-stats", FlagKind::Bool, "false"),
    Flag::new("dog-statsd-addr", FlagKind::Text, ""),
    Flag::new("dog-statsd-tags", FlagKind::List, ""),
    Flag::new("enable-prometheus", FlagKind::Bool, "false"),
    Flag::new("encrypt", FlagKind::Text, ""),
    Flag::new("http-addr", FlagKind::Text, ":8080"),
    Flag::new("join", FlagKind::List, ""),
    Flag::new("log-level", FlagKind::Text, "info"),
    Flag::new("mail-from", FlagKind::Text, ""),
    Flag::new("mail-host", FlagKind::Text, ""),
    Flag::new("mail-password", FlagKind::Text, ""),
    Flag::new("mail-payload", FlagKind::Text, ""),
    Flag::new("mail-port", FlagKind::Int, "0"),
    Flag::new("mail-subject-prefix", FlagKind::Text, "[Dkron]"),
    Flag::new("mail-username", FlagKind::Text, ""),
    Flag::new("node-name", FlagKind::Text, ""),
    Flag::new("otel-endpoint", FlagKind::Text, ""),
    Flag::new("pre-webhook-endpoint", FlagKind::Text, ""),
    Flag::new("pre-webhook-headers", FlagKind::List, ""),
    Flag::new("pre-webhook-payload", FlagKind::Text, ""),
    Flag::new("profile", FlagKind::Text, "lan"),
    Flag::new("raft-multiplier", FlagKind::Int, "1"),
    Flag::new("region", FlagKind::Text, "global"),
    Flag::new("retry-interval", FlagKind::Text, "30s"),
    Flag::new("retry-join", FlagKind::List, ""),
    Flag::new("retry-max", FlagKind::Int, "0"),
    Flag::new("rpc-port", FlagKind::Int, "6868"),
    Flag::new("serf-reconnect-timeout", FlagKind::Text, "24h"),
    Flag::new("server", FlagKind::Bool, "false"),
    Flag::new("statsd-addr", FlagKind::Text, ""),
    Flag::new("tag", FlagKind::List, ""),
    Flag::new("ui", FlagKind::Bool, "true"),
    Flag::new("webhook-endpoint", FlagKind::Text, ""),
    Flag::new("webhook-headers", FlagKind::List, ""),
    Flag::new("webhook-payload", FlagKind::Text, ""),
    Flag::new("webhook-url", FlagKind::Text, ""),
];

/// A parsed command line.
#[derive(Clone, Debug, Default)]
pub struct ParsedArgs {
    /// The values by flag name. A list flag has all its items, and any other flag only its last value.
    pub values: BTreeMap<String, Vec<String>>,
    pub positional: Vec<String>,
    /// Whether `--help` or `-h` was given.
    pub wants_help: bool,
}

impl ParsedArgs {
    pub fn value(&self, flag: &str) -> Option<&str> {
        self.values.get(flag).and_then(|values| values.first()).map(String::as_str)
    }
}

/// Parses `args`. Flags may appear anywhere before a `--`.
///
/// # Errors
/// Returns dkron's message for an unknown flag, or for a missing or invalid value.
pub fn parse(args: &[String], known_flags: &[Flag]) -> Result<ParsedArgs, String> {
    let mut parsed = ParsedArgs::default();
    let mut remaining = args.iter();
    while let Some(arg) = remaining.next() {
        if arg == "--" {
            parsed.positional.extend(remaining.cloned());
            break;
        }
        if arg == "--help" || arg == "-h" {
            parsed.wants_help = true;
            continue;
        }
        let Some(long_flag) = arg.strip_prefix("--") else {
            if let Some(shorthands) = arg.strip_prefix('-').filter(|shorthands| !shorthands.is_empty()) {
                let first = &shorthands[..shorthands.chars().next().map_or(0, char::len_utf8)];
                return Err(format!("unknown shorthand flag: '{first}' in {arg}"));
            }
            parsed.positional.push(arg.clone());
            continue;
        };
        let (name, inline_value) = match long_flag.split_once('=') {
            Some((name, value)) => (name, Some(value.to_owned())),
            None => (long_flag, None),
        };
        let Some(flag) = known_flags.iter().find(|flag| flag.name == name) else {
            return Err(format!("unknown flag: --{name}"));
        };
        let value = match (inline_value, flag.kind) {
            (Some(value), _) => value,
            (None, FlagKind::Bool) => "true".to_owned(),
            (None, _) => remaining.next().cloned().ok_or_else(|| format!("flag needs an argument: --{name}"))?,
        };
        let invalid_argument = |cause: &str| format!("invalid argument {value:?} for \"--{name}\" flag: {cause}");
        let values = parsed.values.entry(name.to_owned()).or_default();
        match flag.kind {
            FlagKind::List => values.extend(parse_csv_line(&value).map_err(|error| invalid_argument(&error))?),
            FlagKind::Int if value.parse::<i64>().is_err() => {
                return Err(invalid_argument(&format!("strconv.ParseInt: parsing {value:?}: invalid syntax")));
            }
            FlagKind::Bool if parse_bool(&value).is_none() => {
                return Err(invalid_argument(&format!("strconv.ParseBool: parsing {value:?}: invalid syntax")));
            }
            _ => *values = vec![value],
        }
    }
    Ok(parsed)
}

/// Splits one line of CSV into fields. A field that contains a comma or a quote must be quoted, with its quotes
/// doubled.
///
/// # Errors
/// Returns Go's message for a misplaced quote.
pub fn parse_csv_line(line: &str) -> Result<Vec<String>, String> {
    if line.is_empty() {
        return Ok(Vec::new());
    }
    let mut fields = Vec::new();
    let mut field = String::new();
    let mut in_quotes = false;
    let mut at_field_start = true;
    let mut characters = line.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '"' if in_quotes && characters.peek() == Some(&'"') => {
                characters.next();
                field.push('"');
            }
            '"' if in_quotes => {
                in_quotes = false;
                if characters.peek().is_some_and(|next| *next != ',') {
                    return Err("parse error on line 1: extraneous or missing \" in quoted-field".to_owned());
                }
            }
            '"' if at_field_start => in_quotes = true,
            '"' => return Err("parse error on line 1: bare \" in non-quoted-field".to_owned()),
            ',' if !in_quotes => {
                fields.push(std::mem::take(&mut field));
                at_field_start = true;
                continue;
            }
            other => field.push(other),
        }
        at_field_start = false;
    }
    fields.push(field);
    Ok(fields)
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub fn parse_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}
