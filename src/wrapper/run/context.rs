//! What the wrapper reads once at startup: its settings, the user's command and dkron's configuration file. From these
//! it derives the container's role, the configuration of the state machines, and the command that it runs.

use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use super::FatalError;
use super::requests::read_dkron_version;
use crate::common::dkron_args::{Environment, FlagValue, flag, is_dkron};
use crate::common::names::label;
use crate::common::protocol::desired_file::DesiredFile;
use crate::common::protocol::state::{DiskState, Name};
use crate::common::protocol::{cluster_id, desired_file};
use crate::wrapper::agent;
use crate::wrapper::command::{
    ChildCommand, ConfiguredRole, DkronCommand, EffectiveConfig, OverrideMethod, SettingSources, WrapperSettings,
    fully_qualify, parse_cluster_domain, parse_join_hosts, peer_names,
};
use crate::wrapper::config::{self, UserFile};
use crate::wrapper::disk::DataDir;
use crate::wrapper::exit::Exit;
use crate::wrapper::find;
use crate::wrapper::log::{self, info, warn};
use crate::wrapper::polling::Ports;
use crate::wrapper::run_activity::RunObserver;
use crate::wrapper::state_machine::{DkronVersion, Launch, LocalServer, Storage};

const HOSTNAME_FILE: &str = "/proc/sys/kernel/hostname";

/// Every read of this file returns a new random UUID.
const RANDOM_UUID_FILE: &str = "/proc/sys/kernel/random/uuid";

/// The kubelet writes the cluster's DNS search domains to this file.
const RESOLV_CONF: &str = "/etc/resolv.conf";

/// Kubernetes' default termination grace period, which the wrapper assumes if the webhook has not passed the pod's own
/// value.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct RunContext {
    /// The settings that the webhook passed as environment variables.
    pub settings: WrapperSettings,
    /// The executable of the user's command, which may be a shell or a script.
    pub program: PathBuf,
    environment: Environment,
    /// The user's command, including the program name.
    argv: Vec<OsString>,
    /// dkron's configuration file.
    config_file: UserFile,
    /// dkron's settings, after combining its flags, environment and configuration file.
    effective: EffectiveConfig,
    /// The dkron executable, for running subcommands such as `raft list-peers`.
    dkron_executable: Option<PathBuf>,
    /// The DNS domain of the Kubernetes cluster.
    domain: Option<String>,
}

impl RunContext {
    /// Reads the environment and dkron's configuration, and locates the command. Also selects the log format.
    pub fn load(find_dkron: bool, args: Vec<OsString>) -> Result<Self, FatalError> {
        let environment = Environment::from_vars(std::env::vars_os());
        let settings =
            WrapperSettings::from_env(&environment).map_err(|error| FatalError::new(Exit::InvalidSettings, &error))?;
        log::set_json(settings.json_log);
        let (program, argv) = resolve_command(find_dkron, args)?;
        let form = DkronCommand::parse(&argv, &environment);
        let config_file = UserFile::load(form.value(flag::CONFIG), environment.get("HOME"));
        let sources = SettingSources { command: &form, environment: &environment, config: &config_file.values };
        let effective = EffectiveConfig::resolve(&sources, settings.pod_name.as_deref());
        let dkron_executable = find_dkron_executable(&form, &program);
        let domain =
            settings.cluster_domain.clone().or_else(|| parse_cluster_domain(&fs::read_to_string(RESOLV_CONF).ok()?));
        Ok(Self { settings, program, environment, argv, config_file, effective, dkron_executable, domain })
    }

    /// Logs that the wrapper hides from dkron the `DKRON_*` environment variables that Kubernetes generated for
    /// Services. They are hidden because dkron would mistake them for its own settings.
    pub fn log_service_links(&self) {
        let links = self.environment.service_links();
        if !links.is_empty() {
            info(format_args!("hiding Kubernetes Service link variables from dkron: {}", links.join(", ")));
        }
    }

    /// Whether the container runs a dkron server whose peers are known, so that the state machine can manage it.
    pub fn is_managed_server(&self) -> bool {
        let peers_are_known = !self.settings.peers.is_empty() || self.settings.initial_cluster_size == Some(1);
        peers_are_known && self.is_server()
    }

    fn is_server(&self) -> bool {
        match self.settings.role {
            ConfiguredRole::Server => true,
            ConfiguredRole::Agent => false,
            ConfiguredRole::Auto | ConfiguredRole::Unset => self.effective.is_server == Some(true),
        }
    }

    /// Whether the container runs a dkron agent. If the webhook could not determine the role, dkron's settings decide.
    pub fn is_agent(&self) -> bool {
        match self.settings.role {
            ConfiguredRole::Agent => true,
            ConfiguredRole::Auto => self.effective.is_server == Some(false),
            ConfiguredRole::Server | ConfiguredRole::Unset => false,
        }
    }

    /// Returns the configuration of an agent's state machine, and the hosts of the servers that should see the agent.
    pub fn agent_config(&self) -> (agent::LocalAgent, Vec<Name>) {
        let settings = &self.settings;
        let user_joins =
            self.with_sources(|sources| [sources.values(flag::RETRY_JOIN), sources.values(flag::JOIN)].concat());
        let mut hosts = parse_join_hosts(&user_joins);
        // Whether it is certain that `hosts`, the servers that are asked whether they see this agent, are the servers
        // that the agent joins.
        let mut joins_these_hosts = !hosts.is_empty();
        let mut expected_cluster = None;
        if hosts.is_empty()
            && let Some((namespace, cluster)) = settings.namespace.as_deref().zip(settings.cluster.as_deref())
        {
            hosts.extend(settings.servers_host.as_deref());
            expected_cluster = Some(agent::ClusterRef { namespace: namespace.into(), cluster: cluster.into() });
            // It is certain that the agent joins this cluster's servers only if its join setting selects them by label.
            // The webhook may have assigned the agent to this cluster only because it knew no other, so an agent with a
            // different label selector may join another cluster.
            let selector = format!("{}={cluster}\"", label::SERVER_OF);
            let injected_join = settings.default_join.iter().filter(|_| user_joins.is_empty());
            joins_these_hosts = user_joins.iter().chain(injected_join).any(|join| join.contains(&selector));
        }
        let node = self.agent_node_name();
        if node.is_none() {
            // The agent's node name is unknown, so turn off the check that the servers see this agent in Serf. With a
            // wrong name, that check would always report the agent as missing.
            hosts.clear();
        }
        let hosts: Vec<Name> =
            hosts.into_iter().map(|host| fully_qualify(host, self.domain.as_deref()).into()).collect();
        let config = agent::LocalAgent {
            node: node.unwrap_or_default(),
            has_servers: !hosts.is_empty(),
            servers_confirmed: joins_these_hosts,
            cluster: expected_cluster,
            grace_period: settings.grace.unwrap_or(DEFAULT_GRACE_PERIOD),
        };
        (config, hosts)
    }

    /// Returns a server's dkron node name, which defaults to the pod name.
    fn server_node_name(&self) -> Name {
        self.effective.node_name.as_deref().or(self.settings.pod_name.as_deref()).unwrap_or_default().into()
    }

    /// Returns an agent's dkron node name. dkron defaults to the hostname, which with `hostNetwork` is that of the
    /// Kubernetes node.
    ///
    /// Returns `None` if the configured name cannot be determined, or if a script file starts dkron and could pass any
    /// name.
    fn agent_node_name(&self) -> Option<Name> {
        self.with_sources(|sources| match (sources.command.override_method(), sources.value(flag::NODE_NAME)) {
            (OverrideMethod::EnvironmentOnly, _) | (_, FlagValue::Unknown) => None,
            (_, FlagValue::Known(name)) => Some(Name::from(name)),
            (_, FlagValue::Absent) => read_hostname().or_else(|| self.settings.pod_name.as_deref().map(Name::from)),
        })
    }

    /// Returns the observer of this container's job runs, which identifies itself by pod and dkron node name.
    pub fn run_observer(&self) -> RunObserver {
        let name = |text: &Option<String>| Name::from(text.as_deref().unwrap_or_default());
        let node = if self.is_server() { Some(self.server_node_name()) } else { self.agent_node_name() };
        RunObserver::new(name(&self.settings.namespace), name(&self.settings.pod_name), node)
    }

    /// Returns dkron's gRPC port.
    pub fn rpc_port(&self) -> u16 {
        self.effective.rpc_port
    }

    /// Whether the wrapper must serve the container's probes even if it does not manage a dkron server. The webhook
    /// points the probes at the wrapper in any container that may run a server, for example if only dkron's
    /// configuration file says whether it is a server or an agent.
    pub fn needs_probe_server(&self) -> bool {
        self.settings.role == ConfiguredRole::Auto || self.is_server()
    }

    pub fn ports(&self) -> Ports {
        Ports { wrapper: self.settings.wrapper_port, dkron: self.http_port() }
    }

    /// Returns the port of dkron's HTTP API.
    pub fn http_port(&self) -> u16 {
        self.effective.http_port.unwrap_or(self.settings.dkron_http_port)
    }

    pub fn dkron_executable(&self) -> Option<&Path> {
        self.dkron_executable.as_deref()
    }

    /// Returns dkron's data directory, or `None` if its path cannot be determined.
    pub fn data_dir(&self) -> Option<DataDir> {
        self.effective.data_dir.as_deref().map(DataDir::new)
    }

    /// Returns a reader for `desired.json`, in which the sidecar reports the state of the StatefulSet. Returns `None`
    /// if the node's boot ID, which the reader needs, cannot be read.
    pub fn desired_file(&self) -> Option<DesiredFile> {
        Some(DesiredFile::new(&self.settings.desired_file, desired_file::boot_id()?))
    }

    /// Inspects the data directory, and returns the configuration of a server's state machine.
    pub fn server_config(&self, data_dir: Option<&DataDir>) -> LocalServer {
        let settings = &self.settings;
        let name_or_empty = |text: Option<&String>| Name::from(text.map_or("", String::as_str));
        let (disk, marker) = match data_dir.map(DataDir::inspect) {
            Some(contents) => {
                if let Some(error) = contents.marker_error {
                    warn(format_args!("ignoring the marker file {error}"));
                }
                (contents.disk, contents.marker)
            }
            None => (DiskState::Unknown, None),
        };
        // Do not run `dkron version` now if the disk is empty. That command takes as long as starting dkron, and the
        // version affects how dkron is started only if there may be Raft state.
        let version = if disk == DiskState::Empty { None } else { read_dkron_version(self.dkron_executable()) };
        LocalServer {
            namespace: name_or_empty(settings.namespace.as_ref()),
            cluster: name_or_empty(settings.cluster.as_ref()),
            node: self.server_node_name(),
            pod: name_or_empty(settings.pod_name.as_ref()),
            ip: settings.pod_ip,
            peers: peer_names(&settings.peers, self.domain.as_deref()),
            storage: settings.storage.unwrap_or(Storage::Persistent),
            dkron_version: version.unwrap_or(DkronVersion::V4),
            grace_period: settings.grace.unwrap_or(DEFAULT_GRACE_PERIOD),
            rpc_port: self.effective.rpc_port,
            http_port: self.http_port(),
            disk,
            marker,
            new_cluster_id: new_cluster_id(),
        }
    }

    /// Returns the command that starts a dkron server. The wrapper's copy of dkron's configuration file, which adds
    /// `reconcileinterval`, is written again for every start.
    pub fn server_command(&self, launch: &Launch) -> ChildCommand {
        if let Some(command) = self.intercepted_shell_command(Some(launch)) {
            return command;
        }
        let config_copy = config::write_merged_file(&self.settings.run_dir, &self.config_file)
            .map_err(|reason| info(format_args!("leaving dkron's configuration unchanged: {reason}")))
            .ok();
        self.with_sources(|sources| {
            ChildCommand::for_server(sources, launch, config_copy.as_deref(), self.settings.pod_ip)
        })
    }

    /// Returns the command that starts an agent, or the user's unchanged command for any other role.
    pub fn non_server_command(&self) -> ChildCommand {
        if !self.is_agent() {
            return self.with_sources(ChildCommand::unmodified);
        }
        if let Some(command) = self.intercepted_shell_command(None) {
            return command;
        }
        self.with_sources(|sources| {
            ChildCommand::for_agent(sources, self.settings.default_join.as_deref(), self.settings.pod_ip)
        })
    }

    /// If an inline shell script starts dkron, returns the command with `dkron-ha-init dkron` in dkron's place. The
    /// wrapper can then rewrite the arguments after the shell has expanded them.
    fn intercepted_shell_command(&self, launch: Option<&Launch>) -> Option<ChildCommand> {
        let wrapper_path = std::env::current_exe().ok()?;
        self.with_sources(|sources| ChildCommand::for_inline_script(sources, wrapper_path.to_str()?, launch))
    }

    /// Calls `read` with the three sources of dkron's settings: command line, environment and configuration file.
    fn with_sources<T>(&self, read: impl FnOnce(&SettingSources<'_>) -> T) -> T {
        let form = DkronCommand::parse(&self.argv, &self.environment);
        read(&SettingSources { command: &form, environment: &self.environment, config: &self.config_file.values })
    }
}

fn new_cluster_id() -> Option<Name> {
    let random = fs::read_to_string(RANDOM_UUID_FILE).ok()?;
    cluster_id::new(random.trim(), UNIX_EPOCH.elapsed().unwrap_or_default()).map(Name::from)
}

fn read_hostname() -> Option<Name> {
    let hostname = fs::read_to_string(HOSTNAME_FILE).ok()?;
    Some(Name::from(hostname.trim())).filter(|name| !name.is_empty())
}

/// Returns the executable to run, and the full command including the program name.
fn resolve_command(find_dkron: bool, mut args: Vec<OsString>) -> Result<(PathBuf, Vec<OsString>), find::FindError> {
    let search_path = std::env::var_os("PATH");
    if find_dkron {
        let program = find::dkron(search_path.as_deref())?;
        args.insert(0, program.clone().into_os_string());
        return Ok((program, args));
    }
    Ok((find::program(&args[0], search_path.as_deref())?, args))
}

/// Finds the dkron executable that the command names, or else one in the usual locations.
fn find_dkron_executable(form: &DkronCommand<'_>, program: &Path) -> Option<PathBuf> {
    let search_path = std::env::var_os("PATH");
    form.dkron_binary()
        .and_then(|name| find::program(name, search_path.as_deref()).ok())
        .or_else(|| is_dkron(program.as_os_str()).then(|| program.to_owned()))
        .or_else(|| find::dkron(search_path.as_deref()).ok())
}
