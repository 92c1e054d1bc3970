//! Begins the replacement of one pod: waits for a [quiet moment](quiet_moment), saves the jobs, and removes the pod or
//! restarts its owner. [`replaced`](super::replaced) finishes it once the successor has joined.

use std::io::Write as _;

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use tokio::time::sleep;

use super::observe::Observed;
use super::owners::Manner;
use super::quiet_moment::{self, Timetable};
use super::steps::{Node, Step};
use super::{POLL_INTERVAL, preflight, records, removal};
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::terminal::output::stdout;
use crate::cli::terminal::progress::with_progress;
use crate::common::text::list_names;
use crate::dkron::Dkron;
use crate::dkron::types::Execution;
use crate::job_backup::restore;

/// For this long after a pod has stopped, runs can be sent to it, or the cluster can be without a scheduler.
const DISRUPTION: SignedDuration = SignedDuration::from_secs(20);

/// The same for an only server, whose successor has to start first.
const DISRUPTION_OF_ONLY_SERVER: SignedDuration = SignedDuration::from_secs(45);

/// A pod that became ready later than this after its creation has restarted since.
const MAX_START_TIME: SignedDuration = SignedDuration::from_mins(2);

/// A run that has lasted this long is not expected to end by itself soon.
const LONG_RUN: SignedDuration = SignedDuration::from_secs(20);

/// The grace period of a pod that has a run in progress. dkron exits as soon as its runs have ended.
const GRACE_SECONDS: u32 = 300;

/// Begins to replace the pod `name`. Returns the reason if that has to be tried again later.
pub async fn begin(
    client: &Client,
    observed: &Observed,
    name: &str,
    quiet_timeout: SignedDuration,
) -> anyhow::Result<Option<String>> {
    const CHANGED: &str = "the cluster has changed during the wait for a quiet moment";
    let (pod, node) =
        observed.pods.iter().zip(&observed.nodes).find(|(_, node)| node.pod == name).context("the pod is gone")?;
    preflight::wait_for_admission(client, observed).await?;
    let mut has_runs = false;
    // Saved jobs belong to an unfinished replacement, and are kept.
    if observed.saved.is_none() {
        let leader = PodProxy::to_dkron(client, observed.leader().context("the cluster has no leader")?);
        let is_working = node.member.is_some() && (node.is_healthy || !node.is_server);
        if is_working {
            let dkron = Dkron(&leader);
            let wait = wait_until_quiet(&dkron, observed, node, quiet_timeout);
            match with_progress(format!("Waiting for a quiet moment on {name}"), wait).await? {
                Waited::Idle => {}
                Waited::StillRunning => has_runs = true,
                Waited::LeaderIsGone => return Ok(Some(CHANGED.into())),
            }
            // The wait can take minutes, so make sure that this pod is still next, and that its budgets let it go.
            let (current, refusal) = tokio::join!(
                Box::pin(Observed::read(client, Some(observed.name()), observed.goal)),
                removal::find_refusal(client, node)
            );
            if current?.next_step() != Step::Replace(name.into()) {
                return Ok(Some(CHANGED.into()));
            } else if refusal.is_some() {
                return Ok(refusal);
            }
        }
        let jobs = restore::read_jobs(&leader, usize::MAX).await?;
        records::save(client, &observed.set, &node.uid, &observed.nodes, jobs.compressed).await?;
    }
    remove(client, observed, pod, node, has_runs).await
}

/// Restarts the pod's owner, evicts an agent, or deletes a server. Returns the reason if a budget refuses the eviction.
async fn remove(
    client: &Client,
    observed: &Observed,
    pod: &Pod,
    node: &Node,
    has_runs: bool,
) -> anyhow::Result<Option<String>> {
    if let Manner::Restart(rollout) = &node.manner {
        writeln!(stdout(), "restarting {}/{}", rollout.resource.trim_end_matches('s'), rollout.name)?;
        return removal::restart(client, rollout).await.map(|()| None);
    }
    writeln!(stdout(), "replacing {}{}", node.pod, if node.is_leader { ", the leader" } else { "" })?;
    let own_grace = pod.spec.as_ref().and_then(|spec| u32::try_from(spec.termination_grace_period_seconds?).ok());
    let grace_seconds = own_grace.max(has_runs.then_some(GRACE_SECONDS));
    if !node.is_server {
        let refusal = removal::evict(client, node, grace_seconds).await?;
        if refusal.is_some() {
            records::delete(client, observed.name()).await?;
        }
        return Ok(refusal);
    }
    // If this command was held up, another has taken it for dead, and has deleted the saved jobs.
    ensure!(records::read(client, observed.name()).await?.is_some(), records::OTHER_COMMAND);
    if node.is_healthy && !node.is_injected {
        // On SIGTERM, plain dkron exits before its leave is sent. dkron's answer says nothing about the result.
        _ = Dkron(&PodProxy::to_dkron(client, pod)).leave().await;
    }
    // The budgets have agreed a moment ago. A server that has left must go, even if they would now refuse.
    removal::delete(client, node, grace_seconds).await.map(|()| None)
}

/// How the wait for a quiet moment has ended.
enum Waited {
    Idle,
    /// The time is up, and only short runs are in progress, for which the stopping pod will wait.
    StillRunning,
    LeaderIsGone,
}

/// How long runs can be lost when `node` is replaced. The `leaving` nodes are all those that go with it.
fn disruption_time(observed: &Observed, node: &Node, leaving: &[&Node]) -> SignedDuration {
    let mut time = if observed.progress().replicas == 1 { DISRUPTION_OF_ONLY_SERVER } else { DISRUPTION };
    if node.manner != Manner::Evict {
        // In a rollout, each old pod stops only once its successor is available.
        time += leaving.iter().map(|it| it.start_time.clamp(SignedDuration::ZERO, MAX_START_TIME) + it.min_ready).sum();
    }
    time
}

/// Waits until the [`Timetable`] is quiet and the node has no run, or else for `quiet_timeout` and an acceptable
/// moment. The leader's stop concerns every run, because it waits for them without a scheduler.
async fn wait_until_quiet(
    dkron: &Dkron<'_, PodProxy<'_>>,
    observed: &Observed,
    node: &Node,
    quiet_timeout: SignedDuration,
) -> anyhow::Result<Waited> {
    // A restart takes all pods of the node's owner.
    let goes_too =
        |other: &&Node| other.pod == node.pod || (node.manner != Manner::Evict && other.manner == node.manner);
    let leaving: Vec<_> = observed.nodes.iter().filter(goes_too).collect();
    let members: Vec<_> = leaving.iter().filter_map(|it| it.member.as_ref()).collect();
    let needed = disruption_time(observed, node, &leaving);
    let began = Timestamp::now();
    let deadline = began.checked_add(quiet_timeout)?;
    let jobs = dkron.jobs().await?;
    let timetable = Timetable::new(&jobs, began..deadline, needed);
    // A wrapper's stop waits for any short run. A plain leader waits only for scheduled runs, and no more is assumed of
    // another plain node.
    let is_awaited = |run: &Execution| {
        node.is_injected || jobs.iter().any(|job| *job.name == *run.job_name && quiet_moment::is_scheduled(job, run))
    };
    let concerns_node = |run: &Execution| node.is_leader || members.contains(&&run.node_name);

    // Until the deadline, the node must have no run.
    loop {
        let now = Timestamp::now();
        if now >= deadline {
            break;
        }
        if timetable.is_quiet(now) {
            match dkron.dispatched_executions().await {
                Ok(runs) if !runs.iter().any(concerns_node) => return Ok(Waited::Idle),
                Err(_) if !dkron.0.is_leader().await.unwrap_or(false) => return Ok(Waited::LeaderIsGone),
                _ => {}
            }
        }
        sleep(POLL_INTERVAL).await;
    }
    // From then on, short runs are accepted if the pod's stop waits for them.
    loop {
        let now = Timestamp::now();
        let mut runs = dkron.dispatched_executions().await.context("the runs in progress are unknown")?;
        runs.retain(concerns_node);
        if runs.is_empty() {
            return Ok(Waited::Idle);
        }
        if let Some(run) = runs.iter().find(|run| now.duration_since(run.started_at) > LONG_RUN) {
            let job = list_names([&*run.job_name]);
            bail!(
                "{} is still running {job}, since {:.0}; wait for its end, or raise --quiet-timeout",
                node.pod,
                run.started_at
            );
        }
        if runs.iter().all(is_awaited) {
            return Ok(Waited::StillRunning);
        }
        ensure!(
            now.duration_since(deadline) < 3 * LONG_RUN,
            "{} is never without a run that a client has started; stop that client for a moment",
            node.pod
        );
        sleep(POLL_INTERVAL).await;
    }
}
