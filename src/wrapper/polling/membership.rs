//! Checks whether the servers see this agent as a Serf member, by querying one server at a time.

use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use super::{Ports, dns};
use crate::common::names::path;
use crate::common::protocol::announcement::Announcement;
use crate::common::protocol::state::Name;
use crate::wrapper::agent::MemberReport;
use crate::wrapper::dkron::{api, http};
use crate::wrapper::model::RequestResult;

/// The timeout for querying one server. If the server has no wrapper, its dkron has to send the whole Serf member list,
/// with every agent, in that time.
const SERVER_TIMEOUT: Duration = Duration::from_secs(3);

/// The most servers that one check of this agent's Serf membership queries. The check ends early at the first server
/// that knows a leader.
const MAX_SERVERS_PER_CHECK: usize = 3;

#[derive(Debug)]
pub struct MembershipChecker {
    /// The DNS names or IP addresses of the servers.
    hosts: Vec<Name>,
    ports: Ports,
    /// A round-robin counter that selects the server to query first.
    rotation: AtomicUsize,
}

impl MembershipChecker {
    pub fn new(hosts: Vec<Name>, ports: Ports, pod: &str) -> Self {
        // Start the round-robin over the servers at a hash of the pod's name, so that agents that start together query
        // different servers.
        let hash = pod.bytes().fold(0_usize, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into()));
        Self { hosts, ports, rotation: AtomicUsize::new(hash) }
    }

    /// Asks the servers, one at a time, whether they see the agent `node` in Serf. Returns the response of the first server
    /// that knows a leader, or else of the last server that responded. The `announced` leader is asked first.
    ///
    /// # Errors
    /// No server could be resolved or queried.
    pub fn check(&self, node: &str, announced: Option<&Announcement>) -> RequestResult<MemberReport> {
        // The announced address may belong to another pod by now.
        let from_leader = announced.and_then(|leader| {
            self.query_server(leader.ip, node).ok().filter(|report| report.cluster.as_ref() == Some(&leader.cluster))
        });
        let mut fallback = match from_leader {
            Some(report) if report.has_leader => return Ok(report),
            report => report.ok_or_else(|| Name::from("no server address is known")),
        };
        let mut addresses = Vec::new();
        for host in &self.hosts {
            match dns::resolve(host) {
                Ok(resolved) => addresses.extend(resolved),
                Err(error) => fallback = fallback.or(Err(error)),
            }
        }
        addresses.sort_unstable();
        addresses.dedup();
        let first = self.rotation.fetch_add(1, Ordering::Relaxed) % addresses.len().max(1);
        addresses.rotate_left(first);
        for ip in addresses.into_iter().take(MAX_SERVERS_PER_CHECK) {
            match self.query_server(ip, node) {
                Ok(membership) if membership.has_leader => return Ok(membership),
                Ok(membership) => fallback = Ok(membership),
                Err(error) if fallback.is_err() => fallback = Err(error.to_string().into()),
                Err(_) => {}
            }
        }
        fallback
    }

    /// Asks the server at `ip` whether it sees this agent. Queries the server's wrapper first, whose response is short,
    /// and falls back to fetching dkron's full Serf member list.
    fn query_server(&self, ip: IpAddr, node: &str) -> io::Result<MemberReport> {
        let deadline = Instant::now() + SERVER_TIMEOUT;
        // Query the server's dkron instead of its wrapper if this agent's node name would need percent-encoding in the
        // wrapper's URL. Such names are rare.
        let is_url_safe = node.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte));
        if is_url_safe {
            let member_path = [path::MEMBER, node].concat();
            match http::request(SocketAddr::new(ip, self.ports.wrapper), http::Method::Get, &member_path, deadline) {
                Ok(response) if response.status == 200 => {
                    if let Ok(membership) = serde_json::from_slice(&response.body) {
                        return Ok(membership);
                    }
                }
                // A connection that is closed without a response means that the wrapper is at its connection limit. Do
                // not fall back to dkron, which would add to the server's load.
                Err(error) if matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset) => {
                    return Err(error);
                }
                _ => {}
            }
        }
        api::fetch_membership(SocketAddr::new(ip, self.ports.dkron), node, deadline)
    }
}

#[cfg(test)]
mod tests;
