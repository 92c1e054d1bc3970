//! The leader's duties: it runs the scheduler, and reconciles the Raft configuration with Serf's member list.

use std::sync::Arc;
use std::time::{Duration, Instant};

use super::member::{Member, Status};
use super::node::Node;
use super::raft::storage::Server;
use super::raft::{Raft, Role};
use super::version::MajorVersion;

/// Performs the leader's duties (scheduling jobs and updating the Raft configuration) whenever this node is the leader.
/// Returns when Raft shuts down.
pub fn monitor(node: &Arc<Node>, raft: &Arc<Raft>) {
    let mut core = raft.core();
    while core.role() != Role::Shutdown {
        if core.role() != Role::Leader {
            core = raft.wait_for_change(core, Duration::from_millis(500));
            continue;
        }
        let term = core.storage.term;
        drop(core);
        node.log.info("dkron: cluster leadership acquired", &[]);
        run_leader_loop(node, raft, term);
        node.scheduler.stop();
        node.log.info("dkron: cluster leadership lost", &[]);
        core = raft.core();
    }
}

/// Starts the scheduler, and then reconciles the Raft configuration with Serf's member list, both immediately and after
/// every `reconcile_interval`. Returns when this node is no longer the leader of `term`.
fn run_leader_loop(node: &Arc<Node>, raft: &Arc<Raft>, term: u64) {
    // Wait until a Raft log entry of this leader's term is applied. Only then is the job store up to date.
    let mut core = raft.core();
    while core.storage.term_at(core.applied_index()) != term {
        if !core.is_leader_in(term) {
            return;
        }
        core = raft.wait_for_change(core, Duration::from_millis(500));
    }
    let jobs = core.store.jobs().cloned().collect();
    drop(core);
    node.log.info("agent: Starting scheduler", &[]);
    node.scheduler.start(jobs);
    loop {
        if let Err(error) = node.serf.members().iter().try_for_each(|member| reconcile_member(node, raft, member)) {
            node.log.error("dkron: failed to reconcile", &[("error", &error)]);
        }
        let next_reconcile = Instant::now() + node.settings.reconcile_interval;
        let mut core = raft.core();
        loop {
            if !core.is_leader_in(term) {
                return;
            }
            let remaining = next_reconcile.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                break;
            }
            core = raft.wait_for_change(core, remaining);
        }
    }
}

/// Adds an alive server to the Raft configuration, and removes a server that has left. A failed server stays a voter.
fn reconcile_member(node: &Node, raft: &Raft, member: &Member) -> Result<(), String> {
    if !member.is_server() || member.tag("region") != node.settings.region {
        return Ok(());
    }
    let is_local = member.name == node.settings.node_name;
    match member.status {
        Status::Alive => add_raft_peer(node, raft, member, is_local),
        Status::Left if is_local && node.version == MajorVersion::V4 => Ok(()),
        Status::Left => {
            let is_voter = raft.core().servers().iter().any(|server| server.id == member.name);
            if is_voter { raft.remove_server(&member.name) } else { Ok(()) }
        }
        Status::Leaving | Status::Failed => Ok(()),
    }
}

/// Makes `member` a Raft voter at its current address, after removing any conflicting entry from the Raft
/// configuration.
fn add_raft_peer(node: &Node, raft: &Raft, member: &Member, is_local: bool) -> Result<(), String> {
    let servers = raft.core().servers();
    let is_other_bootstrapper =
        |other: &Member| other.is_server() && other.name != member.name && other.is_in_bootstrap_mode();
    if member.is_in_bootstrap_mode() && node.serf.members().iter().any(is_other_bootstrapper) {
        node.log.error("dkron: more than one node in bootstrap mode, not adding Raft peer.", &[("peer", &member.name)]);
        return Ok(());
    }
    // Like dkron, the leader does not update its own entry in the Raft configuration if that has fewer than three
    // servers.
    if is_local && servers.len() < 3 {
        return Ok(());
    }
    let desired = Server { id: member.name.clone(), address: member.raft_address() };
    if servers.contains(&desired) {
        return Ok(());
    }
    for server in servers {
        // When a server's address has changed, dkron 3 removes the server from the Raft configuration and adds it
        // again. dkron 4 updates the server's entry in place.
        let must_readd = server.id == desired.id && node.version == MajorVersion::V3;
        if server.address == desired.address || must_readd {
            raft.remove_server(&server.id)?;
        }
    }
    raft.add_voter(desired)
}
