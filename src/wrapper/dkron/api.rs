//! The calls that the wrapper makes to the HTTP API of a dkron server.

use std::io;
use std::time::Instant;

use super::http::{self, Endpoint, Method};
use super::responses::{self, JobCounters, SerfNode};
use crate::common::protocol::state::{Leader, MemberStatus, SerfMember};
use crate::wrapper::agent::MemberReport;
use crate::wrapper::server::{DkronView, JobTotals};

/// Further agents are left out of a view, which bounds the memory of PID 1.
const MAX_LIVE_NODES: usize = 1024;

/// A Serf member list with more servers than this is rejected. The count includes servers that have left, which Serf
/// keeps in the list for a day.
const MAX_SERVERS: usize = 1000;

/// The leader that a server named at its last poll, and whether the server is that leader.
#[derive(Debug)]
pub struct Leadership {
    pub leader: Leader,
    pub is_leader: bool,
}

/// Fetches a server's view of the cluster. `on_member` is called for every Serf member, including agents.
///
/// While the server names the `known` leader of its previous poll, that needs no confirmation and the server's own role
/// cannot have changed, which saves two requests.
///
/// # Errors
/// A socket error, or `InvalidData` if a response is not valid.
pub fn fetch_view(
    endpoint: &Endpoint,
    known: Option<Leadership>,
    deadline: Instant,
    on_member: &mut dyn FnMut(SerfMember),
) -> io::Result<DkronView> {
    let named = fetch_unconfirmed_leader(endpoint, deadline)?;
    let (leader, is_leader) = if let Some(known) = known.filter(|known| named.as_ref() == Some(&known.leader)) {
        (Some(known.leader), known.is_leader)
    } else {
        let response = http::request(endpoint, Method::Get, "/v1/isleader", deadline)?;
        let is_leader = responses::parse_is_leader(response.status)?;
        (confirm_leader(endpoint, named.as_ref(), deadline)?, is_leader)
    };
    let mut servers = Vec::new();
    let (mut live_nodes, mut failed_agents) = (Vec::new(), Vec::new());
    for_each_member(endpoint, deadline, &mut |SerfNode { member, is_server, live }| {
        if is_server || live_nodes.len() < MAX_LIVE_NODES {
            live_nodes.extend(live);
        }
        if !is_server && member.status == MemberStatus::Failed && failed_agents.len() < MAX_LIVE_NODES {
            failed_agents.push(member.name.clone());
        }
        if is_server {
            // Keep the servers sorted by name, because Serf lists them in a different order each time.
            let index = servers.partition_point(|server: &SerfMember| server.name <= member.name);
            servers.insert(index, member.clone());
        }
        on_member(member);
        if servers.len() > MAX_SERVERS {
            return Err(http::invalid_data("dkron lists too many servers"));
        }
        Ok(())
    })?;
    Ok(DkronView { leader, is_leader, members: servers, unhealthy: false, live_nodes, failed_agents })
}

fn fetch_unconfirmed_leader(endpoint: &Endpoint, deadline: Instant) -> io::Result<Option<Leader>> {
    let response = http::request(endpoint, Method::Get, "/v1/leader", deadline)?;
    responses::parse_leader(response.status, &response.body)
}

/// Fetches the leader again, if the first request has `named` one.
///
/// The second request is needed because a starting dkron without a leader can wrongly name itself as the leader once.
/// To answer `/v1/leader`, dkron looks for the Serf member whose Raft address equals the leader's, which is empty while
/// there is no leader. During startup its own address is empty too, so it finds itself. Its address is then set before
/// the response is written, so the response looks valid.
fn confirm_leader(endpoint: &Endpoint, named: Option<&Leader>, deadline: Instant) -> io::Result<Option<Leader>> {
    if named.is_some() { fetch_unconfirmed_leader(endpoint, deadline) } else { Ok(None) }
}

fn for_each_member(
    endpoint: &Endpoint,
    deadline: Instant,
    on_node: &mut dyn FnMut(SerfNode) -> io::Result<()>,
) -> io::Result<()> {
    http::stream_array(endpoint, "/v1/members", deadline, &mut |raw| match responses::parse_member(raw)? {
        Some(node) => on_node(node),
        None => Ok(()),
    })
}

/// Fetches whether a server knows a leader, and its Serf entry for the member named `node`.
///
/// # Errors
/// A socket error, or `InvalidData` if a response is not valid.
pub fn fetch_membership(endpoint: impl Into<Endpoint>, node: &str, deadline: Instant) -> io::Result<MemberReport> {
    let endpoint = &endpoint.into();
    let named = fetch_unconfirmed_leader(endpoint, deadline)?;
    let has_leader = confirm_leader(endpoint, named.as_ref(), deadline)?.is_some();
    let mut found = None;
    for_each_member(endpoint, deadline, &mut |SerfNode { member, .. }| {
        if found.is_none() && *member.name == *node {
            found = Some(member);
        }
        Ok(())
    })?;
    // Leave `cluster` unset, because dkron, unlike a wrapper, does not know the namespace and name of its cluster.
    Ok(MemberReport { cluster: None, has_leader, member: found, gossip: None })
}

/// Whether `/health` returns 503, as it does from dkron 4.1 on once a plugin has exited. A failed request does not
/// count as unhealthy.
pub fn is_unhealthy(endpoint: &Endpoint, deadline: Instant) -> bool {
    http::request(endpoint, Method::Get, "/health", deadline).is_ok_and(|response| response.status == 503)
}

/// Sums up a server's jobs. The list is streamed, because it can have many megabytes.
///
/// # Errors
/// A socket error, or `InvalidData` if the response is not a list of jobs.
pub fn fetch_job_totals(endpoint: &Endpoint, deadline: Instant) -> io::Result<JobTotals> {
    let mut totals = JobTotals::default();
    http::stream_array(endpoint, "/v1/jobs", deadline, &mut |job: JobCounters| {
        totals.jobs += 1;
        totals.results = totals.results.wrapping_add_signed(job.success_count).wrapping_add_signed(job.error_count);
        Ok(())
    })?;
    Ok(totals)
}

/// Makes dkron leave Serf and stop Raft. dkron responds once that is done, and keeps running.
///
/// # Errors
/// A socket error, or `Other` if dkron reports a failure.
pub fn leave(endpoint: &Endpoint, deadline: Instant) -> io::Result<()> {
    match http::request(endpoint, Method::Post, "/v1/leave", deadline)?.status {
        200 => Ok(()),
        status => Err(io::Error::other(format!("dkron returned HTTP {status}"))),
    }
}

#[cfg(test)]
mod tests;
