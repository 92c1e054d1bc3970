//! The components and shared state of one running dkron node, which is either a server or an agent.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use super::jobs::execution::Execution;
use super::jobs::plugin::Plugins;
use super::jobs::scheduler::Scheduler;
use super::log::Logger;
use super::member::{Member, Status};
use super::raft::storage::Server;
use super::raft::{Raft, ServerLookup};
use super::rpc::RaftPeer;
use super::serf::Serf;
use super::settings::Settings;
use super::sync::lock;
use super::version::MajorVersion;

/// The error that dkron returns for any use of the job store after the node has left the cluster, which closes the
/// store.
pub const STORE_CLOSED_ERROR: &str = "database closed";

pub struct Node {
    pub settings: Settings,
    pub version: MajorVersion,
    /// Whether the RPC port closes plain-text Raft and gRPC connections, like the TLS port of Dkron Pro.
    pub raft_tls: bool,
    pub log: Logger,
    pub serf: Arc<Serf>,
    /// The node's Raft instance. It is unset on an agent, and on a server that has not started Raft yet.
    pub raft: OnceLock<Arc<Raft>>,
    pub server_lookup: Arc<ServerLookup>,
    /// The servers that have joined and not left or failed since, by name. `/v1/leave` returns them.
    pub known_servers: Mutex<BTreeMap<String, Member>>,
    pub scheduler: Scheduler,
    pub plugins: Plugins,
    /// Above zero while this node is running a job, or delivering its result.
    pub running_jobs: AtomicUsize,
    /// The unfinished executions that this node has dispatched, by execution ID.
    pub active_executions: Mutex<BTreeMap<String, Execution>>,
    pub store_closed: AtomicBool,
}

impl Node {
    pub fn raft(&self) -> Option<&Arc<Raft>> {
        self.raft.get()
    }

    pub fn active_executions(&self) -> MutexGuard<'_, BTreeMap<String, Execution>> {
        lock(&self.active_executions)
    }

    pub fn known_servers(&self) -> MutexGuard<'_, BTreeMap<String, Member>> {
        lock(&self.known_servers)
    }

    pub fn is_store_closed(&self) -> bool {
        self.store_closed.load(Ordering::SeqCst)
    }

    /// The servers in this node's region that Serf considers alive.
    pub fn alive_servers(&self) -> Vec<Member> {
        let mut members = self.serf.members();
        members.retain(|member| {
            member.is_server() && member.status == Status::Alive && member.tag("region") == self.settings.region
        });
        members
    }

    /// The Raft leader's address, or an empty string if this node knows no leader.
    pub fn leader_address(&self) -> String {
        self.raft().map(|raft| raft.leader_address()).unwrap_or_default()
    }

    /// The member whose `rpc_addr` tag equals the Raft leader's address.
    ///
    /// As dkron 3, this reproduces a bug that lasted until 4.2. While there is no leader, the leader's address is an
    /// empty string. A starting member has an empty `rpc_addr` tag, so it matches and is reported as the leader.
    pub fn leader_member(&self) -> Option<Member> {
        let leader_address = self.raft()?.leader_address();
        if leader_address.is_empty() && self.version == MajorVersion::V4 {
            return None;
        }
        self.serf.members().into_iter().find(|member| member.tag("rpc_addr") == leader_address)
    }

    /// The Raft configuration as `dkron raft list-peers` shows it.
    pub fn raft_peers(&self) -> Vec<RaftPeer> {
        let Some(raft) = self.raft() else { return Vec::new() };
        let leader_address = raft.leader_address();
        let servers = raft.core().servers();
        let members = self.serf.members();
        let find_member =
            |address: &str| members.iter().find(|member| member.is_server() && member.raft_address() == address);
        let to_peer = |server: Server| RaftPeer {
            node: find_member(&server.address).map_or_else(|| "(unknown)".to_owned(), |member| member.name.clone()),
            is_leader: server.address == leader_address,
            id: server.id,
            address: server.address,
        };
        servers.into_iter().map(to_peer).collect()
    }

    /// Leaves the cluster: waits for the runs that the scheduler has started, shuts Raft down, closes the job store,
    /// and then leaves Serf. The process keeps running.
    ///
    /// # Errors
    /// Fails on a server that has left before, because its store is already closed.
    pub fn leave(&self) -> Result<(), String> {
        self.log.info("agent: Called member stop, now stopping", &[]);
        if let Some(raft) = self.raft() {
            if self.scheduler.is_started() {
                self.scheduler.stop();
                self.scheduler.wait_for_runs();
            }
            raft.shut_down();
        }
        if self.settings.is_server && self.store_closed.swap(true, Ordering::SeqCst) {
            return Err(STORE_CLOSED_ERROR.to_owned());
        }
        self.serf.leave();
        Ok(())
    }
}
