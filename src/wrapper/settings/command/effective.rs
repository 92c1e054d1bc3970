//! Works out the values that dkron uses for the settings that the wrapper depends on.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use super::advertised::Advertised;
use super::bind_address::{parse_port, wildcard_port};
use super::sources::SettingSources;
use crate::common::dkron_args::{
    FlagValue, NO_PROXY_VARIABLES, PROXY_VARIABLES, flag, is_loopback_address, parse_go_bool,
};
use crate::common::names::port;
use crate::common::protocol::diagnosis::DispatchRetries;

/// dkron's default data directory. It is relative to the working directory.
const DEFAULT_DATA_DIR: &str = "dkron.data";

const DEFAULT_REGION: &str = "global";

/// dkron's settings after combining its flags, environment, configuration file and defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct EffectiveConfig {
    /// Whether dkron runs as a server, or `None` if that cannot be determined.
    pub is_server: Option<bool>,
    /// The Serf member name and Raft server ID, or `None` if it cannot be determined.
    pub node_name: Option<String>,
    /// The directory for the Raft state, or `None` if it cannot be determined.
    pub data_dir: Option<PathBuf>,
    /// The port for gRPC and Raft. If it cannot be determined, dkron's default is assumed.
    pub rpc_port: u16,
    /// The address on which dkron listens for gossip and gRPC, if the user has chosen one.
    pub bind_ip: Option<IpAddr>,
    /// Whether the user has chosen a wildcard address, which the wrapper replaces.
    pub binds_all_addresses: bool,
    /// The port for gossip. If it cannot be determined, dkron's default is assumed.
    pub serf_port: u16,
    /// The key with which gossip is encrypted, in Base64.
    pub gossip_key: Option<String>,
    /// Whether `None` in `gossip_key` means that there is no key.
    pub is_gossip_key_known: bool,
    /// The region, or `None` if it cannot be determined.
    pub region: Option<String>,
    /// Whether the HTTP API can only be reached from within the pod.
    pub api_on_loopback: bool,
    /// The port of the HTTP API, or `None` if it is not configured or cannot be determined.
    pub http_port: Option<u16>,
    /// The values of `retry-join` and `join`.
    pub joins: Vec<String>,
    /// The `username:password` of Dkron Pro's HTTP API.
    pub login: Option<String>,
    pub log_level: Option<String>,
    pub dispatch_retries: DispatchRetries,
    pub advertised: Advertised,
    pub is_dev_mode: bool,
    /// The variables that choose a proxy for gRPC. They may contain a password.
    pub proxy_variables: BTreeMap<String, String>,
}

impl EffectiveConfig {
    /// Resolves the settings. `hostname` is the default for the node name.
    pub fn resolve(sources: &SettingSources<'_>, hostname: Option<&str>) -> Self {
        let value_or = |name: &str, default| match sources.value(name) {
            FlagValue::Absent => default,
            FlagValue::Known(value) => Some(value),
            FlagValue::Unknown => None,
        };
        Self {
            is_server: match sources.bool_value(flag::SERVER) {
                FlagValue::Absent => Some(false),
                FlagValue::Known(value) => Some(parse_go_bool(value) == Some(true)),
                FlagValue::Unknown => None,
            },
            node_name: value_or(flag::NODE_NAME, hostname).map(str::to_owned),
            data_dir: value_or(flag::DATA_DIR, Some(DEFAULT_DATA_DIR)).map(PathBuf::from),
            rpc_port: value_or(flag::RPC_PORT, None).and_then(|port| port.parse().ok()).unwrap_or(port::DKRON_RPC),
            bind_ip: value_or(flag::BIND_ADDR, None).and_then(parse_ip).filter(|ip| !ip.is_unspecified()),
            binds_all_addresses: value_or(flag::BIND_ADDR, None).and_then(wildcard_port).is_some(),
            serf_port: value_or(flag::BIND_ADDR, None).and_then(parse_port).unwrap_or(port::DKRON_SERF),
            gossip_key: value_or(flag::ENCRYPT, None).filter(|key| !key.is_empty()).map(str::to_owned),
            is_gossip_key_known: sources.value(flag::ENCRYPT) != FlagValue::Unknown,
            region: value_or(flag::REGION, Some(DEFAULT_REGION)).map(str::to_owned),
            api_on_loopback: value_or(flag::HTTP_ADDR, None).is_some_and(is_loopback_address),
            http_port: value_or(flag::HTTP_ADDR, None).and_then(parse_port),
            joins: [sources.values(flag::RETRY_JOIN), sources.values(flag::JOIN)].concat(),
            login: value_or(flag::USERNAME, None)
                .map(|username| format!("{username}:{}", value_or(flag::PASSWORD, None).unwrap_or_default())),
            log_level: value_or(flag::LOG_LEVEL, None).map(str::to_owned),
            advertised: Advertised::resolve(sources),
            is_dev_mode: sources.may_be_in_file(flag::DEV_MODE)
                && value_or(flag::DEV_MODE, None).and_then(parse_go_bool) == Some(true),
            proxy_variables: PROXY_VARIABLES
                .into_iter()
                .chain(NO_PROXY_VARIABLES)
                .filter_map(|name| Some((name.into(), sources.environment.get(name)?.into())))
                .collect(),
            dispatch_retries: DispatchRetries {
                count: value_or(flag::RUN_MAX_RETRIES, None).map(str::to_owned),
                initial_interval: value_or(flag::RUN_RETRY_INITIAL_INTERVAL, None).map(str::to_owned),
                max_interval: value_or(flag::RUN_RETRY_MAX_INTERVAL, None).map(str::to_owned),
            },
        }
    }

    /// Where dkron listens for gRPC, in a pod with the address `pod_ip`.
    pub fn rpc_address(&self, pod_ip: IpAddr) -> SocketAddr {
        SocketAddr::new(self.bind_ip.unwrap_or(pod_ip), self.rpc_port)
    }

    /// Where dkron listens for gossip, in a pod with the address `pod_ip`.
    pub fn serf_address(&self, pod_ip: IpAddr) -> SocketAddr {
        SocketAddr::new(self.bind_ip.unwrap_or(pod_ip), self.serf_port)
    }
}

/// Parses an IP address that may be followed by a port.
fn parse_ip(address: &str) -> Option<IpAddr> {
    address.parse().ok().or_else(|| Some(address.parse::<SocketAddr>().ok()?.ip()))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::common::dkron_args::Environment;
    use crate::wrapper::settings::command::Host;
    use crate::wrapper::settings::command::dkron_command::DkronCommand;
    use crate::wrapper::settings::config_file::{Value, Values};

    fn resolve(argv: &[&str], variables: &[(&str, &str)], config: &Values) -> EffectiveConfig {
        let argv: Vec<OsString> = argv.iter().map(OsString::from).collect();
        let environment = Environment::from_vars(variables.iter().map(|(name, value)| (name.into(), value.into())));
        let command = DkronCommand::parse(&argv, &environment);
        EffectiveConfig::resolve(&SettingSources { command: &command, environment: &environment, config }, Some("host"))
    }

    fn config_file(entries: &[(&str, &str)]) -> Values {
        let entries = entries.iter().map(|(key, value)| ((*key).to_owned(), Value::Scalar((*value).to_owned())));
        Values::new(entries.collect(), true)
    }

    #[test]
    fn uses_dkrons_defaults_when_nothing_is_configured() {
        let expected = EffectiveConfig {
            advertised: Advertised { host: Host::PodIp, rpc_port: Some(6868) },
            is_dev_mode: false,
            proxy_variables: BTreeMap::new(),
            is_server: Some(false),
            node_name: Some("host".into()),
            data_dir: Some("dkron.data".into()),
            rpc_port: 6868,
            bind_ip: None,
            binds_all_addresses: false,
            serf_port: 8946,
            gossip_key: None,
            is_gossip_key_known: true,
            region: Some("global".into()),
            api_on_loopback: false,
            http_port: None,
            joins: Vec::new(),
            login: None,
            log_level: None,
            dispatch_retries: DispatchRetries::default(),
        };
        assert_eq!(resolve(&["dkron", "agent"], &[], &Values::default()), expected);
    }

    #[test]
    fn finds_the_retries_of_a_dispatch_in_every_source() {
        let argv = ["dkron", "agent", "--agent-run-max-retries", "9"];
        let file = config_file(&[("agent-run-retry-max-interval", "1m")]);
        let found = resolve(&argv, &[("DKRON_AGENT_RUN_RETRY_INITIAL_INTERVAL", "2s")], &file).dispatch_retries;
        let values = [found.count, found.initial_interval, found.max_interval];
        assert_eq!(values, ["9", "2s", "1m"].map(|value| Some(value.to_owned())));
    }

    #[test]
    fn flags_override_variables_and_variables_override_the_file() {
        let expected = |name: &str, data_dir: &str, rpc_port, http_port| EffectiveConfig {
            advertised: Advertised { host: Host::PodIp, rpc_port: Some(rpc_port) },
            is_server: Some(true),
            node_name: Some(name.into()),
            data_dir: Some(data_dir.into()),
            rpc_port,
            api_on_loopback: http_port == 13,
            http_port: Some(http_port),
            ..resolve(&["dkron", "agent"], &[], &Values::default())
        };
        let file = config_file(&[
            ("server", "true"),
            ("node-name", "f"),
            ("data-dir", "/f"),
            ("rpc-port", "1"),
            ("http-addr", ":11"),
        ]);
        assert_eq!(resolve(&["dkron", "agent"], &[], &file), expected("f", "/f", 1, 11));

        let variables =
            [("DKRON_NODE_NAME", "v"), ("DKRON_DATA_DIR", "/v"), ("DKRON_RPC_PORT", "2"), ("DKRON_HTTP_ADDR", ":12")];
        assert_eq!(resolve(&["dkron", "agent"], &variables, &file), expected("v", "/v", 2, 12));

        let line = "dkron --node-name=w agent --data-dir /w --rpc-port=3 --http-addr 127.0.0.1:13";
        let argv: Vec<_> = line.split_whitespace().collect();
        assert_eq!(resolve(&argv, &variables, &file), expected("w", "/w", 3, 13));
    }

    #[test]
    fn does_not_guess_values_that_cannot_be_determined() {
        let script = ["sh", "-c", "dkron agent --server=$A --node-name=$B --data-dir=$C --rpc-port=$D"];
        let config = resolve(&script, &[("DKRON_NODE_NAME", "v")], &config_file(&[("server", "true")]));
        assert_eq!((config.is_server, config.node_name, config.data_dir, config.rpc_port), (None, None, None, 6868));

        let config = resolve(&["dkron", "agent", "--node-name=a"], &[("DKRON_SERVER", "1")], &Values::unknown());
        assert_eq!((config.is_server, config.node_name.as_deref(), config.data_dir), (Some(true), Some("a"), None));
    }

    #[test]
    fn listens_on_the_pod_address_unless_the_user_chose_another() {
        let serf_address =
            |flag| resolve(&["dkron", "agent", flag], &[], &Values::default()).serf_address([10, 0, 0, 1].into());
        let flags = ["--bind-addr=0.0.0.0:9", "--bind-addr=10.0.0.2", "--bind-addr=[::1]:9", "--bind-addr={{ X }}:9"];
        let addresses = flags.map(|flag| serf_address(flag).to_string());
        assert_eq!(addresses, ["10.0.0.1:9", "10.0.0.2:8946", "[::1]:9", "10.0.0.1:9"]);
    }

    #[test]
    fn parses_the_port_of_an_address() {
        let cases = [
            (":8080", Some(8080)),
            ("0.0.0.0:9", Some(9)),
            ("[::1]:9", Some(9)),
            ("{{ GetPrivateIP }}:9", Some(9)),
            ("::1", None),
            ("10.0.0.1", None),
            ("", None),
            (":0", None),
        ];
        for (address, port) in cases {
            assert_eq!(parse_port(address), port, "{address}");
        }
    }
}
