//! Describes a test cluster, and builds the command and environment that the webhook would give its containers.

use std::ffi::OsString;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use dkron_ha::common::names::{env, port};

use super::container::ContainerSpec;
use super::dkron::Dkron;
use super::manifest::ManifestContainer;
use super::network::{DeadAddress, IpStack};

/// The name of the StatefulSet, its Service and its dkron cluster.
pub const NAME: &str = "dkron";

pub const NAMESPACE: &str = "test";

pub const DOMAIN: &str = "cluster.local";

/// The environment variable that tells the wrapper where to find `desired.json`.
pub const DESIRED_FILE_VARIABLE: &str = "DKRON_HA_DESIRED";

/// The environment variable that overrides the wrapper's run directory, which only the dkron container writes to.
pub const RUN_DIR_VARIABLE: &str = "DKRON_HA_RUN";

/// How dkron is started in a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LaunchMode {
    /// The wrapper starts dkron, and decides on its join and bootstrap flags.
    Wrapped,
    /// dkron is PID 1, with the join and bootstrap flags that users typically write.
    Plain,
    /// The wrapper is PID 1, but its dkron command still has the join and bootstrap flags that users typically write
    /// ([`LaunchMode::Plain`]). This is the case after an existing StatefulSet has been migrated to dkron-ha.
    WrappedPlainCommand,
}

#[derive(Clone)]
pub struct ClusterSpec {
    pub dkron: Dkron,
    /// The number of servers at the first bootstrap, which the wrapper reads from `INITIAL_CLUSTER_SIZE`.
    pub initial_size: u32,
    /// The initial `spec.replicas`.
    pub replicas: u32,
    /// Whether a pod's data volume survives when the pod is replaced.
    pub persistent: bool,
    /// The termination grace period.
    pub grace: Duration,
    pub dead_address: DeadAddress,
    pub ip_stack: IpStack,
    /// How servers start dkron, with or without the wrapper, unless a scenario overrides this for a pod.
    pub launch_mode: LaunchMode,
    /// Whether gossip is encrypted.
    pub encrypted: bool,
    /// For each agent, the label selector with which it discovers its servers, instead of joining them by name. There is no
    /// Kubernetes to ask, so dkron only finds itself, as it does if the selector matches agents and no server is ready.
    pub agent_selectors: Vec<&'static str>,
    /// Replaces the servers' standard container.
    pub server_manifest: Option<ManifestContainer>,
    /// Replaces the agents' standard container.
    pub agent_manifest: Option<ManifestContainer>,
    /// The port of the servers' API. Only `server_manifest` can move the API to another port than the default.
    pub http_port: u16,
    /// Whether the servers are polled continuously, which every query that involves the leader depends on.
    pub records_leadership: bool,
}

/// A test-only key in the format of `dkron keygen`.
pub const GOSSIP_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZg==";

impl ClusterSpec {
    /// A cluster of injected servers with default settings.
    pub fn new(dkron: &Dkron, initial_size: u32) -> Self {
        Self {
            dkron: dkron.clone(),
            initial_size,
            replicas: initial_size,
            persistent: true,
            grace: Duration::from_secs(300),
            dead_address: DeadAddress::Blackhole,
            ip_stack: IpStack::Ipv4,
            launch_mode: LaunchMode::Wrapped,
            encrypted: false,
            agent_selectors: Vec::new(),
            server_manifest: None,
            agent_manifest: None,
            http_port: port::DKRON_HTTP,
            records_leadership: true,
        }
    }

    fn encrypt_flag(&self) -> Option<OsString> {
        self.encrypted.then(|| format!("--encrypt={GOSSIP_KEY}").into())
    }
}

pub fn pod_name(ordinal: u32) -> String {
    format!("{NAME}-{ordinal}")
}

pub fn agent_name(number: u32) -> String {
    format!("worker-{number}")
}

/// The fully qualified DNS name of a pod, without the trailing dot.
pub fn host_name(pod: &str) -> String {
    format!("{}.{DOMAIN}", service_name(pod))
}

fn service_name(pod: &str) -> String {
    format!("{pod}.{NAME}.{NAMESPACE}.svc")
}

/// The directories that a pod's dkron container uses.
pub struct ContainerPaths<'a> {
    /// The directory that contains the `dkron` executable.
    pub bin_dir: &'a Path,
    /// The data volume.
    pub data: PathBuf,
    /// The volume that is shared with the sidecar.
    pub shared: PathBuf,
    /// The volume that only the dkron container writes.
    pub run: PathBuf,
}

/// Builds the dkron container of a server pod.
pub fn server_container(
    spec: &ClusterSpec,
    launch_mode: LaunchMode,
    pod: &str,
    address: IpAddr,
    paths: &ContainerPaths<'_>,
) -> ContainerSpec {
    let peers: Vec<String> = (0..spec.initial_size).map(pod_name).collect();
    let mut argv: Vec<OsString> = Vec::new();
    if launch_mode != LaunchMode::Plain {
        argv.extend([wrapper_path().into(), "run".into(), "--".into()]);
    }
    argv.extend(["dkron", "agent", "--server", "--disable-usage-stats"].map(OsString::from));
    argv.push(format!("--data-dir={}", paths.data.display()).into());
    // With this dkron tag, a job can select one server.
    argv.push(format!("--tag=pod={pod}").into());
    argv.extend(spec.encrypt_flag());
    if launch_mode != LaunchMode::Wrapped {
        argv.push(format!("--bootstrap-expect={}", spec.initial_size).into());
        // The `--retry-join` list includes the pod's own name, as in a real StatefulSet, whose pods all share one
        // template.
        argv.extend(peers.iter().map(|peer| format!("--retry-join={}", host_name(peer)).into()));
        argv.push("--retry-interval=1s".into());
    }
    let mut environment = base_environment(pod, paths);
    if launch_mode != LaunchMode::Plain {
        let peers: Vec<String> = peers.iter().map(|peer| service_name(peer)).collect();
        let storage = if spec.persistent { "persistent" } else { "ephemeral" };
        let injected: [(&str, OsString); 13] = [
            (env::INITIAL_CLUSTER_SIZE, spec.initial_size.to_string().into()),
            (env::POD_NAME, pod.into()),
            (env::POD_IP, address.to_string().into()),
            (env::STATEFULSET_NAME, NAME.into()),
            (env::STATEFULSET_NAMESPACE, NAMESPACE.into()),
            (env::PEERS, peers.join(",").into()),
            (env::CLUSTER, NAME.into()),
            (env::ROLE, "server".into()),
            (env::STORAGE, storage.into()),
            (env::GRACE, spec.grace.as_secs().to_string().into()),
            (env::CLUSTER_DOMAIN, DOMAIN.into()),
            (DESIRED_FILE_VARIABLE, paths.shared.join("desired.json").into()),
            (RUN_DIR_VARIABLE, paths.run.clone().into()),
        ];
        environment.extend(injected.map(|(name, value)| (name.to_owned(), value)));
    }
    ContainerSpec { argv, environment }
}

/// Builds the dkron container of an agent pod.
pub fn agent_container(spec: &ClusterSpec, number: u32, address: IpAddr, paths: &ContainerPaths<'_>) -> ContainerSpec {
    let pod = &agent_name(number);
    let mut argv: Vec<OsString> = vec![wrapper_path().into()];
    argv.extend(["run", "--", "dkron", "agent"].map(OsString::from));
    argv.push(format!("--data-dir={}", paths.data.display()).into());
    argv.extend([format!("--tag=pod={pod}").into(), "--tag=worker=cron".into()]);
    argv.extend(spec.encrypt_flag());
    let joins = match spec.agent_selectors.get(number as usize) {
        Some(selector) => {
            vec![format!(r#""provider=k8s namespace={NAMESPACE} label_selector=""{selector}""""#), address.to_string()]
        }
        None => (0..spec.initial_size).map(|peer| host_name(&pod_name(peer))).collect(),
    };
    argv.extend(joins.iter().map(|join| format!("--retry-join={join}").into()));
    let injected: [(&str, OsString); 7] = [
        (RUN_DIR_VARIABLE, paths.run.clone().into()),
        (env::POD_NAME, pod.into()),
        (env::POD_IP, address.to_string().into()),
        (env::STATEFULSET_NAMESPACE, NAMESPACE.into()),
        (env::ROLE, "agent".into()),
        (env::GRACE, spec.grace.as_secs().to_string().into()),
        (env::CLUSTER_DOMAIN, DOMAIN.into()),
    ];
    let mut environment = base_environment(pod, paths);
    environment.extend(injected.map(|(name, value)| (name.to_owned(), value)));
    ContainerSpec { argv, environment }
}

fn base_environment(pod: &str, paths: &ContainerPaths<'_>) -> Vec<(String, OsString)> {
    let path = format!("{}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", paths.bin_dir.display());
    vec![("PATH".into(), path.into()), ("HOSTNAME".into(), pod.into()), ("HOME".into(), "/".into())]
}

/// The wrapper under test: the one that `DKRON_HA_INIT` names, or else the one from this build.
pub fn wrapper_path() -> PathBuf {
    std::env::var_os("DKRON_HA_INIT").map_or_else(|| env!("CARGO_BIN_EXE_dkron-ha-init").into(), PathBuf::from)
}
