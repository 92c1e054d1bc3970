//! Decides which servers an agent belongs to.
//!
//! The webhook may have assigned the agent to a cluster only because it knew no other, and the leader of every cluster
//! in the namespace announces itself to the agent's wrapper. Neither may redirect the agent: only dkron's own join
//! settings decide.
//!
//! Two facts are therefore kept apart. Servers are *selected* if dkron's join settings lead to them. They are *ours* if
//! that was certain from the start, if they have heard of the agent, or if they are selected and the agent knows no
//! other server. The agent is only introduced to servers that are both.

use super::discovery::DiscoveryQuery;
use super::{LocalAgent, MemberReport};
use crate::common::protocol::announcement::{Announcement, ClusterRef};

/// What is known about the servers that the wrapper asks about this agent.
#[derive(Debug, Default)]
pub struct Servers {
    queries: Vec<DiscoveryQuery>,
    /// The cluster whose responses count. With `None`, the wrapper asks the hosts that dkron joins, and any counts.
    cluster: Option<ClusterRef>,
    /// Whether dkron's join settings lead to these servers.
    are_selected: bool,
    /// Whether the agent should be a member of their cluster. A query that selects them is not enough for that, because
    /// it can also select another cluster that the agent has joined.
    pub are_ours: bool,
    /// The cluster that has most recently listed the agent as alive.
    member_of: Option<ClusterRef>,
    /// The latest announcement of these servers' leader.
    pub announced: Option<Announcement>,
}

impl Servers {
    pub fn new(local: &LocalAgent) -> Self {
        Self {
            queries: local.joins.iter().filter_map(|join| DiscoveryQuery::parse(join)).collect(),
            cluster: local.cluster.clone(),
            are_selected: local.servers_confirmed,
            are_ours: local.servers_confirmed,
            ..Self::default()
        }
    }

    /// Whether the agent may be introduced to these servers, as if dkron had joined again.
    pub fn may_be_joined(&self) -> bool {
        self.are_selected && self.are_ours
    }

    /// Records an announcement if it comes from this agent's servers. Returns whether it names a new leader.
    pub fn record_announcement(&mut self, announcement: Announcement) -> bool {
        let cluster = Some(&announcement.cluster);
        let is_known_cluster = self.cluster.as_ref() == cluster;
        let is_selected =
            self.queries.iter().any(|query| query.selects(&announcement.cluster.namespace, &announcement.labels))
                || (self.are_selected && is_known_cluster);
        let has_settled_cluster = self.cluster.is_some() && self.may_be_joined();
        if is_selected && is_known_cluster {
            self.are_selected = true;
        } else if is_selected && !has_settled_cluster {
            // Turn to the announced cluster. Only its reports can show whether the agent belongs there.
            self.cluster = cluster.cloned();
            self.are_selected = true;
            self.are_ours = false;
        } else if self.member_of.as_ref() != cluster {
            return false;
        }
        let is_new = self.announced.as_ref().is_none_or(|known| known.ip != announcement.ip);
        self.announced = Some(announcement);
        is_new
    }

    /// Learns from a server's response, and returns it unless it comes from another cluster.
    pub fn record_report(&mut self, report: MemberReport, knows_no_server: bool) -> Option<MemberReport> {
        if self.cluster.is_some() && report.cluster.is_some() && report.cluster != self.cluster {
            return None;
        }
        self.are_ours |= report.member.is_some() || (self.are_selected && knows_no_server);
        if report.lists_agent_as_alive() {
            self.member_of.clone_from(&report.cluster);
        }
        Some(report)
    }
}
