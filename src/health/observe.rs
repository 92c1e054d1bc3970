//! Asks the wrappers of a cluster's pods for what Kubernetes does not know.

use futures_util::future::{join, join_all};
use k8s_openapi::jiff::SignedDuration;
use serde::de::DeserializeOwned;

use super::cluster::{Agent, Server};
use super::pod::PodSummary;
use crate::common::names::path;
use crate::common::protocol::diagnosis::Diagnosis;
use crate::job_runs::overview::summary::Survey;

/// An agent that has been running for this long should be a member.
const JOIN_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

/// The number of agents that are asked why they are not members. Any others are assumed to be like the last of them.
const MAX_ASKED_AGENTS: usize = 10;

/// A member's wrapper may know why runs fail. Members are asked for this long after a failure, and while a job is
/// failing.
const FAILURE_RETENTION: SignedDuration = SignedDuration::from_mins(15);

const MAX_ASKED_MEMBERS: usize = 100;

/// Sends requests to wrappers. The sidecar connects directly, and the CLI through the API server's pod proxy.
pub trait Wrappers: Sync {
    /// Returns the body of a successful response.
    fn get(&self, pod: &PodSummary, path: &str) -> impl Future<Output = Result<String, String>> + Send;
}

/// Observes those of a namespace's `pods` that are servers of `cluster`.
pub async fn observe_servers(wrappers: &impl Wrappers, cluster: &str, pods: &[PodSummary]) -> Vec<Server> {
    let mut requests = Vec::new();
    for pod in pods.iter().filter(|pod| pod.is_server && pod.cluster.as_deref() == Some(cluster)) {
        requests.push(async move {
            let (state, diagnosis) = join(get(wrappers, pod, path::STATE), get(wrappers, pod, path::DIAGNOSIS)).await;
            Server { pod: pod.clone(), state, diagnosis: diagnosis.unwrap_or_default() }
        });
    }
    join_all(requests).await
}

/// Observes those of a namespace's `pods` that may be agents of `cluster`.
///
/// There can be many agents, so only two kinds are asked: the first few that are missing from the members in the
/// leader's `survey`, and, while runs fail, the others.
pub async fn observe_agents(
    wrappers: &impl Wrappers,
    cluster: &str,
    pods: &[PodSummary],
    survey: Option<&Survey>,
) -> Vec<Agent> {
    let mut agents = Vec::new();
    let mut requests = Vec::new();
    let mut unasked = Vec::new();
    for pod in pods.iter().filter(|pod| !pod.is_server && pod.cluster.as_deref().is_none_or(|name| name == cluster)) {
        let agent = Agent { pod: pod.clone(), is_outside: false, diagnosis: Diagnosis::default() };
        if !survey.is_some_and(|survey| is_overdue_to_join(survey, pod)) {
            agents.push(agent);
        } else if requests.len() < MAX_ASKED_AGENTS {
            requests.push(async move {
                // An agent whose wrapper is ready has joined since the survey, or belongs to another cluster.
                let (ready, diagnosis) =
                    join(wrappers.get(pod, path::PROBE_READY), get(wrappers, pod, path::DIAGNOSIS)).await;
                Agent { is_outside: ready.is_err(), diagnosis: diagnosis.unwrap_or_default(), ..agent }
            });
        } else {
            unasked.push(agent);
        }
    }
    if survey.is_some_and(has_failed_runs) {
        read_diagnoses(wrappers, &mut agents).await;
    }
    agents.extend(join_all(requests).await);
    // The missing agents that were not asked are assumed to be like the last one that was.
    let is_outside = agents.last().is_some_and(|agent| agent.is_outside);
    agents.extend(unasked.into_iter().map(|agent| Agent { is_outside, ..agent }));
    agents
}

async fn read_diagnoses(wrappers: &impl Wrappers, members: &mut [Agent]) {
    let mut questions = Vec::new();
    for member in members.iter_mut().take(MAX_ASKED_MEMBERS) {
        questions.push(async {
            member.diagnosis = get(wrappers, &member.pod, path::DIAGNOSIS).await.unwrap_or_default();
        });
    }
    join_all(questions).await;
}

fn has_failed_runs(survey: &Survey) -> bool {
    survey.failing_count > 0 || survey.last_failure.is_some_and(|at| survey.at.duration_since(at) < FAILURE_RETENTION)
}

/// Whether the agent has had the time to join, but is not among the survey's members.
fn is_overdue_to_join(survey: &Survey, pod: &PodSummary) -> bool {
    let is_member = || {
        survey.members.iter().any(|member| member.name == pod.name || member.ip.is_some_and(|ip| pod.ips.contains(&ip)))
    };
    !pod.is_terminating
        && pod.running_since.is_some_and(|since| survey.at.duration_since(since) >= JOIN_TIMEOUT)
        && !is_member()
}

async fn get<V: DeserializeOwned>(wrappers: &impl Wrappers, pod: &PodSummary, path: &str) -> Result<V, String> {
    if pod.running_since.is_none() {
        return Err("its container is not running".into());
    }
    serde_json::from_str(&wrappers.get(pod, path).await?).map_err(|_| "invalid response".into())
}
