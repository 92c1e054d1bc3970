//! The ports on which a server listens, as far as the webhook could see them.

use k8s_openapi::api::core::v1::Pod;

use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::k8s::pod::PodExt as _;
use crate::common::names::{annotation, env, port};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServerPorts {
    pub http: u16,
    pub rpc: u16,
    pub serf: u16,
    pub wrapper: u16,
}

impl ServerPorts {
    /// The webhook records a port in the pods only if it is not the default.
    pub(super) fn of(pod: Option<&Pod>) -> Self {
        let from_env = |variable| pod?.custom_port(variable);
        let serf = pod.and_then(|pod| pod.metadata.annotation(annotation::JOIN_PORT)?.parse().ok());
        Self {
            http: from_env(env::DKRON_HTTP_PORT).unwrap_or(port::DKRON_HTTP),
            rpc: from_env(env::DKRON_RPC_PORT).unwrap_or(port::DKRON_RPC),
            serf: serf.unwrap_or(port::DKRON_SERF),
            wrapper: from_env(env::WRAPPER_PORT).unwrap_or(port::WRAPPER),
        }
    }
}
