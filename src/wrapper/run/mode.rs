//! Decides, from the settings that dkron really has, how much of it the wrapper manages.

use std::net::IpAddr;

use super::context::RunContext;
use super::launcher::Launcher;
use super::requests::read_dkron_version;
use super::supervisor::Command;
use crate::common::dkron_args::{Joins, OwnNames, describe_join_target, summarize_query};
use crate::wrapper::polling::survey;
use crate::wrapper::server::DkronVersion;
use crate::wrapper::settings::command::{ConfiguredRole, parse_join_hosts};
use crate::wrapper::unmanaged::UnmanagedServer;

#[derive(Debug, PartialEq, Eq)]
pub enum Mode {
    Server,
    Agent,
    /// dkron is a server, and runs as it would without the wrapper.
    Unmanaged(UnmanagedServer),
    /// The webhook has not configured this container, or dkron's role is unknown.
    PassThrough,
}

/// Chooses the mode. A server is managed if the webhook has passed its peers, and no obstacle is found.
pub fn select(context: &RunContext<'_>, launcher: &Launcher<'_>, command: &Command) -> Mode {
    let role = context.settings.role;
    // The role `server` is trusted, because the image's `dkron` may be a script that adds `--server`.
    let is_server = role == ConfiguredRole::Server || context.dkron.is_server == Some(true);
    if is_server && role != ConfiguredRole::Agent && context.container.knows_peers() {
        let obstacle = find_other_servers(context)
            .or_else(|| find_unsupported_setting(context))
            .or_else(|| launcher.find_obstacle(command));
        return obstacle.map_or(Mode::Server, Mode::Unmanaged);
    }
    match role {
        ConfiguredRole::Agent | ConfiguredRole::Auto if is_server => Mode::Unmanaged(UnmanagedServer::AdmittedAsAgent),
        ConfiguredRole::Agent => Mode::Agent,
        ConfiguredRole::Auto if context.dkron.is_server == Some(false) => Mode::Agent,
        _ => Mode::PassThrough,
    }
}

fn find_unsupported_setting(context: &RunContext<'_>) -> Option<UnmanagedServer> {
    let is_dkron_3 = || read_dkron_version(context.dkron_executable.as_deref()) == Some(DkronVersion::V3);
    let setting = if context.dkron.is_dev_mode {
        "devmode makes every server bootstrap a cluster of its own, in memory; remove it from the configuration file"
    } else if context.is_advertised_elsewhere() && is_dkron_3() {
        "dkron 3 cannot name its leader if --advertise-addr or --advertise-rpc-port differs from the pod's; upgrade dkron"
    } else {
        return None;
    };
    Some(UnmanagedServer::Unsupported(setting))
}

/// Applies the webhook's rule for join addresses to those that the webhook could not see, as in a script or a
/// configuration file. Managing a server that joins other servers would bootstrap a second cluster next to theirs.
fn find_other_servers(context: &RunContext<'_>) -> Option<UnmanagedServer> {
    let settings = context.settings;
    let set = settings.cluster.as_deref()?;
    // A peer's name is `POD.SERVICE.NAMESPACE.svc`.
    let service = settings.peers.first().and_then(|host| host.split('.').nth(1)).unwrap_or(set);
    let own_names = OwnNames { set, service, namespace: settings.namespace.as_deref()?, labels: None };
    // One entry for each join target. An IP address that is known to be this cluster's has `None`.
    let mut addresses = Vec::new();
    for host in parse_join_hosts(&context.dkron.joins) {
        addresses.push(if is_own_address(context, host) { None } else { Some(host.to_owned()) });
    }
    if !settings.is_query_accepted {
        addresses.extend(context.dkron.joins.iter().filter_map(|value| summarize_query(value)).map(Some));
    }
    let Joins::OtherServers(address) = own_names.judge(&addresses) else { return None };
    // A cluster that dkron-ha has already formed stays managed. The address is then a leftover.
    let has_marker = context.data_dir().is_some_and(|directory| directory.inspect().marker.is_some());
    let is_formed = has_marker || context.survey_peers().iter().any(|peer| peer.is_formed);
    (!is_formed).then(|| UnmanagedServer::JoinsOtherServers(describe_join_target(address)))
}

/// Whether `host` is an IP address that a script may have looked up for a server of this StatefulSet, or for a Service.
fn is_own_address(context: &RunContext<'_>, host: &str) -> bool {
    let Ok(ip) = host.parse::<IpAddr>() else { return false };
    let container = context.container;
    context.settings.pod_ip == Some(ip)
        || container.start.environment.has_service_at(host)
        || container.desired_state().is_some_and(|desired| desired.pods.iter().any(|pod| pod.ip == Some(ip)))
        || container.peers().iter().any(|peer| survey::resolves_to(&peer.host, ip))
}
