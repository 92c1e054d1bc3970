//! The output of `dkron-ha status -o json`. Its keys are a stable interface.

use serde::Serialize;

use super::restarts::NamespaceRestarts;
use super::{ClusterStatus, StatusReport};
use crate::health::Finding;
use crate::job_runs::overview::response::JobsStatus;

#[derive(Serialize)]
pub struct Output<'a> {
    clusters: Vec<Cluster<'a>>,
    wrappers: &'a [NamespaceRestarts],
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Cluster<'a> {
    namespace: &'a str,
    name: &'a str,
    /// `None` unless there is exactly one leader.
    leader: Option<&'a str>,
    summary: String,
    findings: &'a [Finding],
    servers: Vec<ServerJson<'a>>,
    agents: Option<usize>,
    jobs: Option<&'a JobsStatus>,
    jobs_error: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerJson<'a> {
    name: &'a str,
    role: &'static str,
    /// `None` if it could not be read.
    voter: Option<bool>,
    dkron_version: Option<&'a str>,
    wrapper_version: Option<&'a str>,
    note: Option<String>,
}

impl<'a> Output<'a> {
    pub fn new(report: &'a StatusReport) -> Self {
        Self { clusters: report.clusters.iter().map(Cluster::new).collect(), wrappers: &report.restarts }
    }
}

impl<'a> Cluster<'a> {
    fn new(status: &'a ClusterStatus) -> Self {
        let servers = status.servers.iter().map(|server| ServerJson {
            name: &server.name,
            role: server.role(),
            voter: status.is_voter(server),
            dkron_version: status.dkron_version(server),
            wrapper_version: server.state.as_ref().ok().map(|state| &*state.version),
            note: server.note(&status.observed.namespace),
        });
        Self {
            namespace: &status.observed.namespace,
            name: &status.observed.name,
            leader: status.leader(),
            summary: status.headline(),
            findings: &status.findings,
            servers: servers.collect(),
            agents: status.agent_count(),
            jobs: status.jobs().ok(),
            jobs_error: status.jobs().err(),
        }
    }
}
