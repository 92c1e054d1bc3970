//! Builds the arguments and environment variables with which the wrapper starts dkron.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use super::address_tag::{TagSetting, rpc_addr_tag};
use super::bind_address::bind_addr;
use super::dkron_command::OverrideMethod;
use super::sources::SettingSources;
use crate::common::dkron_args::{FlagValue, env_var_name, flag};
use crate::common::names::{env, port};
use crate::wrapper::state_machine::Launch;

/// The default time between an agent's join attempts. With dkron's own default, an agent that starts before its servers
/// would wait 30 s.
const AGENT_RETRY_INTERVAL: &str = "5s";

/// The time between a server's join attempts, if the wrapper has to use `retry-join` instead of `join`.
const SERVER_RETRY_INTERVAL: &str = "1s";

/// Passes a server's start parameters through an inline shell script, to the wrapper process that the script starts in
/// place of dkron. The value is a JSON array of the peers to join and the `--bootstrap-expect` value.
pub const LAUNCH_ENV_VAR: &str = "DKRON_HA_LAUNCH";

/// The command for the wrapper's child process, and the changes to the environment that it inherits.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ChildCommand {
    /// The program and its arguments.
    pub argv: Vec<OsString>,
    /// The names and values of the environment variables to set.
    pub set_env: Vec<(String, String)>,
    /// The names of the environment variables to remove.
    pub unset_env: Vec<String>,
}

impl ChildCommand {
    /// The user's command, unchanged. The only change to the environment is the removal of the `DKRON_*` variables that
    /// Kubernetes generates for Services (service links), which dkron would mistake for settings.
    pub fn unmodified(sources: &SettingSources<'_>) -> Self {
        Self {
            argv: sources.command.argv().to_vec(),
            set_env: Vec::new(),
            unset_env: sources.environment.service_links().to_vec(),
        }
    }

    /// Returns the user's `sh -c` command, with its script changed to start the wrapper at `wrapper_path` in place of
    /// dkron. That second wrapper process receives dkron's arguments after the shell has expanded them, overrides the
    /// flags that the wrapper controls, and then executes dkron.
    ///
    /// `launch` is `None` for an agent. Returns `None` if dkron is not started by an inline script.
    pub fn for_inline_script(
        sources: &SettingSources<'_>,
        wrapper_path: &str,
        launch: Option<&Launch>,
    ) -> Option<Self> {
        let launch_json =
            launch.and_then(|launch| serde_json::to_string(&(&launch.join, launch.bootstrap_expect)).ok());
        let variables = launch_json.map(|json| (LAUNCH_ENV_VAR.to_owned(), json)).into_iter().collect();
        Some(Self {
            argv: sources.command.insert_wrapper(wrapper_path)?,
            set_env: variables,
            ..Self::unmodified(sources)
        })
    }

    /// The command for an agent. `default_join` is only used if the user has not configured `join` or `retry-join`.
    pub fn for_agent(sources: &SettingSources<'_>, default_join: Option<&str>, pod_ip: Option<IpAddr>) -> Self {
        let mut child = Self::unmodified(sources);
        match rpc_addr_tag(sources, pod_ip) {
            Some(TagSetting::Flag(arg)) => {
                child.argv = sources.command.replace_flags(&[], &[arg]).unwrap_or(child.argv);
            }
            Some(TagSetting::EnvVar { name, value }) => child.set_env.push((name, value)),
            None => {}
        }
        if let Some(join) = default_join
            && !sources.has_join_setting()
        {
            // Set `retry-join` through the environment. A flag would not work, because dkron parses flag values as CSV,
            // and rejects the quotes in a label selector.
            child.set_env.push((env::DKRON_RETRY_JOIN.into(), join.to_owned()));
        }
        if sources.value(flag::RETRY_INTERVAL) == FlagValue::Absent {
            child.set_env.push((env_var_name(flag::RETRY_INTERVAL), AGENT_RETRY_INTERVAL.to_owned()));
        }
        child
    }

    /// Returns the command for a server that joins or bootstraps as `launch` specifies. `merged_config` is the path of
    /// the wrapper's copy of dkron's configuration file, with `reconcileinterval` added, if the wrapper could write
    /// one.
    ///
    /// The user's settings are overridden with flags, or with environment variables if the wrapper cannot change the
    /// flags. With environment variables, `merged_config` is not used and dkron reads the user's own configuration
    /// file, because no variable corresponds to `--config`.
    pub fn for_server(
        sources: &SettingSources<'_>,
        launch: &Launch,
        merged_config: Option<&Path>,
        pod_ip: Option<IpAddr>,
    ) -> Self {
        let overrides = server_overrides(sources, launch, merged_config, pod_ip);
        let mut child = Self::unmodified(sources);
        let overridden_names: Vec<&str> = overrides.iter().map(|flag| flag.name).collect();
        let mut new_args: Vec<String> = overrides.iter().flat_map(|flag| flag.to_args(sources)).collect();

        // Only add the `rpc_addr` Serf tag to a server that is not bootstrapping. A bootstrapping server does not need
        // it, because no jobs run before the cluster exists.
        if launch.bootstrap_expect.is_none() {
            match rpc_addr_tag(sources, pod_ip) {
                Some(TagSetting::Flag(arg)) => new_args.push(arg),
                Some(TagSetting::EnvVar { name, value }) => child.set_env.push((name, value)),
                None => {}
            }
        }

        if let Some(argv) = sources.command.replace_flags(&overridden_names, &new_args) {
            child.argv = argv;
            // Also unset the environment variable of each overridden flag, because dkron would fall back to the
            // variable if the flag was removed.
            child.unset_env.extend(overridden_names.iter().map(|name| env_var_name(name)));
            return child;
        }
        for flag in overrides.into_iter().filter(|flag| flag.name != flag::CONFIG) {
            match flag.to_env_value(sources) {
                Some(value) => child.set_env.push((env_var_name(flag.name), value)),
                None => child.unset_env.push(env_var_name(flag.name)),
            }
        }
        child
    }
}

/// Replaces whatever the user has configured for one dkron flag.
struct FlagOverride {
    name: &'static str,
    /// The values to give the flag. If there are none, dkron should behave as if the flag were not set anywhere.
    values: Vec<String>,
}

impl FlagOverride {
    /// The command-line arguments that apply the override.
    fn to_args(&self, sources: &SettingSources<'_>) -> Vec<String> {
        let to_arg = |value: &str| format!("--{}={value}", self.name);
        if self.values.is_empty() {
            return self.reset_value(sources).map(to_arg).into_iter().collect();
        }
        self.values.iter().map(|value| to_arg(value)).collect()
    }

    /// The value of the environment variable that applies the override, or `None` if the variable should be removed.
    fn to_env_value(&self, sources: &SettingSources<'_>) -> Option<String> {
        if self.values.is_empty() {
            // The flag should be unset. Set its variable only if a non-empty value such as `0` is needed to cancel the
            // setting in the configuration file, and otherwise remove the variable. An empty value could not override
            // the file, because dkron treats an empty variable as unset.
            return self.reset_value(sources).filter(|value| !value.is_empty()).map(str::to_owned);
        }
        Some(self.values.join(","))
    }

    /// The value to pass for this flag in order to cancel the same setting in the configuration file, such as `0` for
    /// `--bootstrap-expect`. `None` if the file does not have the setting, or if no value can cancel it.
    fn reset_value(&self, sources: &SettingSources<'_>) -> Option<&'static str> {
        let value = match self.name {
            flag::BOOTSTRAP_EXPECT | flag::RETRY_MAX => "0",
            flag::JOIN | flag::RETRY_JOIN => "",
            _ => return None,
        };
        sources.may_be_in_file(self.name).then_some(value)
    }
}

/// All flags that the wrapper controls for a server.
fn server_overrides(
    sources: &SettingSources<'_>,
    launch: &Launch,
    merged_config: Option<&Path>,
    pod_ip: Option<IpAddr>,
) -> Vec<FlagOverride> {
    let mut overrides = join_overrides(sources, launch, pod_ip);
    overrides.push(FlagOverride { name: flag::RETRY_MAX, values: Vec::new() });
    let bootstrap_expect = launch.bootstrap_expect.iter().map(ToString::to_string).collect();
    overrides.push(FlagOverride { name: flag::BOOTSTRAP_EXPECT, values: bootstrap_expect });

    if let Some(address) = bind_addr(sources, pod_ip) {
        let values = vec![address.to_string()];
        // Without `--advertise-addr`, dkron advertises the default Serf port even if it listens on another one.
        if address.port() != port::DKRON_SERF && sources.value(flag::ADVERTISE_ADDR) == FlagValue::Absent {
            overrides.push(FlagOverride { name: flag::ADVERTISE_ADDR, values: values.clone() });
        }
        overrides.push(FlagOverride { name: flag::BIND_ADDR, values });
    }
    if let Some(path) = merged_config.and_then(Path::to_str) {
        overrides.push(FlagOverride { name: flag::CONFIG, values: vec![path.to_owned()] });
    }
    overrides
}

/// The overrides that make a server join the peers in `launch`, and no others.
fn join_overrides(sources: &SettingSources<'_>, launch: &Launch, pod_ip: Option<IpAddr>) -> Vec<FlagOverride> {
    let mut peers: Vec<String> = launch.join.iter().map(ToString::to_string).collect();
    if sources.command.override_method() != OverrideMethod::EnvironmentOnly {
        return vec![
            FlagOverride { name: flag::JOIN, values: peers },
            FlagOverride { name: flag::RETRY_JOIN, values: Vec::new() },
            FlagOverride { name: flag::RETRY_INTERVAL, values: Vec::new() },
        ];
    }
    // The wrapper cannot change this command's flags, so it cannot remove a `--join` that the user's script passes to
    // dkron. It passes the peers in `retry-join` instead, because dkron ignores `join` whenever `retry-join` is set.
    if peers.is_empty() {
        // With no peers to join, use the server's own address, because `retry-join` only overrides `join` if it has a
        // value. Joining its own address succeeds at once and adds no peer.
        peers.extend(pod_ip.map(|ip| SocketAddr::new(ip, port::DKRON_SERF).to_string()));
    }
    vec![
        FlagOverride { name: flag::RETRY_JOIN, values: peers },
        FlagOverride { name: flag::JOIN, values: Vec::new() },
        FlagOverride { name: flag::RETRY_INTERVAL, values: vec![SERVER_RETRY_INTERVAL.to_owned()] },
    ]
}

#[cfg(test)]
mod tests;
