//! Handles Serf member events: keeps track of the servers' addresses, and bootstraps Raft once enough have joined.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::thread;
use std::time::Duration;

use super::member::Member;
use super::node::Node;
use super::raft::Raft;
use super::raft::storage::Server;
use super::rpc::{self, RaftPeer, Request};
use super::serf::EventBatch;
use super::serf::table::EventKind;
use super::sync::lock;
use super::version::MajorVersion;

/// How many times a server is asked for its Raft configuration before it is assumed to have none.
const PEER_CHECK_ATTEMPTS: u32 = 6;

/// Handles events until Serf shuts down.
pub fn run_event_loop(node: &Arc<Node>, events: &Receiver<EventBatch>) {
    node.log.info("agent: Listen for events", &[]);
    let mut bootstrap_expect = node.settings.bootstrap_expect;
    while !node.serf.is_shut_down() {
        let Ok(batch) = events.recv_timeout(Duration::from_millis(100)) else { continue };
        let event_name = match batch.kind {
            EventKind::Join => "member-join",
            EventKind::Update => "member-update",
            EventKind::Leave => "member-leave",
            EventKind::Failed => "member-failed",
            EventKind::Reap => "member-reap",
        };
        node.log.info("agent: Received event", &[("event", event_name)]);
        for member in batch.members {
            match batch.kind {
                EventKind::Join => handle_join(node, &member, &mut bootstrap_expect),
                EventKind::Update if member.is_server() => update_server_address(node, &member),
                EventKind::Leave | EventKind::Failed if member.is_server() => {
                    node.log.info(&format!("removing server {}", member.name), &[]);
                    node.known_servers().remove(&member.name);
                    lock(&node.server_lookup).remove(&member.name);
                }
                _ => {}
            }
        }
    }
}

fn update_server_address(node: &Node, member: &Member) {
    node.log.info("Updating LAN server", &[("server", &member.name)]);
    lock(&node.server_lookup).insert(member.name.clone(), member.raft_address());
}

fn handle_join(node: &Node, member: &Member, bootstrap_expect: &mut u64) {
    if !member.is_server() {
        node.log.warning("non-server in gossip pool", &[("member", &member.name)]);
        return;
    }
    node.log.info("Adding LAN adding server", &[("server", &member.name)]);
    let address = member.raft_address();
    lock(&node.server_lookup).insert(member.name.clone(), address);
    node.known_servers().insert(member.name.clone(), member.clone());
    if let Some(raft) = node.raft().filter(|_| *bootstrap_expect != 0) {
        maybe_bootstrap(node, raft, bootstrap_expect);
    }
}

/// Writes the first Raft configuration if Serf knows at least `bootstrap_expect` servers.
///
/// Like dkron, this counts servers of any Serf status, even those that have failed or left, and puts them all in the
/// configuration. A node tries to bootstrap at most once, and never if it has a Raft log. In both cases this function
/// sets `bootstrap_expect` to 0 to prevent further attempts.
fn maybe_bootstrap(node: &Node, raft: &Raft, bootstrap_expect: &mut u64) {
    if raft.core().storage.last_index() != 0 {
        *bootstrap_expect = 0;
        return;
    }
    let mut servers = node.serf.members();
    servers.retain(|member| member.is_server() && member.tag("region") == node.settings.region);
    for server in &servers {
        if server.bootstrap_expect() != 0 && server.bootstrap_expect() != *bootstrap_expect {
            let message = "peer has a conflicting expect value. All nodes should expect the same number";
            node.log.error(message, &[("member", &server.name)]);
            return;
        }
        if server.is_in_bootstrap_mode() {
            node.log.error("peer has bootstrap mode. Expect disabled", &[("member", &server.name)]);
            return;
        }
    }
    if (servers.len() as u64) < *bootstrap_expect {
        return;
    }
    *bootstrap_expect = 0;
    if node.version == MajorVersion::V4 && servers.iter().any(|server| has_raft_peers(node, server)) {
        return;
    }
    let to_raft_server = |member: &Member| Server { id: member.name.clone(), address: member.raft_address() };
    let configuration: Vec<Server> = servers.iter().map(to_raft_server).collect();
    node.log.info("agent: found expected number of peers, attempting to bootstrap cluster...", &[]);
    if !raft.bootstrap(configuration) {
        node.log.error("agent: failed to bootstrap cluster", &[]);
    }
}

/// Asks `server` whether it already has a Raft configuration.
///
/// Failed calls are retried with delays that add up to about a minute. A server that never answers is assumed to have
/// no configuration.
fn has_raft_peers(node: &Node, server: &Member) -> bool {
    for attempt in 0..PEER_CHECK_ATTEMPTS {
        match rpc::call_grpc::<Vec<RaftPeer>>(&server.raft_address(), &Request::GetRaftConfiguration) {
            Ok(peers) if peers.is_empty() => return false,
            Ok(_) => {
                let message = "Existing Raft peers reported by server, disabling bootstrap mode";
                node.log.info(message, &[("server", &server.name)]);
                return true;
            }
            Err(_) => {
                node.log.error("Failed to confirm peer status for server (will retry).", &[("server", &server.name)]);
                thread::sleep(Duration::from_secs(1 << attempt));
            }
        }
    }
    false
}
