//! A node's configuration. The sources, in order of precedence, are flags, environment variables, the configuration
//! file and defaults.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::time::Duration;

use serde_json::{Map, Value};

use super::address;
use super::config_file;
use super::flags::{self, Flag, FlagKind, ParsedArgs};
use super::log;
use super::version::MajorVersion;

/// The settings of `dkron agent` that the fake uses.
#[derive(Debug, Clone)]
pub struct Settings {
    pub node_name: String,
    /// The address that Serf listens on, as `IP:PORT`.
    pub bind_addr: String,
    /// The Serf address that other members should use, as `IP:PORT`. If it is empty, the node chooses an address when
    /// it starts.
    pub advertise_addr: String,
    pub http_addr: String,
    pub rpc_port: u16,
    pub advertise_rpc_port: u16,
    pub is_server: bool,
    pub join: Vec<String>,
    pub retry_join: Vec<String>,
    /// The maximum number of join retries. 0 means no limit.
    pub retry_max: u64,
    pub retry_interval: Duration,
    pub bootstrap_expect: u64,
    pub data_dir: String,
    pub region: String,
    pub datacenter: String,
    pub tags: BTreeMap<String, String>,
    pub encrypt_key: String,
    pub log_level: String,
    /// The URL that is notified of each result. Empty unless a payload is set too.
    pub webhook_endpoint: String,
    pub raft_multiplier: u32,
    /// How often the leader reconciles the Raft configuration with Serf. dkron has no flag for this setting.
    pub reconcile_interval: Duration,
    pub serf_reconnect_timeout: Duration,
    /// The pause before each further attempt to send a run or its result. dkron 3 makes none.
    pub resend_pauses: Vec<Duration>,
    /// Why no configuration file was loaded, or `None` if one was.
    pub config_file_error: Option<String>,
}

/// Looks up settings in the command line, the environment and the configuration file.
struct Sources {
    args: ParsedArgs,
    file: Map<String, Value>,
}

impl Sources {
    /// The value of `key` from the source with the highest precedence, or `None` if no source sets it.
    ///
    /// Values from the environment or the file have not been validated, and may have the wrong type.
    fn find(&self, key: &str) -> Option<Value> {
        let flag = find_agent_flag(key);
        if let Some(values) = self.args.values.get(key) {
            return Some(match flag.map(|flag| flag.kind) {
                Some(FlagKind::List) => Value::from(values.clone()),
                _ => Value::from(values.first().cloned().unwrap_or_default()),
            });
        }
        // Decide whether an environment variable can set this key. dkron 4's configuration library only looks in the
        // environment for keys that it knows from a flag or from the configuration file. The version of that library in
        // dkron 3 looks there for every key.
        let checks_every_key = MajorVersion::from_environment() == MajorVersion::V3;
        if checks_every_key || flag.is_some() || self.file.contains_key(key) {
            let variable = format!("DKRON_{}", key.to_uppercase().replace('-', "_"));
            if let Some(value) = std::env::var(variable).ok().filter(|value| !value.is_empty()) {
                return Some(Value::from(value));
            }
        }
        self.file.get(key).cloned().filter(|value| !value.is_null())
    }

    fn string(&self, key: &str) -> String {
        let default = || find_agent_flag(key).map_or("", |flag| flag.default);
        self.find(key).map_or_else(|| default().to_owned(), |value| to_unquoted_string(&value))
    }

    fn list(&self, key: &str) -> Vec<String> {
        match self.find(key) {
            None => Vec::new(),
            Some(Value::Array(items)) => items.iter().map(to_unquoted_string).collect(),
            Some(scalar) => to_unquoted_string(&scalar).split(',').map(str::to_owned).collect(),
        }
    }

    fn number<T: FromStr>(&self, key: &str) -> Result<T, String> {
        let cause = "cannot parse value as 'int': strconv.ParseInt: invalid syntax";
        self.string(key).parse().map_err(|_| decoding_error(key, cause))
    }

    fn boolean(&self, key: &str) -> Result<bool, String> {
        let cause = "cannot parse value as 'bool': strconv.ParseBool: invalid syntax";
        flags::parse_bool(&self.string(key)).ok_or_else(|| decoding_error(key, cause))
    }

    fn duration(&self, key: &str, default: &str) -> Result<Duration, String> {
        let text = self.find(key).map_or_else(|| default.to_owned(), |value| to_unquoted_string(&value));
        parse_duration(&text).ok_or_else(|| decoding_error(key, &format!("time: invalid duration {text:?}")))
    }

    fn resend_pauses(&self) -> Result<Vec<Duration>, String> {
        if MajorVersion::from_environment() == MajorVersion::V3 {
            return Ok(Vec::new());
        }
        let first = self.duration("agent-run-retry-initial-interval", "1s")?;
        let longest = self.duration("agent-run-retry-max-interval", "30s")?;
        let pause = |retry| first.saturating_mul(2_u32.saturating_pow(retry)).min(longest);
        Ok((0..self.number("agent-run-max-retries")?).map(pause).collect())
    }

    /// The Serf tags that the user has configured. Any `--tag` or `DKRON_TAG` replaces all of the configuration file's
    /// `tags`. `DKRON_TAG` is split at whitespace.
    fn tags(&self) -> Result<BTreeMap<String, String>, String> {
        let pairs = match self.find("tag") {
            Some(Value::String(text)) => text.split_whitespace().map(str::to_owned).collect(),
            _ => self.list("tag"),
        };
        if pairs.is_empty() {
            let tags = self.file.get("tags").and_then(Value::as_object).cloned().unwrap_or_default();
            return Ok(tags.iter().map(|(key, value)| (key.clone(), to_unquoted_string(value))).collect());
        }
        let parse_pair = |pair: &String| match pair.split_once('=') {
            Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
            _ => Err(format!("config: Error unmarshalling cli tags: invalid tag: '{pair}'")),
        };
        pairs.iter().map(parse_pair).collect()
    }
}

impl Settings {
    /// Prints dkron's log line on stdout if no configuration file was loaded.
    pub fn log_config_file_error(&self) {
        if let Some(error) = &self.config_file_error {
            let message = "No valid config found: Applying default values.";
            println!("{}", log::format_line("info", message, &[("error", error)]));
        }
    }

    /// Reads the settings from the flags in `args`, the environment and the configuration file.
    ///
    /// # Errors
    /// Returns dkron's message for the first invalid value.
    pub fn load(args: ParsedArgs) -> Result<Self, String> {
        let (file, config_file_error) = match config_file::read(args.value("config")) {
            Ok((_, file)) => (file, None),
            Err(error) => (Map::new(), Some(error)),
        };
        let sources = Sources { args, file };
        let node_name = sources.string("node-name");
        let bind_addr = address::expand_template(&sources.string("bind-addr"))?;
        let rpc_port = sources.number("rpc-port")?;
        let advertise_rpc_port: u16 = sources.number("advertise-rpc-port")?;
        Ok(Self {
            node_name: if node_name.is_empty() { hostname() } else { node_name },
            advertise_addr: sources.string("advertise-addr"),
            bind_addr,
            http_addr: address::expand_template(&sources.string("http-addr"))?,
            rpc_port,
            advertise_rpc_port: if advertise_rpc_port == 0 { rpc_port } else { advertise_rpc_port },
            is_server: sources.boolean("server")?,
            join: sources.list("join"),
            retry_join: sources.list("retry-join"),
            retry_max: sources.number("retry-max")?,
            retry_interval: sources.duration("retry-interval", "30s")?,
            bootstrap_expect: sources.number("bootstrap-expect")?,
            data_dir: sources.string("data-dir"),
            region: sources.string("region"),
            datacenter: sources.string("datacenter"),
            tags: sources.tags()?,
            encrypt_key: sources.string("encrypt"),
            log_level: sources.string("log-level"),
            webhook_endpoint: if sources.string("webhook-payload").is_empty() {
                String::new()
            } else {
                sources.string("webhook-endpoint")
            },
            raft_multiplier: sources.number("raft-multiplier")?,
            reconcile_interval: sources.duration("reconcileinterval", "60s")?,
            serf_reconnect_timeout: sources.duration("serf-reconnect-timeout", "24h")?,
            resend_pauses: sources.resend_pauses()?,
            config_file_error,
        })
    }
}

fn find_agent_flag(name: &str) -> Option<&'static Flag> {
    flags::AGENT_FLAGS.iter().find(|flag| flag.name == name)
}

/// dkron's message for a setting with an invalid value.
fn decoding_error(key: &str, cause: &str) -> String {
    format!("config: Error unmarshalling config: decoding failed due to the following error(s):\n\n'{key}' {cause}")
}

/// Returns a JSON string without its quotes, and any other value as JSON text.
fn to_unquoted_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn hostname() -> String {
    std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned()
}

/// Parses a Go duration such as `1h30m`, `1.5s` or `300ms`. An integer without a unit is a number of nanoseconds.
pub fn parse_duration(text: &str) -> Option<Duration> {
    if let Ok(nanos) = text.parse() {
        return Some(Duration::from_nanos(nanos));
    }
    let mut rest = text;
    let mut total = Duration::ZERO;
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let amount = rest[..number_end].parse::<f64>().ok()?;
        let after_number = &rest[number_end..];
        let unit_end = after_number.find(|c: char| c.is_ascii_digit()).unwrap_or(after_number.len());
        let seconds_per_unit = match &after_number[..unit_end] {
            "ns" => 1e-9,
            "us" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        total += Duration::try_from_secs_f64(amount * seconds_per_unit).ok()?;
        rest = &after_number[unit_end..];
    }
    (!text.is_empty()).then_some(total)
}
