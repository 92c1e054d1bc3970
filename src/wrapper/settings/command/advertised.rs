//! Predicts the address that dkron advertises to the other members.

use std::net::{IpAddr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::bind_address::{parse_port, wildcard_port};
use super::sources::SettingSources;
use crate::common::dkron_args::{FlagValue, flag};
use crate::common::names::port;

/// The template of dkron's default address, without spaces.
const DEFAULT_TEMPLATE: &str = "{{GetPrivateIP}}";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advertised {
    pub host: Host,
    /// The port for gRPC and Raft, or `None` if it cannot be determined.
    pub rpc_port: Option<u16>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Host {
    PodIp,
    Ip(IpAddr),
    /// dkron resolves the name once, when it starts.
    Name(String),
    /// A template that only dkron can evaluate.
    Unknown,
}

impl Advertised {
    pub fn resolve(sources: &SettingSources<'_>) -> Self {
        let first_set = |names: [&str; 2]| {
            let mut values = names.into_iter().map(|name| sources.value(name));
            values.find(|value| !matches!(value, FlagValue::Absent | FlagValue::Known("" | "0")))
        };
        let host = match first_set([flag::ADVERTISE_ADDR, flag::BIND_ADDR]) {
            None => Host::PodIp,
            Some(FlagValue::Known(address)) => Host::parse(address),
            Some(_) => Host::Unknown,
        };
        let rpc_port = match first_set([flag::ADVERTISE_RPC_PORT, flag::RPC_PORT]) {
            None => Some(port::DKRON_RPC),
            Some(FlagValue::Known(port)) => port.parse().ok(),
            Some(_) => None,
        };
        Self { host, rpc_port }
    }

    /// The address for gRPC, in the form in which dkron dials it.
    pub fn rpc_target(&self, pod_ip: IpAddr) -> Option<String> {
        let port = self.rpc_port?;
        match &self.host {
            Host::PodIp => Some(SocketAddr::new(pod_ip, port).to_string()),
            Host::Ip(ip) => Some(SocketAddr::new(*ip, port).to_string()),
            Host::Name(name) => Some(format!("{name}:{port}")),
            Host::Unknown => None,
        }
    }
}

impl Host {
    fn parse(address: &str) -> Self {
        let host = parse_port(address).and(address.rsplit_once(':')).map_or(address, |(host, _)| host);
        if wildcard_port(address).is_some() || host.replace(' ', "") == DEFAULT_TEMPLATE {
            Self::PodIp
        } else if let Ok(ip) = host.trim_matches(['[', ']']).parse() {
            Self::Ip(ip)
        } else if host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte)) {
            Self::Name(host.into())
        } else {
            Self::Unknown
        }
    }
}
