//! Asks the wrappers whether a node is [still running](crate::job_runs::earlier_runs) a job that is being restored.

use futures_util::future::join_all;

use super::observe::Wrappers;
use super::pod::PodSummary;
use crate::common::names::path;
use crate::common::protocol::runs::RunActivity;
use crate::dkron::escape_name;
use crate::dkron::types::Execution;
use crate::job_runs::earlier_runs::{self, ForbidJob, Obstacle, Obstacles};

const CONCURRENT_NODES: usize = 16;

/// Where to look for runs.
pub struct RunSearch<'a> {
    pub cluster: &'a str,
    /// The injected pods of the namespace. A job waits for any of this cluster's that does not answer.
    pub pods: &'a [PodSummary],
    /// Other members, by their node names. They may be gone or not injected, so only an answer counts.
    pub other_nodes: &'a [PodSummary],
    /// The executions in dkron's `/v1/busy`.
    pub dispatched: &'a [Execution],
}

impl RunSearch<'_> {
    /// Returns those of `jobs` that are not proven to be idle. An idle node gets one request.
    pub async fn find(&self, wrappers: &impl Wrappers, jobs: &[ForbidJob<'_>]) -> Obstacles {
        let mut obstacles = Obstacles::new();
        for run in self.dispatched.iter().filter(|run| jobs.iter().any(|job| job.name == run.job_name)) {
            obstacles.insert(run.job_name.clone(), Obstacle::Running { node: run.node_name.clone() });
        }
        let mut requests = Vec::new();
        for pod in self.pods.iter().filter(|pod| pod.running_since.is_some() && pod.wrapper_port.is_some()) {
            if pod.cluster.as_deref().is_none_or(|cluster| cluster == self.cluster) {
                requests.push(self.ask(wrappers, pod, true, jobs));
            }
        }
        for node in self.other_nodes {
            requests.push(self.ask(wrappers, node, false, jobs));
        }
        while !requests.is_empty() {
            let batch = requests.split_off(requests.len().saturating_sub(CONCURRENT_NODES));
            obstacles.extend(join_all(batch).await.into_iter().flatten());
        }
        obstacles
    }

    /// Asks one node whether it has any run that the cluster does not know, and only then about each job. Without
    /// `must_answer`, the node may be gone or not injected, and its silence is no obstacle.
    async fn ask(
        &self,
        wrappers: &impl Wrappers,
        pod: &PodSummary,
        must_answer: bool,
        jobs: &[ForbidJob<'_>],
    ) -> Obstacles {
        // dkron allows no job of this name, so the answer has all sockets.
        match read_activity(wrappers, pod, "any.job").await {
            // The address of a node that is gone may belong to another pod by now.
            Ok(activity) if !must_answer && activity.node.as_deref() != Some(&pod.name) => Obstacles::new(),
            Ok(activity) if earlier_runs::has_unknown_run(&activity, self.dispatched) => {
                find_running_jobs(wrappers, pod, jobs).await
            }
            Err(error) if must_answer => unanswered(pod, jobs, &error),
            _ => Obstacles::new(),
        }
    }
}

/// Asks a node that has a run of some job about each of `jobs`.
async fn find_running_jobs(wrappers: &impl Wrappers, pod: &PodSummary, jobs: &[ForbidJob<'_>]) -> Obstacles {
    let mut obstacles = Obstacles::new();
    for (index, job) in jobs.iter().enumerate() {
        // Nothing shows which job another executor is running.
        let mut may_be_running = true;
        if job.is_shell {
            match read_activity(wrappers, pod, job.name).await {
                Ok(activity) => may_be_running = earlier_runs::has_process(&activity),
                Err(error) => {
                    obstacles.extend(unanswered(pod, &jobs[index..], &error));
                    break;
                }
            }
        }
        if may_be_running {
            obstacles.insert(job.name.into(), Obstacle::Running { node: pod.name.clone() });
        }
    }
    obstacles
}

fn unanswered(pod: &PodSummary, jobs: &[ForbidJob<'_>], error: &str) -> Obstacles {
    earlier_runs::all_unknown(jobs, &format!("{} does not answer: {error}", pod.name))
}

async fn read_activity(wrappers: &impl Wrappers, pod: &PodSummary, job: &str) -> Result<RunActivity, String> {
    let body = wrappers.get(pod, &format!("{}{}", path::RUNS, escape_name(job))).await?;
    serde_json::from_str(&body).map_err(|_| "its answer is not a wrapper's".into())
}
