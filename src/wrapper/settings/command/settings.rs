//! The wrapper's own settings, which the webhook passes as environment variables of the dkron container.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use crate::common::dkron_args::Environment;
use crate::common::names::{env, path, port};
use crate::wrapper::server::Storage;

/// The fallback for `POD_NAME`. Container runtimes set this variable to the pod's hostname.
const HOSTNAME_ENV_VAR: &str = "HOSTNAME";

/// The value of `DKRON_HA_ROLE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfiguredRole {
    Server,
    Agent,
    /// The webhook could not determine whether dkron runs as a server or an agent, so the wrapper derives that from
    /// dkron's configuration.
    Auto,
    /// `DKRON_HA_ROLE` is not set, which means that the webhook did not configure this container.
    Unset,
}

/// The wrapper's validated settings.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct WrapperSettings {
    pub role: ConfiguredRole,
    /// The number of servers at the first bootstrap.
    pub initial_cluster_size: Option<u32>,
    /// The DNS names or IP addresses of the servers at the first bootstrap, in ordinal order.
    pub peers: Vec<String>,
    pub pod_name: Option<String>,
    pub pod_ip: Option<IpAddr>,
    pub namespace: Option<String>,
    /// The name of the dkron cluster that this container is a server or agent of. It is the name of the servers'
    /// StatefulSet or, if the servers are pods without a controller, the cluster name that those pods share.
    pub cluster: Option<String>,
    /// Whether dkron's data directory outlives the pod, if the webhook could determine that.
    pub storage: Option<Storage>,
    /// The termination grace period: the time between SIGTERM and SIGKILL.
    pub grace: Option<Duration>,
    /// The directory for the wrapper's own files, such as its copy of dkron's configuration file. Only the dkron
    /// container writes to it.
    pub run_dir: PathBuf,
    /// The path of `desired.json`, the file in which the sidecar passes the state of the StatefulSet and its pods to
    /// the wrapper.
    pub desired_file: PathBuf,
    /// The DNS domain of the Kubernetes cluster, without leading or trailing dots.
    pub cluster_domain: Option<String>,
    /// The `--retry-join` value for an agent that has no join setting of its own.
    pub default_join: Option<String>,
    /// The DNS name at which an agent's wrapper reaches the servers of its cluster.
    pub servers_host: Option<String>,
    /// The labels of those servers' pods.
    pub server_labels: Option<BTreeMap<String, String>>,
    /// Whether the wrapper logs JSON instead of text.
    pub json_log: bool,
    /// The port on which the wrapper serves its probes, state and metrics.
    pub wrapper_port: u16,
    /// Whether an agent's wrapper may listen on its port to report job runs. A server's wrapper always listens.
    pub reports_runs: bool,
    /// Whether the webhook has accepted dkron's discovery query.
    pub is_query_accepted: bool,
    /// Whether other containers get SIGTERM together with this one.
    pub has_other_containers: bool,
    /// The port of dkron's HTTP API, in this pod and in its peers.
    pub dkron_http_port: u16,
    /// The Unix socket on which the sidecar proxies the wrapper's requests to dkron. It is set if dkron's HTTP API
    /// requires TLS or authentication.
    pub api_proxy_socket: Option<PathBuf>,
}

/// An environment variable has an invalid value.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{name}={value:?}: must be {allowed}")]
pub struct SettingsError {
    name: &'static str,
    value: String,
    allowed: &'static str,
}

impl SettingsError {
    fn new(name: &'static str, value: &str, allowed: &'static str) -> Self {
        Self { name, value: value.to_owned(), allowed }
    }
}

impl WrapperSettings {
    /// Whether the webhook has configured this container.
    pub fn is_injected(&self) -> bool {
        self.role != ConfiguredRole::Unset || !self.peers.is_empty() || self.initial_cluster_size == Some(1)
    }

    /// Reads and validates the wrapper's environment variables.
    ///
    /// # Errors
    /// Returns a `SettingsError` for the first variable with an invalid value.
    pub fn from_env(environment: &Environment) -> Result<Self, SettingsError> {
        let string = |name| environment.get(name).map(str::to_owned);
        let size = |name| read_positive_integer(environment, name, "a positive number of servers");
        let port_or = |name, default| {
            read_positive_integer(environment, name, "a port from 1 to 65535").map(|port| port.unwrap_or(default))
        };
        Ok(Self {
            role: match environment.get(env::ROLE) {
                Some("server") => ConfiguredRole::Server,
                Some("agent") => ConfiguredRole::Agent,
                Some("auto") => ConfiguredRole::Auto,
                None => ConfiguredRole::Unset,
                Some(value) => return Err(SettingsError::new(env::ROLE, value, "server, agent or auto")),
            },
            // `DKRON_HA_SIZE` takes precedence, because the webhook sets it when it has to override an
            // `INITIAL_CLUSTER_SIZE` that the user has set.
            initial_cluster_size: match size(env::SIZE_OVERRIDE)? {
                Some(size) => Some(size),
                None => size(env::INITIAL_CLUSTER_SIZE)?,
            },
            peers: environment.get(env::PEERS).map(split_list).unwrap_or_default(),
            pod_name: string(env::POD_NAME).or_else(|| string(HOSTNAME_ENV_VAR)),
            pod_ip: match environment.get(env::POD_IP) {
                Some(value) => {
                    Some(value.parse().map_err(|_| SettingsError::new(env::POD_IP, value, "an IP address"))?)
                }
                None => None,
            },
            namespace: string(env::STATEFULSET_NAMESPACE),
            cluster: string(env::CLUSTER).or_else(|| string(env::STATEFULSET_NAME)),
            storage: match environment.get(env::STORAGE) {
                None => None,
                Some("persistent") => Some(Storage::Persistent),
                Some("ephemeral") => Some(Storage::Ephemeral),
                Some(value) => return Err(SettingsError::new(env::STORAGE, value, "persistent or ephemeral")),
            },
            grace: read_positive_integer(environment, env::GRACE, "a positive number of seconds")?
                .map(Duration::from_secs),
            run_dir: read_absolute_path(environment, env::RUN_DIR, path::RUN_DIR)?,
            desired_file: read_absolute_path(environment, env::DESIRED_FILE, path::DESIRED_FILE)?,
            cluster_domain: environment.get(env::CLUSTER_DOMAIN).map(|domain| domain.trim_matches('.').to_owned()),
            default_join: string(env::DEFAULT_JOIN),
            servers_host: string(env::SERVERS_HOST),
            server_labels: environment.get(env::SERVER_LABELS).map(|labels| {
                let pairs = labels.split(',').filter_map(|label| label.split_once('='));
                pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
            }),
            reports_runs: environment.get(env::REPORT_RUNS) != Some("false"),
            is_query_accepted: environment.get(env::QUERY_ACCEPTED) == Some("true"),
            has_other_containers: environment.get(env::OTHER_CONTAINERS) == Some("true"),
            json_log: match environment.get(env::LOG_FORMAT) {
                None | Some("text") => false,
                Some("json") => true,
                Some(value) => return Err(SettingsError::new(env::LOG_FORMAT, value, "text or json")),
            },
            wrapper_port: port_or(env::WRAPPER_PORT, port::WRAPPER)?,
            dkron_http_port: port_or(env::DKRON_HTTP_PORT, port::DKRON_HTTP)?,
            api_proxy_socket: string(env::API_PROXY_SOCKET).map(PathBuf::from),
        })
    }
}

fn read_absolute_path(environment: &Environment, name: &'static str, default: &str) -> Result<PathBuf, SettingsError> {
    match environment.get(name) {
        None => Ok(PathBuf::from(default)),
        Some(value) if value.starts_with('/') => Ok(PathBuf::from(value)),
        Some(value) => Err(SettingsError::new(name, value, "an absolute path")),
    }
}

/// Reads the environment variable `name` as a positive integer, or returns `None` if it is unset. `allowed` describes
/// the valid values in the error message.
fn read_positive_integer<T: FromStr + Default + PartialEq>(
    environment: &Environment,
    name: &'static str,
    allowed: &'static str,
) -> Result<Option<T>, SettingsError> {
    let Some(value) = environment.get(name) else { return Ok(None) };
    // Require digits only, because `str::parse` would also accept a leading plus sign.
    let has_only_digits = value.bytes().all(|byte| byte.is_ascii_digit());
    let zero = T::default();
    match value.parse::<T>() {
        Ok(number) if has_only_digits && number != zero => Ok(Some(number)),
        _ => Err(SettingsError::new(name, value, allowed)),
    }
}

/// Splits a comma-separated list, trims its items and drops the empty ones.
fn split_list(value: &str) -> Vec<String> {
    value.split(',').map(str::trim).filter(|item| !item.is_empty()).map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(variables: &[(&str, &str)]) -> Result<WrapperSettings, SettingsError> {
        WrapperSettings::from_env(&Environment::from_vars(
            variables.iter().map(|(name, value)| (name.into(), value.into())),
        ))
    }

    #[test]
    fn uses_defaults_for_unset_and_empty_variables() {
        let settings = parse(&[("INITIAL_CLUSTER_SIZE", "")]).expect("valid settings");
        assert_eq!(settings.role, ConfiguredRole::Unset);
        assert_eq!(settings.initial_cluster_size, None);
        assert!(settings.peers.is_empty());
        assert_eq!((settings.wrapper_port, settings.dkron_http_port), (8947, 8080));
        assert_eq!((settings.storage, settings.grace), (None, None));
        assert_eq!(settings.run_dir.to_str(), Some("/dkron-ha-run"));
        assert_eq!(settings.desired_file.to_str(), Some("/dkron-ha/desired.json"));
        assert_eq!((settings.namespace, settings.cluster), (None, None));
    }

    #[test]
    fn reads_every_variable() {
        let settings = parse(&[
            ("DKRON_HA_ROLE", "server"),
            ("INITIAL_CLUSTER_SIZE", "3"),
            ("DKRON_HA_PEERS", "a-0.a.n.svc, a-1.a.n.svc,"),
            ("HOSTNAME", "host"),
            ("POD_NAME", "a-1"),
            ("POD_IP", "fd00::1"),
            ("DKRON_HA_CLUSTER_DOMAIN", "corp.example."),
            ("DKRON_HA_JOIN", "provider=k8s"),
            ("DKRON_HA_SERVERS", "s.n.svc"),
            ("DKRON_HA_SERVER_LABELS", "app=cron,tier="),
            ("STATEFULSET_NAMESPACE", "n"),
            ("STATEFULSET_NAME", "old"),
            ("DKRON_HA_CLUSTER", "a"),
            ("DKRON_HA_STORAGE", "ephemeral"),
            ("DKRON_HA_GRACE", "300"),
            ("DKRON_HA_RUN", "/run/x"),
            ("DKRON_HA_DESIRED", "/x/desired.json"),
            ("DKRON_HA_LOG_FORMAT", "json"),
            ("DKRON_HA_WRAPPER_PORT", "9947"),
            ("DKRON_HA_DKRON_PORT", "9080"),
            ("DKRON_HA_DOOR", "/dkron-ha/dkron.sock"),
        ]);
        let expected = WrapperSettings {
            role: ConfiguredRole::Server,
            initial_cluster_size: Some(3),
            peers: vec!["a-0.a.n.svc".into(), "a-1.a.n.svc".into()],
            pod_name: Some("a-1".into()),
            pod_ip: "fd00::1".parse().ok(),
            namespace: Some("n".into()),
            cluster: Some("a".into()),
            storage: Some(Storage::Ephemeral),
            grace: Some(Duration::from_secs(300)),
            run_dir: "/run/x".into(),
            desired_file: "/x/desired.json".into(),
            cluster_domain: Some("corp.example".into()),
            default_join: Some("provider=k8s".into()),
            servers_host: Some("s.n.svc".into()),
            server_labels: Some([("app".into(), "cron".into()), ("tier".into(), String::new())].into()),
            json_log: true,
            reports_runs: true,
            is_query_accepted: false,
            has_other_containers: false,
            wrapper_port: 9947,
            dkron_http_port: 9080,
            api_proxy_socket: Some("/dkron-ha/dkron.sock".into()),
        };
        assert_eq!(parse(&[("STATEFULSET_NAME", "a")]).expect("valid settings").cluster.as_deref(), Some("a"));
        assert_eq!(parse(&[("HOSTNAME", "host")]).expect("valid settings").pod_name.as_deref(), Some("host"));
        assert_eq!(settings, Ok(expected));
    }

    #[test]
    fn rejects_an_invalid_value_and_names_its_variable() {
        let invalid = [
            ("DKRON_HA_ROLE", "Server"),
            ("INITIAL_CLUSTER_SIZE", "0"),
            ("INITIAL_CLUSTER_SIZE", "+3"),
            ("INITIAL_CLUSTER_SIZE", "three"),
            ("POD_IP", "10.0.0"),
            ("DKRON_HA_WRAPPER_PORT", "0"),
            ("DKRON_HA_DKRON_PORT", "65536"),
            ("DKRON_HA_STORAGE", "disk"),
            ("DKRON_HA_GRACE", "5m"),
            ("DKRON_HA_GRACE", "0"),
            ("DKRON_HA_RUN", "run"),
            ("DKRON_HA_DESIRED", "desired.json"),
        ];
        for (name, value) in invalid {
            let error = parse(&[(name, value)]).expect_err(value).to_string();
            assert!(error.starts_with(&format!("{name}={value:?}")), "{error}");
        }
    }
}
