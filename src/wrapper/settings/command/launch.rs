//! Builds the arguments and environment variables with which the wrapper starts dkron.

use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::address_tag::{TagSetting, rpc_addr_tag};
use super::bind_address::bind_addr;
use super::dkron_command::{DkronCommand, OverrideMethod};
use super::sources::SettingSources;
use crate::common::dkron_args::{Environment, FlagValue, env_var_name, flag};
use crate::common::names::{env, port};
use crate::common::protocol::state::Name;

/// The default time between an agent's join attempts. With dkron's own default, an agent that starts before its servers
/// would wait 30 s.
const AGENT_RETRY_INTERVAL: &str = "5s";

/// The time between a server's join attempts, if the wrapper has to use `retry-join` instead of `join`.
const SERVER_RETRY_INTERVAL: &str = "1s";

/// How one start of a server finds its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerStart {
    /// The addresses of the running servers.
    pub join: Vec<Name>,
    pub bootstrap_expect: Option<u32>,
    /// The pod's address, on which dkron listens.
    pub pod_ip: Option<IpAddr>,
}

impl ServerStart {
    /// The address for the `rpc_addr` tag. A bootstrapping server needs none, because no jobs run before the cluster
    /// exists.
    pub fn tagged_ip(&self) -> Option<IpAddr> {
        self.pod_ip.filter(|_| self.bootstrap_expect.is_none())
    }
}

/// How one start of an agent finds its cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AgentJoin {
    /// The `retry-join` setting, unless the user has configured `join` or `retry-join`.
    ByDefault(String),
    /// A further value for the user's `retry-join`.
    Also(String),
    /// A server to join, whatever the user has configured.
    Instead(SocketAddr),
}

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

/// In these functions, `command` is what the wrapper executes, and `sources` are the settings that reach dkron. The two
/// have the same command line, unless a script starts dkron without the shim.
impl ChildCommand {
    /// The user's command, unchanged. The only change to the environment is the removal of the `DKRON_*` variables that
    /// Kubernetes generates for Services (service links), which dkron would mistake for settings.
    pub fn unmodified(command: &DkronCommand<'_>, environment: &Environment) -> Self {
        Self { argv: command.argv().to_vec(), set_env: Vec::new(), unset_env: environment.service_links().to_vec() }
    }

    /// The command for an agent.
    ///
    /// dkron chooses an IPv4 address by itself, but fails on an IPv6 address. So it is only bound to `pod_ip` if that is
    /// an IPv6 address, and the user has not set both of the addresses that dkron needs.
    pub fn for_agent(
        command: &DkronCommand<'_>,
        sources: &SettingSources<'_>,
        join: Option<&AgentJoin>,
        pod_ip: Option<IpAddr>,
        merged_config: Option<&Path>,
    ) -> Self {
        let is_unset = [flag::BIND_ADDR, flag::ADVERTISE_ADDR].iter().any(|it| sources.value(it) == FlagValue::Absent);
        let mut overrides = bind_overrides(sources, pod_ip.filter(|ip| ip.is_ipv6() && is_unset));
        overrides.extend(config_override(merged_config));
        match join {
            Some(AgentJoin::Instead(server)) => {
                overrides.extend(join_overrides(command, vec![server.to_string()], pod_ip));
            }
            Some(AgentJoin::Also(address)) => overrides.push(longer_retry_join(command, sources, address)),
            _ => {}
        }
        let mut child = Self::with_overrides(command, sources, overrides, rpc_addr_tag(sources, pod_ip));
        if let Some(AgentJoin::ByDefault(join)) = join
            && !sources.has_join_setting()
        {
            child.set_env.push((env::DKRON_RETRY_JOIN.into(), join.clone()));
        }
        if sources.value(flag::RETRY_INTERVAL) == FlagValue::Absent {
            child.set_env.push((env_var_name(flag::RETRY_INTERVAL), AGENT_RETRY_INTERVAL.to_owned()));
        }
        child
    }

    /// The command for a server. `merged_config` is the path of the wrapper's copy of dkron's configuration file, if
    /// the wrapper could write one.
    pub fn for_server(
        command: &DkronCommand<'_>,
        sources: &SettingSources<'_>,
        start: &ServerStart,
        merged_config: Option<&Path>,
    ) -> Self {
        let mut overrides = join_overrides(command, start.join.iter().map(ToString::to_string).collect(), start.pod_ip);
        overrides.push(FlagOverride { name: flag::RETRY_MAX, values: Vec::new() });
        let bootstrap_expect = start.bootstrap_expect.iter().map(ToString::to_string).collect();
        overrides.push(FlagOverride { name: flag::BOOTSTRAP_EXPECT, values: bootstrap_expect });
        overrides.extend(bind_overrides(sources, start.pod_ip));
        overrides.extend(config_override(merged_config));
        let mut child = Self::with_overrides(command, sources, overrides, rpc_addr_tag(sources, start.tagged_ip()));
        if matches!(sources.value(flag::BOOTSTRAP), FlagValue::Known(_)) {
            child.set_env.push((env_var_name(flag::BOOTSTRAP), false.to_string()));
        }
        child
    }

    /// Applies the overrides with flags, or with environment variables if the wrapper cannot change the flags.
    ///
    /// No variable corresponds to `--config`, so dkron then reads the user's own configuration file. The tag is left out
    /// too, because `DKRON_TAG` would replace any tags that a script writes to that file.
    fn with_overrides(
        command: &DkronCommand<'_>,
        sources: &SettingSources<'_>,
        overrides: Vec<FlagOverride>,
        tag: Option<TagSetting>,
    ) -> Self {
        let mut child = Self::unmodified(command, sources.environment);
        let overridden_names: Vec<&str> = overrides.iter().map(|flag| flag.name).collect();
        let mut new_args: Vec<String> = overrides.iter().flat_map(|flag| flag.to_args(sources)).collect();
        let mut tag_variable = None;
        match tag {
            Some(TagSetting::File(_)) if overridden_names.contains(&flag::CONFIG) => {}
            Some(TagSetting::Flag(tag) | TagSetting::File(tag)) => new_args.push(format!("--{}={tag}", flag::TAG)),
            Some(TagSetting::EnvVar { name, value }) => tag_variable = Some((name, value)),
            Some(TagSetting::AmongFileTags { .. }) | None => {}
        }
        if let Some(argv) = command.replace_flags(&overridden_names, &new_args) {
            child.argv = argv;
            child.set_env.extend(tag_variable);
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

fn config_override(merged_config: Option<&Path>) -> Option<FlagOverride> {
    Some(FlagOverride { name: flag::CONFIG, values: vec![merged_config?.to_str()?.to_owned()] })
}

/// The overrides that make dkron listen on `pod_ip`, unless the user has chosen an address.
fn bind_overrides(sources: &SettingSources<'_>, pod_ip: Option<IpAddr>) -> Vec<FlagOverride> {
    let Some(address) = bind_addr(sources, pod_ip) else { return Vec::new() };
    let values = vec![address.to_string()];
    let mut overrides = Vec::new();
    // Without `--advertise-addr`, dkron advertises the default Serf port even if it listens on another one.
    if address.port() != port::DKRON_SERF && sources.value(flag::ADVERTISE_ADDR) == FlagValue::Absent {
        overrides.push(FlagOverride { name: flag::ADVERTISE_ADDR, values: values.clone() });
    }
    overrides.push(FlagOverride { name: flag::BIND_ADDR, values });
    overrides
}

fn longer_retry_join(command: &DkronCommand<'_>, sources: &SettingSources<'_>, address: &str) -> FlagOverride {
    let mut values = sources.values(flag::RETRY_JOIN);
    // dkron reads a flag as CSV, but not a variable or its configuration file.
    if command.override_method() == OverrideMethod::Arguments && command.value(flag::RETRY_JOIN) == FlagValue::Absent {
        values = values.iter().map(|value| format!("\"{}\"", value.replace('"', "\"\""))).collect();
    }
    values.push(address.to_owned());
    FlagOverride { name: flag::RETRY_JOIN, values }
}

/// The overrides that make dkron join `peers`, and no others.
fn join_overrides(command: &DkronCommand<'_>, mut peers: Vec<String>, pod_ip: Option<IpAddr>) -> Vec<FlagOverride> {
    if command.override_method() == OverrideMethod::Arguments {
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
        // value. Joining its own address succeeds at once and adds no peer. Without a port, dkron uses its own.
        peers.extend(pod_ip.map(|ip| ip.to_string()));
    }
    vec![
        FlagOverride { name: flag::RETRY_JOIN, values: peers },
        FlagOverride { name: flag::JOIN, values: Vec::new() },
        FlagOverride { name: flag::RETRY_INTERVAL, values: vec![SERVER_RETRY_INTERVAL.to_owned()] },
    ]
}

#[cfg(test)]
mod tests;
