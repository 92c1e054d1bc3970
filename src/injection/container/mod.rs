//! Reads dkron's settings from a container: its command line, environment and mounts.
//!
//! [`Container::analyze`] parses the command line once, and [`Container::setting`] then looks up a setting as dkron
//! would: in the flags first, and then in the `DKRON_` variables. The manifest does not show a value that comes from a
//! Secret, a script or a configuration file, so a result is a [`Sourced`] value, which can be unknown.

pub mod argument_mistakes;
pub mod command;
pub mod dkron_pro;
pub mod entry_point;
pub mod find_dkron;
pub mod image;
pub mod leave_hook;
pub mod probes;
pub mod role;
pub mod sourced;
pub mod storage;

use std::borrow::Cow;
use std::cell::{Cell, OnceCell};
use std::collections::HashMap;

use foldhash::fast::RandomState;

use super::object::{ContainerSpec, EnvVar};
use crate::common::dkron_args::{AGENT_SUBCOMMAND, is_env_var_for, summarize_query};
use crate::common::names::{MAX_ARG_BYTES, path, port};
use crate::injection::json::{Pointer, Text, add_steps};
use command::{Flags, Invocation};
use sourced::{Source, Sourced};

/// The maximum number of bytes that `$(VAR)` references may expand to. The limit applies to all command lines of a pod
/// together, and separately to each dkron setting. It equals Linux's size limit for one argument or environment
/// variable.
pub const EXPANSION_BUDGET: usize = MAX_ARG_BYTES;

/// The maximum number of addresses that are read from dkron's settings `join` and `retry-join`: ten for each server of
/// the largest supported cluster.
const MAX_JOIN_TARGETS: usize = 1_000;

/// The file extensions that dkron's configuration reader supports.
const CONFIG_EXTENSIONS: [&str; 9] = ["yml", "yaml", "json", "toml", "hcl", "ini", "properties", "props", "env"];

type Arguments<'a> = Vec<Cow<'a, str>>;

/// A container, with the analysis of its command line.
#[derive(Clone, Debug)]
pub struct Container<'a> {
    pub spec: &'a ContainerSpec<'a>,
    /// The path of the container in the admitted object.
    pub path: Pointer,
    /// The user's `command`, without the wrapper. Empty if the image's entry point runs.
    pub command: Arguments<'a>,
    pub args: Arguments<'a>,
    /// Whether the command line already starts the wrapper.
    pub is_wrapped: bool,
    /// Whether the image is named `dkron` or `dkron-pro`.
    pub has_dkron_image: bool,
    /// What the command line runs, after expanding the `$(VAR)` references whose values are in the manifest.
    pub invocation: Invocation,
    /// Set once an argument or a setting has exceeded `EXPANSION_BUDGET` while its `$(VAR)` references were expanded.
    /// That argument or setting is then treated as unknown.
    pub has_oversized_value: Cell<bool>,
    /// The container's `env` entries by name, built on first use. Searching the list for each `$(VAR)` reference
    /// instead would take quadratic time.
    env_by_name: OnceCell<HashMap<&'a str, &'a EnvVar<'a>, RandomState>>,
}

impl<'a> Container<'a> {
    /// Analyzes the container at `path`. All containers of a pod share `budget`, which starts at [`EXPANSION_BUDGET`].
    pub fn analyze(spec: &'a ContainerSpec<'a>, path: Pointer, budget: &mut usize) -> Self {
        let to_arguments = |list: &[Text<'a>]| list.iter().map(|arg| arg.0.clone()).collect();
        let mut command = to_arguments(&spec.command);
        let mut args = to_arguments(&spec.args);
        let is_wrapped = strip_wrapper(&mut command, &mut args);
        let has_dkron_image = image::is_dkron(&spec.image);
        let mut container = Self {
            spec,
            path,
            command,
            args,
            is_wrapped,
            has_dkron_image,
            invocation: Invocation::Unknown,
            has_oversized_value: Cell::new(false),
            env_by_name: OnceCell::new(),
        };
        let command_line: Vec<_> =
            container.command.iter().chain(&container.args).map(|arg| container.expand_or_keep(arg, budget)).collect();
        container.invocation = command::classify(&command_line, !container.command.is_empty(), has_dkron_image);
        container
    }

    /// Whether this may be a custom dkron image: its name contains `dkron`, and one of its arguments is `agent`.
    pub fn resembles_dkron(&self) -> bool {
        image::name_contains_dkron(&self.spec.image)
            && self.command.iter().chain(&self.args).any(|arg| arg == AGENT_SUBCOMMAND)
    }

    /// Returns the flags of `dkron agent` that the manifest shows.
    pub fn flags(&self) -> &Flags {
        static EMPTY: Flags = Flags::EMPTY;
        self.invocation.flags().unwrap_or(&EMPTY)
    }

    /// Whether dkron may get settings that the manifest does not show: from a custom start script, from a variable in
    /// place of a flag, or from a configuration file.
    pub fn may_have_hidden_settings(&self) -> bool {
        self.invocation.flags().is_none_or(Flags::is_incomplete) || self.may_have_external_config()
    }

    /// Returns the `env` entry with this name. Like the kubelet, uses the last one if there are several.
    pub fn env_var(&self, name: &str) -> Option<&'a EnvVar<'a>> {
        add_steps(self.spec.env.len());
        self.spec.env.iter().rfind(|variable| *variable.name == *name)
    }

    /// Returns the `env` entry that dkron reads in place of `flag`, such as `DKRON_DATA_DIR` for `data-dir`.
    fn env_var_for_flag(&self, flag: &str) -> Option<&'a EnvVar<'a>> {
        self.spec.env.iter().rfind(|variable| is_env_var_for(flag, &variable.name))
    }

    /// Returns the value of `variable` with its `$(VAR)` references expanded. A value from `valueFrom` is unknown.
    pub fn env_value(&self, variable: Option<&EnvVar<'_>>) -> Sourced<String> {
        match variable {
            None => Sourced::unknown(Source::Default),
            Some(variable) if !variable.value_from.is_null() => Sourced::unknown(Source::Environment),
            Some(variable) => Sourced { value: self.expand_setting(&variable.value), source: Source::Environment },
        }
    }

    /// Returns a dkron setting from the flags, or else from the environment, with its `$(VAR)` references expanded.
    pub fn setting(&self, name: &str) -> Sourced<String> {
        match self.flags().get(name) {
            Some(value) => Sourced { value: self.expand_setting(value), source: Source::CommandLine },
            None => self.env_value(self.env_var_for_flag(name)),
        }
    }

    pub fn has_join_setting(&self) -> bool {
        ["retry-join", "join"].iter().any(|name| self.setting(name).is_configured())
    }

    /// Returns the addresses in dkron's settings `join` and `retry-join`.
    ///
    /// An item is `None` if the manifest does not show the address. A discovery query counts as one address.
    pub fn join_targets(&self) -> Vec<Option<String>> {
        let mut values = Vec::new();
        let mut budget = EXPANSION_BUDGET;
        for name in ["join", "retry-join"] {
            let count_before = values.len();
            values.extend(self.flags().get_all(name).map(|value| self.expand(value, &mut budget)));
            let has_flag = values.len() > count_before;
            let from_env = self.env_value(self.env_var_for_flag(name));
            if !has_flag && from_env.is_configured() {
                values.push(from_env.value);
            }
        }
        values.iter().flat_map(|value| split_join_value(value.as_deref())).take(MAX_JOIN_TARGETS).collect()
    }

    /// Returns the port of dkron's HTTP API.
    pub fn http_port(&self) -> Sourced<u16> {
        self.port_from_setting("http-addr", port::DKRON_HTTP)
    }

    /// Returns dkron's Serf (gossip) port, which other dkron nodes connect to in order to join this one.
    pub fn serf_port(&self) -> Sourced<u16> {
        self.port_from_setting("bind-addr", port::DKRON_SERF)
    }

    /// Returns dkron's port for gRPC and Raft.
    pub fn rpc_port(&self) -> Sourced<u16> {
        self.port_from_setting("rpc-port", port::DKRON_RPC)
    }

    /// Returns the port of the address in the dkron setting `name`, or `default` if that setting is not configured.
    fn port_from_setting(&self, name: &str, default: u16) -> Sourced<u16> {
        let address = self.setting(name);
        if address.is_configured() {
            let port = address.value.and_then(|address| address.rsplit(':').next()?.parse().ok());
            Sourced { value: port, source: address.source }
        } else if self.may_have_external_config() || self.flags().is_incomplete() {
            Sourced::unknown(Source::ConfigFile)
        } else {
            Sourced::known(default, Source::Default)
        }
    }

    /// Expands the `$(VAR)` references in an argument. Returns the argument unchanged if one of them cannot be
    /// expanded.
    fn expand_or_keep(&self, arg: &Cow<'a, str>, budget: &mut usize) -> Cow<'a, str> {
        let expanded = if arg.contains("$(") { self.expand(arg, budget) } else { None };
        let arg = expanded.map_or_else(|| arg.clone(), Cow::Owned);
        if arg.len() > MAX_ARG_BYTES {
            self.has_oversized_value.set(true);
        }
        arg
    }

    /// Expands the `$(VAR)` references in the value of one setting. Each call gets the full `EXPANSION_BUDGET`.
    fn expand_setting(&self, value: &str) -> Option<String> {
        let mut budget = EXPANSION_BUDGET;
        self.expand(value, &mut budget)
    }

    /// Expands Kubernetes' `$(VAR)` references, and subtracts the length of their values from `budget`.
    ///
    /// Returns `None` if the budget runs out, if the manifest does not show the value of a referenced variable, or if
    /// `text` uses a shell variable.
    fn expand(&self, text: &str, budget: &mut usize) -> Option<String> {
        let mut expanded = String::new();
        let mut rest = text;
        while let Some(dollar) = rest.find('$') {
            expanded.push_str(&rest[..dollar]);
            let (name, after_reference) = rest[dollar..].strip_prefix("$(")?.split_once(')')?;
            let build_index = || self.spec.env.iter().map(|variable| (&*variable.name, variable)).collect();
            let env_by_name = self.env_by_name.get_or_init(build_index);
            let variable = env_by_name.get(name).filter(|variable| variable.value_from.is_null())?;
            let Some(remaining) = budget.checked_sub(variable.value.len()) else {
                self.has_oversized_value.set(true);
                return None;
            };
            *budget = remaining;
            expanded.push_str(&variable.value);
            rest = after_reference;
        }
        expanded.push_str(rest);
        Some(expanded)
    }

    /// Whether dkron may read configuration from outside the manifest.
    ///
    /// The signs are `--config`, `envFrom`, and a mount where dkron searches for its file: `/etc/dkron`, `.dkron` in
    /// the home directory, or `config` in the working directory.
    pub fn may_have_external_config(&self) -> bool {
        let is_config_location = |mount_path: &str| {
            let file_name = mount_path.rsplit('/').next().unwrap_or_default();
            mount_path.starts_with("/etc/dkron")
                || mount_path == "/etc"
                || mount_path.contains("/.dkron")
                || mount_path.ends_with("/config")
                || file_name.strip_prefix("dkron.").is_some_and(|extension| CONFIG_EXTENSIONS.contains(&extension))
        };
        self.flags().get("config").is_some()
            || !self.spec.env_from.is_empty()
            || self.spec.volume_mounts.iter().any(|mount| is_config_location(&mount.mount_path))
    }
}

/// Splits one value of `join` or `retry-join` into its addresses. A value that is unknown or too long gives one `None`.
fn split_join_value(value: Option<&str>) -> Vec<Option<String>> {
    let Some(value) = value.filter(|value| value.len() <= MAX_ARG_BYTES) else { return vec![None] };
    if let Some(query) = summarize_query(value) {
        return vec![Some(query)];
    }
    let addresses = value.split(',').map(|address| address.trim_matches(['"', ' ']));
    let addresses = addresses.filter(|address| !address.is_empty()).take(MAX_JOIN_TARGETS);
    addresses.map(|address| Some(address.to_owned())).collect()
}

/// Removes `…/dkron-ha-init run [--find-dkron] --` from a command line, and returns whether it was there.
///
/// Anything that another webhook has put in front of the wrapper is removed too. Some webhooks move the whole command
/// into `args`, so both lists are searched.
fn strip_wrapper<'a>(command: &mut Arguments<'a>, args: &mut Arguments<'a>) -> bool {
    let original_command_start = |list: &[Cow<'_, str>]| {
        let wrapper = list.iter().position(|arg| arg == path::WRAPPER)?;
        let separator = list[wrapper..].iter().position(|arg| arg == "--");
        Some(separator.map_or(list.len(), |offset| wrapper + offset + 1))
    };
    if let Some(start) = original_command_start(command) {
        *command = command.split_off(start);
        true
    } else if let Some(start) = original_command_start(args) {
        *command = args.split_off(start);
        args.clear();
        true
    } else {
        false
    }
}
