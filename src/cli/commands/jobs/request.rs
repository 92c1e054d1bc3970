//! Puts a [request](crate::job_runs::requests) on the leader's pod, and follows the sidecar's reply.
//!
//! `jobs run --missed` and `jobs dismiss` leave their work to the sidecar. The request is an annotation on the leader's
//! pod, and the reply is part of the status that the sidecar serves. It has one answer for each job, such as `Started`.
//! If the leader changes, [`Posted`] puts the request on the new one.

use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::Timestamp;
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};
use serde_json::json;
use tokio::time::sleep;

use super::interrupts::Interrupts;
use crate::cli::cluster::leader_pod::{announce_cluster, find_leader_pod};
use crate::cli::cluster::observe_health::fetch_jobs_status;
use crate::cli::exit::describe_error;
use crate::cli::terminal::output::stderr;
use crate::cli::terminal::progress::with_progress;
use crate::common::diagnostics::RUNS_NOT_CHECKED;
use crate::common::job_error::JobError;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::names::annotation;
use crate::job_runs::requests::{Action, Answer, JobAnswer, Reply, Request};

pub const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The first polls for a reply follow each other faster, because most requests take less than a second.
const FIRST_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time before the first count of a slow command, and between two counts.
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for a new leader's first check of the runs.
const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// How long the command waits without any progress. That covers an election, and a start that dkron does not confirm.
const STALL_TIMEOUT: Duration = Duration::from_secs(150);

/// The command ends before its request [expires](crate::job_runs::requests::LIFETIME).
const TOTAL_TIMEOUT: Duration = Duration::from_secs(600);

/// A leader whose sidecar has checked the runs that were due up to `until`.
pub struct CheckedRuns {
    pub leader: Pod,
    pub until: Timestamp,
}

/// Finds the leader, tells the user which cluster that is, and waits until its sidecar has checked the runs.
pub async fn find_checked_leader(client: &Client, set: Option<&str>) -> anyhow::Result<CheckedRuns> {
    let leader = find_leader_pod(client, set).await?;
    announce_cluster(client, &leader)?;
    with_progress("Waiting for the check of the runs", wait_until_checked(client, set, leader)).await
}

/// Waits until the sidecar of the leader `pod`, or of its successor, has checked the runs that were due before its
/// scheduler started, and in a pause that has just ended.
pub async fn wait_until_checked(client: &Client, set: Option<&str>, mut pod: Pod) -> anyhow::Result<CheckedRuns> {
    let deadline = Instant::now() + CHECK_TIMEOUT;
    loop {
        ensure!(pod.metadata.is_injected(), JobError::new(RUNS_NOT_CHECKED, "the leader is not injected"));
        let status = fetch_jobs_status(client, &pod).await?;
        // The time of the last resume is from another machine, whose clock may be far ahead. So it only counts in the
        // first half of the wait.
        let resumed_at = pod.metadata.annotation(annotation::RESUMED_AT).and_then(|time| time.parse().ok());
        let resumed_at = resumed_at.filter(|_| Instant::now() + CHECK_TIMEOUT / 2 < deadline);
        let needed_until = status.running_since.max(resumed_at);
        if let Some(audit) = status.audit.filter(|audit| Some(audit.checked_until) >= needed_until) {
            return Ok(CheckedRuns { leader: pod, until: audit.checked_until });
        }
        let (name, namespace) = (pod.metadata.name(), client.default_namespace());
        let problem = format!("the sidecar of {name} has not checked the runs; see `dkron-ha status -n {namespace}`");
        ensure!(Instant::now() < deadline, JobError::new(RUNS_NOT_CHECKED, problem));
        sleep(POLL_INTERVAL).await;
        pod = find_leader_pod(client, set).await?;
    }
}

/// A request that follows the leadership from pod to pod.
pub struct Posted<'a> {
    client: &'a Client,
    set: Option<&'a str>,
    request: Request,
    /// The leader that the caller has just found, for the first poll. Later polls look for the leader again.
    first_leader: Option<Pod>,
    /// The pods that may have the annotation.
    pods: Vec<String>,
}

impl<'a> Posted<'a> {
    pub fn new(client: &'a Client, set: Option<&'a str>, leader: Pod, until: Timestamp, action: Action) -> Self {
        let request = Request { id: fastrand::u32(..), until, action };
        Self { client, set, request, first_leader: Some(leader), pods: Vec::new() }
    }

    /// Keeps `answers` up to date until all are final, or a signal ends the command, and then withdraws the request.
    pub async fn complete(mut self, answers: &mut Option<Vec<JobAnswer>>) -> anyhow::Result<()> {
        let result = Interrupts::new()?.watch(Box::pin(follow(&mut self, answers))).await;
        self.withdraw().await;
        result.map_err(|error| anyhow!("{}; it is safe to repeat the command", describe_error(&error)))
    }

    /// Makes sure that the leader has the request, and returns its reply if it has one yet.
    pub async fn poll(&mut self) -> anyhow::Result<Option<Reply>> {
        // The caller's leader may have stepped down since, so its failure does not count.
        if let Some(pod) = self.first_leader.take()
            && let Ok(reply) = self.poll_pod(&pod).await
        {
            return Ok(reply);
        }
        self.poll_pod(&find_leader_pod(self.client, self.set).await?).await
    }

    async fn poll_pod(&mut self, pod: &Pod) -> anyhow::Result<Option<Reply>> {
        let (name, key) = (pod.metadata.name(), self.request.annotation());
        if pod.metadata.annotation(&key).is_none() {
            self.pods.push(name.to_owned());
            let result = annotate(self.client, name, &key, Some(serde_json::to_string(&self.request)?)).await;
            result.with_context(|| format!("cannot patch the pod {name}"))?;
        }
        let replies = fetch_jobs_status(self.client, pod).await?.audit.map(|audit| audit.replies);
        Ok(replies.into_iter().flatten().find(|reply| reply.id == self.request.id))
    }

    /// Removes the request. One that stays behind expires, so a failure does not fail the command.
    pub async fn withdraw(mut self) {
        self.pods.dedup();
        for pod in &self.pods {
            let _ = annotate(self.client, pod, &self.request.annotation(), None).await;
        }
    }
}

/// Keeps `answers` up to date until all are final. Prints a count on stderr.
async fn follow(posted: &mut Posted<'_>, answers: &mut Option<Vec<JobAnswer>>) -> anyhow::Result<()> {
    let began = Instant::now();
    let (mut progressed_at, mut counted_at) = (began, began);
    // A failure of the first poll is not due to a change of leader, but usually to a missing permission.
    let mut result = Ok(posted.poll().await?);
    loop {
        match result {
            Ok(Some(reply)) if answers.as_ref() != Some(&reply.jobs) => {
                progressed_at = Instant::now();
                *answers = Some(reply.jobs);
            }
            Err(error) if progressed_at.elapsed() > STALL_TIMEOUT => return Err(error),
            _ if progressed_at.elapsed() > STALL_TIMEOUT => {
                bail!("the leader's sidecar makes no progress, or is older than this program")
            }
            _ => {}
        }
        if let Some(jobs) = answers {
            let count = |is_counted: fn(Answer) -> bool| jobs.iter().filter(|job| is_counted(job.answer)).count();
            let (started, open) = (count(|answer| answer == Answer::Started), count(|answer| !answer.is_final()));
            if open == 0 {
                return Ok(());
            }
            if counted_at.elapsed() >= COUNT_INTERVAL {
                counted_at = Instant::now();
                let (done, verb) = if started > 0 { (started, "started") } else { (jobs.len() - open, "checked") };
                _ = writeln!(stderr(), "{done} {verb}, {open} to go");
            }
        }
        if began.elapsed() > TOTAL_TIMEOUT {
            bail!("not finished after {} minutes", TOTAL_TIMEOUT.as_secs() / 60);
        }
        sleep((began.elapsed() / 8).clamp(FIRST_POLL_INTERVAL, POLL_INTERVAL)).await;
        result = posted.poll().await;
    }
}

/// Sets or removes an annotation of a pod.
pub async fn annotate(client: &Client, pod: &str, key: &str, value: Option<String>) -> kube::Result<()> {
    let patch = Patch::Merge(json!({"metadata": {"annotations": {key: value}}}));
    let pods = Api::<Pod>::default_namespaced(client.clone());
    pods.patch_metadata(pod, &PatchParams::default(), &patch).await.map(drop)
}
