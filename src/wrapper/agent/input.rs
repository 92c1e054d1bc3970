//! The inputs of an agent's state machine: its fixed settings, and what the wrapper observes.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::common::protocol::announcement::{Announcement, ClusterRef};
use crate::common::protocol::state::{MemberStatus, Name, SerfMember};
use crate::wrapper::model::{ProcessChange, RequestResult, Restartable};

/// This agent's identity and settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LocalAgent {
    /// dkron's node name.
    pub node: Name,
    /// Whether another pod could have the same node name.
    pub may_share_name: bool,
    /// The values of dkron's settings `retry-join` and `join`.
    pub joins: Vec<String>,
    /// Whether the servers that the wrapper polls are known to be the ones that this agent joins. They are if their
    /// addresses come from dkron's join setting, if that setting selects their cluster's pods by label, or if dkron joins
    /// their cluster by default.
    pub servers_confirmed: bool,
    /// The dkron cluster that this agent should belong to, if the webhook has named it.
    pub cluster: Option<ClusterRef>,
    /// The pod's termination grace period.
    pub grace_period: Duration,
}

/// The response of a server's wrapper to `/v1/member/NAME`: the Serf status of that one member, as the server sees it.
/// The response is kept small because every agent polls this endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberReport {
    /// The cluster that the responding server belongs to. `None` for a server without a wrapper, which cannot report
    /// it.
    #[serde(flatten)]
    pub cluster: Option<ClusterRef>,
    /// Whether the responding server's dkron knows a leader.
    #[serde(rename = "led")]
    pub has_leader: bool,
    /// The server's Serf entry for the requested member, or `None` if the server has never heard of that member.
    pub member: Option<SerfMember>,
    /// The address of the server's Serf port. `None` for a server without a wrapper.
    pub gossip: Option<SocketAddr>,
}

impl MemberReport {
    pub fn lists_agent_as_alive(&self) -> bool {
        self.member.as_ref().is_some_and(|member| member.status == MemberStatus::Alive)
    }
}

/// What the local dkron and the servers say about the agent's membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Membership {
    /// Whether dkron accepts runs. It does once its first attempt to join has succeeded, or has been given up.
    pub has_started: bool,
    /// Whether dkron has logged that its Kubernetes query has failed.
    pub has_discovery_failed: bool,
    /// Whether dkron's Serf lists a live server. `None` if the list cannot be read.
    pub knows_server: Option<bool>,
    /// The IP that dkron advertises, or will advertise.
    pub own_ip: Option<IpAddr>,
    /// A server's response, or the reason why none answered.
    pub report: RequestResult<MemberReport>,
}

/// An event for the state machine to process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Time has passed. The first tick starts dkron.
    Tick,
    /// A check of the agent's membership has finished.
    Polled(Membership),
    /// The names of dkron's running plugins, after a check that showed that it has started.
    PluginsListed(Vec<Name>),
    /// The leader of a cluster has announced itself. That need not be this agent's cluster.
    Announced(Announcement),
    /// The response to `Action::Introduce`.
    Introduced(SocketAddr, RequestResult<()>),
    /// The response to `Action::DelayExit`.
    ExitDelayed(RequestResult<()>),
    /// The response to `Action::CountJobs`: the number of jobs that are running on this agent.
    JobsCounted(usize),
    /// The response to `Action::CheckRestart`.
    RestartChecked(Restartable),
    Dkron(ProcessChange),
    /// The wrapper received SIGTERM or SIGINT.
    Stop,
}
