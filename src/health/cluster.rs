//! Everything that was observed about one dkron cluster.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::pod::PodSummary;
use crate::common::job_error::JobError;
use crate::common::protocol::diagnosis::{Diagnosis, VolumeFault};
use crate::common::protocol::state::WrapperState;
use crate::common::text::Names;
use crate::job_runs::overview::response::JobsStatus;

#[derive(Debug, Default)]
pub struct Cluster {
    pub namespace: String,
    pub name: String,
    /// `None` for a cluster of bare pods.
    pub replicas: Option<Replicas>,
    /// The server pods that exist and are injected.
    pub servers: Vec<Server>,
    /// Only the CLI asks these, and only if no wrapper knows a leader.
    pub plain_servers: Vec<PlainServer>,
    pub agents: Vec<Agent>,
    pub jobs: JobsReport,
    /// The end of the output of some failing jobs, by name. Only the CLI reads it, because it may contain secrets.
    pub last_errors: BTreeMap<String, String>,
    /// Only the CLI can read Services. The controller writes the Event about it.
    pub shared_service: Option<SharedService>,
    /// The `PodDisruptionBudget`s that select the same server, if there are several. Only the CLI can read them.
    pub overlapping_budgets: Vec<String>,
    /// The pods to which the leader Service routes, if known. They must be read before `servers` and `jobs`, which
    /// then show any change of leader that the Service has followed.
    pub leader_endpoints: Option<BTreeSet<String>>,
    pub now: Timestamp,
}

/// The StatefulSet's `serviceName`, if that Service belongs to another cluster.
#[derive(Debug)]
pub struct SharedService {
    pub name: String,
    pub owner: String,
}

/// The number of a StatefulSet's pods, whether or not they are injected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replicas {
    pub desired: i32,
    pub existing: i32,
    pub created_at: Timestamp,
}

impl Replicas {
    pub fn of(set: &StatefulSet) -> Self {
        Self {
            desired: set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1),
            existing: set.status.as_ref().map_or(0, |status| status.replicas),
            created_at: set.metadata.creation_timestamp.as_ref().map(|time| time.0).unwrap_or_default(),
        }
    }
}

#[derive(Debug)]
pub struct Server {
    pub pod: PodSummary,
    /// The state that the wrapper reports, or why it could not be asked.
    pub state: Result<WrapperState, String>,
    /// Empty if the wrapper could not be asked.
    pub diagnosis: Diagnosis,
}

impl Server {
    pub fn volume_fault(&self) -> Option<VolumeFault> {
        self.diagnosis.volume?.fault
    }
}

/// A server without a wrapper, as while a cluster opts in or out.
#[derive(Debug)]
pub struct PlainServer {
    pub name: String,
    /// Whether its dkron is the leader, or why it could not be asked.
    pub leads: Result<bool, String>,
}

#[derive(Debug)]
pub struct Agent {
    pub pod: PodSummary,
    /// Whether the agent has been running for a while, and is a member of neither this cluster nor another.
    pub is_outside: bool,
    /// Only read for a few of the agents that are outside, and for members while runs fail.
    pub diagnosis: Diagnosis,
}

/// What the leader's sidecar says about the jobs.
#[derive(Debug, Default)]
pub enum JobsReport {
    /// There is no single injected leader to ask.
    #[default]
    NoLeader,
    Received(Box<JobsStatus>),
    Failed(String),
}

impl Cluster {
    pub fn jobs_status(&self) -> Option<&JobsStatus> {
        if let JobsReport::Received(status) = &self.jobs { Some(status) } else { None }
    }

    /// The servers that report themselves as the leader.
    pub fn leaders(&self) -> impl Iterator<Item = &Server> {
        self.servers.iter().filter(|server| server.state.as_ref().is_ok_and(|state| state.leads))
    }

    pub fn plain_leaders(&self) -> impl Iterator<Item = &str> {
        self.plain_servers.iter().filter(|server| server.leads == Ok(true)).map(|server| &*server.name)
    }

    /// Whether the cluster may have been seen in the middle of a transfer of leadership, or between the deletion of a pod
    /// and the creation of the next. Both take a moment, and leave no timestamp that would show how long ago they began.
    pub fn may_be_changing(&self) -> bool {
        let lacks_pod = self.replicas.is_some_and(|replicas| replicas.existing < replicas.desired);
        let is_settled = self.leaders().count() == 1
            && self.wrong_endpoints().is_none()
            && !lacks_pod
            && !matches!(self.jobs, JobsReport::Failed(_));
        !is_settled && self.servers.iter().any(|server| server.pod.running_since.is_some())
    }

    pub(super) fn servers_with(&self, has_problem: impl Fn(&Server) -> bool) -> Names {
        self.servers.iter().filter(|server| has_problem(server)).map(|server| &*server.pod.name).collect()
    }

    /// The faults that the wrappers report, each with its pod.
    pub(super) fn faults(&self) -> impl Iterator<Item = (&PodSummary, JobError)> {
        let servers = self.servers.iter().map(|server| (&server.pod, &server.diagnosis));
        let agents = self.agents.iter().map(|agent| (&agent.pod, &agent.diagnosis));
        servers.chain(agents).filter_map(|(pod, diagnosis)| Some((pod, diagnosis.fault.clone()?.into())))
    }

    /// The endpoints of the leader Service, if they differ from the leader.
    pub(super) fn wrong_endpoints(&self) -> Option<&BTreeSet<String>> {
        let leader = self.leaders().next().filter(|leader| !leader.pod.is_terminating)?;
        self.leader_endpoints.as_ref().filter(|pods| !pods.iter().eq([&leader.pod.name]))
    }

    pub(super) fn has_lasted(&self, since: Timestamp, duration: SignedDuration) -> bool {
        self.now.duration_since(since) >= duration
    }
}
