//! Derives the configuration of the state machines from the wrapper's settings and those of dkron.
//!
//! [`RunContext::server_config`] and [`RunContext::agent_config`] build that configuration. The other methods answer
//! questions that need both kinds of settings, such as which address dkron will gossip on. Some of them read the disk,
//! resolve names or ask the other servers, and so can take seconds.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use super::container::{Container, name_or_empty};
use super::requests::read_dkron_version;
use crate::common::clock;
use crate::common::dkron_args::join_address;
use crate::common::protocol::announcement::ClusterRef;
use crate::common::protocol::cluster_id;
use crate::common::protocol::desired::find_pod_ip;
use crate::common::protocol::diagnosis::DkronSettings;
use crate::common::protocol::notices::Notices;
use crate::common::protocol::state::{DiskState, Name};
use crate::wrapper::agent;
use crate::wrapper::disk::DataDir;
use crate::wrapper::dkron::gossip::message::Key;
use crate::wrapper::dkron::http::ApiProxy;
use crate::wrapper::log::warn;
use crate::wrapper::output::log_line::hidden_levels;
use crate::wrapper::polling::{Ports, dns, survey};
use crate::wrapper::server::{DkronVersion, LocalServer, Marker, PeerName, Storage};
use crate::wrapper::settings::command::{
    AgentJoin, EffectiveConfig, Host, WrapperSettings, fully_qualify, parse_join_hosts, service_addresses,
};
use crate::wrapper::sys::random;

/// Kubernetes' default termination grace period, which the wrapper assumes if the webhook has not passed the pod's own
/// value.
const DEFAULT_GRACE_PERIOD: Duration = Duration::from_secs(30);

/// Everything that is known about this container once dkron's settings are.
pub struct RunContext<'a> {
    pub container: &'a Container,
    pub settings: &'a WrapperSettings,
    /// dkron's settings, after combining its flags, environment and configuration file.
    pub dkron: EffectiveConfig,
    /// The dkron executable, for running subcommands such as `raft list-peers`.
    pub dkron_executable: Option<PathBuf>,
}

impl<'a> RunContext<'a> {
    pub fn new(container: &'a Container, dkron: EffectiveConfig, dkron_executable: Option<PathBuf>) -> Self {
        Self { container, settings: &container.settings, dkron, dkron_executable }
    }

    /// Returns the configuration of an agent's state machine, and the hosts of the servers that should see the agent.
    pub fn agent_config(&self) -> (agent::LocalAgent, Vec<Name>) {
        let settings = self.settings;
        let joins = self.dkron.joins.clone();
        let mut hosts = parse_join_hosts(&self.dkron.joins);
        // Whether it is certain that `hosts`, the servers that are asked whether they see this agent, are the servers
        // that the agent joins.
        let mut joins_these_hosts = !hosts.is_empty();
        let mut expected_cluster = None;
        if hosts.is_empty()
            && let Some((namespace, cluster)) = settings.namespace.as_deref().zip(settings.cluster.as_deref())
        {
            hosts.extend(settings.servers_host.as_deref());
            expected_cluster = Some(ClusterRef { namespace: namespace.into(), cluster: cluster.into() });
            // It is certain that the agent joins this cluster's servers only if it does so by default, or if its join
            // setting selects them by label. The webhook may have assigned the agent to this cluster only because it
            // knew no other, so an agent with a different label selector may join another cluster.
            let mut queries = joins.iter().filter_map(|join| agent::DiscoveryQuery::parse(join));
            joins_these_hosts = (joins.is_empty() && settings.default_join.is_some())
                || queries.any(|query| query.names_cluster(namespace, cluster));
        }
        let hosts: Vec<Name> =
            hosts.into_iter().map(|host| fully_qualify(host, self.container.domain.as_deref()).into()).collect();
        let config = agent::LocalAgent {
            node: name_or_empty(self.dkron.node_name.as_ref()),
            joins,
            may_share_name: self.may_share_node_name(),
            servers_confirmed: joins_these_hosts,
            cluster: expected_cluster,
            grace_period: self.grace_period(),
        };
        (config, hosts)
    }

    /// How an agent joins through its cluster's Service: if it has no join setting, or if its own query selects those
    /// servers, because that query fails without the right to list pods.
    pub fn service_join(&self) -> Option<AgentJoin> {
        let settings = self.settings;
        let resolve = |address: &str| {
            service_addresses(address, self.container.domain.as_deref(), |name| std::env::var(name).ok())
        };
        if self.dkron.joins.is_empty() {
            return settings.default_join.as_deref().map(resolve).map(AgentJoin::ByDefault);
        }
        let (namespace, labels) = settings.namespace.as_deref().zip(settings.server_labels.as_ref())?;
        let address = join_address(settings.cluster.as_deref()?, namespace);
        let mut queries = self.dkron.joins.iter().filter_map(|join| agent::DiscoveryQuery::parse(join));
        if !queries.any(|query| query.selects(namespace, labels)) {
            return None;
        }
        Some(AgentJoin::Also(resolve(&address)))
    }

    /// Whether the node name is not derived from the pod's name, so that another pod could have it too.
    fn may_share_node_name(&self) -> bool {
        let (Some(node), Some(pod)) = (&self.dkron.node_name, &self.settings.pod_name) else { return false };
        !node.contains(pod)
    }

    /// Returns the address on which an agent gossips. On a dual-stack pod that is IPv4, as without the wrapper, unless
    /// the servers at `hosts` use IPv6.
    pub fn agent_ip(&self, hosts: &[Name]) -> Option<IpAddr> {
        let Some(ipv4) = self.secondary_ipv4_address() else { return self.settings.pod_ip };
        let ask = |host: &Name| {
            let server = PeerName { pod: Name::clone(host), host: Name::clone(host) };
            survey::ask(&server, None, self.ports(), None, |_, _| true)?.gossip_ip
        };
        let servers_use_ipv6 = hosts.iter().find_map(ask).is_some_and(|ip| ip.is_ipv6());
        if servers_use_ipv6 { self.settings.pod_ip } else { Some(ipv4) }
    }

    /// Returns the address on which a server gossips. That is the pod's primary address, unless it is IPv6 and the
    /// cluster uses IPv4, as one that was started without the wrapper does. dkron cannot mix the two.
    fn server_ip(&self, marker: Option<&Marker>) -> Option<IpAddr> {
        let Some(ipv4) = self.secondary_ipv4_address() else { return self.settings.pod_ip };
        let stored = marker.and_then(|marker| marker.members.first()?.address.parse::<SocketAddr>().ok());
        let uses_ipv4 = match stored {
            Some(address) => address.is_ipv4(),
            None => self.survey_peers().iter().any(|peer| peer.gossip_ip.is_some_and(|ip| ip.is_ipv4())),
        };
        if uses_ipv4 { Some(ipv4) } else { self.settings.pod_ip }
    }

    /// Predicts the RPC address that dkron advertises if it gossips on `ip`.
    pub fn advertised_address(&self, ip: IpAddr) -> SocketAddr {
        let advertised = match &self.dkron.advertised.host {
            Host::Ip(ip) => Some(*ip),
            // DNS can still have the previous address of the pod's own name. Like dkron, prefer IPv4.
            Host::Name(name) if !self.is_own_dns_name(name) => {
                dns::resolve(&name.as_str().into()).unwrap_or_default().into_iter().min_by_key(IpAddr::is_ipv6)
            }
            _ => None,
        };
        SocketAddr::new(advertised.unwrap_or(ip), self.dkron.advertised.rpc_port.unwrap_or(self.dkron.rpc_port))
    }

    /// Whether dkron advertises another RPC address than one of its pod.
    pub fn is_advertised_elsewhere(&self) -> bool {
        let Some(pod_ip) = self.settings.pod_ip else { return false };
        let advertised = self.advertised_address(pod_ip);
        [pod_ip].into_iter().chain(self.secondary_ipv4_address()).all(|ip| self.dkron.rpc_address(ip) != advertised)
    }

    /// Whether `name` is this pod's DNS name, or a short form of it: `cron-0`, `cron-0.cron`, `cron-0.cron.jobs` and so
    /// on. The labels after the pod's name are the same for all servers, so they are taken from the first one.
    fn is_own_dns_name(&self, name: &str) -> bool {
        let peers = self.container.peers();
        let domain = peers.iter().take(1).flat_map(|peer| peer.host.split('.').skip(1));
        let mut own = self.settings.pod_name.as_deref().into_iter().chain(domain);
        name.split_terminator('.').all(|label| own.next() == Some(label))
    }

    /// Returns the IPv4 address of a dual-stack pod whose primary address is IPv6.
    fn secondary_ipv4_address(&self) -> Option<IpAddr> {
        self.settings.pod_ip.filter(IpAddr::is_ipv6).and_then(|_| survey::own_ipv4_address())
    }

    /// Asks each of the other servers once. This can take a few seconds for each that is unreachable.
    pub fn survey_peers(&self) -> Vec<survey::Answer> {
        let settings = self.settings;
        let pods = self.container.desired_state().map(|desired| desired.pods).unwrap_or_default();
        let is_own_cluster = |namespace: &str, cluster: &str| {
            settings.namespace.as_deref() == Some(namespace) && settings.cluster.as_deref() == Some(cluster)
        };
        let proxy = self.api_proxy();
        let peers = self.container.peers();
        let others = peers.iter().filter(|peer| Some(&*peer.pod) != settings.pod_name.as_deref());
        others
            .filter_map(|peer| {
                survey::ask(peer, find_pod_ip(&pods, &peer.pod), self.ports(), proxy.as_ref(), is_own_cluster)
            })
            .collect()
    }

    /// Passes dkron's node name and settings on to the HTTP routes, and its log level to the relay of its output.
    pub fn publish_settings(&self) {
        let EffectiveConfig { gossip_key, is_gossip_key_known, region, api_on_loopback, data_dir, .. } = &self.dkron;
        // Empty without a key, and `None` if the key is invalid.
        let key_check = match gossip_key.as_deref() {
            Some(key) => Key::from_base64(key).and_then(|key| key.check_value()),
            None => Some(String::new()),
        };
        let settings = DkronSettings {
            key_check: key_check.filter(|_| *is_gossip_key_known),
            region: region.clone(),
            api_on_loopback: *api_on_loopback,
            data_dir: data_dir.as_ref().map(|path| path.canonicalize().unwrap_or_else(|_| path.clone())),
            dispatch_retries: self.dkron.dispatch_retries.clone(),
        };
        let status = &self.container.status;
        status.update_diagnosis(|diagnosis| diagnosis.settings = settings);
        status.is_api_closed.store(*api_on_loopback || self.api_proxy().is_some(), Ordering::Relaxed);
        status.output.hidden_levels.get_or_init(|| hidden_levels(self.dkron.log_level.as_deref()));
        if let Some(node) = &self.dkron.node_name {
            status.runs.record_node(node.as_str().into());
        }
        let ips = self.settings.pod_ip.into_iter().chain(self.secondary_ipv4_address());
        status.runs.trial.addresses.get_or_init(|| ips.map(|ip| self.dkron.rpc_address(ip)).collect());
    }

    /// Returns an empty list of messages for the sidecar.
    pub fn new_notices(&self) -> Notices {
        let settings = self.settings;
        let [namespace, pod] = [&settings.namespace, &settings.pod_name].map(|name| name_or_empty(name.as_ref()));
        let mut notices = Notices::new(namespace, pod, clock::now().at);
        notices.dkron_port = self.dkron.http_port;
        notices
    }

    pub fn ports(&self) -> Ports {
        Ports { wrapper: self.settings.wrapper_port, dkron: self.http_port() }
    }

    pub fn grace_period(&self) -> Duration {
        self.settings.grace.unwrap_or(DEFAULT_GRACE_PERIOD)
    }

    /// Returns the port of dkron's HTTP API.
    pub fn http_port(&self) -> u16 {
        self.dkron.http_port.unwrap_or(self.settings.dkron_http_port)
    }

    /// Returns the sidecar's API proxy, if dkron's API needs TLS or credentials.
    pub fn api_proxy(&self) -> Option<ApiProxy> {
        Some(ApiProxy { socket: self.settings.api_proxy_socket.clone()?, login: self.dkron.login.clone(), peer: None })
    }

    /// Returns dkron's data directory, or `None` if its path cannot be determined.
    pub fn data_dir(&self) -> Option<DataDir> {
        self.dkron.data_dir.as_deref().map(DataDir::new)
    }

    /// Inspects the data directory, and returns the configuration of a server's state machine.
    pub fn server_config(&self, data_dir: Option<&DataDir>) -> LocalServer {
        let settings = self.settings;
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
        let version =
            if disk == DiskState::Empty { None } else { read_dkron_version(self.dkron_executable.as_deref()) };
        let ip = self.server_ip(marker.as_ref());
        LocalServer {
            namespace: name_or_empty(settings.namespace.as_ref()),
            cluster: name_or_empty(settings.cluster.as_ref()),
            node: name_or_empty(self.dkron.node_name.as_ref().or(settings.pod_name.as_ref())),
            pod: name_or_empty(settings.pod_name.as_ref()),
            ip,
            advertised: ip.map(|ip| self.advertised_address(ip)),
            peers: self.container.peers(),
            storage: settings.storage.unwrap_or(Storage::Persistent),
            dkron_version: version.unwrap_or(DkronVersion::V4),
            grace_period: self.grace_period(),
            rpc_port: self.dkron.rpc_port,
            http_port: self.http_port(),
            wrapper_port: settings.wrapper_port,
            disk,
            marker,
            new_cluster_id: new_cluster_id(),
            has_other_containers: settings.has_other_containers,
        }
    }
}

fn new_cluster_id() -> Option<Name> {
    cluster_id::new(&random::uuid().ok()?, UNIX_EPOCH.elapsed().unwrap_or_default()).map(Name::from)
}
