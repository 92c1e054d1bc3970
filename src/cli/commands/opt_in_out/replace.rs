//! Replaces one pod at a quiet moment, and compares the jobs once its successor has joined.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kube::Client;
use tokio::time::sleep;

use super::observe::Observed;
use super::owners::Manner;
use super::quiet_moment::{self, Timetable};
use super::steps::{Node, Step};
use super::{POLL_INTERVAL, preflight, records, removal};
use crate::cli::cluster::api_client::PodProxy;
use crate::cli::commands::jobs::leader::{Leader, note, report_rejected, report_waiting};
use crate::cli::terminal::progress::with_progress;
use crate::common::k8s::metadata::MetadataExt as _;
use crate::common::text::{count_of, list_names};
use crate::dkron::types::{Execution, Job};
use crate::dkron::{Dkron, if_found};
use crate::job_backup::restore;
use crate::job_definitions::apply::{Distance, Progress, Writer};
use crate::job_definitions::one_off::Unobserved;
use crate::job_definitions::plan::Origin;
use crate::job_definitions::source::JobSource;
use crate::job_runs::schedule::every_period;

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

/// A run that was due has an execution after this time.
const START_DELAY: Duration = Duration::from_secs(2);

/// Removes the pod, or starts the rollout of its owner. Returns the reason if that has to wait.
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
    if observed.saved.is_none() {
        let leader = PodProxy::to_dkron(client, observed.leader().context("the cluster has no leader")?);
        if node.member.is_some() && (node.is_healthy || !node.is_server) {
            let dkron = Dkron(&leader);
            let wait = wait_until_quiet(&dkron, observed, node, quiet_timeout);
            match with_progress(format!("Waiting for a quiet moment on {name}"), wait).await? {
                Waited::Idle => {}
                Waited::StillRunning => has_runs = true,
                Waited::LeaderIsGone => return Ok(Some(CHANGED.into())),
            }
            let (now, refusal) = tokio::join!(
                Box::pin(Observed::read(client, Some(observed.name()), observed.goal)),
                removal::find_refusal(client, node)
            );
            if now?.next_step() != Step::Replace(name.into()) {
                return Ok(Some(CHANGED.into()));
            } else if refusal.is_some() {
                return Ok(refusal);
            }
        }
        records::save(
            client,
            &observed.set,
            &node.uid,
            &observed.nodes,
            restore::read_jobs(&leader, usize::MAX).await?.compressed,
        )
        .await?;
    }
    if let Manner::Restart(rollout) = &node.manner {
        writeln!(io::stdout(), "restarting {}/{}", rollout.resource.trim_end_matches('s'), rollout.name)?;
        return removal::restart(client, rollout).await.map(|()| None);
    }
    writeln!(io::stdout(), "replacing {name}{}", if node.is_leader { ", the leader" } else { "" })?;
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

/// Waits until no job is due soon and the node has no run. After `quiet_timeout`, a due job and a short run are accepted.
/// The leader's stop concerns every run, because it waits for them without a scheduler.
async fn wait_until_quiet(
    dkron: &Dkron<'_, PodProxy<'_>>,
    observed: &Observed,
    node: &Node,
    quiet_timeout: SignedDuration,
) -> anyhow::Result<Waited> {
    let goes_too =
        |other: &&Node| other.pod == node.pod || (node.manner != Manner::Evict && other.manner == node.manner);
    let leaving: Vec<_> = observed.nodes.iter().filter(goes_too).collect();
    let members: Vec<_> = leaving.iter().filter_map(|it| it.member.as_ref()).collect();
    let mut needed = if observed.progress().replicas == 1 { DISRUPTION_OF_ONLY_SERVER } else { DISRUPTION };
    if node.manner != Manner::Evict {
        // In a rollout, each old pod stops only once its successor is available.
        needed +=
            leaving.iter().map(|it| it.start_time.clamp(SignedDuration::ZERO, MAX_START_TIME) + it.min_ready).sum();
    }
    let began = Timestamp::now();
    let deadline = began.checked_add(quiet_timeout)?;
    let jobs = dkron.jobs().await?;
    let timetable = Timetable::new(&jobs, began..deadline, needed);
    let is_awaited = |run: &Execution| {
        node.is_injected || jobs.iter().any(|job| *job.name == *run.job_name && quiet_moment::is_scheduled(job, run))
    };
    let concerns_node = |run: &Execution| node.is_leader || members.contains(&&run.node_name);

    // Until the deadline, only a moment without any run will do.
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

/// Restores the jobs of an only server, or else makes sure that none is missing. Names the lost runs, and returns their number.
pub async fn finish(client: &Client, observed: &Observed) -> anyhow::Result<usize> {
    let (Some(saved), Some(pod)) = (&observed.saved, observed.leader()) else { return Ok(0) };
    let (dkron, secret) = (&Leader::new(client, pod), records::secret_name(observed.name()));
    let (mut before, after) = (JobSource::from_gzip(saved.jobs.clone(), usize::MAX)?, restore::list(dkron).await?);
    let is_successor = observed.nodes.iter().any(|node| node.is_server && node.created_at >= saved.replacement.since);
    if is_successor && observed.may_lose_jobs() {
        let writer = Writer { dkron, distance: Distance::Remote, progress: &Progress::default() };
        let unobserved = Unobserved { backed_up_at: saved.replacement.since, now: Timestamp::now(), outage: None };
        let one_off = before.disable_one_off_jobs(unobserved);
        let restored = Box::pin(restore::restore_manually(&writer, &before, after, Origin::Dkron)).await?;
        report_waiting(&restored.enabled)?;
        if let Some(created) = restored.created {
            report_rejected(&created.applied).with_context(|| format!("the jobs stay in the Secret {secret}"))?;
            writeln!(io::stdout(), "restored {}, without history", count_of(created.applied.count, "job"))?;
            note(
                one_off.iter().map(String::as_str),
                "restored as disabled, because it may have run; check whether it has",
            )?;
        }
    } else {
        let names: BTreeSet<_> = after.jobs.iter().map(|job| &job.name).collect();
        let missing = list_names(
            before.jobs.iter().filter(|job| !job.ephemeral && !names.contains(&job.name)).map(|job| &*job.name),
        );
        ensure!(
            missing.is_empty(),
            "these jobs are gone: {missing}; if a client has deleted them, delete the Secret {secret}, and otherwise see `dkron-ha explain DKHA-519`"
        );
    }
    let (window, waited) = (saved.replacement.since..Timestamp::now(), Instant::now());
    let jobs = Dkron(dkron).jobs().await?;
    let mut lost = report_killed_runs(&Dkron(dkron), observed, &jobs, window.start).await?;
    for job in jobs.iter().filter(|job| every_period(&job.schedule).is_none()) {
        if quiet_moment::due_times(job, window.clone()).is_empty() || before.jobs.iter().all(|old| old.name != job.name)
        {
            continue;
        }
        sleep(START_DELAY.saturating_sub(waited.elapsed())).await;
        let Some(executions) = if_found(Dkron(dkron).executions(&job.name).await)? else { continue };
        if let times @ [first, ..] = &quiet_moment::lost_runs(job, &executions, window.clone())[..] {
            writeln!(
                io::stdout(),
                "lost: {} of {}, from {first:.0}",
                count_of(times.len(), "run"),
                list_names([&*job.name])
            )?;
            lost += times.len();
        }
    }
    records::delete(client, observed.name()).await?;
    Ok(lost)
}

/// Names the runs that a rollout has cut off since `since`, and returns their number.
async fn report_killed_runs(
    dkron: &Dkron<'_, Leader<'_>>,
    observed: &Observed,
    jobs: &[Job],
    since: Timestamp,
) -> anyhow::Result<usize> {
    let rollouts: Vec<_> = observed.nodes.iter().filter_map(|node| node.manner.rollout()).collect();
    if rollouts.is_empty() {
        return Ok(0);
    }
    // dkron waits for minutes for the result from a pod whose network is gone.
    let (members, mut runs) = (dkron.members().await?, dkron.dispatched_executions().await.unwrap_or_default());
    for job in jobs.iter().filter(|job| job.last_error >= Some(since)) {
        let mut failures = dkron.executions_with_causes(&job.name).await?;
        failures.retain(|run| !run.success && run.ended_at().is_some());
        let fails_by_itself = failures.iter().any(|run| run.ended_at() < Some(since));
        for run in failures {
            // A job that has failed before may have failed again, so only a missing result shows that it was cut off.
            let is_cut_off = run.lacks_result() || !fails_by_itself;
            if run.ended_at() >= Some(since) && is_cut_off {
                runs.push(run);
            }
        }
    }
    // A member stays alive for some seconds after its pod.
    let is_gone = |node: &str| {
        let has_pod = observed.pods.iter().chain(&observed.bystanders).any(|pod| pod.metadata.name() == node);
        let is_alive = members.iter().any(|member| member.is_alive() && member.name == node);
        let is_of_rollout = rollouts.iter().any(|rollout| node.starts_with(&format!("{}-", rollout.name)));
        !has_pod && (!is_alive || is_of_rollout)
    };
    runs.retain(|run| run.has_started() && is_gone(&run.node_name));
    for run in &runs {
        let (job, node) = (list_names([&*run.job_name]), list_names([&*run.node_name]));
        writeln!(
            io::stdout(),
            "lost: the run of {job} from {:.0} did not succeed before {node} stopped",
            run.started_at
        )?;
    }
    Ok(runs.len())
}
